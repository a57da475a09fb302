//! Handles the cluster clocks that another member sends in a sync, and classifies the sync for the rules that decide
//! which user events are delivered.

use super::StreamProtocol;
use super::effects::StreamContext;
use super::sole_source::SoleSource;
use super::table_changes::change_table;
use crate::membership::Row;
use crate::messaging::events::cluster_clocks::ClockComparison;
use crate::messaging::events::event_rule::{PastEvents, PeerClocks, SyncReason};
use crate::model::{ClusterAttachment, NodeName};
use crate::wire::message::{EventHistory, PeerRow, PeerState};
use std::net::SocketAddr;

impl StreamProtocol {
    /// Merges the cluster clocks of `sender` into those of this agent, and corrects the members that were restored from
    /// the snapshot:
    /// * If the clocks show that this host has moved to another cluster, those members are dropped.
    /// * If the clocks show how long this agent was stopped, that downtime is added to the ages of those members.
    ///
    /// Call this before the rows of the sync are merged, and before the response is built.
    pub(super) fn handle_peer_clocks(
        &mut self,
        sender: Option<&NodeName>,
        theirs: &EventHistory,
        sync_reason: SyncReason,
        ctx: &mut StreamContext,
    ) {
        // Estimate how long this agent has been in the sender's cluster, because it should deliver the user events from
        // that period. Normally, this is how long it has known the sender. On a reconnect, the agent has restarted but
        // never left the cluster. The period then begins at its start, which its own row records.
        let known =
            if sync_reason == SyncReason::Reconnect { Some(ctx.table.members.local_name()) } else { sender };
        let row = known.and_then(|name| ctx.table.members.row(name)).filter(|row| row.is_active());
        // A join can ask to replay past user events. While such a join is pending, apply that to every sync, because
        // the events may arrive in another member's sync before the response to the join.
        let wants_replay = self.joins.values().any(|join| join.replay);
        let peer_clocks = PeerClocks {
            cluster: theirs.cluster.as_ref(),
            event_ltime: theirs.event_ltime,
            known_for: row.map(|row: &Row| ctx.now.since(row.state_since)).unwrap_or_default(),
            sync_reason,
            past_events: PastEvents::from_replay_flag(wants_replay),
        };
        let attachment = self.user_events.cluster_attachment();
        let comparison = self.user_events.merge_cluster_clocks(peer_clocks, ctx.now);
        let is_first = !std::mem::replace(&mut self.has_synced, true);
        change_table(ctx, |members, now, effects| {
            if is_first && has_entered_cluster(attachment, &peer_clocks, comparison) {
                return members.forget_previous_cluster(now, effects);
            }
            // If this agent's cluster clock is behind the peer's, the difference is the time for which this agent was
            // stopped. Check this in every sync, not just the first. The first peer may have been switched off too, so
            // its clock may be just as far behind.
            if !comparison.lag.is_zero() {
                members.age_restored_members(comparison.lag, now, effects);
                self.is_departure_request_due = true;
            }
            if members.config().may_reap_within(comparison.lag) {
                self.sole_source = sender.map(|name| SoleSource::new(name.clone(), now));
            }
            if !is_first && attachment == ClusterAttachment::Connected && comparison.has_changed_cluster {
                // This agent has switched to another cluster, and does not know which members failed or left there
                // earlier. For example, new hosts that start together may form their own cluster before they reach the
                // existing one.
                members.mark_incomplete(now, effects);
            }
        });
    }

    /// Classifies an incoming push/pull by its rows. It is a reconnect if this agent is alone and the sender lists this
    /// agent as suspect or failed.
    pub(super) fn classify_request(&self, rows: &[PeerRow], ctx: &StreamContext) -> SyncReason {
        let own = rows.iter().find(|row| row.node == *ctx.table.members.local_name() && !row.leaving);
        let is_missed = own.is_some_and(|row| matches!(row.state, PeerState::Suspect | PeerState::Dead));
        if is_missed && self.user_events.cluster_attachment() == ClusterAttachment::Alone {
            SyncReason::Reconnect
        } else {
            SyncReason::Other
        }
    }

    /// Classifies a join by whether it has reached a known member or an unknown cluster. `peer` is the address that has
    /// responded, and `rows` are the rows in its response.
    pub(super) fn classify_join(
        &self,
        peer: SocketAddr,
        rows: &[PeerRow],
        ctx: &StreamContext,
    ) -> SyncReason {
        let members = &ctx.table.members;
        let was_former = |addr: &SocketAddr| self.former_addrs.contains(addr);
        // A seed may advertise a different address than the one that was contacted. So also recognize the cluster by
        // any member in the response that is in this agent's snapshot. Do this only before the agent has met another
        // member. Later, the response may contain such a member only because this agent has passed it on.
        let lists_former = || members.has_witnessed_nobody() && rows.iter().any(|row| was_former(&row.addr));
        if members.lists_address(peer) || was_former(&peer) || lists_former() {
            SyncReason::Other
        } else {
            SyncReason::JoinOfStranger
        }
    }
}

/// Returns whether the first sync shows that this host is now in a different cluster than the one in its snapshot.
/// `attachment` is this agent's cluster membership state before the sync.
fn has_entered_cluster(
    attachment: ClusterAttachment,
    peer_clocks: &PeerClocks<'_>,
    comparison: ClockComparison,
) -> bool {
    // If the peer has never met another member, this agent has not moved to a new cluster. The peer is joining this
    // agent's cluster instead, even if this agent opened the connection.
    let is_in_cluster =
        peer_clocks.cluster.is_none_or(|theirs| theirs.attachment != ClusterAttachment::Alone);
    let has_joined_stranger = peer_clocks.sync_reason == SyncReason::JoinOfStranger && is_in_cluster;
    match attachment {
        ClusterAttachment::Resumed => {
            !comparison.had_common_clock && (comparison.has_changed_cluster || has_joined_stranger)
        }
        ClusterAttachment::Undated => has_joined_stranger,
        ClusterAttachment::Alone => true,
        ClusterAttachment::Connected => false,
    }
}
