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
    /// Merges the cluster clocks of `sender` into those of this agent. If the clocks show that this host has moved to
    /// another cluster, the members restored from the snapshot are dropped. If they show how long this agent was
    /// stopped, that time is added to the ages of the restored members.
    ///
    /// Call this before the rows of the sync are merged, and before the response is built.
    pub(super) fn handle_peer_clocks(
        &mut self,
        sender: Option<&NodeName>,
        theirs: &EventHistory,
        sync_reason: SyncReason,
        ctx: &mut StreamContext,
    ) {
        // Pick the row whose age determines since when this agent has been in the sender's cluster. Normally, that is
        // the sender's row. On a reconnect, use this agent's own row: the agent has restarted, but the cluster has
        // listed it all along, so it should deliver the events that were sent since its start.
        let known =
            if sync_reason == SyncReason::Reconnect { Some(ctx.table.members.local_name()) } else { sender };
        let row = known.and_then(|name| ctx.table.members.row(name)).filter(|row| row.is_active());
        // If a pending join has asked to replay past user events, replay them in any sync. Another member may start a
        // sync before the response to the join arrives.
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
            // A lagging clock shows that the cluster kept running while this agent was stopped. Check for a lag in
            // every sync, because the first peer may have been switched off for just as long as this agent.
            if !comparison.lag.is_zero() {
                members.age_restored_members(comparison.lag, now, effects);
                self.is_departure_request_due = true;
            }
            if members.config().may_reap_within(comparison.lag) {
                self.sole_source = sender.map(|name| SoleSource::new(name.clone(), now));
            }
            if !is_first && attachment == ClusterAttachment::Connected && comparison.has_changed_cluster {
                // This agent has moved to another cluster, so it may have missed failures and leaves there. This
                // happens when new hosts start together, and form their own cluster before they reach the existing one.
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
        // The cluster is also known if the response lists a member from the snapshot. This covers a seed that
        // advertises a different address than the one that was contacted. The check is valid only while this agent is
        // alone, because later the response may simply echo rows that this agent has sent.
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
    // A peer that has never met another member has no cluster that this agent could enter. Instead, that peer joins
    // this agent's cluster, whichever side opened the connection.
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
