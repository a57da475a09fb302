//! The rule for groups with agents that cannot vote: HashiCorp's, and all others without `Versions::has_extensions`.
//!
//! When such an agent acks a ping, the ack counts as a vote, but does not rule out a second leader. A candidate that
//! needs these acks, or competes with such agents, therefore follows their protocol: it publishes the role `changing`,
//! waits for competing claims, and waits until the old leader is declared failed.

use super::group::{Electorate, Peer};
use super::step::{ContestStage, StepContext};
use crate::membership::{Effects, Members, Row, Transmit};
use crate::model::{Moment, NodeName, Role, Status};
use crate::wire::message::{Ack, Message, Ping};
use std::net::SocketAddr;
use std::time::Duration;

/// Expected time until a changed tag has reached all members.
pub(super) const CLAIM_DELAY: Duration = Duration::from_millis(200);

/// Minimum time between publishing the role `changing` and running the `start` script if a voter has failed. That voter
/// may be the previous leader, and may still be running its `stop` script.
const CLAIM_DELAY_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Returns whether all members of the group can vote.
pub(super) fn can_all_vote(group: &Electorate) -> bool {
    group.voters().all(|peer| peer.can_vote)
}

/// Returns whether the group contains an agent that can become the leader without votes.
pub(super) fn has_candidate(group: &Electorate) -> bool {
    group.voters().any(|peer| !peer.can_vote && peer.role != Role::Witness)
}

/// Returns whether a member may be the leader without having any votes.
pub(super) fn may_lead_without_votes(peer: &Peer) -> bool {
    !peer.can_vote && peer.role.claims_leadership()
}

/// Returns whether a peer counts towards a candidate's majority in a group with agents that cannot vote. Their acks
/// to pings are counted as votes. Once a candidate has such a majority, it announces the takeover in its tag.
pub(super) fn counts_for_claim(peer: &Peer) -> bool {
    !peer.has_failed && peer.role != Role::Isolated
}

/// Returns the next stage of a candidate whose group includes agents that cannot vote. Votes cannot rule out a second
/// leader there, so the candidate waits as long as another member may still be leading.
pub(super) fn advance_claim(group: &Electorate, stage: ContestStage, ctx: &StepContext<'_>) -> ContestStage {
    let precedes = |peer: &Peer| peer.role == Role::Active || peer.name < *ctx.members.local_name();
    // Wait if a peer responds although the table still lists it as failed. A partition is then healing, and that peer
    // may have been the leader on the other side.
    let has_returned = |peer: &Peer| peer.has_failed && ctx.is_within_lease(peer.record.responded);
    let is_vacant = group.leadership_claimants().next().is_none();
    match stage {
        _ if group.leadership_claimants().any(|peer| !peer.can_vote && precedes(peer)) => {
            ContestStage::Standby
        }
        _ if group.leadership_claimants().any(precedes) || group.voters().any(has_returned) => {
            ContestStage::Candidate
        }
        ContestStage::Claiming(None) if group.published == Some(Role::Changing) => {
            ContestStage::Claiming(Some(ctx.now))
        }
        ContestStage::Claiming(Some(at))
            if ctx.check_due_or_schedule(at + claim_delay(group, ctx)) && is_vacant =>
        {
            ContestStage::Leader
        }
        ContestStage::Claiming(_) => stage,
        _ if is_vacant => ContestStage::Claiming(None),
        _ => ContestStage::Candidate,
    }
}

/// Returns how long a new leader waits between announcing its takeover (role `changing`) and running the `start`
/// script. The delay gives an existing leader time to ping all members and thereby make itself known.
///
/// The delay is longer if a voter has failed, because that voter may be the old leader and may still be running. For
/// example, a host whose firewall rejects all connections is declared failed after only `crash_patience`. It still acts
/// as the leader until its lease ends, which takes three probe intervals if it leads without votes.
fn claim_delay(group: &Electorate, ctx: &StepContext<'_>) -> Duration {
    let config = ctx.members.config();
    let delay = CLAIM_DELAY + config.probe_interval / 4;
    if group.voters().all(|peer| !peer.has_failed) {
        return delay;
    }
    let rest_of_lease = (config.probe_interval * 3).saturating_sub(config.crash_patience);
    rest_of_lease.max(CLAIM_DELAY_AFTER_FAILURE).max(delay)
}

/// Pings that stand in for vote requests and have not been acknowledged: the sequence number, the receiver and the time
/// at which the ping was sent.
#[derive(Debug, Default)]
pub(super) struct Pings(Vec<(u32, NodeName, Moment)>);

impl Pings {
    /// Sends a ping to a voter instead of a vote request.
    pub(super) fn send(&mut self, to: &Row, seq_no: u32, ctx: &StepContext<'_>, effects: &mut Effects) {
        let ping = Ping { seq_no, node: to.name.clone(), source: ctx.members.local_source() };
        // Also send this member's alive message, which contains its tags. A voter that was disconnected may have missed
        // that this member's role has changed.
        let messages = vec![Message::from(ping), Message::from(ctx.members.local_row().alive_message())];
        let allow_piggyback = to.status() != Status::Failed;
        effects.transmits.push(Transmit { allow_piggyback, ..Transmit::new(to.target(), messages) });
        self.0.retain(|(.., sent)| ctx.now.since(*sent) < ctx.lease);
        self.0.push((seq_no, to.name.clone(), ctx.now));
    }

    /// Finds and removes the ping that `ack` responds to. Returns the receiver of the ping, its send time, and whether
    /// the ack counts as a vote. Returns `None` if no ping matches.
    pub(super) fn match_ack(
        &mut self,
        ack: &Ack,
        from: SocketAddr,
        members: &Members,
    ) -> Option<(NodeName, Moment, bool)> {
        let (_, node, sent) = self.0.swap_remove(self.0.iter().position(|(known, ..)| *known == ack.seq_no)?);
        // An ack stands in for a vote only if its sender cannot cast real votes. The table may list a stopped agent of
        // this implementation with HashiCorp's dialect, so that it looks like such a sender. If the ack contains a
        // digest, which HashiCorp's agents never send, that agent has restarted. Do not count the ack, because the
        // agent may be voting for another candidate.
        let is_outdated = |row: &Row| ack.digest.is_some() && !row.versions.supports_native_dialect();
        let counts = members.is_plausible_sender(&node, from) && !members.row(&node).is_some_and(is_outdated);
        Some((node, sent, counts))
    }
}
