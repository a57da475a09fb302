//! Helpers that change the membership table without holding its lock for long.

use super::effects::StreamContext;
use crate::membership::{Effects, Members};
use crate::model::Moment;

/// Maximum number of entries that are merged while the table is locked. Merging a large state at once could take 100
/// ms, during which this agent would not respond to pings.
pub(super) const MERGE_CHUNK_ENTRIES: usize = 512;

/// Calls `merge` for the entries in chunks, and releases the lock on the table in between.
pub(super) fn merge_in_chunks<T>(
    entries: &[T],
    ctx: &mut StreamContext,
    mut merge: impl FnMut(&[T], &mut StreamContext),
) {
    for (index, chunk) in entries.chunks(MERGE_CHUNK_ENTRIES).enumerate() {
        if index > 0 {
            ctx.table.yield_lock();
        }
        merge(chunk, ctx);
    }
}

/// Applies a change to the membership table, and adds the resulting actions to the output. Returns the result of
/// `change`.
pub(super) fn change_table<T>(
    ctx: &mut StreamContext,
    change: impl FnOnce(&mut Members, Moment, &mut Effects) -> T,
) -> T {
    let mut effects = Effects::default();
    let result = change(&mut ctx.table.members, ctx.now, &mut effects);
    ctx.output.outgoing.append(ctx.table.queue_effects(effects, None));
    result
}
