//! Merges the state that another member has sent in a push/pull.

use super::StreamProtocol;
use super::effects::StreamContext;
use super::table_changes::{change_table, merge_in_chunks};
use crate::node::inputs::{EventInput, HistorySource};
use crate::wire::message::PushPull;

impl StreamProtocol {
    pub(super) fn merge_push_pull(
        &mut self,
        remote_state: PushPull,
        source: HistorySource,
        ctx: &mut StreamContext,
    ) {
        let now = ctx.now;
        let source = self.old_events.correct_source(source, &remote_state, !self.has_synced);
        let PushPull { ltime, rows, intents, event_history, .. } = remote_state;
        ctx.table.members.witness_time(ltime, now);
        let mut budget = ctx.table.members.rebroadcast_budget(false);
        merge_in_chunks(&rows, ctx, |rows, ctx| {
            change_table(ctx, |members, _, effects| {
                rows.iter().for_each(|row| members.merge_row(row, &mut budget, now, effects));
            });
        });
        merge_in_chunks(&intents, ctx, |intents, ctx| {
            change_table(ctx, |members, _, effects| members.merge_intents(intents, now, effects));
        });
        // An agent whose seed list contains its own address syncs with itself. That does not count as joining a
        // cluster.
        let me = ctx.table.members.local_row();
        if !matches!(&rows[..], [only] if only.node == me.name && only.addr == me.addr) {
            self.has_synced = true;
            ctx.output.event_inputs.extend(EventInput::from_remote_history(event_history, source));
        }
    }
}
