//! Rules for a pair: two hosts that prefer two holders of their address to none.
//!
//! **A host that gets no response from the other one takes the address alone, unless the other one still answers ARP
//! requests for it. If two leaders meet, one of them gives way at once, and the other announces the address again.**
//!
//! A candidate wins with both votes as in any election, and a leader needs only its own vote. A standby grants its vote
//! to the leader, so it can vote for itself only when the leader has been silent for the time of that vote.
//!
//! If two leaders respond to each other, the name that sorts first stays. Behind a firewall, they meet only through
//! ARP, and the lower hardware address stays. The second way is slower on purpose, because both leaders would give way
//! if the two orders were applied together.

use super::exchange::{ArpEvidence, Candidacy, Holder, Readiness, Voters};
use super::group::Electorate;
use super::reason::{AddressObstacle, Reason};
use super::step::{ContestStage, StepContext};
use super::vote_request::RequestPurpose;
use crate::model::{Moment, NodeName};
use crate::wire::ballot::Precedence;
use std::time::Duration;

/// Maximum age of the last unanswered ARP request, or of a release, when a host takes the address alone. In a longer
/// time, the other host may have taken the address.
const MAX_EVIDENCE_AGE: Duration = Duration::from_millis(500);

/// Minimum time for which a candidate waits for the other host, which may have become a candidate at the same time.
const RESPONSE_TIME: Duration = Duration::from_millis(50);

/// Time for which a candidate lets the other host go first, if the hosts exchange only ARP packets. It is longer than
/// an agent needs from its first ARP request to a takeover, so that two hosts that boot together do not both take over.
const HEAD_START: Duration = Duration::from_secs(4);

/// Time for which ARP packets of a silent host have to arrive before they cause a warning. A host that boots sends them
/// before it has joined.
const FIREWALL_NOTICE_TIME: Duration = Duration::from_secs(2);

/// Interval at which a host contacts its seeds and the failed members while the other host is missing.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Latest request of another member for the vote of this member, whether or not it was granted.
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
    /// The other host has answered ARP requests, or may have been in the middle of its `start` script.
    Suspected,
}

/// State of this member in a pair.
#[derive(Debug, Default)]
pub(super) struct Pair {
    request: Option<Request>,
    rival: Option<Rival>,
    /// Time at which the leader has released its votes, and chosen this member as its successor.
    handed_over: Option<Moment>,
    /// Time since which nothing on this host has kept it from leading.
    eligible_since: Option<Moment>,
    /// Time since which ARP packets of the other host have arrived, although the other host does not respond.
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

    /// Handles the release of another member's votes. Repetitions have no effect.
    pub(super) fn handle_release(&mut self, precedence: Precedence, group: &mut Electorate, now: Moment) {
        if self.request.take().is_some() {
            self.handed_over = (precedence == Precedence::First).then_some(now);
            if precedence == Precedence::First {
                self.rival.get_or_insert(Rival::Suspected);
            }
            // The sender may have been a second leader, and may have announced the address until now.
            group.request_address_announcement();
        }
    }

    pub(super) fn update(&mut self, candidacy: &Candidacy, group: &Electorate, ctx: &StepContext<'_>) {
        // Half a lease covers at least two requests of a leader.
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
        // A leader that stops has removed the address before its release, and may no longer vote.
        if self.handed_over.is_some_and(|at| ctx.now < at + MAX_EVIDENCE_AGE) {
            return true;
        }
        // A host whose link or check has just recovered may have been cut off, so the leader's requests need time.
        let has_listened =
            self.eligible_since.is_some_and(|since| ctx.check_due_or_schedule(since + ctx.lease));
        let must_wait = candidacy.arp_evidence.other_goes_first
            && !has_recent_response(group, ctx)
            && !ctx.check_due_or_schedule(round_since + HEAD_START);
        let is_vacant = match candidacy.arp_evidence.holder {
            Holder::Nobody(tested) => ctx.now < tested + MAX_EVIDENCE_AGE,
            // A host that responds without its vote may have the address through another program.
            Holder::Untestable => !has_recent_response(group, ctx),
            Holder::Untested | Holder::Other(_) => false,
        };
        has_listened && is_vacant && !must_wait && ctx.check_due_or_schedule(round_since + RESPONSE_TIME)
    }

    /// Looks for a second leader. Returns the time after which this leader has to give way to it. The clients may
    /// have followed the other leader, so the address is announced again: at its release, or here if it sends none.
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
        // A rival that neither responds nor answers may receive nothing at all, and could not serve the clients.
        if answers || self.other_leader().is_some() {
            group.request_address_announcement();
        }
        None
    }

    /// Returns a second leader once, when it has given way. Call this in each step, with the stage at its beginning.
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
        // The rival sends requests until its `stop` script has ended.
        self.rival.take_if(|_| self.request.is_none())
    }

    /// Returns whether the search for the other host is due. Votes need both hosts in each other's list of members,
    /// and the regular reconnects are too rare to end a time with two leaders.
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

/// Returns whether a member of a pair withholds its vote, because another program has the address on its host, or
/// because that is not known yet. The other host then asks for the address before it takes over.
pub(super) fn must_withhold_vote(candidacy: &Candidacy) -> bool {
    let reasons = [Reason::AgentStarted, Reason::Address(AddressObstacle::TakenByProgram)];
    candidacy.rules.voters == Voters::Pair && reasons.map(Readiness::Excluded).contains(&candidacy.readiness)
}

/// Returns whether another voter has responded within the last lease.
fn has_recent_response(group: &Electorate, ctx: &StepContext<'_>) -> bool {
    group.voters().any(|peer| ctx.is_within_lease(peer.record.responded))
}
