//! Leader election with expiring votes: of all members that take part in an election, at most one is the leader. Each
//! voter supports one process at a time, and two majorities of a group overlap. The votes need no stable storage, as in
//! PaxosLease (Trencseni, Gazso and Reinhardt 2012).
//!
//! 1. **Group.** Voters are the members with a tag that has the name of the election. The size of the group is the
//!    setting `voters`, or the number of known voters that have not left, whichever is larger.
//! 2. **Request.** A candidate asks all voters, itself included, to hold their vote for one lease plus `stop_time`.
//! 3. **Vote.** A voter grants the request if its last vote has expired, or belongs to the same process.
//! 4. **Lease.** A vote counts for one lease from the time at which its request was sent. A candidate needs more than
//!    half of the group to become the leader, and a leader needs half of the group to continue. The leader renews its
//!    votes four times per lease.
//! 5. **Restart.** A voter forgets its vote when it restarts, so it does not vote until that vote has expired.
//! 6. **Release.** A leader releases its votes after `stop` has ended, and a candidate releases them if it gets no
//!    majority. Voters ignore the release of an earlier round.
//! 7. **Turns.** When their own votes become free, candidates begin one after the other, in the order of their names.
//!
//! HashiCorp's agents and earlier releases cannot vote. Their acks to pings count as votes, but do not rule out a
//! second leader. A candidate that needs these acks, or competes with such agents, also waits until the old leader is
//! declared failed.
//!
//! This state machine runs no scripts and sets no tags. It receives a [`Candidacy`] for each election from
//! [`Scripts`](crate::scripts::Scripts), and returns an [`ElectionResult`].

mod election;
mod group;
mod roles;
mod voter;

use crate::membership::{Effects, Members, Row, Target, Transmit};
use crate::model::compact::CollectMap;
use crate::model::{Moment, NodeName, Text};
use crate::wire::Dialect;
use crate::wire::ballot::{Ballot, BallotKind, Turn};
use crate::wire::message::{Ack, Message, Ping};
use election::{Election, Stage, StepContext};
use fastrand::Rng;
pub(crate) use roles::NO_QUORUM;
pub use roles::{Candidacy, ElectionResult, Readiness, Role, VotingRules, choose_leader};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use voter::Voter;

/// Maximum value of the setting `stop_time`.
pub const MAX_STOP_TIME: Duration = Duration::from_secs(120);

/// Maximum duration of a lease, even if failure detection is configured to be very slow. Voters ignore requests to hold
/// a vote for longer than this duration plus [`MAX_STOP_TIME`].
const MAX_LEASE: Duration = Duration::from_secs(30);

/// Minimum interval between two vote requests to a failed member that does not respond.
const FAILED_VOTER_INTERVAL: Duration = Duration::from_secs(1);

/// Digest of the membership table, and the numbers of failed and left members. If these values are unchanged, elections
/// need not read the table again.
type TableVersion = (u64, usize, usize);

/// All elections in which this member takes part, and the votes that it has granted.
#[derive(Debug)]
pub struct Elections {
    elections: Vec<Election>,
    voter: Voter,
    /// Time for which a vote is valid after its request was sent. It is computed once, at startup, because the
    /// cluster's failure detection time can change whenever a member restarts.
    lease: Duration,
    /// Random id of this process. `None` until the process requests votes for the first time.
    process: Option<u64>,
    /// Number of voting rounds that this process has started as a candidate, summed over all elections.
    rounds: u32,
    /// Pings that have not been acknowledged: the sequence number, the receiver and the time at which the ping was
    /// sent.
    pings: Vec<(u32, NodeName, Moment)>,
    /// Version of the membership table when the elections last read it.
    table_version: Option<TableVersion>,
    /// Earliest time at which the table is read again.
    next_read: Moment,
    next_step: Moment,
}

impl Elections {
    /// Creates the election state at agent startup. The lease duration is derived from `probe_interval`.
    pub fn new(probe_interval: Duration, now: Moment) -> Elections {
        Elections {
            elections: Vec::new(),
            voter: Voter::new(now),
            lease: MAX_LEASE.min(probe_interval * 2),
            process: None,
            rounds: 0,
            pings: Vec::new(),
            table_version: None,
            next_read: Moment::ZERO,
            next_step: Moment::ZERO,
        }
    }

    /// Replaces the list of elections in which this member takes part. Remove an election from the list only after its
    /// `stop` script has ended. Returns whether [`Elections::tick`] has to be called.
    pub fn set_candidacies(&mut self, candidacies: Vec<Candidacy>) -> bool {
        let mut has_changed = false;
        for election in &mut self.elections {
            let is_removed = candidacies.iter().all(|new| new.name != election.candidacy.name);
            has_changed |= std::mem::replace(&mut election.is_removed, is_removed) != is_removed;
        }
        for new in candidacies {
            match self.elections.iter_mut().find(|known| known.candidacy.name == new.name) {
                Some(known) if known.candidacy == new => continue,
                Some(known) => known.candidacy = new,
                None => self.elections.push(Election::new(new)),
            }
            has_changed = true;
        }
        if has_changed {
            (self.next_step, self.next_read, self.table_version) = (Moment::ZERO, Moment::ZERO, None);
        }
        has_changed
    }

    /// Returns the result of each election, including removed ones whose votes have not been released yet.
    pub fn election_results(&self) -> Vec<ElectionResult> {
        self.elections.iter().map(Election::election_result).collect()
    }

    /// Returns a status text for each election. The text begins with `active` if this member is currently the leader.
    pub fn describe_elections(&self, now: Moment) -> BTreeMap<Text, Text> {
        let describe = |election: &Election| election.describe(self.lease, now).into();
        self.elections
            .iter()
            .map(|election| (election.candidacy.name.clone(), describe(election)))
            .collect_map()
    }

    /// Returns for each election the latest time at which its leader is known to have had a quorum.
    pub fn last_quorum_times(&self) -> impl Iterator<Item = (&Text, Option<Moment>)> {
        self.elections.iter().map(|election| (&election.candidacy.name, election.confirmed))
    }

    // ---- received messages ----

    /// Handles a vote request, response or release. Call [`Elections::tick`] afterwards.
    pub fn handle_ballot(
        &mut self,
        ballot: Ballot,
        from: SocketAddr,
        members: &Members,
        now: Moment,
        effects: &mut Effects,
    ) {
        let is_sender =
            |row: &&Row| row.name != *members.local_name() && members.is_plausible_sender(&row.name, from);
        let Some(sender) = members.row(&ballot.from).filter(is_sender) else { return };
        self.next_step = Moment::ZERO;
        let mut election = self.elections.iter_mut().find(|known| known.candidacy.name == ballot.election);
        match ballot.kind {
            BallotKind::Request { sent, hold_ms, confirmed_ms } => {
                let hold = Duration::from_millis(hold_ms.into());
                // A member that has the election's tag votes even if the election is not in its configuration.
                let takes_part = election.is_some()
                    || Role::from_member_tags(members.local_row(), &ballot.election).is_some();
                if !takes_part || hold > MAX_LEASE + MAX_STOP_TIME {
                    return;
                }
                // Withdraw in favour of a leader, or of a candidate whose name sorts first. Otherwise the votes would
                // be split.
                if let Some(election) =
                    election.as_mut().filter(|election| election.stage == Stage::Candidate)
                    && (confirmed_ms.is_some() || hold_ms > 0 && ballot.from < *members.local_name())
                {
                    release_votes(election, self.process, &mut self.voter, members, now, effects);
                    election.stage = Stage::Standby;
                }
                let own_hold =
                    election.as_ref().map_or(Duration::ZERO, |election| election.vote_hold_time(self.lease));
                let is_granted = self.voter.try_grant_vote(&ballot, hold, own_hold, now);
                if let Some((election, age)) = election.as_mut().zip(confirmed_ms) {
                    let age = Duration::from_millis(age.into());
                    election.record_leader(Moment::from_start(now.since_start().saturating_sub(age)));
                }
                let can_vote = now >= self.voter.startup_delay_end(own_hold);
                let offer = election.filter(|_| can_vote).and_then(|election| election.leadership_offer(now));
                let kind = BallotKind::Response { sent, is_granted, offer };
                send_ballot(Ballot { from: members.local_name().clone(), kind, ..ballot }, sender, effects);
            }
            BallotKind::Response { sent, is_granted, offer } => {
                let is_current = |election: &&mut Election| {
                    (Some(ballot.process), ballot.round) == (self.process, election.round)
                        && sent <= now.as_nanos()
                };
                if let Some(election) = election.filter(is_current) {
                    let sent = Moment::from_start(Duration::from_nanos(sent));
                    election.group.record_response(&ballot.from, sent, is_granted, offer);
                }
            }
            BallotKind::Release(turn) => self.voter.release_vote(&ballot, turn, now),
        }
    }

    /// Treats a ping from a leader that runs an earlier release as a sign that it still leads. Such a leader pings all
    /// voters regularly instead of requesting their votes.
    pub fn handle_ping(&mut self, ping: &Ping, now: Moment) {
        for election in &mut self.elections {
            if election
                .group
                .peer(&ping.source.node)
                .is_some_and(|peer| !peer.can_vote && peer.role == Role::Active)
            {
                election.record_leader(now);
            }
        }
    }

    /// Handles an ack. Returns whether it belongs to a ping that an election has sent.
    pub fn handle_ack(&mut self, ack: &Ack, from: SocketAddr, members: &Members) -> bool {
        let Some(at) = self.pings.iter().position(|(known, ..)| *known == ack.seq_no) else { return false };
        let (_, node, sent) = self.pings.swap_remove(at);
        // Only native agents put a digest in their acks, and they are listed with HashiCorp's dialect after they stop.
        // A digest from a member that is listed this way therefore means that the member has restarted. It may now vote
        // for another candidate, so its ack does not count.
        let is_outdated = |row: &Row| ack.digest.is_some() && !row.versions.supports_native_dialect();
        if members.is_plausible_sender(&node, from) && !members.row(&node).is_some_and(is_outdated) {
            for election in &mut self.elections {
                if election.group.peer(&node).is_some_and(|peer| !peer.can_vote) {
                    election.group.record_response(&node, sent, sent >= election.round_since, None);
                }
            }
            self.next_step = Moment::ZERO;
        }
        true
    }

    // ---- steps ----

    /// Returns the time at which [`Elections::tick`] has to be called next.
    pub fn next_deadline(&self, members: &Members) -> Moment {
        if self.elections.is_empty() {
            return Moment::NEVER;
        }
        let has_changed = self.table_version != Some(table_version(members));
        self.next_step.min(if has_changed { self.next_read } else { Moment::NEVER })
    }

    /// Advances all elections, and requests or releases votes. Returns whether [`Elections::election_results`] has
    /// changed. Renewing a lease does not count as a change.
    pub fn tick(&mut self, members: &Members, now: Moment, rng: &mut Rng, effects: &mut Effects) -> bool {
        if now < self.next_deadline(members) {
            return false;
        }
        let version = Some(table_version(members));
        let must_read = self.table_version != version && now >= self.next_read;
        if must_read {
            self.table_version = version;
            // Wait longer for larger tables, so that a large table that changes constantly does not use much CPU time.
            self.next_read = now + Duration::from_micros(members.len() as u64);
        }
        let ctx = StepContext { members, lease: self.lease, now, next: Cell::new(Moment::NEVER) };
        let (mut elections, mut has_changed) = (std::mem::take(&mut self.elections), false);
        elections.retain_mut(|election| {
            if must_read {
                election.group.update_from_table(
                    &election.candidacy.name,
                    election.candidacy.rules.voters,
                    members,
                    now,
                );
            }
            let before = (election.role(), election.stage == Stage::Leader);
            self.advance_election(election, &ctx, rng, effects);
            let is_kept = !election.is_removed || election.stage != Stage::Standby;
            has_changed |= !is_kept || before != (election.role(), election.stage == Stage::Leader);
            is_kept
        });
        (self.elections, self.next_step) = (elections, ctx.next.get());
        has_changed
    }

    fn advance_election(
        &mut self,
        election: &mut Election,
        ctx: &StepContext<'_>,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        let (before, next) = (election.stage, election.next_stage(ctx, &self.voter, rng));
        if before == Stage::Standby && next != before {
            self.rounds = self.rounds.saturating_add(1);
            (election.round, election.round_since, election.last_requests) =
                (self.rounds, ctx.now, Moment::ZERO);
            election.group.begin_round();
        } else if next == Stage::Standby && next != before {
            release_votes(election, self.process, &mut self.voter, ctx.members, ctx.now, effects);
        }
        election.stage = next;
        if next == before {
            election.log_status(self.lease, ctx.now);
        } else {
            // Schedule another step immediately, because the new stage may already be complete.
            ctx.next.set(ctx.now);
        }
        if next == Stage::Standby {
            return;
        }
        // Renew the votes after a quarter of the lease. Until a quorum has granted them, retry at shorter intervals.
        let renewal = election.latest_quorum_time(ctx).map_or(Moment::ZERO, |at| at + self.lease / 4);
        if ctx.has_passed(renewal.max(election.last_requests + self.lease / 16)) {
            self.request_votes(election, ctx, rng, effects);
            // Schedule another step immediately, because this member's own vote may be a quorum.
            ctx.next.set(ctx.now);
        }
    }

    fn request_votes(
        &mut self,
        election: &mut Election,
        ctx: &StepContext<'_>,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        let (members, now) = (ctx.members, ctx.now);
        let hold = if election.is_testing_connectivity(ctx) {
            Duration::ZERO
        } else {
            election.vote_hold_time(self.lease)
        };
        let millis = |time: Duration| u32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(u32::MAX);
        let confirmed_ms =
            election.confirmed.filter(|_| election.is_active(now)).map(|at| millis(now.since(at)));
        let kind = BallotKind::Request { sent: now.as_nanos(), hold_ms: millis(hold), confirmed_ms };
        let request = build_ballot(election, *self.process.get_or_insert_with(|| rng.u64(..)), kind, members);
        if self.voter.try_grant_vote(&request, hold, hold, now) {
            election.group.own_vote = Some(now);
        }
        election.last_requests = now;
        self.pings.retain(|(.., sent)| now.since(*sent) < ctx.lease);
        for peer in election.group.voters_mut() {
            // Failed members are asked as well, because they may be reachable again long before the table lists them as
            // alive.
            let is_silent = peer.has_failed && peer.record.responded < peer.record.asked;
            let must_wait = is_silent && peer.record.asked.is_some_and(|at| now < at + FAILED_VOTER_INTERVAL);
            let Some(row) = members.row(&peer.name).filter(|_| !must_wait) else { continue };
            peer.record.asked = Some(now);
            if peer.can_vote && row.versions.supports_native_dialect() {
                send_ballot(request.clone(), row, effects);
                continue;
            }
            let seq_no = rng.u32(..);
            let ping = Ping { seq_no, node: peer.name.clone(), source: members.local_source() };
            // Also send this member's alive message, which contains its tags. A voter that was disconnected may have
            // missed that this member's role has changed.
            let messages = vec![Message::from(ping), Message::from(members.local_row().alive_message())];
            effects.transmits.push(Transmit {
                allow_piggyback: !peer.has_failed,
                ..Transmit::new(row.target(), messages)
            });
            self.pings.push((seq_no, peer.name.clone(), now));
        }
    }
}

fn table_version(members: &Members) -> TableVersion {
    (members.digest(), members.num_failed(), members.num_left())
}

fn build_ballot(election: &Election, process: u64, kind: BallotKind, members: &Members) -> Ballot {
    let (name, from) = (election.candidacy.name.clone(), members.local_name().clone());
    Ballot { election: name, from, process, round: election.round, kind }
}

fn send_ballot(ballot: Ballot, to: &Row, effects: &mut Effects) {
    // `Row::target` selects HashiCorp's dialect for suspected and failed members. Override it, because election
    // messages exist only in the native dialect.
    let to = Target { dialect: Dialect::Native, ..to.target() };
    effects.transmits.push(Transmit::new(to, vec![ballot.into()]));
}

/// Releases the votes of the current round, and tells the voters which of them should be the next candidate.
fn release_votes(
    election: &Election,
    process: Option<u64>,
    voter: &mut Voter,
    members: &Members,
    now: Moment,
    effects: &mut Effects,
) {
    let Some(process) = process else { return };
    // A candidate that has not won proposes a successor only if the successor has a higher priority. Otherwise two
    // candidates that cannot win would keep proposing each other.
    let has_led = matches!(election.stage, Stage::Leader | Stage::Resigning(_));
    let is_better = |(_, priority): &(_, u32)| has_led || *priority > election.candidacy.rules.priority;
    let best = election
        .group
        .highest_priority_offer(election.last_requests, false)
        .filter(is_better)
        .map(|(peer, _)| &peer.name);
    let turn = |name| best.map_or(Turn::ByName, |best| if best == name { Turn::First } else { Turn::Later });
    let release = |name| build_ballot(election, process, BallotKind::Release(turn(name)), members);
    voter.release_vote(&release(members.local_name()), turn(members.local_name()), now);
    let asked = election
        .group
        .voters()
        .filter(|peer| peer.can_vote && peer.record.asked >= Some(election.round_since));
    for row in asked.filter_map(|peer| members.row(&peer.name)) {
        send_ballot(release(&row.name), row, effects);
    }
}

/// Handle to the elections of this member. Each thread has a clone.
///
/// Never lock the membership table while the elections are locked: other threads lock them in the opposite order.
#[derive(Clone, Debug)]
pub struct SharedElections(Arc<Mutex<Elections>>);

impl SharedElections {
    pub fn new(elections: Elections) -> SharedElections {
        SharedElections(Arc::new(Mutex::new(elections)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Elections> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
