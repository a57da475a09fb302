//! Leader election with expiring votes: of all members that take part in an election, at most one is the leader. Each
//! voter supports one process at a time, and two majorities of a group overlap. The votes need no stable storage, as in
//! PaxosLease (Trencseni, Gazso and Reinhardt 2012).
//!
//! 1. **Group.** The voters are the members that have a tag named after the election, unless that tag holds the result
//!    of a health check. The size of the group is the setting `voters`, or the number of known voters that have not
//!    left, whichever is larger.
//! 2. **Request.** A candidate asks all voters, itself included, to hold their vote for one lease plus `stop_time`.
//! 3. **Vote.** A voter grants the request if its last vote has expired, or belongs to the same process.
//! 4. **Lease.** A vote is valid for one lease from the time at which its request was sent. A candidate needs more than
//!    half of the group to become the leader, and a leader needs half of the group to continue. The leader renews its
//!    votes four to eight times per lease. A leader with a floating address and no `stop` script continues after the
//!    lease, until it must remove the address. `holds` explains why two members never act at the same time.
//! 5. **Restart.** A voter forgets its vote when it restarts, so it does not vote until that vote has expired.
//! 6. **Release.** A leader releases its votes after its `stop` script has ended, and a candidate releases them if it
//!    gets no majority. The release message is retransmitted. Voters ignore the release of an earlier round.
//! 7. **Turns.** When a candidate's own vote becomes free, the candidate waits for its *turn* before it requests votes,
//!    so that candidates start one after the other, in the order of their names. If the release names a successor, the
//!    successor gets a head start of a quarter of the lease, because its network latency may be high.
//!
//! A *pair* is an election between two hosts. It gives up the guarantee of a single leader, so that either host can
//! lead alone.
//!
//! | file | content |
//! | --- | --- |
//! | `contest` | when this member becomes the leader, stays the leader and steps down; its role |
//! | `canvass`, `release` | how this member requests votes, and gives them back |
//! | `receive` | how the messages of other voters are handled |
//! | `voter` | the votes that this member grants |
//! | `group` | the other voters and their responses |
//! | `reach` | whether this member's messages get through to a majority |
//! | `holds` | for how long the votes are held, how often they are renewed, and why that is safe |
//! | `pair` | when one of two hosts leads alone, and which of two leaders gives way |
//! | `stall` | what happens while the thread for scripts and addresses is blocked |
//! | `non_voting` | the rule for agents that cannot vote |
//! | `agreement` | warnings about settings that differ |
//! | `address_health` | whether the leader or a candidate is unreachable in the network of the floating addresses |
//! | `ballots` | how a message is built and sent |
//! | `vote_request` | what a vote request means |
//! | `reason` | why this member is not the leader |
//! | `history`, `change`, `lapse` | records for operators: when and why the leader changed or lost its address |
//! | `exchange`, `step` | types shared with the callers; types shared by all rules |
//!
//! This state machine runs no scripts and sets no tags. It receives a [`Candidacy`] for each election from
//! [`Scripts`](crate::tasks::Scripts), and returns an [`ElectionResult`]. It runs on `serf-probe`. On `serf-handlers`,
//! `tasks/elections.rs` decides which scripts run, and the main thread announces the tags (`daemon/changes.rs`).

mod address_health;
mod agreement;
mod ballots;
mod canvass;
mod change;
mod contest;
mod exchange;
mod group;
mod history;
mod holds;
mod lapse;
mod non_voting;
mod pair;
mod reach;
mod reason;
mod receive;
mod release;
mod stall;
mod step;
mod vote_request;
mod voter;

use crate::membership::{Effects, Members, StreamRequest};
use crate::model::{Lock, Moment, ResultTag, Text};
use address_health::inquiries;
pub use change::{Cause, Change};
use contest::{Election, Release};
pub use exchange::{
    ADDRESS_EXPIRY_DELAY, ArpAbility, ArpEvidence, ArpPlan, Candidacy, CandidacyDetails,
    DEFAULT_SCRIPT_LIMIT, DEFAULT_SPARE_TIME, ElectionResult, ElectionStatus, Holder, IfStalled,
    LeaderHardware, MAX_STOP_TIME, MisplacedAddress, Observation, Readiness, ScriptTimeout, TermLimit,
    Voters, VotingRules,
};
pub(crate) use exchange::{MAX_ADDRESSES, MIN_ADDRESS_LIFETIME};
use fastrand::Rng;
pub use history::LeaderHistory;
#[cfg(feature = "programs")]
pub(crate) use lapse::cause_of_frequent_lapses;
pub use lapse::{Lapse, LapseCause};
use non_voting::Pings;
pub use reason::{AddressObstacle, Reason};
use release::{begin_release, send_release};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use step::{ContestStage, StepContext};
use voter::Voter;

/// Maximum duration of a lease. The lease is derived from the probe interval, so it needs a cap in case that interval
/// is very long. Voters ignore a request to hold their vote for longer than this cap plus [`MAX_STOP_TIME`].
const MAX_LEASE: Duration = Duration::from_secs(30);

/// Time for which a leader that withdraws from an election keeps retransmitting the release of its votes. The shutdown
/// of the agent is delayed by this time.
const LAST_RELEASE_TIME: Duration = Duration::from_millis(400);

/// Digest of the membership table, and the numbers of failed and left members. If these values are unchanged, elections
/// need not read the table again.
type TableVersion = (u64, usize, usize);

/// All elections in which this member takes part, and the votes that it has granted.
#[derive(Debug)]
pub struct Elections {
    elections: Vec<Election>,
    voter: Voter,
    /// Time for which a vote is valid, counted from when the candidate sent its request. It is computed once at
    /// startup. The value must not follow the cluster's failure detection time, which can change whenever a member
    /// restarts.
    lease: Duration,
    /// Random id of this process. `None` until the process requests votes for the first time.
    process: Option<u64>,
    /// Number of voting rounds that this process has started as a candidate, summed over all elections.
    rounds: u32,
    pings: Pings,
    /// Version of the membership table when the elections last read it.
    table_version: Option<TableVersion>,
    /// Earliest time at which the table is read again.
    next_read: Moment,
    next_step: Moment,
    /// Time since which a changed election result has been waiting for the script thread, which acknowledges results by
    /// calling [`Elections::set_candidacies`]. A long wait shows that the thread is blocked.
    unanswered_since: Option<Moment>,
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
            pings: Pings::default(),
            table_version: None,
            next_read: Moment::ZERO,
            next_step: Moment::ZERO,
            unanswered_since: None,
        }
    }

    /// Replaces the list of elections in which this member takes part. Remove an election from the list only after its
    /// `stop` script has ended. Returns whether [`Elections::tick`] has to be called.
    pub fn set_candidacies(&mut self, candidacies: Vec<Candidacy>) -> bool {
        self.unanswered_since = None;
        let mut has_changed = false;
        for election in &mut self.elections {
            let is_removed = candidacies.iter().all(|new| new.name != election.candidacy.name);
            has_changed |= std::mem::replace(&mut election.is_removed, is_removed) != is_removed;
            self.voter.set_election_removed(&election.candidacy.name, is_removed);
        }
        for new in candidacies {
            self.voter.set_election_removed(&new.name, new.is_ending);
            match self.elections.iter_mut().find(|known| known.candidacy.name == new.name) {
                Some(known) => {
                    // Store the floating address's new expiry time without re-evaluating the election. The value is not
                    // needed until the next vote requests are sent.
                    if let (Some(expires), Some(new)) =
                        (&mut known.candidacy.address_expires, new.address_expires)
                    {
                        *expires = new;
                    }
                    // Store new ARP results without re-evaluating the election. The periodic vote requests trigger an
                    // evaluation soon enough.
                    known.candidacy.observations.clone_from(&new.observations);
                    known.candidacy.arp_evidence = new.arp_evidence;
                    if known.candidacy == new {
                        continue;
                    }
                    let shared = |it: &Candidacy| (it.rules, it.address_digest);
                    known.settings_sent.take_if(|_| shared(&known.candidacy) != shared(&new));
                    known.candidacy = new;
                }
                None => self.elections.push(Election::new(new)),
            }
            has_changed = true;
        }
        if has_changed {
            self.next_step = Moment::ZERO;
            self.next_read = Moment::ZERO;
            self.table_version = None;
        }
        has_changed
    }

    /// Returns the result of each election, including removed ones whose votes have not been released yet.
    pub fn election_results(&self) -> Vec<ElectionResult> {
        self.elections.iter().map(|election| election.result.clone()).collect()
    }

    /// Overwrites the role tags in `tags` with this member's current roles. `tags` comes from the script thread, so its
    /// roles are stale if that thread is blocked.
    pub fn update_role_tags(&self, tags: &mut BTreeMap<Text, ResultTag>) {
        for ElectionResult { name, role, .. } in self.elections.iter().map(|election| &election.result) {
            tags.get_mut(name).into_iter().for_each(|tag| *tag = (*role).into());
        }
    }

    /// Returns whether the script thread has been blocked for long enough to affect this member's role in an election.
    pub fn is_stalled(&self) -> bool {
        self.elections.iter().any(|it| it.candidacy.readiness == Readiness::Excluded(Reason::Stalled))
    }

    pub fn statuses(&self, now: Moment) -> Vec<ElectionStatus> {
        self.elections.iter().map(|election| election.status(self.lease, now)).collect()
    }

    pub fn history(&self, election: &Text, now: Moment) -> Option<LeaderHistory> {
        let election = self.elections.iter().find(|it| it.candidacy.name == *election)?;
        Some(election.history.to_copy(&election.candidacy, now))
    }

    /// Returns the most recent leader change across all elections, with the name of its election.
    pub fn latest_change(&self) -> Option<(&Text, &Change)> {
        let changes =
            self.elections.iter().filter_map(|it| Some((&it.candidacy.name, it.history.latest_change()?)));
        changes.max_by_key(|(_, change)| change.at)
    }

    /// Returns the time at which [`Elections::tick`] has to be called next.
    pub fn next_deadline(&self, members: &Members) -> Moment {
        if self.elections.is_empty() {
            return Moment::NEVER;
        }
        let has_changed = self.table_version != Some(table_version(members));
        self.next_step.min(if has_changed { self.next_read } else { Moment::NEVER })
    }

    /// Advances all elections, and requests or releases votes. Returns whether [`Elections::election_results`] has
    /// changed.
    ///
    /// A mere lease renewal is reported as a change only if the election has a floating address, whose lifetime must
    /// then be extended too.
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
        let mut elections = std::mem::take(&mut self.elections);
        let mut has_changed = false;
        elections.retain_mut(|election| {
            if must_read {
                election.group.update_from_table(&election.candidacy, members, now);
            }
            if let Some(since) = self.unanswered_since {
                stall::handle_stall(election, since, &ctx);
            }
            self.advance_election(election, &ctx, rng, effects);
            inquiries::update_address_health(election, &ctx);
            inquiries::send_inquiries_if_due(election, self.process, &ctx, effects);
            agreement::update_warnings(election, &ctx);
            if election.is_pair() && election.pair.begin_search_if_due(&election.group, &ctx) {
                effects.streams.push(StreamRequest::Search);
            }
            let is_releasing = |release: &Release| {
                release.ends_term && !ctx.check_due_or_schedule(release.since + LAST_RELEASE_TIME)
            };
            let is_kept = !election.is_removed
                || election.stage != ContestStage::Standby
                || election.release.as_ref().is_some_and(is_releasing);
            election.update_history(&ctx);
            if !is_kept {
                election.history.settle(&election.candidacy.name, &ctx);
            }
            has_changed |= election.update_result(self.lease, now) || !is_kept;
            is_kept
        });
        self.elections = elections;
        self.next_step = ctx.next.get();
        if has_changed && !self.elections.is_empty() {
            self.unanswered_since.get_or_insert(now);
        }
        has_changed
    }

    fn advance_election(
        &mut self,
        election: &mut Election,
        ctx: &StepContext<'_>,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        if stall::owes_release(election, ctx) {
            begin_release(election, ctx.now);
        }
        let before = election.stage;
        let next = election.next_stage(ctx, &self.voter, rng);
        if before == ContestStage::Standby && next != before {
            self.rounds = self.rounds.saturating_add(1);
            election.round = self.rounds;
            election.round_since = ctx.now;
            election.last_requests = Moment::ZERO;
            election.release = None;
            election.group.begin_round();
        } else if next == ContestStage::Standby && next != before {
            begin_release(election, ctx.now);
        }
        election.stage = next;
        if !election.is_active(ctx.now) {
            election.record_resignation(ctx.members.local_name());
        }
        if next == before {
            election.log_status(self.lease, ctx.now);
        } else {
            // Schedule another step immediately, because the new stage may already be complete.
            ctx.next.set(ctx.now);
        }
        election.release.take_if(|release| release.next > release.since + MAX_LEASE + MAX_STOP_TIME);
        while election.release.as_ref().is_some_and(|release| ctx.check_due_or_schedule(release.next)) {
            send_release(election, self.process, &mut self.voter, ctx.members, ctx.now, effects);
        }
        let due = match next {
            ContestStage::Standby if election.is_removed => return,
            ContestStage::Standby => election.next_connectivity_test(self.lease),
            _ if stall::lets_votes_expire(election) => return,
            // Vote requests also tell the voters who the leader is. So send them immediately when this member becomes
            // the active leader, or stops being it.
            _ if election.has_claimed != election.is_active(ctx.now) => Moment::ZERO,
            // Renew the votes one interval after the last successful renewal. If no quorum responds, retry every
            // sixteenth of a lease.
            _ => {
                let interval = holds::renewal_interval(&election.candidacy, self.lease);
                let renewal = election.latest_quorum_time(ctx).map_or(Moment::ZERO, |at| at + interval);
                renewal.max(election.last_requests + self.lease / 16)
            }
        };
        let is_routine =
            next == ContestStage::Standby && election.reach.is_settled(election.candidacy.retest_from);
        if ctx.check_due_or_await_step(due, if is_routine { self.lease / 16 } else { Duration::ZERO }) {
            self.request_votes(election, ctx, rng, effects);
            // Schedule another step immediately, because this member's own vote may be a quorum.
            ctx.next.set(ctx.now);
        }
    }
}

fn table_version(members: &Members) -> TableVersion {
    (members.digest(), members.num_failed(), members.num_left())
}

/// Handle to the elections of this member. Each thread has a clone.
///
/// Never lock the membership table while the elections are locked: other threads lock them in the opposite order.
#[derive(Clone, Debug)]
pub struct SharedElections(Arc<Lock<Elections>>);

impl SharedElections {
    pub fn new(elections: Elections) -> SharedElections {
        SharedElections(Arc::new(Lock::new(elections)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Elections> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests;
