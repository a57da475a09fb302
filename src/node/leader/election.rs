//! Rules for one election: when this member becomes the leader, stays the leader and steps down.

use super::group::{Group, Peer};
use super::roles::{Candidacy, ElectionResult, NO_QUORUM, Readiness, Role};
use super::voter::{Voter, startup_voting_delay};
use crate::membership::{Members, Row};
use crate::model::{Moment, NodeName, Status};
use crate::wire::ballot::{Offer, Turn};
use fastrand::Rng;
use std::cell::Cell;
use std::time::Duration;

/// Delay between the turns of two candidates. Candidates start one after the other so that they do not split the votes.
const TURN_DELAY: Duration = Duration::from_millis(100);

/// Extra delay before a candidacy, because the votes of other voters may expire slightly later than this member's vote.
const TURN_MARGIN: Duration = Duration::from_millis(5);

/// Minimum time for which a candidate waits for a majority.
const MIN_CANDIDACY_TIME: Duration = Duration::from_millis(250);

/// Minimum time for which a member has to be healthy before it replaces a leader with a lower priority.
const MIN_HEALTHY_TIME: Duration = Duration::from_secs(5);

/// Time for which this member ignores priorities after yielding to a member with a higher priority. The period ends
/// early if a leader is elected. Without it, everyone would keep yielding to a high-priority member that cannot win,
/// and no leader would be elected.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(30);

/// Expected time until a changed tag has reached all members.
const CLAIM_DELAY: Duration = Duration::from_millis(200);

/// Minimum time between publishing the role `changing` and running the `start` script if a voter has failed. That voter
/// may be the previous leader, and may still be running its `stop` script.
const CLAIM_DELAY_AFTER_FAILURE: Duration = Duration::from_secs(1);

const ANOTHER_LEADER: &str = "another member is the leader";
const WAITS_FOR_VOTES: &str = "waits for votes";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The member requests no votes.
    Standby,
    Candidate,
    /// This member has a majority, but a second leader is possible because some members do not support voting. This
    /// member publishes the role `changing` in its tag, and waits for the tag to reach the others. The value is the
    /// time of publication.
    Claiming(Option<Moment>),
    Leader,
    /// The leader's term has ended for the given reason. It keeps renewing its votes until its `stop` script has ended.
    Resigning(&'static str),
}

/// Context of one step of the elections.
pub(super) struct StepContext<'a> {
    pub(super) members: &'a Members,
    /// Time for which a vote counts after its request was sent.
    pub(super) lease: Duration,
    pub(super) now: Moment,
    /// Time of the next step: the earliest future time that was passed to `has_passed`.
    pub(super) next: Cell<Moment>,
}

impl StepContext<'_> {
    /// Returns whether a time has passed. If not, schedules the next step for this time.
    pub(super) fn has_passed(&self, time: Moment) -> bool {
        if self.now < time {
            self.next.set(self.next.get().min(time));
        }
        self.now >= time
    }

    /// Returns whether a request was sent less than one lease ago, so that its response still counts.
    fn is_within_lease(&self, sent: Option<Moment>) -> bool {
        sent.is_some_and(|sent| !self.has_passed(sent + self.lease))
    }

    fn is_suspected(&self, peer: &Peer) -> bool {
        !self.members.row(&peer.name).is_some_and(Row::is_alive)
    }
}

/// State of this member in one election.
#[derive(Debug)]
pub(super) struct Election {
    pub(super) candidacy: Candidacy,
    /// Whether this member no longer takes part. The election is dropped after its votes have been released.
    pub(super) is_removed: bool,
    pub(super) group: Group,
    pub(super) stage: Stage,
    /// Reason why this member is not the leader.
    reason: &'static str,
    /// Number of the latest voting round in which this member was a candidate.
    pub(super) round: u32,
    /// Time at which the latest voting round began.
    pub(super) round_since: Moment,
    /// Latest round that this member has won.
    term: u32,
    lease_until: Moment,
    /// See [`ElectionResult::start_until`].
    start_until: Moment,
    /// Latest time at which the leader is known to have had a quorum. The leader can be this member.
    pub(super) confirmed: Option<Moment>,
    /// Time at which this member last requested votes.
    pub(super) last_requests: Moment,
    /// Earliest time of the next candidacy.
    next_try: Moment,
    /// Whether too few voters have responded in the last round.
    lacks_contact: bool,
    /// Earliest time at which this member yields to a member with a higher priority.
    next_handover: Moment,
    /// Time since which this member has been ready to become the leader.
    ready_since: Option<Moment>,
    /// Time at which this member became eligible as a candidate and began to wait for its turn.
    vacant_since: Option<Moment>,
    /// Time at which this member noticed a second leader that takes precedence over it.
    rival_since: Option<Moment>,
    /// Role and reason that were logged last, so that only changes are logged.
    logged: Option<(Role, &'static str)>,
}

impl Election {
    pub(super) fn new(candidacy: Candidacy) -> Election {
        Election {
            candidacy,
            is_removed: false,
            group: Group::default(),
            stage: Stage::Standby,
            reason: WAITS_FOR_VOTES,
            round: 0,
            round_since: Moment::ZERO,
            term: 0,
            lease_until: Moment::ZERO,
            start_until: Moment::ZERO,
            confirmed: None,
            last_requests: Moment::ZERO,
            next_try: Moment::ZERO,
            lacks_contact: false,
            next_handover: Moment::ZERO,
            ready_since: None,
            vacant_since: None,
            rival_since: None,
            logged: None,
        }
    }

    pub(super) fn election_result(&self) -> ElectionResult {
        let lease_until = if self.stage == Stage::Leader { self.lease_until } else { Moment::ZERO };
        let (name, start_until) = (self.candidacy.name.clone(), self.start_until);
        ElectionResult { name, term: self.term, lease_until, start_until, role: self.role() }
    }

    /// Returns this member's role based on the votes alone, without regard to the election's scripts.
    pub(super) fn role(&self) -> Role {
        match self.stage {
            Stage::Claiming(_) | Stage::Leader | Stage::Resigning(_) => Role::Changing,
            Stage::Standby | Stage::Candidate if self.reason == NO_QUORUM => Role::Isolated,
            Stage::Standby | Stage::Candidate => Role::Standby,
        }
    }

    /// Returns whether this member holds the lease and the election's `start` script has succeeded.
    pub(super) fn is_active(&self, now: Moment) -> bool {
        self.stage == Stage::Leader && self.candidacy.role == Role::Active && now < self.lease_until
    }

    /// Returns the time for which voters have to hold their votes for this member.
    pub(super) fn vote_hold_time(&self, lease: Duration) -> Duration {
        lease + self.candidacy.rules.stop_time
    }

    /// Returns this member's offer to become the leader, or `None` if the member is not ready.
    pub(super) fn leadership_offer(&self, now: Moment) -> Option<Offer> {
        let is_steady = now.since(self.ready_since?) >= MIN_HEALTHY_TIME;
        Some(Offer { priority: self.candidacy.rules.priority, is_steady })
    }

    /// Records that another member is the leader, and had a quorum at this time.
    pub(super) fn record_leader(&mut self, confirmed: Moment) {
        self.confirmed = self.confirmed.max(Some(confirmed));
        (self.next_handover, self.lacks_contact) = (Moment::ZERO, false);
    }

    // ---- counting ----

    /// Returns the number of voters, including this member and the peers that `counts` accepts. The result is never
    /// less than the setting `voters`.
    fn group_size(&self, counts: impl Fn(&Peer) -> bool) -> usize {
        let known = 1 + self.group.voters().filter(|peer| counts(peer)).count();
        known.max(self.candidacy.rules.voters.unwrap_or(0))
    }

    fn majority_size(&self) -> usize {
        self.group_size(|_| true) / 2 + 1
    }

    /// Returns the number of voters, including this member, that have responded within the last lease period.
    fn num_responding(&self, lease: Duration, now: Moment) -> usize {
        1 + self
            .group
            .voters()
            .filter(|peer| peer.record.responded.is_some_and(|sent| now < sent + lease))
            .count()
    }

    /// Returns whether this candidate is only testing that it can reach a majority, without asking for votes. Without
    /// this test, a member that can send but not receive would keep tying up votes that other candidates need.
    pub(super) fn is_testing_connectivity(&self, ctx: &StepContext<'_>) -> bool {
        self.stage == Stage::Candidate
            && self.lacks_contact
            && self.num_responding(ctx.lease, ctx.now) < self.majority_size()
    }

    /// Returns the send time of the latest vote requests that a quorum has granted.
    ///
    /// A leader needs only half of the votes, because no other candidate can then get a majority. A member that joins
    /// during the term cannot vote right away. Until it can, it is left out of the group size, provided that it
    /// responds to requests.
    pub(super) fn latest_quorum_time(&self, ctx: &StepContext<'_>) -> Option<Moment> {
        if matches!(self.stage, Stage::Candidate | Stage::Claiming(_)) {
            return self.group.quorum_time(self.majority_size(), |_| true);
        }
        let startup_voting_delay = startup_voting_delay(self.vote_hold_time(ctx.lease));
        let is_new = |Peer { record, .. }: &Peer| {
            let last_sign = record.responded.unwrap_or(record.since).min(record.since + startup_voting_delay);
            record.since > self.round_since
                && record.granted.is_none()
                && ctx.is_within_lease(Some(last_sign))
        };
        self.group.quorum_time(self.group_size(|peer| !is_new(peer)).div_ceil(2), |_| true)
    }

    /// Returns whether this member has a majority of real votes, which rules out another leader. Acks to pings do not
    /// count.
    fn has_majority_of_votes(&self, ctx: &StepContext<'_>) -> bool {
        // An isolated voter may be supporting a leader that this member's table does not list. The vote of an isolated
        // voter therefore counts only if the setting `voters` fixes the size of the group.
        let is_sized = self.candidacy.rules.voters.is_some();
        let counts = |peer: &Peer| peer.can_vote && (is_sized || peer.role != Role::Isolated);
        !self.group.has_legacy_candidate()
            && ctx.is_within_lease(self.group.quorum_time(self.majority_size(), counts))
    }

    // ---- stages ----

    /// Returns the next stage, which can be the current one.
    pub(super) fn next_stage(&mut self, ctx: &StepContext<'_>, voter: &Voter, rng: &mut Rng) -> Stage {
        let is_ready = self.candidacy.readiness == Readiness::Ready;
        self.ready_since = is_ready.then(|| self.ready_since.unwrap_or(ctx.now));
        let stage = self.stage;
        match stage {
            Stage::Standby if self.may_start_candidacy(ctx, voter) => Stage::Candidate,
            Stage::Standby => Stage::Standby,
            Stage::Candidate | Stage::Claiming(_) => {
                let next = self.advance_candidacy(ctx, voter);
                if next == Stage::Standby {
                    return self.back_off(ctx, rng);
                } else if next == Stage::Leader {
                    (self.term, self.lease_until, self.rival_since) = (self.round, Moment::NEVER, None);
                    return self.renew_lease(ctx);
                }
                next
            }
            _ if self.is_removed || self.candidacy.finished_term >= self.term => self.back_off(ctx, rng),
            Stage::Leader => self.renew_lease(ctx),
            Stage::Resigning(_) => self.stage,
        }
    }

    /// Ends the voting round, and delays this member's next candidacy so that other candidates can try first.
    fn back_off(&mut self, ctx: &StepContext<'_>, rng: &mut Rng) -> Stage {
        self.lacks_contact = self.num_responding(ctx.lease, ctx.now) < self.majority_size();
        self.next_try =
            ctx.now + TURN_DELAY * (self.candidate_rank(ctx, None) + 2) + TURN_DELAY * rng.u32(..500) / 100;
        Stage::Standby
    }

    /// Returns the reason why this member must not be a candidate, if there is one.
    fn ineligibility_reason(&self, ctx: &StepContext<'_>, voter: &Voter) -> Option<&'static str> {
        // If the leader was killed and has restarted, it has lost its votes. Still wait for it to run its `stop`
        // script.
        let last_vote = voter.latest_vote(&self.candidacy.name).filter(|vote| vote.released.is_none());
        let is_restarted = |peer: &Peer| {
            last_vote.is_some_and(|vote| vote.holder == peer.name)
                && peer.role == Role::Changing
                && !ctx.has_passed(peer.record.role_since + self.candidacy.rules.timeout)
        };
        if let Readiness::Excluded(reason) = self.candidacy.readiness {
            Some(reason)
        } else if self.is_removed || ctx.members.local_row().status() != Status::Alive {
            Some("excluded")
        } else if self.candidacy.rules.voters.is_none() && ctx.members.len() == 1 {
            // The agent has not joined its cluster yet, so the number of voters is unknown.
            Some("no other member is known")
        } else {
            let blocks = |peer: &Peer| !peer.can_vote || is_restarted(peer);
            (self.stage == Stage::Standby && self.group.leadership_claimants().any(blocks))
                .then_some(ANOTHER_LEADER)
        }
    }

    /// Returns the number of candidates whose turn comes before the turn of this member.
    fn candidate_rank(&self, ctx: &StepContext<'_>, last_holder: Option<&NodeName>) -> u32 {
        let is_last_resort = self.candidacy.readiness == Readiness::LastResort;
        let precedes = |peer: &&Peer| {
            let is_candidate = peer.role == Role::Standby && Some(&peer.name) != last_holder;
            is_candidate
                && (is_last_resort || peer.name < *ctx.members.local_name())
                && !ctx.is_suspected(peer)
        };
        let earlier = self.group.voters().filter(precedes).count() + if is_last_resort { 5 } else { 0 };
        u32::try_from(earlier).unwrap_or(u32::MAX)
    }

    /// Returns whether this member may become a candidate now. Also updates the reported reason for not being the
    /// leader.
    fn may_start_candidacy(&mut self, ctx: &StepContext<'_>, voter: &Voter) -> bool {
        if let Some(reason) = self.ineligibility_reason(ctx, voter) {
            (self.reason, self.vacant_since) = (reason, None);
            return false;
        }
        let vacant_since = *self.vacant_since.get_or_insert(ctx.now);
        let (vote, hold) = (voter.latest_vote(&self.candidacy.name), self.vote_hold_time(ctx.lease));
        let free_at = voter.next_vote_time(&self.candidacy.name, hold);
        let is_bound =
            vote.is_some_and(|vote| vote.holder != *ctx.members.local_name() && ctx.now < vote.until);
        self.reason = if is_bound && self.confirmed.is_some_and(|at| !ctx.has_passed(at + hold)) {
            ANOTHER_LEADER
        } else if !ctx.has_passed(voter.startup_delay_end(hold)) {
            "the agent has just started"
        } else if self.group.num_alive() < self.majority_size() {
            NO_QUORUM
        } else {
            WAITS_FOR_VOTES
        };
        let rank = self.candidate_rank(ctx, vote.map(|vote| &vote.holder));
        let delay = match vote.and_then(|vote| vote.released) {
            Some(Turn::First) => return ctx.has_passed(free_at + TURN_MARGIN),
            Some(Turn::Later) => TURN_DELAY * (rank + 1),
            Some(Turn::ByName) | None => TURN_DELAY * rank,
        };
        ctx.has_passed(self.next_try.max(free_at.max(vacant_since) + delay + TURN_MARGIN))
    }

    /// Returns whether this member has to yield to a member with a higher priority. If so, priorities are ignored for
    /// the next [`HANDOVER_INTERVAL`].
    fn yields_to_higher_priority(&mut self, ctx: &StepContext<'_>, must_be_steady: bool) -> bool {
        let best = self.group.highest_priority_offer(self.last_requests, must_be_steady);
        let yields_to_higher_priority = best.is_some_and(|(_, best)| best > self.candidacy.rules.priority)
            && ctx.now >= self.next_handover;
        if yields_to_higher_priority {
            self.next_handover = ctx.now + HANDOVER_INTERVAL;
        }
        yields_to_higher_priority
    }

    fn advance_candidacy(&mut self, ctx: &StepContext<'_>, voter: &Voter) -> Stage {
        if self.ineligibility_reason(ctx, voter).is_some() {
            return Stage::Standby;
        }
        // Wait briefly for the remaining standby members, because one of them may have a higher priority.
        let may_respond = |peer: &Peer| {
            let is_candidate = peer.can_vote && peer.role == Role::Standby && !ctx.is_suspected(peer);
            is_candidate && peer.record.responded < Some(self.round_since)
        };
        if self.group.voters().any(may_respond) && !ctx.has_passed(self.round_since + TURN_DELAY / 2) {
            return self.stage;
        }
        if self.yields_to_higher_priority(ctx, false) {
            return Stage::Standby;
        }
        if self.has_majority_of_votes(ctx) {
            return Stage::Leader;
        }
        let counts = |peer: &Peer| !peer.has_failed && peer.role != Role::Isolated;
        if ctx.is_within_lease(self.group.quorum_time(self.majority_size(), counts)) {
            return self.advance_claim(ctx);
        }
        let has_lost = ctx.has_passed(self.round_since + MIN_CANDIDACY_TIME.max(ctx.lease / 4));
        if has_lost { Stage::Standby } else { self.stage }
    }

    /// Advances a candidacy that votes alone cannot decide: either the majority includes members that only ack pings,
    /// or agents of earlier releases are competing. Like those agents, this member then relies on the role tags and on
    /// failure detection to avoid a second leader.
    fn advance_claim(&self, ctx: &StepContext<'_>) -> Stage {
        let precedes = |peer: &Peer| peer.role == Role::Active || peer.name < *ctx.members.local_name();
        // When a partition heals, members are marked alive one by one. A member that responds but is still listed as
        // failed may be the leader.
        let has_returned = |peer: &Peer| peer.has_failed && ctx.is_within_lease(peer.record.responded);
        let is_vacant = self.group.leadership_claimants().next().is_none();
        match self.stage {
            _ if self.group.leadership_claimants().any(|peer| !peer.can_vote && precedes(peer)) => {
                Stage::Standby
            }
            _ if self.group.leadership_claimants().any(precedes) || self.group.voters().any(has_returned) => {
                Stage::Candidate
            }
            Stage::Claiming(None) if self.group.published == Some(Role::Changing) => {
                Stage::Claiming(Some(ctx.now))
            }
            Stage::Claiming(Some(at)) if ctx.has_passed(at + self.claim_delay(ctx)) && is_vacant => {
                Stage::Leader
            }
            Stage::Candidate if is_vacant => Stage::Claiming(None),
            stage => stage,
        }
    }

    /// Returns the minimum time between publishing the role `changing` and running the `start` script. The delay gives
    /// an existing leader time to ping all members, including those whose tables are outdated after a disconnect.
    ///
    /// If a voter has failed, the delay is longer. A leader that refuses all connections is declared failed after
    /// `crash_patience`, but may keep leading until its lease ends. In earlier releases, the lease is three probe
    /// intervals.
    fn claim_delay(&self, ctx: &StepContext<'_>) -> Duration {
        let config = ctx.members.config();
        let delay = CLAIM_DELAY + config.probe_interval / 4;
        if self.group.voters().all(|peer| !peer.has_failed) {
            return delay;
        }
        let rest_of_lease = (config.probe_interval * 3).saturating_sub(config.crash_patience);
        rest_of_lease.max(CLAIM_DELAY_AFTER_FAILURE).max(delay)
    }

    /// Extends the leader's lease based on the votes received so far, and returns the next stage.
    fn renew_lease(&mut self, ctx: &StepContext<'_>) -> Stage {
        // Votes that arrive after the end of the lease do not renew the lease: another term may have begun in between.
        let quorum_at = self.latest_quorum_time(ctx).filter(|_| ctx.now < self.lease_until);
        self.lease_until = quorum_at.map_or(Moment::ZERO, |at| at + ctx.lease);
        self.start_until = quorum_at.map_or(Moment::ZERO, |at| at + ctx.lease / 4);
        if ctx.has_passed(self.lease_until) {
            return Stage::Resigning(NO_QUORUM);
        }
        self.confirmed = self.confirmed.max(quorum_at.filter(|_| self.is_active(ctx.now)));
        // After two clusters have merged, each of their leaders can have half of the votes. The leader whose name sorts
        // first continues.
        let is_rival = |peer: &Peer| peer.role == Role::Active && peer.name < *ctx.members.local_name();
        let has_rival = self.group.leadership_claimants().any(is_rival) && !self.has_majority_of_votes(ctx);
        self.rival_since = has_rival.then(|| self.rival_since.unwrap_or(ctx.now));
        if self.rival_since.is_some_and(|since| ctx.has_passed(since + CLAIM_DELAY)) {
            Stage::Resigning(ANOTHER_LEADER)
        } else if self.is_active(ctx.now) && self.yields_to_higher_priority(ctx, true) {
            Stage::Resigning("another member has a higher priority")
        } else {
            Stage::Leader
        }
    }

    // ---- text ----

    /// Returns the role of this member, and the reason why it is not the leader.
    fn role_and_reason(&self, now: Moment) -> (Role, &'static str) {
        match (self.stage, self.candidacy.readiness) {
            _ if self.is_active(now) => (Role::Active, ""),
            (Stage::Resigning(reason), _) => (Role::Changing, reason),
            (Stage::Leader, _) if now >= self.lease_until => (Role::Changing, NO_QUORUM),
            (_, Readiness::Excluded(reason)) => (self.candidacy.role.combine_with_votes(self.role()), reason),
            (Stage::Claiming(_) | Stage::Leader, _) => (Role::Changing, "takes over"),
            (Stage::Standby | Stage::Candidate, _) if self.candidacy.role == Role::Active => {
                (Role::Changing, NO_QUORUM)
            }
            (Stage::Standby | Stage::Candidate, _) => {
                (self.candidacy.role.combine_with_votes(self.role()), self.reason)
            }
        }
    }

    /// Describes the role and its reason, for `serf info` and the log.
    pub(super) fn describe(&self, lease: Duration, now: Moment) -> String {
        // A standby member sends no vote requests, so count the voters that the membership table lists as alive.
        let connected = match self.stage != Stage::Standby || now < self.last_requests + lease {
            true => self.num_responding(lease, now),
            false => self.group.num_alive(),
        };
        let all = self.group_size(|_| true);
        let (role, reason) = self.role_and_reason(now);
        let colon = if reason.is_empty() { "" } else { ": " };
        format!("{}: {connected} of {all} voters respond{colon}{reason}", role.as_str())
    }

    /// Logs the role and its reason if they have changed.
    pub(super) fn log_status(&mut self, lease: Duration, now: Moment) {
        let status = self.role_and_reason(now);
        if self.logged.replace(status) != Some(status) {
            let level = if status.1 == NO_QUORUM { log::Level::Warn } else { log::Level::Info };
            log::log!(target: "agent", level, "Election '{}': {}", self.candidacy.name, self.describe(lease, now));
        }
    }
}
