//! The thread `serf-snapshot`: writes changes to the file, and retries after disk errors.

use super::disk::{SnapshotFile, is_disk_full};
use super::padded_file::{Extent, PaddedFile};
use super::sender::SnapshotSender;
use crate::channel::ParkedReceiver;
use crate::model::Moment;
use crate::system::thread::{Actor, StopFlag};
use crate::telemetry::{RateLimit, counters, metrics, unwritten};
use std::io;
use std::time::Duration;

/// The file is compacted when it exceeds `2 * state size + SLACK_BYTES`. The manual promises a slack of at most 64 KiB.
/// This value is 4 KiB lower, to leave room for the last write before the compaction.
const SLACK_BYTES: u64 = 60 * 1024;
/// Delay after a write until the size of the in-memory state is measured again. The file is compacted when it is much
/// larger than the state. Without a new measurement, the file would stay large after the state has shrunk.
const MEASUREMENT_DELAY: Duration = Duration::from_secs(5);
/// Interval between attempts to rewrite the file after a disk error.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between two log messages about disk errors (Serf's `snapshotErrorRecoveryInterval`).
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct SnapshotActor {
    /// Snapshot file. It is closed after lines were dropped or a write failed, and then has to be rewritten.
    pub(super) file: SnapshotFile,
    /// Changes that other threads have recorded.
    changes: SnapshotSender,
    parked: ParkedReceiver<()>,
    /// Earliest time for the next attempt to replace the file.
    pub(super) retry_at: Moment,
    /// Size of the encoded state when it was last measured, in bytes.
    state_size: u64,
    pub(super) measure_at: Moment,
    warning_limit: RateLimit<()>,
    /// Whether a disk error has been logged. If so, the next successful rewrite logs that the file has recovered.
    is_reported: bool,
    /// Whether a write has failed for lack of space since the file was last replaced.
    lacks_space: bool,
}

impl Actor for SnapshotActor {
    const NAME: &'static str = "serf-snapshot";
    /// Maximum time that the process waits for the disk before it exits.
    const END_TIMEOUT: Duration = Duration::from_secs(2);

    /// Writes changes until the thread is stopped. A leave is synced to the disk at once, so that an agent that has
    /// left does not rejoin after a restart.
    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut is_leave_synced = false;
        loop {
            self.parked.wait(self.next_deadline(), |at| self.changes.clock.time_until(at));
            let stopping = stop.is_raised();
            if stopping {
                self.changes.lock().record_stop();
            }
            // Read `has_left` before writing. In the opposite order, the agent could leave between the two calls, and
            // the fsync below would run before the `leave` line is in the file.
            let has_left = self.changes.lock().state().has_left();
            self.write_changes();
            if stopping || has_left && !is_leave_synced {
                self.sync_to_disk();
                is_leave_synced = self.file.is_open();
            }
            if stopping {
                return;
            }
        }
    }
}

impl SnapshotActor {
    pub(super) fn new(
        file: SnapshotFile,
        changes: SnapshotSender,
        parked: ParkedReceiver<()>,
    ) -> SnapshotActor {
        SnapshotActor {
            file,
            changes,
            parked,
            retry_at: Moment::ZERO,
            state_size: 0,
            measure_at: Moment::NEVER,
            warning_limit: RateLimit::new(1, REPORT_INTERVAL),
            is_reported: false,
            lacks_space: false,
        }
    }

    pub(super) fn next_deadline(&self) -> Moment {
        let next_update = self.changes.lock().next_deadline().min(self.measure_at);
        if self.file.needs_replacement() { next_update.min(self.retry_at) } else { next_update }
    }

    /// Appends the changes since the last call, and rewrites the file if it is incomplete or has become too large.
    pub(super) fn write_changes(&mut self) {
        let (lines, has_dropped_lines) = self.changes.take_lines();
        if has_dropped_lines {
            self.file.close();
        }
        if self.file.is_open() && !lines.is_empty() {
            let start = self.changes.clock.now();
            if self.file.size() > SLACK_BYTES {
                self.measure_at = self.measure_at.min(start + MEASUREMENT_DELAY);
            }
            match self.file.append(&lines) {
                Ok(()) => metrics::SNAPSHOT_APPEND_TIME.record_time(self.changes.clock.now().since(start)),
                // A full disk is not logged here. `replace_file` runs next, and logs the error if it fails too.
                Err(e) if is_disk_full(&e) => self.lacks_space = true,
                Err(e) => return self.handle_disk_error(&e),
            }
        }
        if self.is_too_large() || self.file.needs_replacement() {
            self.replace_file();
        }
        // On a full disk, replacing the file fails, and the next attempt is seconds away. If an event handler restarted
        // the agent in that time, the unwritten changes would be lost. So overwrite the existing file now, which needs
        // no free space.
        if self.lacks_space && (!self.file.is_open() || self.is_too_large()) {
            self.overwrite_file();
        }
        metrics::SNAPSHOT_BYTES.set(usize::try_from(self.file.size()).unwrap_or(usize::MAX));
    }

    /// Returns whether the file has to be compacted. The size of the state is measured only occasionally, because
    /// measuring requires encoding the whole state.
    fn is_too_large(&mut self) -> bool {
        let exceeds = |state_size| self.file.size() > 2 * state_size + SLACK_BYTES;
        if exceeds(self.state_size) || self.changes.clock.now() >= self.measure_at {
            self.state_size = self.changes.lock().state().to_bytes().len() as u64;
            self.measure_at = Moment::NEVER;
        }
        exceeds(self.state_size)
    }

    /// Replaces the file with a compacted copy of the current state. Does nothing during the retry delay after a
    /// failure. A change that arrives during the rewrite is appended later, so it may appear in the new file twice.
    fn replace_file(&mut self) {
        let start = self.changes.clock.now();
        if start < self.retry_at {
            return;
        }
        let content = self.changes.lock().state_to_compact(start).to_bytes();
        // If the disk is still too full for the new file, do not try to write it. The failed write would needlessly
        // wear out flash storage, and would briefly use up the remaining space.
        if self.lacks_space && self.file.lacks_room_for(content.len() as u64) {
            return self.handle_disk_error(&rustix::io::Errno::NOSPC.into());
        }
        match self.file.replace(&content) {
            Ok(()) => {
                self.lacks_space = false;
                counters::SNAPSHOT_COMPACTIONS.inc();
                metrics::SNAPSHOT_COMPACT_TIME.record_time(self.changes.clock.now().since(start));
                unwritten::record("snapshot", false);
                if std::mem::take(&mut self.is_reported) {
                    log::info!(target: "serf", "The snapshot {} is complete again", self.file.path().display());
                }
            }
            Err(e) => self.handle_disk_error(&e),
        }
    }

    /// Overwrites the file in place with the current state, which needs no free disk space. Does not call fsync.
    fn overwrite_file(&mut self) {
        let now = self.changes.clock.now();
        // Clone the state, so that its lock is not held during the disk write.
        let state = self.changes.lock().state_to_compact(now).clone();
        let written = PaddedFile::open(self.file.path()).and_then(|mut file| {
            let extent = file.overwrite(&state)?;
            self.file.continue_in_padding(file);
            Ok(extent)
        });
        let path = self.file.path().display();
        match written {
            Ok(Extent::Everything) => {}
            Ok(Extent::Minimum) => {
                if let Some(permit) = self.warning_limit.allow((), "minimum", now) {
                    log::warn!(
                        target: "serf",
                        "The disk is full, so the snapshot {path} has only addresses and clocks. A restart would drop \
                         the failed and left members, and the user events that wait for handlers{permit}"
                    );
                }
            }
            Err(why) => {
                if let Some(permit) = self.warning_limit.allow((), "overwrite", now) {
                    log::error!(
                        target: "serf",
                        "Failed to overwrite the snapshot {path} in place: {why}. User events may run again after a \
                         restart. Free some space on the disk{permit}"
                    );
                }
                self.file.close();
            }
        }
    }

    fn handle_disk_error(&mut self, why: &io::Error) {
        self.lacks_space |= is_disk_full(why);
        counters::SNAPSHOT_WRITES_FAILED.inc();
        unwritten::record("snapshot", true);
        let now = self.changes.clock.now();
        self.retry_at = now + RETRY_INTERVAL;
        if let Some(permit) = self.warning_limit.allow((), "unwritable", now) {
            self.is_reported = true;
            let is_still_recording = self.file.is_open() || self.lacks_space;
            let risk = if is_still_recording { "" } else { " User events may run again after a restart." };
            log::error!(
                target: "serf",
                "Failed to write the snapshot {}: {why}.{risk} Trying again every {} s{permit}",
                self.file.path().display(),
                RETRY_INTERVAL.as_secs(),
            );
        }
    }

    /// Syncs the file to the disk. If the file still has to be rewritten after an earlier error, retries that first.
    fn sync_to_disk(&mut self) {
        if self.file.needs_replacement() {
            self.retry_at = Moment::ZERO;
            self.write_changes();
        }
        let synced = if !self.file.is_open() && self.changes.lock().state().has_left_permanently() {
            self.file.truncate()
        } else {
            self.file.sync()
        };
        if let Err(e) = synced {
            self.handle_disk_error(&e);
        }
    }
}
