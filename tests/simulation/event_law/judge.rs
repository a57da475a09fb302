//! Compares the events that members have run with the record of what the operator has done.

use crate::process::Pid;
use crate::tally::Tally;
use crate::world::World;
use serf::model::Moment;
use std::collections::BTreeMap;
use std::time::Duration;

/// Counter of the pairs of an event and a member that has to run it, or to skip it.
pub(super) const OBLIGATIONS: &str = "obligations";
/// Time without faults in which every member syncs at least once.
pub(super) const SYNC_TIME: Duration = Duration::from_secs(35);
/// Time before a join in which an event may count as a later one (`serf help events are missed`).
const PAST_MARGIN: Duration = Duration::from_secs(5);
/// Time after a join from which events are due, at one site. The manual permits five seconds.
const JOIN_TIME: Duration = Duration::from_millis(500);

/// Index of a member in [`Record::members`].
pub(super) type MemberId = usize;

/// A host from its installation until it loses its snapshot, or moves to another site.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub pids: Vec<Pid>,
    pub has_seeds: bool,
    /// Whether the host has been in the cluster before, so that the others can send it events before it has joined.
    pub is_reinstalled: bool,
}

#[derive(Debug)]
pub(super) struct SentEvent {
    pub payload: Vec<u8>,
    pub at: Moment,
    pub sender: MemberId,
    pub pid: Pid,
    /// Whether a later event may replace this one by coalescing.
    pub is_replaceable: bool,
    /// Members that have to run the event although they have only just joined.
    pub also_due: Vec<MemberId>,
}

/// The installations, joins and events of an operator.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub members: Vec<Member>,
    pub events: Vec<SentEvent>,
    /// For each ordered pair of members in one cluster, the time at which the operator has connected them.
    united: BTreeMap<(MemberId, MemberId), Moment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Breach {
    /// The member has run an event that was sent before it joined, or in another cluster.
    Early,
    Lost,
    Twice,
}

impl Breach {
    pub(super) fn name(self) -> &'static str {
        match self {
            Breach::Early => "early events",
            Breach::Lost => "lost events",
            Breach::Twice => "repeated events",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Verdict {
    breaches: Vec<(Breach, String)>,
    /// Numbers of the obligations and of their breaches.
    pub tally: Tally,
}

impl Verdict {
    /// Fails with the description of the first breach of these kinds.
    pub(super) fn find(&self, kinds: &[Breach]) -> Result<(), String> {
        let first = self.breaches.iter().find(|(breach, _)| kinds.contains(breach));
        first.map_or(Ok(()), |(breach, what)| Err(format!("{breach:?}: {what}")))
    }

    pub(super) fn find_any(&self) -> Result<(), String> {
        self.find(&[Breach::Early, Breach::Lost, Breach::Twice])
    }
}

impl Record {
    pub(super) fn add_member(&mut self, member: Member) -> MemberId {
        let id = self.members.len();
        self.members.push(member);
        self.united.insert((id, id), Moment::ZERO);
        id
    }

    /// Records that the operator has connected the clusters of two members.
    pub(super) fn unite(&mut self, one: MemberId, other: MemberId, now: Moment) {
        let cluster_of =
            |member| Vec::from_iter(self.united.keys().filter(|it| it.0 == member).map(|it| it.1));
        let all = [cluster_of(one), cluster_of(other)].concat();
        for pair in all.iter().flat_map(|first| all.iter().map(|second| (*first, *second))) {
            self.united.entry(pair).or_insert(now);
        }
    }

    /// Returns the time from which a member has to run the events of another one.
    fn due_from(&self, sender: MemberId, receiver: MemberId, world: &World) -> Moment {
        let Some(united) = self.united.get(&(sender, receiver)) else { return Moment::NEVER };
        if sender == receiver {
            return *united;
        }
        let joiners = [&self.members[sender], &self.members[receiver]].into_iter().filter(|it| it.has_seeds);
        let joins = joiners.filter_map(|it| it.pids.iter().map(|pid| world.processes[*pid].first_join).min());
        joins.fold(*united, Moment::max) + JOIN_TIME + 2 * world.longest_round_trip()
    }

    pub(super) fn judge(&self, world: &World) -> Verdict {
        let mut runners: BTreeMap<&[u8], Vec<Pid>> = BTreeMap::new();
        for (pid, event) in world.user_event_runs.iter().flatten() {
            runners.entry(&event.payload).or_default().push(*pid);
        }
        let mut verdict = Verdict::default();
        for event in &self.events {
            let runners = runners.get(&event.payload[..]).map_or(&[][..], Vec::as_slice);
            // Assumption: an event that has not left its host is lost when the sender's agent ends.
            let is_stranded = !world.processes[event.pid].is_active()
                && runners.iter().all(|pid| self.members[event.sender].pids.contains(pid));
            for (id, member) in self.members.iter().enumerate() {
                let runs: Vec<&Pid> = runners.iter().filter(|pid| member.pids.contains(pid)).collect();
                let is_past =
                    self.united.get(&(event.sender, id)).is_none_or(|at| event.at + PAST_MARGIN < *at);
                let is_due = (event.at >= self.due_from(event.sender, id, world)
                    || event.also_due.contains(&id))
                    && member.pids.iter().any(|pid| world.processes[*pid].is_active())
                    && !event.is_replaceable
                    && !is_stranded;
                let breach = match runs[..] {
                    [] => is_due.then_some(Breach::Lost),
                    [_] => is_past.then_some(Breach::Early),
                    // Assumption: a reinstalled host can restart before it has synced (`serf help unusual events`).
                    [first, second]
                        if member.is_reinstalled && *first == member.pids[0] && first != second =>
                    {
                        None
                    }
                    _ => Some(Breach::Twice),
                };
                verdict.tally.add(OBLIGATIONS, u64::from(is_due || is_past));
                if let Some(breach) = breach {
                    let what =
                        format!("{} of {} on {:?}", event.payload.escape_ascii(), event.at, member.pids);
                    verdict.tally.count(breach.name());
                    verdict.breaches.push((breach, what));
                }
            }
        }
        verdict
    }
}
