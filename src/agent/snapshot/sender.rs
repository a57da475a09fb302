//! Changes that other threads report to the thread `serf-snapshot`.

use crate::agent::table::SharedTable;
use crate::channel::{Mailbox, ParkedReceiver, bounded};
use crate::model::{EventProgress, Lock};
use crate::node::snapshot::{Line, SnapshotBuffer, SnapshotState, UPDATE_DELAY};
use crate::system::clock::Clock;
use std::sync::{Arc, MutexGuard};

/// Handle that buffers changes for the thread `serf-snapshot`. All clones share one buffer, and none waits for the
/// disk.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotSender {
    buffer: Arc<Lock<SnapshotBuffer>>,
    table: SharedTable,
    pub(super) clock: Clock,
    thread: Mailbox<()>,
}

impl SnapshotSender {
    /// Creates the handle, and the receiver on which `serf-snapshot` waits. `state` is the current content of the file.
    pub(super) fn new(
        state: SnapshotState,
        table: SharedTable,
        clock: Clock,
    ) -> (SnapshotSender, ParkedReceiver<()>) {
        let (thread, parked) = Mailbox::with_parking(bounded(0));
        let buffer = Arc::new(Lock::new(SnapshotBuffer::new(state)));
        (SnapshotSender { buffer, table, clock, thread }, parked)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, SnapshotBuffer> {
        self.buffer.lock()
    }

    /// Records a change. `serf-snapshot` writes it at once, or within [`UPDATE_DELAY`] if it has just written other
    /// changes.
    pub(crate) fn record_line(&self, line: &Line) {
        let time = self.table.read().members.lamport_time();
        let now = self.clock.now();
        self.lock().record_change(line, time, now);
        self.thread.ensure_awake_within(UPDATE_DELAY);
    }

    /// Records which handlers are still waiting to run for each user event. The snapshot is written immediately,
    /// because a handler may reboot the host.
    pub(crate) fn record_progress(&self, reports: Vec<EventProgress>) {
        let now = self.clock.now();
        let mut buffer = self.lock();
        reports.into_iter().for_each(|progress| buffer.record_progress(progress, now));
        drop(buffer);
        self.wake();
    }

    /// Adds the current membership Lamport time to the buffer, then takes all buffered lines. Also returns whether
    /// earlier lines were dropped because the buffer was full.
    pub(super) fn take_lines(&self) -> (Vec<u8>, bool) {
        let time = self.table.read().members.lamport_time();
        let now = self.clock.now();
        let mut buffer = self.lock();
        buffer.update_clock(time, now);
        (buffer.take_lines(now), buffer.take_overflow_flag())
    }

    /// Wakes the thread, so that it writes the changes at once.
    pub(crate) fn wake(&self) {
        self.thread.wake();
    }
}
