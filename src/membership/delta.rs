//! Functions of the membership table for delta sync: they compute hashes of rows, return rows in chunks, and merge the
//! rows of another member. `node/stream_protocol/delta_session.rs` implements the protocol.

use super::effects::Effects;
use super::push_pull::RebroadcastBudget;
use super::row::{Row, State};
use super::table::Members;
use crate::model::{Moment, NodeName};
use crate::wire::delta::{MAX_BUCKETS, MAX_FAILED_HASHES, RowId, Salt};
use crate::wire::message::{PeerRow, PeerState};
use fastrand::Rng;

/// Maximum number of rows in a chunk.
const CHUNK_ROWS: usize = 256;
/// Approximate maximum size of a chunk in bytes.
const CHUNK_BYTES: usize = 32 * 1024;
/// Approximate size of a row without its name and tags, in bytes.
const ROW_BYTES: usize = 40;
/// Average number of rows per bucket.
const ROWS_PER_BUCKET: usize = 16;

/// Returns the number of hash buckets for a table with the given number of rows. The result is a power of two.
pub(crate) fn num_buckets(rows: usize) -> usize {
    (rows / ROWS_PER_BUCKET).next_power_of_two().clamp(1, MAX_BUCKETS)
}

/// Returns the index of the bucket to which a keyed hash belongs.
pub(crate) fn bucket_index(hash: u64, buckets: usize) -> usize {
    (hash >> 56) as usize & (buckets - 1)
}

pub(crate) fn row_id(hash: u64) -> RowId {
    let [a, b, c, d, e, ..] = hash.to_le_bytes();
    [a, b, c, d, e]
}

/// Returns a 32-bit hash of a name (FNV-1a).
fn name_hash(name: &NodeName) -> u32 {
    name.as_bytes().iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

impl Members {
    /// Visits up to `limit` rows in name order, continuing from the cursor `after`. Calls `each` with the keyed hash
    /// and the name of every active member. Returns the cursor for the next call, or `None` at the end of the table.
    pub(crate) fn hash_rows(
        &self,
        salt: &Salt,
        after: Option<&NodeName>,
        limit: usize,
        mut each: impl FnMut(u64, &NodeName),
    ) -> Option<NodeName> {
        let mut last = None;
        for row in self.rows.rows_after(after).take(limit) {
            if row.is_active() {
                each(row.keyed_hash(salt), &row.name);
            }
            last = Some(&row.name);
        }
        last.cloned()
    }

    /// Returns hashes of the names of some failed members, so that another member can report which of them have left.
    pub(crate) fn sample_failed_hashes(&self, rng: &mut Rng) -> Vec<u32> {
        let skip = rng.usize(0..=self.num_failed().saturating_sub(MAX_FAILED_HASHES));
        self.failed_rows().skip(skip).take(MAX_FAILED_HASHES).map(|row| name_hash(&row.name)).collect()
    }

    /// Returns the rows of members that have left and whose name hashes are in `mentioned`.
    pub(crate) fn left_rows_by_hash(&self, mentioned: &[u32]) -> Vec<PeerRow> {
        let mentioned = mentioned.get(..MAX_FAILED_HASHES).unwrap_or(mentioned);
        if mentioned.is_empty() {
            return Vec::new();
        }
        let left = self
            .rows_of_left_members()
            .filter(|row| !row.is_secondhand && mentioned.contains(&name_hash(&row.name)));
        left.take(MAX_FAILED_HASHES).map(Row::to_peer_row).collect()
    }

    /// Pops names from `names` until a chunk is full, and returns the rows of those members.
    pub(crate) fn take_row_chunk(&self, names: &mut Vec<NodeName>) -> Vec<PeerRow> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        while rows.len() < CHUNK_ROWS && bytes < CHUNK_BYTES {
            let Some(name) = names.pop() else { break };
            if let Some(row) = self.row(&name) {
                bytes += ROW_BYTES + row.name_and_tags_size();
                rows.push(row.to_peer_row());
            }
        }
        rows
    }

    /// Merges a chunk of rows from another member. Returns this agent's version of the rows that the sender has wrong:
    ///
    /// * members that the sender lists as active, but this agent lists as failed or left,
    /// * members for which this agent has a newer join or leave intent,
    /// * this agent's own row, if it differs.
    pub(crate) fn merge_chunk(
        &mut self,
        theirs: &[PeerRow],
        budget: &mut RebroadcastBudget,
        now: Moment,
        effects: &mut Effects,
    ) -> Vec<PeerRow> {
        let mut corrections = Vec::new();
        for row in theirs {
            let was_known = self.row(&row.node).is_some_and(Row::is_active);
            self.merge_row(row, budget, now, effects);
            let Some(mine) = self.witnessed_row(&row.node).or_else(|| self.removed.reaped_row(&row.node))
            else {
                continue;
            };
            let is_present = matches!(row.state, PeerState::Alive | PeerState::Suspect);
            let gone = matches!(mine.state, State::Failed | State::Left);
            // Even a row that this chunk has just added can differ from the received row. If the member had a tombstone
            // here, the new row has inherited its Lamport time, which may be newer than the sender's.
            let is_other = PeerRow { state: row.state, ..mine.to_peer_row() } != *row;
            let was_compared = was_known && mine.name != self.me;
            if is_present && (gone || is_other && !was_compared) || mine.name == self.me && is_other {
                corrections.push(mine.to_peer_row());
            }
        }
        corrections
    }
}
