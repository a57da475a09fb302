//! Invariants of the membership table.

use super::index::{Index, IndexedRow};
use super::{LocalStatus, MAX_TOMBSTONES, Members};
use crate::membership::name_reclaims::MAX_CLAIMS;
use crate::membership::row::State;
use std::assert_matches;

impl Members {
    /// Panics if the index does not match the rows, or if a limit is exceeded. Tests and the simulator call this after
    /// every step.
    pub fn check_invariants(&self) {
        self.rows.check_invariants();
        let mut index = Index::default();
        self.rows().for_each(|row| index.update(&row.name, None, Some(IndexedRow::from_row(row))));
        assert!(index == self.index, "the index does not agree with the rows: {:#?}, {index:#?}", self.index);
        assert!(self.num_tombstones() <= MAX_TOMBSTONES, "too many tombstones");
        self.removed.check_invariants(|name| self.row(name));
        assert!(self.name_reclaims.len() <= MAX_CLAIMS, "too many claims");
        assert!(self.rows().all(|row| !row.is_secondhand || !row.is_active()), "an active row is secondhand");
        let me = self.local_row();
        match self.local_status {
            LocalStatus::Alive => assert!(me.is_alive() && !me.leaving, "is not listed as alive by itself"),
            LocalStatus::Leaving => assert!(me.is_alive() && me.leaving),
            LocalStatus::Left => assert_matches!(me.state, State::Left),
        }
    }
}
