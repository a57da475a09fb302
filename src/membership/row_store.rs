//! Container for the rows of the membership table. It provides lookup by name, the probe order and random selection.

use super::row::Row;
use crate::model::NodeName;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// Maximum number of random picks before the selection falls back to searching all rows.
const MAX_RANDOM_PICKS: usize = 2_000;

#[derive(Debug, Default)]
pub(super) struct Rows {
    /// Rows in the order of the current round of probes. The members before `cursor` have already been probed in this
    /// round. The next member is selected at random from the remaining rows.
    #[allow(clippy::vec_box, reason = "growing a vector of rows would copy them")]
    rows: Vec<Box<Row>>,
    cursor: usize,
    positions: BTreeMap<NodeName, u32>,
    /// Member to probe next, regardless of the order of the current round.
    probe_next: Option<NodeName>,
    /// Whether the previous probe was requested with `schedule_next_probe`, outside the regular order.
    was_out_of_turn: bool,
}

impl Rows {
    pub(super) fn insert(&mut self, row: Row) {
        // The table has at most MAX_ACTIVE + MAX_TOMBSTONES rows, so the index fits into 32 bits.
        self.positions.insert(row.name.clone(), self.rows.len() as u32);
        self.rows.push(Box::new(row));
    }

    /// Removes a row. The current round of probes still visits each remaining row exactly once.
    pub(super) fn remove(&mut self, name: &NodeName) -> Option<Box<Row>> {
        let mut at = self.positions.remove(name)? as usize;
        if at < self.cursor {
            self.cursor -= 1;
            self.swap(at, self.cursor);
            at = self.cursor;
        }
        let row = self.rows.swap_remove(at);
        self.update_position(at);
        Some(row)
    }

    fn swap(&mut self, a: usize, b: usize) {
        self.rows.swap(a, b);
        self.update_position(a);
        self.update_position(b);
    }

    fn update_position(&mut self, at: usize) {
        if let Some(position) = self.rows.get(at).and_then(|row| self.positions.get_mut(&row.name)) {
            *position = at as u32;
        }
    }

    pub(super) fn get(&self, name: impl AsRef<[u8]>) -> Option<&Row> {
        self.positions.get(name.as_ref()).map(|at| &*self.rows[*at as usize])
    }

    /// Returns a mutable row. The caller has to update the table's index if it changes an indexed field.
    pub(super) fn get_mut(&mut self, name: &NodeName) -> Option<&mut Row> {
        self.positions.get(name).map(|at| &mut *self.rows[*at as usize])
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the rows whose names follow `after`, ordered by name.
    pub(super) fn rows_after(&self, after: Option<&NodeName>) -> impl Iterator<Item = &Row> {
        let from = after.map_or(Unbounded, Excluded);
        self.positions.range::<NodeName, _>((from, Unbounded)).map(|(_, at)| &*self.rows[*at as usize])
    }

    /// Schedules a member for the next probe, unless another member is already scheduled. At least every second probe
    /// still follows the regular order, so that forged messages cannot starve the regular probes.
    pub(super) fn schedule_next_probe(&mut self, name: &NodeName) {
        self.probe_next.get_or_insert_with(|| name.clone());
    }

    pub(super) fn has_scheduled_probe(&self) -> bool {
        self.probe_next.is_some()
    }

    /// Returns the next row to probe for which `is_eligible` returns true. Each round covers all rows once, in a new
    /// random order (SWIM §4.3).
    pub(super) fn next_to_probe(
        &mut self,
        rng: &mut Rng,
        is_eligible: impl Fn(&Row) -> bool,
    ) -> Option<&Row> {
        self.was_out_of_turn = !self.was_out_of_turn
            && self.probe_next.as_ref().and_then(|name| self.get(name)).is_some_and(&is_eligible);
        if let Some(name) = self.probe_next.take().filter(|_| self.was_out_of_turn) {
            let at = *self.positions.get(&name)? as usize;
            if at >= self.cursor {
                // The member has not been probed in this round yet. Mark it as probed, so that it is not probed twice.
                self.swap(at, self.cursor);
                self.cursor += 1;
            }
            return self.get(&name);
        }
        // Search the rest of this round, then one complete new round.
        for _ in 0..2 * self.rows.len() - self.cursor {
            if self.cursor >= self.rows.len() {
                self.cursor = 0;
            }
            let at = self.cursor;
            self.swap(at, rng.usize(at..self.rows.len()));
            self.cursor += 1;
            if is_eligible(&self.rows[at]) {
                return self.rows.get(at).map(|row| &**row);
            }
        }
        None
    }

    /// Returns the name at the current position in the round of probes.
    pub(super) fn name_at_probe_cursor(&self) -> Option<&NodeName> {
        self.rows.get(self.cursor).map(|row| &row.name)
    }

    /// Selects up to `k` different random rows for which `is_eligible` returns true.
    pub(super) fn pick_random(
        &self,
        k: usize,
        rng: &mut Rng,
        is_eligible: &dyn Fn(&Row) -> bool,
    ) -> Vec<&Row> {
        let n = self.rows.len();
        let mut chosen: Vec<&Row> = Vec::with_capacity(k.min(n));
        if k == 0 {
            return chosen;
        }
        let is_new =
            |row: &Row, chosen: &[&Row]| !chosen.iter().any(|c| c.name == row.name) && is_eligible(row);
        // Random picks are faster than a search as long as many rows are suitable. Small tables are searched at once.
        let picks = if n < k * 8 { 0 } else { (k * 4).max(n / 8).min(MAX_RANDOM_PICKS) };
        for _ in 0..picks {
            let row = &self.rows[rng.usize(0..n)];
            if is_new(row, &chosen) {
                chosen.push(row);
                if chosen.len() == k {
                    return chosen;
                }
            }
        }
        let mut rest: Vec<&Row> = self.rows.iter().map(|row| &**row).filter(|r| is_new(r, &chosen)).collect();
        rng.shuffle(&mut rest);
        chosen.extend(rest.into_iter().take(k - chosen.len()));
        chosen
    }

    /// Panics if the index by name does not match the rows.
    #[cfg(any(test, feature = "internals"))]
    pub(super) fn check_invariants(&self) {
        assert!(self.cursor <= self.rows.len() && self.positions.len() == self.rows.len());
        for (at, row) in self.rows.iter().enumerate() {
            assert_eq!(self.positions.get(&row.name), Some(&(at as u32)), "the position of {}", row.name);
        }
    }
}
