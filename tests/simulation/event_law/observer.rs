//! Derives from the chronicle which members have to run an event, and which must not.
//!
//! Two clusters become one by the first sync between their members. The moment of this join is an interval: it begins
//! when the request is sent, and ends when the response arrives. For an event that is sent in between, it is right both
//! to run it and to skip it.

mod excuses;

use super::exception::Exception;
use super::readings::Readings;
use crate::chronicle::{Chronicle, Entry, Origin};
use crate::process::Pid;
use serf::model::{Moment, UserEvent};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum difference between clocks that a few syncs cause in a network without faults.
const MAX_TRANSIT_TIME: Duration = Duration::from_millis(10);
/// Maximum correction of a clock that an agent does not write to its snapshot.
const MAX_UNSAVED_CORRECTION: Duration = Duration::from_millis(100);

/// A member, from its installation until its snapshot is deleted. It is identified by its first process.
pub(crate) type MemberId = Pid;
/// Index of a stay in [`Observer::stays`].
type StayId = usize;

/// Obligation of a member to run or to skip an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    Run(Option<Exception>),
    Skip(Option<Exception>),
    /// The event was sent while the member was joining, or the member has moved away since.
    Either,
}

#[derive(Debug)]
pub(crate) struct SentEvent {
    pub payload: Vec<u8>,
    pub sent: Moment,
    pub sender: Pid,
    pub has_run_without_stamp: bool,
    /// Members to which [`Exception::RestartBeforeSync`] applies.
    pub may_run_again: Vec<MemberId>,
    /// Duties of the members. Those that are missing have to skip the event.
    duties: BTreeMap<MemberId, Duty>,
    stay: StayId,
    senders_contact: Contact,
    readings: Readings,
    /// Members that can date the event only as long as they know how long ago they joined.
    needs_uptime: Vec<MemberId>,
}

impl SentEvent {
    pub(crate) fn duty(&self, member: MemberId) -> Duty {
        self.duties.get(&member).copied().unwrap_or(Duty::Skip(None))
    }

    fn excuse_run(&mut self, member: MemberId, exception: Exception) {
        self.duties.entry(member).or_insert(Duty::Skip(Some(exception)));
    }

    fn excuse_loss(&mut self, member: MemberId, exception: Exception) {
        if let Some(Duty::Run(known)) = self.duties.get_mut(&member) {
            known.get_or_insert(exception);
        }
    }
}

/// Period in which a host has last met another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Contact {
    Never,
    BeforeRestart,
    SinceStart,
}

/// The time that a member spends at one site.
#[derive(Debug)]
struct Stay {
    member: MemberId,
    began: Moment,
    is_over: bool,
    is_running: bool,
    contact: Contact,
    /// Cluster of the member, if joins count from their beginning.
    possible_cluster: StayId,
    /// Cluster of the member, if joins count from their end.
    certain_cluster: StayId,
    /// Part of the cluster that the member is in; see [`Exception::StrangerFirst`].
    part: StayId,
    readings: Readings,
    /// Clocks whose `readings` are only lower bounds, because a restart has interrupted them.
    estimates: BTreeSet<Pid>,
    /// Clocks that the current process has had before it met a member of another cluster.
    former_readings: Readings,
    /// Readings that the next process starts with.
    saved: Readings,
    /// Highest reading that anybody had of each clock when the member joined its cluster.
    joined: Readings,
    /// Beginning of the latest join of the member's cluster with another one.
    join_began: Moment,
    /// Whether the member has taken a clock from a member that had only an estimate of it.
    has_late_contact: bool,
    /// Clocks that the member has received only as estimates. A clock is removed when a sender has it running.
    borrowed: BTreeSet<Pid>,
    has_restarted: bool,
    /// Latest time that the member may take for that of a merge which happened earlier.
    misdated_merge: Moment,
}

/// State that is in transit on a stream.
#[derive(Debug)]
struct SentState {
    sender: StayId,
    contact: Contact,
    readings: Readings,
    estimates: BTreeSet<Pid>,
    is_response: bool,
}

/// The table of one member lists a member of another cluster.
#[derive(Debug)]
struct Listing {
    owner: StayId,
    listed: StayId,
    since: Moment,
}

#[derive(Debug, Default)]
pub(crate) struct Observer {
    pub events: Vec<SentEvent>,
    /// Events that each member has run.
    pub runs: BTreeMap<MemberId, Vec<UserEvent>>,
    stays: Vec<Stay>,
    stay_of_process: BTreeMap<Pid, StayId>,
    streams: BTreeMap<u64, SentState>,
    listings: Vec<Listing>,
    /// For each ordered pair of stays, the time from which they have certainly been in one cluster.
    united: BTreeMap<(StayId, StayId), Moment>,
    /// Whether two clusters have met, as opposed to a new host and a cluster. That includes the groups of one cluster
    /// that have formed separately after restarts, each with its own running clock.
    has_merge: bool,
    now: Moment,
}

impl Observer {
    pub(crate) fn replay(chronicle: &Chronicle) -> Observer {
        // A request that never arrives begins no join, so the receivers have to be known in advance.
        let mut acceptors = BTreeMap::new();
        for (_, pid, entry) in chronicle {
            if let Entry::StateReceived(stream) = entry {
                acceptors.entry(*stream).or_insert(*pid);
            }
        }
        let mut observer = Observer::default();
        for (index, (at, pid, entry)) in chronicle.iter().enumerate() {
            observer.advance_to(*at);
            match entry {
                Entry::Started(origin) => {
                    observer.handle_start(*pid, *origin);
                    // The tables that already list the new process are recorded only after its first request.
                    for (_, owner, entry) in chronicle[index..].iter().take_while(|(later, ..)| later == at) {
                        if let Entry::Lists { other, since } = entry
                            && other == pid
                        {
                            observer.handle_listing(*owner, *other, *since);
                        }
                    }
                }
                Entry::Saved => {
                    let stay = observer.stay_mut(*pid);
                    stay.saved = stay.readings.clone();
                }
                Entry::Ended => observer.stay_mut(*pid).is_running = false,
                Entry::Lists { other, since } => observer.handle_listing(*pid, *other, *since),
                Entry::Sent(payload) => observer.handle_event(*pid, payload),
                Entry::Ran(event) => observer.handle_run(*pid, event),
                Entry::StateSent(stream) => observer.handle_sent_state(*pid, *stream, acceptors.get(stream)),
                Entry::StateReceived(stream) => observer.handle_received_state(*pid, *stream),
            }
        }
        observer
    }

    pub(crate) fn member(&self, pid: Pid) -> MemberId {
        self.stays[self.stay_of_process[&pid]].member
    }

    pub(crate) fn has_merge_and_restart(&self) -> bool {
        self.has_merge && self.stays.iter().any(|stay| stay.has_restarted)
    }

    fn stay_mut(&mut self, pid: Pid) -> &mut Stay {
        &mut self.stays[self.stay_of_process[&pid]]
    }

    fn advance_to(&mut self, now: Moment) {
        let elapsed = now.since(std::mem::replace(&mut self.now, now));
        for stay in self.stays.iter_mut().filter(|stay| stay.is_running) {
            stay.readings.advance(elapsed);
            stay.former_readings.advance(elapsed);
        }
    }

    // ---- starts ----

    fn handle_start(&mut self, pid: Pid, origin: Origin) {
        let stay = match origin {
            Origin::Installed => self.begin_stay(pid, Contact::Never, Readings::founded_by(pid)),
            Origin::Restarted(earlier) => {
                self.resume(earlier, pid);
                self.stay_of_process[&earlier]
            }
            Origin::Moved(earlier) => {
                self.resume(earlier, pid);
                self.move_member(earlier)
            }
        };
        self.stays[stay].is_running = true;
        self.stay_of_process.insert(pid, stay);
        self.runs.entry(self.stays[stay].member).or_default();
    }

    fn begin_stay(&mut self, member: MemberId, contact: Contact, readings: Readings) -> StayId {
        let id = self.stays.len();
        self.stays.push(Stay {
            member,
            began: self.now,
            is_over: false,
            is_running: false,
            contact,
            possible_cluster: id,
            certain_cluster: id,
            part: id,
            estimates: BTreeSet::new(),
            former_readings: Readings::default(),
            saved: readings.clone(),
            joined: readings.clone(),
            join_began: self.now,
            has_late_contact: false,
            borrowed: BTreeSet::new(),
            has_restarted: false,
            misdated_merge: Moment::ZERO,
            readings,
        });
        id
    }

    fn resume(&mut self, earlier: Pid, pid: Pid) {
        let stay = &mut self.stays[self.stay_of_process[&earlier]];
        stay.readings = stay.saved.clone();
        stay.readings.set_back(MAX_UNSAVED_CORRECTION);
        stay.contact = stay.contact.min(Contact::BeforeRestart);
        if stay.contact == Contact::Never {
            stay.readings = Readings::founded_by(pid);
            stay.joined = stay.readings.clone();
            let undated = self.runs[&stay.member].iter().filter(|run| run.stamp.is_none());
            for run in undated {
                let same = self.events.iter_mut().filter(|event| event.payload == run.payload);
                same.for_each(|event| event.may_run_again.push(stay.member));
            }
        } else {
            stay.estimates = stay.readings.clocks().collect();
        }
        if stay.has_late_contact {
            // After a restart, the time since the merge with the cluster of that contact is unknown.
            stay.misdated_merge = self.now;
        }
        stay.has_restarted = true;
        for event in self.events.iter_mut().filter(|event| event.needs_uptime.contains(&stay.member)) {
            event.excuse_loss(stay.member, Exception::UnknownDowntime);
        }
        let had_given_up_clocks = !stay.former_readings.is_empty();
        let forgotten = std::mem::take(&mut stay.former_readings).without(&stay.readings);
        stay.joined = stay.joined.without(&forgotten);
        // A process gives up the clock that it had alone. A clock that it founds later has the same name in `Readings`.
        let is_forgotten = |event: &&mut SentEvent| {
            event.readings.shares_clock_with(&forgotten)
                || event.sender == earlier && event.senders_contact == Contact::Never && had_given_up_clocks
        };
        for event in self.events.iter_mut().filter(is_forgotten) {
            event.excuse_loss(stay.member, Exception::StrangerFirst);
        }
    }

    fn move_member(&mut self, earlier: Pid) -> StayId {
        let stay = self.stay_mut(earlier);
        stay.is_over = true;
        let member = stay.member;
        let contact = stay.contact;
        let readings = stay.readings.clone();
        let estimates = stay.estimates.clone();
        let duties = self.events.iter_mut().filter_map(|event| event.duties.get_mut(&member));
        duties.filter(|duty| matches!(duty, Duty::Run(_))).for_each(|duty| *duty = Duty::Either);
        let id = self.begin_stay(member, contact, readings);
        self.stays[id].estimates = estimates;
        id
    }

    // ---- events ----

    fn handle_event(&mut self, pid: Pid, payload: &[u8]) {
        let id = self.stay_of_process[&pid];
        self.stays[id].ensure_running_clock(pid);
        let sender = &self.stays[id];
        let needs_uptime = |stay: &Stay| {
            let is_late = sender.readings.lag_behind(&stay.joined).is_some_and(|lag| lag > MAX_TRANSIT_TIME);
            let lacks_clock = !sender.readings.without(&stay.readings).is_empty();
            is_late && lacks_clock
                || stay.has_late_contact && !stay.readings.without(&sender.readings).is_empty()
        };
        let duty = |stay: &Stay| {
            if stay.certain_cluster != sender.certain_cluster {
                return Duty::Either;
            }
            let unknown = sender.readings.without(&stay.readings).without(&stay.former_readings);
            if stay.part != sender.part && !unknown.is_empty() {
                return Duty::Run(Some(Exception::StrangerFirst));
            }
            if stay.has_restarted && needs_uptime(stay) {
                return Duty::Run(Some(Exception::UnknownDowntime));
            }
            let lag = sender.running_readings().lag_behind(&stay.joined);
            Duty::Run(lag.filter(|_| stay.member != sender.member).map(|_| Exception::CloseToJoin))
        };
        let duties = self.possible_members(id).map(|stay| (stay.member, duty(stay))).collect();
        let needs_uptime =
            self.possible_members(id).filter(|stay| needs_uptime(stay)).map(|stay| stay.member).collect();
        let readings = sender.readings.clone();
        self.events.push(SentEvent {
            payload: payload.to_vec(),
            sent: self.now,
            sender: pid,
            has_run_without_stamp: false,
            may_run_again: Vec::new(),
            duties,
            stay: id,
            senders_contact: sender.contact,
            readings,
            needs_uptime,
        });
    }

    fn handle_run(&mut self, pid: Pid, run: &UserEvent) {
        let member = self.member(pid);
        self.runs.entry(member).or_default().push(run.clone());
        if let Some(event) = self.events.iter_mut().find(|event| event.payload == run.payload) {
            event.has_run_without_stamp |= run.stamp.is_none();
        }
    }

    /// Returns the current stays that may be in one cluster with this stay.
    fn possible_members(&self, id: StayId) -> impl Iterator<Item = &Stay> {
        let cluster = self.stays[id].possible_cluster;
        self.stays.iter().filter(move |stay| stay.possible_cluster == cluster && !stay.is_over)
    }

    // ---- syncs ----

    fn handle_listing(&mut self, pid: Pid, other: Pid, since: Moment) {
        let owner = self.stay_of_process[&pid];
        let listed = self.stay_of_process[&other];
        if self.stays[owner].possible_cluster != self.stays[listed].possible_cluster {
            self.listings.push(Listing { owner, listed, since: since.max(self.stays[listed].began) });
        }
    }

    fn handle_sent_state(&mut self, pid: Pid, stream: u64, acceptor: Option<&Pid>) {
        let sender = self.stay_of_process[&pid];
        let Stay { contact, readings, estimates, .. } = &self.stays[sender];
        let is_response = self.streams.contains_key(&stream);
        self.streams.insert(
            stream,
            SentState {
                sender,
                contact: *contact,
                readings: readings.clone(),
                estimates: estimates.clone(),
                is_response,
            },
        );
        // The acceptor may start after the request was sent. The join then begins when the request arrives.
        if let Some(acceptor) = acceptor.and_then(|pid| self.stay_of_process.get(pid)) {
            self.begin_join(sender, *acceptor);
        }
    }

    fn handle_received_state(&mut self, pid: Pid, stream: u64) {
        let receiver = self.stay_of_process[&pid];
        // The state of an insider has no sender.
        let Some(state) = self.streams.get(&stream) else { return };
        self.begin_join(state.sender, receiver);
        self.excuse_unclear_dates(receiver, stream);
        self.excuse_late_confirmation(receiver, stream);
        self.note_misdated_merge(receiver, stream);
        let state = &self.streams[&stream];
        let sender = state.sender;
        let is_response = state.is_response;
        let senders_part = self.stays[sender].part;
        let stay = &mut self.stays[receiver];
        let strength = stay.compare_with(state);
        let are_strangers = !stay.readings.shares_clock_with(&state.readings);
        let running = state.readings.except(&state.estimates);
        self.has_merge |= stay.contact.min(state.contact) == Contact::SinceStart
            && !stay.running_readings().shares_clock_with(&running);
        stay.contact = Contact::SinceStart;
        if strength == Ordering::Less {
            stay.former_readings.absorb(&std::mem::take(&mut stay.readings));
            stay.part = senders_part;
        }
        if strength != Ordering::Greater {
            stay.absorb(state);
        }
        if are_strangers {
            stay.ensure_running_clock(pid);
        }
        if strength == Ordering::Less {
            self.excuse_given_up_clocks(receiver);
        }
        if strength == Ordering::Less || strength == Ordering::Equal && is_response {
            self.unite_parts(sender, receiver);
        }
        if is_response {
            self.finish_join(sender, receiver);
        }
    }

    fn begin_join(&mut self, opener: StayId, acceptor: StayId) {
        let kept = self.stays[opener].possible_cluster;
        let merged = self.stays[acceptor].possible_cluster;
        if kept == merged {
            return;
        }
        // A new host that joins two seeds at once merges their clusters before it has had any contact itself.
        let has_cluster = |id| self.possible_members(id).any(|stay| stay.contact != Contact::Never);
        self.has_merge |= has_cluster(opener) && has_cluster(acceptor);
        self.excuse_past_events(opener, acceptor);
        self.excuse_past_events(acceptor, opener);
        for stay in self.stays.iter_mut().filter(|stay| stay.possible_cluster == merged) {
            stay.possible_cluster = kept;
        }
    }

    fn finish_join(&mut self, acceptor: StayId, opener: StayId) {
        let kept = self.stays[opener].certain_cluster;
        let merged = self.stays[acceptor].certain_cluster;
        if kept == merged {
            return;
        }
        let stays = &self.stays;
        let stays_in = |cluster| (0..stays.len()).filter(move |id| stays[*id].certain_cluster == cluster);
        for one in stays_in(kept) {
            for other in stays_in(merged) {
                self.united.extend([((one, other), self.now), ((other, one), self.now)]);
            }
        }
        for stay in self.stays.iter_mut().filter(|stay| stay.certain_cluster == merged) {
            stay.certain_cluster = kept;
        }
    }

    /// Unites the parts of two stays, and notes the time of the join for the clocks that are new to a member.
    fn unite_parts(&mut self, one: StayId, other: StayId) {
        let kept = self.stays[one].part;
        let merged = self.stays[other].part;
        let is_inside = |stay: &Stay| (stay.part == kept || stay.part == merged) && !stay.is_over;
        let mut clocks = Readings::default();
        self.stays.iter().filter(|stay| is_inside(stay)).for_each(|stay| clocks.absorb(&stay.readings));
        let mut highest = Readings::default();
        for stay in &self.stays {
            highest.absorb(&stay.readings);
            highest.absorb(&stay.former_readings);
        }
        let mut at_second_hand = highest.clone();
        at_second_hand.advance(MAX_TRANSIT_TIME / 2);
        for (id, stay) in self.stays.iter_mut().enumerate().filter(|(_, stay)| is_inside(stay)) {
            stay.part = kept;
            stay.joined
                .add_missing(&clocks, if id == one || id == other { &highest } else { &at_second_hand });
        }
    }
}

impl Stay {
    fn ensure_running_clock(&mut self, pid: Pid) {
        if self.readings.clocks().all(|clock| self.estimates.contains(&clock)) {
            self.readings.absorb(&Readings::founded_by(pid));
            self.estimates.remove(&pid);
        }
    }

    /// Returns the readings that only the transit time of syncs has set back.
    fn running_readings(&self) -> Readings {
        self.readings.except(&self.estimates)
    }

    /// Takes the clocks of another member.
    fn absorb(&mut self, sender: &SentState) {
        for clock in sender.readings.clocks() {
            if !sender.estimates.contains(&clock) {
                self.estimates.remove(&clock);
                self.borrowed.remove(&clock);
            } else if self.readings.clocks().chain(self.former_readings.clocks()).all(|own| own != clock) {
                self.estimates.insert(clock);
                self.borrowed.insert(clock);
                self.has_late_contact = true;
            }
        }
        self.readings.absorb(&sender.readings);
    }

    /// Returns `Less` if this host has to assume that it has come to the cluster of the sender, `Greater` if the sender
    /// has to assume the opposite, and `Equal` if both keep their clocks.
    fn compare_with(&self, sender: &SentState) -> Ordering {
        let are_established = self.contact == Contact::SinceStart && sender.contact == Contact::SinceStart;
        if are_established || self.readings.shares_clock_with(&sender.readings) {
            return Ordering::Equal;
        }
        self.contact.cmp(&sender.contact).then(self.readings.oldest().cmp(&sender.readings.oldest()))
    }
}
