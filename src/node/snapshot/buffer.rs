//! Changes that wait to be written to the snapshot file.

use super::line::{ClockKind, Clocks, Line};
use super::state::SnapshotState;
use crate::model::{LamportTime, Moment};
use crate::telemetry::counters;
use std::time::Duration;

/// Delay after a change until the Lamport clock for joins and leaves is read again. A join or leave intent can advance
/// that clock shortly after the member event, without being recorded as a change itself. During a continuous series of
/// changes, this is also the interval between writes.
pub const UPDATE_DELAY: Duration = Duration::from_millis(200);
/// Maximum total size of the lines that wait to be written, in bytes. The limit is reached only if the cluster changes
/// faster than the disk can write.
const MAX_WAITING_BYTES: usize = 64 * 1024;

/// Current state of the snapshot, and the lines that have not been written yet.
#[derive(Debug)]
pub struct SnapshotBuffer {
    state: SnapshotState,
    /// Unwritten lines that record member changes or this agent's own leave.
    lines: Vec<u8>,
    /// Lamport times that were last written to the file. The clocks can advance hundreds of times per second, so only
    /// their latest values are written.
    written_clocks: Clocks,
    update_at: Moment,
    /// Whether lines were dropped because too many were waiting. The whole file then has to be replaced.
    has_dropped_lines: bool,
}

impl SnapshotBuffer {
    pub fn new(state: SnapshotState) -> SnapshotBuffer {
        SnapshotBuffer {
            written_clocks: state.clocks(),
            state,
            lines: Vec::new(),
            update_at: Moment::NEVER,
            has_dropped_lines: false,
        }
    }

    pub fn state(&self) -> &SnapshotState {
        &self.state
    }

    /// Returns when [`SnapshotBuffer::update_clock`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        self.update_at
    }

    /// Records a change. `time` is the current value of the Lamport clock for joins and leaves.
    pub fn record_change(&mut self, line: &Line, time: LamportTime, now: Moment) {
        // Record the clock first: if `line` is this agent's leave, all later updates are ignored. The agent needs the
        // latest clock value when it rejoins.
        self.update_clock(time, now);
        self.update_at = now + UPDATE_DELAY;
        if self.state.record_change(line) && !matches!(line, Line::Clock(..)) {
            self.lines.extend(line.to_bytes());
        }
        if self.lines.len() > MAX_WAITING_BYTES {
            let dropped = std::mem::take(&mut self.lines);
            counters::SNAPSHOT_LINES_SUPERSEDED.add(dropped.iter().filter(|byte| **byte == b'\n').count());
            self.has_dropped_lines = true;
        }
    }

    /// Records the current value of the Lamport clock for joins and leaves.
    pub fn update_clock(&mut self, time: LamportTime, now: Moment) {
        // The clock holds the time for the next message, so subtract one to get the last time that was used.
        let has_moved = self.state.record_change(&Line::Clock(ClockKind::Member, time.previous()));
        if now >= self.update_at {
            self.update_at = if has_moved { now + UPDATE_DELAY } else { Moment::NEVER };
        }
    }

    /// Removes and returns the waiting lines, and a line for each clock that has advanced since the last call.
    pub fn take_lines(&mut self) -> Vec<u8> {
        let clocks = self.state.clocks();
        let written = std::mem::replace(&mut self.written_clocks, clocks).to_lines();
        let advanced = clocks.to_lines().into_iter().filter(|line| !written.contains(line));
        // Write the clock lines first. A `leave` line invalidates the lines before it, so it has to come last.
        advanced.flat_map(|line| line.to_bytes()).chain(std::mem::take(&mut self.lines)).collect()
    }

    /// Returns whether lines were dropped since the last call. The file then lacks changes, and has to be replaced.
    pub fn take_overflow_flag(&mut self) -> bool {
        std::mem::take(&mut self.has_dropped_lines)
    }
}
