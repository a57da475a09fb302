//! Rules for a *pair*: an election between two hosts that favours availability. It accepts that both hosts may hold the
//! floating address, rather than risk that neither does.
//!
//! **A host that gets no response from the other host takes the address on its own, unless the other host still answers
//! ARP requests for the address. If two leaders discover each other, one steps down immediately, and the other
//! announces the address again.**
//!
//! A candidate wins with both votes, as in any election, but a leader needs only its own vote to continue. A standby
//! grants its vote to the leader, so it can vote for itself only after the leader has fallen silent and that vote has
//! expired.
//!
//! If two leaders can exchange election messages, the one whose name sorts first stays. If a firewall separates them,
//! they discover each other only through ARP, and the one with the lower hardware address stays. The ARP rule is
//! deliberately slower, because both leaders could step down if the two rules applied at the same time.

use super::exchange::{ArpEvidence, Candidacy, Holder, Readiness, Voters};
use super::group::{Electorate, successor_head_start};
use super::reason::{AddressObstacle, Reason};
use super::step::{ContestStage, StepContext};
use super::vote_request::RequestPurpose;
use crate::model::{Moment, NodeName};
use crate::wire::ballot::Precedence;
use std::time::Duration;

/// Time for which this host trusts a sign that the floating address is free. Such a sign is an unanswered ARP request,
/// or a handover from the previous leader. During this time, the host may take the address without the other host's
/// vote. After it, the other host may have taken the address.
const MAX_EVIDENCE_AGE: Duration = Duration::from_millis(500);

/// Minimum time for which a candidate waits for the other host, which may have become a candidate at the same time.
const RESPONSE_TIME: Duration = Duration::from_millis(50);

/// Head start of the host with the lower hardware address. If two hosts boot together and can exchange only ARP
/// packets, both would find the floating address free and take it. So the host with the higher hardware address waits
/// this long. The time must be enough for the other host to complete a takeover.
const HEAD_START: Duration = Duration::from_secs(4);

/// Time for which the other host must send ARP packets without responding to election messages before a firewall
/// warning is logged. The delay is needed because a booting host sends ARP packets before it has joined.
const FIREWALL_NOTICE_TIME: Duration = Duration::from_secs(2);

/// Interval at which a host contacts its seeds and the failed members while the other host is missing.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Latest vote request that this member has received from another member, whether or not it was granted.
#[derive(Debug)]
struct Request {
    from: NodeName,
    purpose: RequestPurpose,
    arrived: Moment,
}

/// Second leader that this leader has noticed.
#[derive(Debug)]
pub(super) enum Rival {
    /// The other host has claimed to be the leader.
    Named(NodeName),
    /// The other host was probably a second leader: it has answered ARP requests for the floating address, or may have
    /// been running its `start` script.
    Suspected,
}

/// Additional state of this member in a two-host election.
#[derive(Debug, Default)]
pub(super) struct Pair {
    request: Option<Request>,
    rival: Option<Rival>,
    /// Time at which the previous leader released its votes and named this member as its successor.
    handed_over: Option<Moment>,
    /// Time since which this host has been eligible to lead without interruption.
    eligible_since: Option<Moment>,
    /// Time since which the other host has been sending ARP packets without responding to election messages, which
    /// suggests a firewall.
    muted_since: Option<Moment>,
    next_search: Moment,
}

impl Pair {
    pub(super) fn record_request(&mut self, from: &NodeName, purpose: RequestPurpose, now: Moment) {
        if purpose != RequestPurpose::TestConnectivity {
            self.request = Some(Request { from: from.clone(), purpose, arrived: now });
        }
        if let RequestPurpose::Lead { .. } = purpose {
            self.rival = Some(Rival::Named(from.clone()));
        }
    }

    /// Handles the message with which the other host releases its votes. Retransmissions of the message have no effect.
    pub(super) fn handle_release(&mut self, precedence: Precedence, group: &mut Electorate, now: Moment) {
        if self.request.take().is_some() {
            self.handed_over = (precedence == Precedence::First).then_some(now);
            if precedence == Precedence::First {
                self.rival.get_or_insert(Rival::Suspected);
            }
            // Announce the floating address again. The sender may have been a second leader, so clients may still be
            // sending to its hardware address.
            group.request_address_announcement();
        }
    }

    pub(super) fn update(&mut self, candidacy: &Candidacy, group: &Electorate, ctx: &StepContext<'_>) {
        // Forget the other host's request after half a lease. An active leader sends at least two requests in that
        // time.
        self.request.take_if(|request| ctx.check_due_or_schedule(request.arrived + ctx.lease / 2));
        let is_eligible = !matches!(candidacy.readiness, Readiness::Excluded(_));
        self.eligible_since = is_eligible.then(|| self.eligible_since.unwrap_or(ctx.now));
        let is_muted = candidacy.arp_evidence.other_seen.is_some() && !has_recent_response(group, ctx);
        self.muted_since = is_muted.then(|| self.muted_since.unwrap_or(ctx.now));
    }

    /// Returns the name of another member whose requests show that it is the leader.
    pub(super) fn other_leader(&self) -> Option<&NodeName> {
        let request = self.request.as_ref()?;
        matches!(request.purpose, RequestPurpose::Lead { .. }).then_some(&request.from)
    }

    /// Returns whether a candidate may win with only its own vote. `round_since` is the start of its candidacy.
    pub(super) fn may_lead_alone(
        &self,
        candidacy: &Candidacy,
        group: &Electorate,
        round_since: Moment,
        ctx: &StepContext<'_>,
    ) -> bool {
        if self.request.is_some() || !ctx.is_within_lease(group.own_vote) {
            return false;
        }
        // If the previous leader has just handed over to this host, take over without its vote. It has already removed
        // the floating address, and it may be shutting down and unable to vote.
        if self.handed_over.is_some_and(|at| ctx.now < at + MAX_EVIDENCE_AGE) {
            return true;
        }
        // Wait for one lease after this host becomes eligible to lead. If its link has only just come up, it does not
        // know yet whether the other host is the leader. The wait gives that leader's vote requests time to arrive.
        let has_listened =
            self.eligible_since.is_some_and(|since| ctx.check_due_or_schedule(since + ctx.lease));
        let must_wait = candidacy.arp_evidence.other_goes_first
            && !has_recent_response(group, ctx)
            && !ctx.check_due_or_schedule(round_since + HEAD_START);
        let is_vacant = match candidacy.arp_evidence.holder {
            Holder::Nobody(tested) => ctx.now < tested + MAX_EVIDENCE_AGE,
            // This host cannot check with ARP whether the floating address is in use. Assume that it is free only if
            // the other host does not respond at all. If that host responds but withholds its vote, another program may
            // have put the address there.
            Holder::Untestable => !has_recent_response(group, ctx),
            Holder::Untested | Holder::Other(_) => false,
        };
        // A distant host may have become a candidate at the same time, with its request still under way. That request
        // arrives before its response to this candidacy, so wait for the response of a host that has just been running.
        let awaits_response = has_recent_response(group, ctx)
            && group.voters().all(|peer| peer.record.responded < Some(round_since));
        let response_time = if awaits_response { successor_head_start(ctx.lease) } else { RESPONSE_TIME };
        has_listened && is_vacant && !must_wait && ctx.check_due_or_schedule(round_since + response_time)
    }

    /// Resolves a split brain in which both hosts are leaders. Returns how long this host waits before it steps down,
    /// or `None` if it stays the leader.
    ///
    /// Clients may have switched to the other host, so the remaining leader must announce the floating address again.
    /// This function triggers the announcement if the other host is unreachable. If it is reachable, `handle_release`
    /// triggers it when that host steps down.
    pub(super) fn time_until_yielding_to_second_leader(
        &self,
        candidacy: &Candidacy,
        group: &mut Electorate,
        ctx: &StepContext<'_>,
    ) -> Option<Duration> {
        if has_recent_response(group, ctx) {
            let rival = self.other_leader()?;
            return (rival < ctx.members.local_name()).then_some(Duration::ZERO);
        }
        let answers = matches!(candidacy.arp_evidence.holder, Holder::Other(_));
        if answers && candidacy.arp_evidence.other_goes_first {
            return Some(ctx.lease / 2);
        }
        // Stay the leader. If there is any sign of a second leader, announce the floating address again to win back the
        // clients. If the other host sends vote requests but responds to nothing, not even ARP, it probably cannot
        // receive packets. It could not serve clients, so never step down in its favour.
        if answers || self.other_leader().is_some() {
            group.request_address_announcement();
        }
        None
    }

    /// Returns the other host if it was a second leader and has now stepped down. Each such case is returned only once.
    /// Call this in every step of the election, with the `stage` that this member had before the step.
    pub(super) fn take_former_rival(
        &mut self,
        stage: ContestStage,
        candidacy: &Candidacy,
        group: &Electorate,
        ctx: &StepContext<'_>,
    ) -> Option<Rival> {
        if stage != ContestStage::Leader {
            self.rival = None;
            return None;
        }
        let ArpEvidence { holder, other_seen, .. } = candidacy.arp_evidence;
        if matches!(holder, Holder::Other(_)) && other_seen.is_some() && !has_recent_response(group, ctx) {
            self.rival.get_or_insert(Rival::Suspected);
            return None;
        }
        // The second leader keeps sending vote requests until its `stop` script has ended, so report it only after the
        // requests have stopped.
        self.rival.take_if(|_| self.request.is_none())
    }

    /// Returns whether it is time to contact the seeds and failed members to find the missing other host. The hosts can
    /// only vote once they list each other as members, and the regular reconnect attempts are too infrequent to end a
    /// split brain quickly.
    pub(super) fn begin_search_if_due(&mut self, group: &Electorate, ctx: &StepContext<'_>) -> bool {
        let is_due = group.num_alive() < 2 && ctx.check_due_or_schedule(self.next_search);
        if is_due {
            self.next_search = ctx.now + SEARCH_INTERVAL;
        }
        is_due
    }

    pub(super) fn add_warnings(&self, candidacy: &Candidacy, warnings: &mut Vec<String>) {
        let arp_evidence = candidacy.arp_evidence;
        if self.muted_since.is_none_or(|since| arp_evidence.other_seen < Some(since + FIREWALL_NOTICE_TIME)) {
            return;
        }
        warnings.push(match arp_evidence.holder {
            Holder::Other(hardware) => format!(
                "the host with the hardware address {hardware} answers ARP requests for the address, but does not \
                 respond as a member of the pair; open the gossip port in both directions, and check \"retry_join\" \
                 and the key, unless the answers come from another program or from a router with proxy ARP"
            ),
            Holder::Untested | Holder::Untestable | Holder::Nobody(_) => {
                "the other host of the pair sends ARP requests, but does not respond; open the gossip port in both \
                 directions, and check \"retry_join\" and the key"
                    .into()
            }
        });
    }
}

/// Returns whether this host refuses to vote in a two-host election, because the floating address may already be on
/// this host. Either another program has added it, or the agent has just started and not checked yet. Without this
/// host's vote, the other host checks with ARP that the address is free before it takes over.
pub(super) fn must_withhold_vote(candidacy: &Candidacy) -> bool {
    let reasons = [Reason::AgentStarted, Reason::Address(AddressObstacle::TakenByProgram)];
    candidacy.rules.voters == Voters::Pair && reasons.map(Readiness::Excluded).contains(&candidacy.readiness)
}

/// Returns whether another voter has responded within the last lease.
fn has_recent_response(group: &Electorate, ctx: &StepContext<'_>) -> bool {
    group.voters().any(|peer| ctx.is_within_lease(peer.record.responded))
}
