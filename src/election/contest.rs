//! Rules for one election: when this member becomes the leader, stays the leader and steps down.

mod status;

use super::address_health::AddressHealth;
use super::exchange::{
    ADDRESS_EXPIRY_DELAY, Candidacy, ElectionResult, Holder, Readiness, TermLimit, TestedReach, Voters,
};
use super::group::{Electorate, Peer, STEADY_TIME, successor_head_start};
use super::history::History;
use super::holds::{Holds, configured_hold_time};
use super::non_voting::{self, CLAIM_DELAY};
use super::pair::{Pair, Rival};
use super::reach::{Reach, ReachTest};
use super::reason::Reason;
use super::step::{ContestStage, StepContext};
use super::voter::{Voter, startup_voting_delay};
use crate::model::{Moment, NodeName, Role, Status};
use crate::telemetry::metrics;
use crate::wire::ballot::{Offer, Precedence};
use fastrand::Rng;
use std::time::Duration;

/// Interval by which the candidates stagger their vote requests, so that they do not split the vote.
const TURN_DELAY: Duration = Duration::from_millis(100);

/// Extra delay before this member requests votes. Each voter times its vote for the previous leader separately, so the
/// other voters may become free slightly later than this member.
const TURN_MARGIN: Duration = Duration::from_millis(5);

/// Minimum time for which a candidate waits for a majority.
const MIN_CANDIDACY_TIME: Duration = Duration::from_millis(250);

/// Minimum interval between two handovers to a member with a higher priority. That member may be unable to win the
/// election. Without this limit, the others would then keep stepping down for it. The interval is reset when another
/// member is elected.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(30);

/// Minimum time before a member with a failing health check yields again to a healthy candidate. It is shorter than
/// [`HANDOVER_INTERVAL`], because clients get errors while an unhealthy member leads.
const LAST_RESORT_HANDOVER_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether a peer is a standby that may become a candidate. The role `starting` also counts, because the peer
/// may have finished starting before its new tag has arrived.
fn is_waiting(peer: &Peer) -> bool {
    matches!(peer.role, Role::Standby | Role::Starting)
}

/// Message that frees the votes of a finished round. Voters do not acknowledge it, so it is retransmitted at growing
/// intervals.
#[derive(Debug)]
pub(super) struct Release {
    /// Member that should be the next candidate.
    pub(super) successor: Option<NodeName>,
    /// Whether this member won the round, so that releasing the votes ends its term as the leader.
    pub(super) ends_term: bool,
    pub(super) since: Moment,
    /// Time of the next transmission.
    pub(super) next: Moment,
}

/// State of this member in one election.
#[derive(Debug)]
pub(super) struct Election {
    pub(super) candidacy: Candidacy,
    /// Whether this member no longer takes part. The election is dropped after its votes have been released.
    pub(super) is_removed: bool,
    pub(super) group: Electorate,
    pub(super) reach: ReachTest,
    pub(super) address_health: AddressHealth,
    /// Additional state for a two-host election (`pair`). Unused in other elections.
    pub(super) pair: Pair,
    pub(super) stage: ContestStage,
    /// Reason why this member is not the leader.
    reason: Reason,
    /// Number of the latest voting round in which this member was a candidate.
    pub(super) round: u32,
    /// Time at which the latest voting round began.
    pub(super) round_since: Moment,
    /// Latest round that this member has won.
    pub(super) term: u32,
    pub(super) lease_until: Moment,
    pub(super) holds: Holds,
    /// Latest known leader, and the time until which its votes are known to be valid. It can be this member.
    leader: Option<(NodeName, Moment)>,
    /// Latest time at which the leader is known to have had a quorum. The leader can be this member.
    pub(super) confirmed: Option<Moment>,
    /// Time at which this member last requested votes.
    pub(super) last_requests: Moment,
    /// Whether the last requests have told the voters that this member is the leader.
    pub(super) has_claimed: bool,
    /// Message that releases this member's votes from its last round. `Some` while it is being retransmitted.
    pub(super) release: Option<Release>,
    /// Time at which this member last sent its settings to the voters.
    pub(super) settings_sent: Option<Moment>,
    /// Current warnings about the configuration of the group or its network. Each has already been logged.
    pub(super) warnings: Vec<String>,
    /// Whether this member may vote. It is false during the voting delay after the agent starts.
    can_vote: bool,
    /// Whether this member has reserved its vote for the leader, but may not grant it yet. After a restart, a member
    /// must wait as long as the requested duration of the vote. If the leader requests long votes, that wait outlasts
    /// this member's own startup delay.
    withholds_vote: bool,
    /// Earliest time of the next candidacy.
    next_try: Moment,
    /// Whether the previous leader or candidate named this member as its successor when it released its votes.
    is_successor: bool,
    /// Whether too few voters have responded in the last round.
    lacks_contact: bool,
    /// Time at which this member last yielded to a better candidate. Reset to `None` when another member becomes the
    /// leader.
    yielded: Option<Moment>,
    /// Time since which this member has been ready to become the leader.
    ready_since: Option<Moment>,
    /// Time since which a majority has responded to this member without an interruption.
    contact_since: Option<Moment>,
    /// Time since which this member has been eligible and waiting to start a candidacy.
    vacant_since: Option<Moment>,
    /// Time at which this member, as the leader, noticed a second leader that takes precedence.
    rival_since: Option<Moment>,
    /// See [`ElectionResult::former_rivals`].
    former_rivals: u32,
    /// Role and reason that were logged last, so that only changes are logged.
    logged: Option<(Role, Option<Reason>)>,
    pub(super) history: History,
    /// Result of the last step.
    pub(super) result: ElectionResult,
}

impl Election {
    pub(super) fn new(candidacy: Candidacy) -> Election {
        Election {
            result: ElectionResult::initial(candidacy.name.clone(), candidacy.is_witness),
            candidacy,
            is_removed: false,
            group: Electorate::default(),
            reach: ReachTest::default(),
            address_health: AddressHealth::default(),
            pair: Pair::default(),
            stage: ContestStage::Standby,
            reason: Reason::WaitsForVotes,
            round: 0,
            round_since: Moment::ZERO,
            term: 0,
            lease_until: Moment::ZERO,
            holds: Holds::default(),
            leader: None,
            has_claimed: false,
            release: None,
            settings_sent: None,
            warnings: Vec::new(),
            can_vote: false,
            withholds_vote: false,
            contact_since: None,
            confirmed: None,
            last_requests: Moment::ZERO,
            next_try: Moment::ZERO,
            is_successor: false,
            lacks_contact: false,
            yielded: None,
            ready_since: None,
            vacant_since: None,
            rival_since: None,
            former_rivals: 0,
            logged: None,
            history: History::default(),
        }
    }

    pub(super) fn is_pair(&self) -> bool {
        self.candidacy.rules.voters == Voters::Pair
    }

    /// Updates [`Election::result`] after a step. Returns whether the script thread must be notified of the change
    /// immediately.
    pub(super) fn update_result(&mut self, lease: Duration, now: Moment) -> bool {
        let since = self.candidacy.retest_from;
        let reach = TestedReach { since, is_isolated: self.reach.result == Reach::Minority };
        let new = ElectionResult {
            name: std::mem::take(&mut self.result.name),
            term: self.term,
            lease,
            lease_until: if self.stage == ContestStage::Leader { self.term_end() } else { Moment::ZERO },
            resignation: if let ContestStage::Resigning(reason) = self.stage { Some(reason) } else { None },
            held_until: self.holds.until,
            reunions: self.group.reunions,
            former_rivals: self.former_rivals,
            has_other_leader: self.stage == ContestStage::Standby && self.leader(now).is_some(),
            has_ready_partner: self.is_pair()
                && matches!(self.stage, ContestStage::Leader | ContestStage::Resigning(_))
                && self.group.highest_priority_offer(now.minus(lease), false).is_some(),
            role: self.role_and_reason(now).0,
            grants_votes: self.can_vote && !self.withholds_vote,
            reach: (self.reach.valid_from >= since).then_some(reach),
            is_unreachable: self.address_health.is_unreachable(),
            arp_plan: self.address_health.arp_plan.clone(),
        };
        let summary = |result: &ElectionResult| {
            let for_address = (result.held_until, result.reunions, result.has_other_leader);
            let for_address = self.candidacy.address_expires.and(Some(for_address));
            let for_rollouts = (result.grants_votes, result.reach);
            (result.term, result.lease_until == Moment::ZERO, result.role, for_rollouts, for_address)
        };
        let has_changed = summary(&new) != summary(&self.result)
            || new.is_unreachable != self.result.is_unreachable
            || new.former_rivals != self.result.former_rivals
            || new.has_ready_partner != self.result.has_ready_partner
            || new.arp_plan != self.result.arp_plan;
        self.result = new;
        has_changed
    }

    /// Returns the time at which the term of this member ends, unless it gets more votes.
    pub(super) fn term_end(&self) -> Moment {
        match self.candidacy.term_limit {
            TermLimit::Address if non_voting::can_all_vote(&self.group) => {
                let removal = self.holds.until.since_start().saturating_sub(ADDRESS_EXPIRY_DELAY);
                self.lease_until.max(Moment::from_start(removal))
            }
            // Without a floating address, the term ends with the lease. The same applies if the group includes older
            // agents that cannot vote. They do not wait for votes to expire, so another member may take over as soon as
            // the lease ends.
            TermLimit::Address | TermLimit::Lease => self.lease_until,
        }
    }

    /// Returns whether this member's term has not ended and the election's `start` script has succeeded.
    pub(super) fn is_active(&self, now: Moment) -> bool {
        self.stage == ContestStage::Leader && self.candidacy.role == Role::Active && now < self.term_end()
    }

    /// Returns the time for which voters have to hold their votes for this member.
    pub(super) fn vote_hold_time(&self, lease: Duration) -> Duration {
        configured_hold_time(&self.candidacy.rules, lease)
    }

    /// Returns this member's offer to become the leader, which is sent to other candidates. A member makes no offer if
    /// it is not ready to lead, or if ARP shows that only this member cannot reach the floating addresses.
    pub(super) fn leadership_offer(&self, now: Moment) -> Option<Offer> {
        let since = self.ready_since.filter(|_| self.can_vote && !self.address_health.is_passed_over())?;
        let is_steady =
            self.contact_since.is_some_and(|contact| now.since(since.max(contact)) >= STEADY_TIME);
        Some(Offer { priority: self.candidacy.rules.priority, is_steady })
    }

    /// Returns whether this member is a ready standby with a priority above zero, so that a leader may step down in its
    /// favour.
    pub(super) fn may_replace_leader(&self) -> bool {
        self.stage == ContestStage::Standby && self.candidacy.rules.priority > 0 && self.ready_since.is_some()
    }

    /// Returns the time at which a member that is not a candidate next tests whether it reaches a majority.
    pub(super) fn next_connectivity_test(&self, lease: Duration) -> Moment {
        let interval = self.reach.interval(self.candidacy.retest_from, lease, self.group_size(|_| true));
        // A member with a priority may take over from the current leader, but only after it has shown a stable
        // connection to a majority. It must succeed at least once per lease, so test more often.
        self.last_requests + if self.may_replace_leader() { interval.min(lease / 3) } else { interval }
    }

    /// Records that `name` is the leader. It had a quorum at the time `confirmed`, and those votes stay valid for the
    /// duration `hold`.
    pub(super) fn record_leader(&mut self, name: &NodeName, confirmed: Moment, hold: Duration) {
        let is_known = self.leader.as_ref().is_some_and(|(known, _)| known == name);
        // Ignore a stale claim to leadership. A leader may be paused, and replaced in the meantime. When it resumes, it
        // still claims to lead, but its quorum is older than that of the new leader.
        if !is_known && self.confirmed > Some(confirmed) {
            return;
        }
        if !is_known {
            metrics::LEADER_CHANGES.inc(&self.candidacy.name.to_lossy());
        }
        self.confirmed = self.confirmed.max(Some(confirmed));
        self.leader = self.confirmed.map(|at| (name.clone(), at + hold));
        if self.stage != ContestStage::Leader {
            self.yielded = None;
            self.lacks_contact = false;
        }
    }

    /// Returns the name of the current leader, or `None` if no leader's votes are known to be valid.
    pub(super) fn leader(&self, now: Moment) -> Option<&NodeName> {
        self.leader.as_ref().filter(|(_, until)| now < *until).map(|(name, _)| name)
    }

    /// Records that a member has declared that it is not the leader.
    pub(super) fn record_resignation(&mut self, name: &NodeName) {
        if let Some((_, until)) = self.leader.as_mut().filter(|(known, _)| known == name) {
            *until = Moment::ZERO;
        }
    }

    // ---- counting ----

    /// Returns the number of voters, including this member and the peers that `counts` accepts. The result is never
    /// less than the setting `voters`.
    pub(super) fn group_size(&self, counts: impl Fn(&Peer) -> bool) -> usize {
        let known = 1 + self.group.voters().filter(|peer| counts(peer)).count();
        known.max(self.candidacy.rules.voters.count().unwrap_or(0))
    }

    fn majority_size(&self) -> usize {
        self.group_size(|_| true) / 2 + 1
    }

    /// Returns the number of voters, including this member, that have responded within the last `period`.
    fn num_responding(&self, period: Duration, now: Moment) -> usize {
        let responds = |peer: &&Peer| peer.record.responded.is_some_and(|sent| now < sent + period);
        1 + self.group.voters().filter(responds).count()
    }

    /// Returns whether this member's requests only test connectivity, instead of asking for votes.
    ///
    /// A candidate also just tests if no majority responded in its last round. Its network may be working in the
    /// outgoing direction only. Real requests would then keep locking up votes that other candidates need.
    pub(super) fn is_testing_connectivity(&self, ctx: &StepContext<'_>) -> bool {
        self.stage == ContestStage::Standby
            || self.stage == ContestStage::Candidate
                && !self.is_pair()
                && self.lacks_contact
                && self.num_responding(ctx.lease, ctx.now) < self.majority_size()
    }

    /// Returns the send time of the latest vote requests that a quorum has granted.
    ///
    /// A candidate needs a majority. A leader needs only half of the votes, which is enough to deny everyone else a
    /// majority. In a two-host election (`pair`), this member's own vote is enough.
    ///
    /// A newly started member cannot vote during its startup delay. If it joins during the term, it would raise the
    /// quorum without adding a vote. It is therefore left out of the group size during that delay, as long as it
    /// responds.
    pub(super) fn latest_quorum_time(&self, ctx: &StepContext<'_>) -> Option<Moment> {
        if self.is_pair() {
            return self.group.own_vote;
        }
        if matches!(self.stage, ContestStage::Candidate | ContestStage::Claiming(_)) {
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
        // A peer with the role `isolated` cannot reach a majority of the voters that it knows. It may know a larger
        // group than this member does, and that group may already have a leader. So count its vote only if the setting
        // `voters` fixes the group size.
        let is_sized = self.candidacy.rules.voters != Voters::Unset;
        let counts = |peer: &Peer| peer.can_vote && (is_sized || peer.role != Role::Isolated);
        !non_voting::has_candidate(&self.group)
            && ctx.is_within_lease(self.group.quorum_time(self.majority_size(), counts))
    }

    // ---- stages ----

    /// Returns the next stage, which can be the current one.
    pub(super) fn next_stage(&mut self, ctx: &StepContext<'_>, voter: &Voter, rng: &mut Rng) -> ContestStage {
        let is_ready = self.candidacy.readiness == Readiness::Ready;
        self.ready_since = is_ready.then(|| self.ready_since.unwrap_or(ctx.now));
        self.can_vote = ctx.check_due_or_schedule(voter.startup_delay_end(self.vote_hold_time(ctx.lease)));
        self.withholds_vote =
            voter.reserved_until(&self.candidacy.name).is_some_and(|until| !ctx.check_due_or_schedule(until));
        let has_contact = self.num_responding(ctx.lease, ctx.now) >= self.majority_size();
        self.contact_since = has_contact.then(|| self.contact_since.unwrap_or(ctx.now));
        self.reach.update(&self.group, self.majority_size(), ctx);
        if self.is_pair() {
            self.pair.update(&self.candidacy, &self.group, ctx);
            if let Some(rival) = self.pair.take_former_rival(self.stage, &self.candidacy, &self.group, ctx) {
                self.former_rivals = self.former_rivals.wrapping_add(1);
                if let Rival::Named(name) = rival {
                    self.history.record_former_rival(name, &self.candidacy, ctx);
                }
            }
        } else {
            // Reset the state for two-host elections, because a reload can switch the setting `pair` on or off at any
            // time.
            self.pair = Pair::default();
        }
        let stage = self.stage;
        match stage {
            ContestStage::Standby if self.may_start_candidacy(ctx, voter) => ContestStage::Candidate,
            ContestStage::Standby => ContestStage::Standby,
            ContestStage::Candidate | ContestStage::Claiming(_) => {
                let next = self.advance_candidacy(ctx, voter);
                if next == ContestStage::Standby {
                    return self.back_off(ctx, rng);
                } else if next == ContestStage::Leader {
                    let quorum_at = self.latest_quorum_time(ctx);
                    self.term = self.round;
                    self.rival_since = None;
                    self.lease_until = quorum_at.map_or(Moment::ZERO, |at| at + ctx.lease);
                    self.holds.begin_term(quorum_at, ctx.now);
                    return self.renew_lease(ctx);
                }
                next
            }
            _ if self.is_removed || self.candidacy.finished_term >= self.term => self.back_off(ctx, rng),
            ContestStage::Leader => self.renew_lease(ctx),
            ContestStage::Resigning(_) => {
                self.holds.record_quorum(self.latest_quorum_time(ctx), ctx.now);
                self.stage
            }
        }
    }

    /// Ends the voting round, and delays this member's next candidacy so that other candidates can try first.
    fn back_off(&mut self, ctx: &StepContext<'_>, rng: &mut Rng) -> ContestStage {
        self.lacks_contact = self.num_responding(ctx.lease, ctx.now) < self.majority_size();
        self.next_try =
            ctx.now + TURN_DELAY * (self.candidate_rank(ctx, None) + 2) + TURN_DELAY * rng.u32(..500) / 100;
        ContestStage::Standby
    }

    /// Returns the reason why this member must not be a candidate, if there is one.
    fn ineligibility_reason(&self, ctx: &StepContext<'_>, voter: &Voter) -> Option<Reason> {
        // If the previous leader was killed and restarted, its service may still be running. Do not take over until
        // that member has run its `stop` script, or the wait for that script has ended.
        let last_vote = voter.latest_vote(&self.candidacy.name).filter(|vote| vote.released.is_none());
        let is_restarted = |peer: &Peer| {
            last_vote.is_some_and(|vote| vote.holder == peer.name)
                && peer.role == Role::Changing
                && !ctx.check_due_or_schedule(peer.record.role_since + self.candidacy.rules.max_script_wait())
        };
        if let Readiness::Excluded(reason) = self.candidacy.readiness {
            Some(reason)
        } else if self.is_removed || ctx.members.local_row().status() != Status::Alive {
            Some(Reason::Excluded)
        } else if self.candidacy.finished_term < self.term {
            // This member's last term ended while the script thread was blocked, and that thread has not cleaned up
            // yet.
            Some(Reason::Stalled)
        } else if self.candidacy.rules.voters == Voters::Unset && ctx.members.has_witnessed_nobody() {
            // The agent has not joined its cluster yet, so the number of voters is unknown.
            Some(Reason::NoOtherMember)
        } else {
            let blocks = |peer: &Peer| non_voting::may_lead_without_votes(peer) || is_restarted(peer);
            (self.stage == ContestStage::Standby && self.group.leadership_claimants().any(blocks))
                .then_some(Reason::AnotherLeader)
        }
    }

    /// Returns this member's position in the order in which candidates start to request votes: the number of candidates
    /// that start earlier.
    fn candidate_rank(&self, ctx: &StepContext<'_>, last_holder: Option<&NodeName>) -> u32 {
        let goes_last = matches!(self.candidacy.readiness, Readiness::Penalized(_) | Readiness::LastResort)
            || self.address_health.is_passed_over();
        let precedes = |peer: &&Peer| {
            let is_candidate = is_waiting(peer) && Some(&peer.name) != last_holder;
            is_candidate && (goes_last || peer.name < *ctx.members.local_name()) && !ctx.is_suspected(peer)
        };
        let earlier = self.group.voters().filter(precedes).count() + if goes_last { 5 } else { 0 };
        u32::try_from(earlier).unwrap_or(u32::MAX)
    }

    /// Returns whether this member may become a candidate now. Also updates the reported reason for not being the
    /// leader.
    fn may_start_candidacy(&mut self, ctx: &StepContext<'_>, voter: &Voter) -> bool {
        if let Some(reason) = self.ineligibility_reason(ctx, voter) {
            self.reason = reason;
            self.vacant_since = None;
            return false;
        }
        let vacant_since = *self.vacant_since.get_or_insert(ctx.now);
        let vote = voter.latest_vote(&self.candidacy.name);
        let hold = self.vote_hold_time(ctx.lease);
        let free_at = voter.next_vote_time(&self.candidacy.name, hold);
        let is_bound =
            vote.is_some_and(|vote| vote.holder != *ctx.members.local_name() && ctx.now < vote.until);
        self.reason = if is_bound && self.confirmed.is_some_and(|at| !ctx.check_due_or_schedule(at + hold)) {
            Reason::AnotherLeader
        } else if !self.can_vote {
            Reason::CannotVoteYet
        } else if !self.is_pair() && self.group.num_alive() < self.majority_size() {
            Reason::NoQuorum
        } else {
            Reason::WaitsForVotes
        };
        self.is_successor = vote.is_some_and(|vote| vote.released == Some(Precedence::First));
        let rank = self.candidate_rank(ctx, vote.map(|vote| &vote.holder));
        let delay = match vote.and_then(|vote| vote.released) {
            Some(Precedence::First) => return ctx.check_due_or_schedule(free_at + TURN_MARGIN),
            Some(Precedence::Later) => successor_head_start(ctx.lease) + TURN_DELAY * (rank + 1),
            Some(Precedence::ByName) | None => TURN_DELAY * rank,
        };
        ctx.check_due_or_schedule(self.next_try.max(free_at.max(vacant_since) + delay + TURN_MARGIN))
    }

    /// Returns whether a member that offers to lead with this priority takes precedence over this member.
    pub(super) fn is_outranked_by(&self, priority: u32) -> bool {
        self.candidacy.readiness == Readiness::LastResort || priority > self.candidacy.rules.priority
    }

    /// Returns the reason for giving way to a better candidate, or `None` if this member keeps its place. After giving
    /// way, this member ignores further offers to lead for some time.
    ///
    /// If `must_be_steady` is set, the better candidate must have been healthy and connected for a while. A member
    /// whose own health check fails does not insist on that.
    fn yield_to_better_offer(&mut self, ctx: &StepContext<'_>, must_be_steady: bool) -> Option<Reason> {
        let (reason, must_be_steady, interval) = if self.candidacy.readiness == Readiness::LastResort {
            (Reason::CheckNotPassing, false, LAST_RESORT_HANDOVER_INTERVAL)
        } else {
            (Reason::HigherPriority, must_be_steady, HANDOVER_INTERVAL)
        };
        // Also consider offers in response to slightly older requests, because a distant member's response can arrive
        // after the next request has been sent.
        let since = self.last_requests.min(ctx.now.minus(successor_head_start(ctx.lease)));
        let (_, priority) = self.group.highest_priority_offer(since, must_be_steady)?;
        if !self.is_outranked_by(priority) || self.yielded.is_some_and(|at| ctx.now < at + interval) {
            return None;
        }
        self.yielded = Some(ctx.now);
        Some(reason)
    }

    fn advance_candidacy(&mut self, ctx: &StepContext<'_>, voter: &Voter) -> ContestStage {
        if self.ineligibility_reason(ctx, voter).is_some() {
            return ContestStage::Standby;
        }
        // Wait briefly for standbys that have not responded yet, because one of them may have a higher priority.
        let may_respond = |peer: &Peer| {
            let is_candidate = peer.can_vote && is_waiting(peer) && !ctx.is_suspected(peer);
            is_candidate && peer.record.responded < Some(self.round_since)
        };
        if self.group.voters().any(may_respond)
            && !ctx.check_due_or_schedule(self.round_since + TURN_DELAY / 2)
        {
            return self.stage;
        }
        // Give way if a better candidate has offered to lead. If the previous leader named this member as its
        // successor, ignore candidates that have only just become healthy or reachable. The previous leader skipped
        // those on purpose.
        if self.yield_to_better_offer(ctx, self.is_successor).is_some() {
            return ContestStage::Standby;
        }
        if self.has_majority_of_votes(ctx) {
            return ContestStage::Leader;
        }
        if ctx.is_within_lease(self.group.quorum_time(self.majority_size(), non_voting::counts_for_claim)) {
            return non_voting::advance_claim(&self.group, self.stage, ctx);
        }
        if self.is_pair() {
            // The candidacy lasts until this member wins, or withdraws in favour of the other host.
            let has_won = self.pair.may_lead_alone(&self.candidacy, &self.group, self.round_since, ctx);
            if has_won && !self.is_successor && self.candidacy.arp_evidence.holder == Holder::Untestable {
                log::warn!(
                    target: "agent",
                    "Election '{}': this host cannot send ARP requests for the address, so it takes over although the \
                     other host may still have the address",
                    self.candidacy.name
                );
            }
            return if has_won { ContestStage::Leader } else { ContestStage::Candidate };
        }
        let has_lost = ctx.check_due_or_schedule(self.round_since + self.candidacy_time(ctx.lease));
        if has_lost { ContestStage::Standby } else { self.stage }
    }

    /// Returns how long a candidate waits for votes before it gives up.
    ///
    /// The normal timeout allows two round trips to distant voters, because a competing candidate may have to withdraw
    /// first. The timeout is halved while no majority is responding. This member may then be unable to receive, and
    /// should quickly free its votes for others. If the responses were merely late, the next attempt gets the normal
    /// timeout.
    fn candidacy_time(&self, lease: Duration) -> Duration {
        MIN_CANDIDACY_TIME.max(if self.contact_since.is_some() { lease / 2 } else { lease / 4 })
    }

    /// Extends the leader's lease based on the votes received so far, and returns the next stage.
    fn renew_lease(&mut self, ctx: &StepContext<'_>) -> ContestStage {
        // Votes that arrive after the end of the term do not renew the lease: another term may have begun in between.
        let quorum_at = self.latest_quorum_time(ctx).filter(|_| ctx.now < self.term_end());
        // The lease never shrinks: the vote of a member that has just left remains valid.
        self.lease_until = self.lease_until.max(quorum_at.map_or(Moment::ZERO, |at| at + ctx.lease));
        self.holds.record_quorum(quorum_at, ctx.now);
        if ctx.check_due_or_schedule(self.term_end()) {
            return ContestStage::Resigning(Reason::NoQuorum);
        }
        if let Some(at) = quorum_at.filter(|_| self.is_active(ctx.now)) {
            self.record_leader(ctx.members.local_name(), at, self.term_end().since(at));
        }
        let patience = self.time_until_yielding_to_second_leader(ctx);
        self.rival_since = patience.map(|_| self.rival_since.unwrap_or(ctx.now));
        if self
            .rival_since
            .zip(patience)
            .is_some_and(|(since, patience)| ctx.check_due_or_schedule(since + patience))
        {
            ContestStage::Resigning(Reason::AnotherLeader)
        } else if self.is_active(ctx.now)
            && let Some(reason) = self.yield_to_better_offer(ctx, true)
        {
            ContestStage::Resigning(reason)
        } else {
            ContestStage::Leader
        }
    }

    /// Checks whether a second leader exists that takes precedence. If so, returns how long this leader waits before it
    /// steps down.
    fn time_until_yielding_to_second_leader(&mut self, ctx: &StepContext<'_>) -> Option<Duration> {
        if self.is_pair() {
            return self.pair.time_until_yielding_to_second_leader(&self.candidacy, &mut self.group, ctx);
        }
        // After two clusters have merged, each of their leaders can have half of the votes. The leader whose name sorts
        // first continues.
        let is_rival = |peer: &Peer| peer.role == Role::Active && peer.name < *ctx.members.local_name();
        let has_rival = self.group.leadership_claimants().any(is_rival) && !self.has_majority_of_votes(ctx);
        has_rival.then_some(CLAIM_DELAY)
    }
}
