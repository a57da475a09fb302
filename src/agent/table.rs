//! The membership table and its outboxes, which all threads share behind a single lock.
//!
//! Events and broadcasts are put into the outboxes while the table is still locked ([`Table::queue_effects`]), which
//! keeps them in order. The outboxes are queues in memory. A thread must not block while it holds the lock.

use crate::membership::Members;
use crate::model::{Member, Moment, NodeName};
use crate::node::Table;
use crate::node::table::YieldingTable;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread;
use std::time::Duration;

/// Time for which a long operation releases the lock. It is long enough for a waiting thread to wake up and take the
/// lock.
const PAUSE: Duration = Duration::from_micros(50);
/// Number of members that are copied from the table at a time.
const LIST_SLICE: usize = 4096;

/// Handle to the table. Each thread has a clone.
#[derive(Clone, Debug)]
pub(crate) struct SharedTable(Arc<RwLock<Table>>);

/// Write lock on the table for long operations. The operation can release the lock for a moment, so that other threads
/// can use the table.
pub(crate) struct YieldingGuard<'a> {
    shared: &'a SharedTable,
    /// `None` only while the lock is released for other threads.
    guard: Option<RwLockWriteGuard<'a, Table>>,
}

impl SharedTable {
    pub(crate) fn new(members: Members) -> Self {
        SharedTable(Arc::new(RwLock::new(Table::new(members))))
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Table> {
        // After a panic, the owner stops the member. Until then, other threads continue with the poisoned lock.
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Table> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the table for an operation that may take long.
    pub(crate) fn write_yielding(&self) -> YieldingGuard<'_> {
        YieldingGuard { shared: self, guard: Some(self.write()) }
    }

    /// Returns the members for which `wanted` returns true, ordered by name, each with the time of its last status
    /// change. Members are copied and filtered in chunks, which saves memory. The table is not locked while `wanted`
    /// runs.
    pub(crate) fn matching_members(&self, wanted: impl Fn(&Member) -> bool) -> Vec<(Member, Moment)> {
        let mut list: Vec<(Member, Moment)> = Vec::new();
        let mut after: Option<NodeName> = None;
        loop {
            let slice = self.read().members.members_after(after.as_ref(), LIST_SLICE);
            let is_last = slice.len() < LIST_SLICE;
            after = slice.last().map(|(member, _)| member.name.clone());
            list.extend(slice.into_iter().filter(|(member, _)| wanted(member)));
            if is_last {
                return list;
            }
        }
    }
}

const LOCK_IS_HELD: &str = "the lock is released only temporarily";

impl Deref for YieldingGuard<'_> {
    type Target = Table;

    fn deref(&self) -> &Table {
        self.guard.as_deref().expect(LOCK_IS_HELD)
    }
}

impl DerefMut for YieldingGuard<'_> {
    fn deref_mut(&mut self) -> &mut Table {
        self.guard.as_deref_mut().expect(LOCK_IS_HELD)
    }
}

impl YieldingTable for YieldingGuard<'_> {
    fn yield_lock(&mut self) {
        self.guard = None;
        // The lock is not fair. Without a pause, this thread would take the lock again before a waiting thread wakes
        // up.
        thread::sleep(PAUSE);
        self.guard = Some(self.shared.write());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::TestMember;
    use std::time::Instant;

    #[test]
    fn waiting_thread_gets_lock_when_long_operation_yields() {
        let shared = SharedTable::new(TestMember::with(&["a"]).members);
        let mut held = shared.write_yielding();
        thread::scope(|scope| {
            let other = scope.spawn(|| shared.write().members.len());
            let deadline = Instant::now() + Duration::from_secs(30);
            while !other.is_finished() && Instant::now() < deadline {
                held.yield_lock();
            }
            assert!(other.is_finished());
        });
        assert_eq!(held.members.len(), 2);
    }
}
