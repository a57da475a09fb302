//! Merges the state that another member has sent in a push/pull.

use super::StreamProtocol;
use super::effects::StreamContext;
use super::table_changes::{change_table, merge_in_chunks};
use crate::membership::PARTIAL_PUSH_PULL_ROWS;
use crate::messaging::events::event_rule::SyncReason;
use crate::model::ClusterAttachment;
use crate::node::inputs::{EventInput, HistorySource};
use crate::wire::message::{PeerRow, PushPull};

impl StreamProtocol {
    pub(super) fn merge_push_pull(
        &mut self,
        remote_state: PushPull,
        source: HistorySource,
        sync_reason: SyncReason,
        ctx: &mut StreamContext,
    ) {
        let PushPull { ltime, rows, intents, event_history, .. } = remote_state;
        // An agent whose seed list contains its own address syncs with itself. That does not count as joining a
        // cluster.
        let me = ctx.table.members.local_row();
        let is_own = |row: &PeerRow| row.node == me.name && row.addr == me.addr;
        // An agent that sends cluster clocks always puts its own row first, which identifies the sender.
        let sender = rows.first().filter(|_| event_history.cluster.is_some());
        let is_from_myself = sender.is_some_and(is_own) || matches!(&rows[..], [only] if is_own(only));
        if !is_from_myself {
            let is_lone = rows.len() == 1
                && event_history.cluster.as_ref().is_none_or(|it| it.attachment == ClusterAttachment::Alone);
            let founds_cluster = is_lone
                && source == HistorySource::Request
                && self.user_events.cluster_attachment() == ClusterAttachment::Alone;
            let completeness = ctx.table.members.completeness(ctx.now);
            self.handle_peer_clocks(sender.map(|row| &row.node), &event_history, sync_reason, ctx);
            // On entering a cluster, `handle_peer_clocks` notes that this agent may have missed earlier failures and
            // leaves. If two lone agents have only just formed the cluster, there is nothing to miss, so undo that.
            if founds_cluster {
                change_table(ctx, |members, _, effects| members.set_completeness(completeness, effects));
            }
        }
        ctx.table.members.witness_time(ltime, ctx.now);
        let mut budget = ctx.table.members.rebroadcast_budget(false);
        merge_in_chunks(&rows, ctx, |rows, ctx| {
            change_table(ctx, |members, now, effects| {
                rows.iter().for_each(|row| members.merge_row(row, &mut budget, now, effects));
            });
        });
        merge_in_chunks(&intents, ctx, |intents, ctx| {
            change_table(ctx, |members, now, effects| members.merge_intents(intents, now, effects));
        });
        if !is_from_myself {
            // Ask the peer for its failed and left members. Skip this if the push/pull contained only part of the
            // table, because a delta sync then follows and sends the request. The delta sync can also go to another
            // member, which spares a seed that is busy with many joins.
            if sender.is_none() || rows.len() <= PARTIAL_PUSH_PULL_ROWS {
                self.request_due_departures(sender.map(|row| &row.node), ctx);
            }
            ctx.output.event_inputs.extend(EventInput::from_remote_history(event_history, source));
        }
    }
}
