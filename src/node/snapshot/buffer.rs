//! Changes that wait to be written to the snapshot file.

use super::line::{ClockKind, Clocks, Line};
use super::state::SnapshotState;
use super::unhandled::DepartureEvent;
use super::waiting::Refusal;
use super::waiting_changes::UnwrittenChanges;
use crate::messaging::events::event_memory::{Belonging, ClusterRecord, HandledEvents};
use crate::model::{EventProgress, LamportTime, Moment, NodeName};
use crate::telemetry::{RateLimit, counters};
use std::collections::BTreeSet;
use std::time::Duration;

/// Delay after a member change until the Lamport clock for joins and leaves is saved again. A join or leave intent
/// often advances that clock just after the change, without triggering a write of its own. If changes keep arriving,
/// this is also the interval between writes.
pub const UPDATE_DELAY: Duration = Duration::from_millis(200);
/// Maximum total size of the lines that wait to be written, in bytes. The limit is reached only if the cluster changes
/// faster than the disk can write.
const MAX_WAITING_BYTES: usize = 64 * 1024;
/// Interval after which the line with the cluster clocks is written again, if other lines are being written anyway.
const CLUSTER_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum interval between two lines that record the current date. After a power failure, the agent computes the ages
/// of failed and left members from the last stored date.
const DATE_INTERVAL: Duration = Duration::from_hours(1);
/// Minimum interval between two writes of changed tags. Tags can change so often that writing every change would wear
/// out flash storage.
const TAGS_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum interval between two warnings that the snapshot has no room for a user event that is queued for a handler.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Condition under which the line with the cluster record is written next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClusterWrite {
    /// Write the cluster record with the first lines that this process writes. If member or event lines came before the
    /// record, the parser would assume that an older release wrote them.
    WithFirstLines,
    /// Write the cluster record immediately, because it has changed or this agent has left.
    Required,
    /// Add the cluster record to the first write after this moment. The record is not urgent, because only its clock
    /// readings have changed.
    WithLinesFrom(Moment),
    /// Write the cluster record now, so that its final clock readings are saved before the process stops.
    AtStop,
}

/// Current state of the snapshot, and the lines that have not been written yet.
#[derive(Debug)]
pub struct SnapshotBuffer {
    state: SnapshotState,
    /// Unwritten lines that record member changes.
    lines: Vec<u8>,
    /// Members whose new tags have not been written.
    retagged: BTreeSet<NodeName>,
    /// Earliest time at which changed tags may be written again.
    tags_due: Moment,
    /// Lamport times that were last written to the file. The clocks can advance hundreds of times per second, so only
    /// their latest values are written.
    written_clocks: Clocks,
    /// Handled user events that have not been written yet. They are encoded only when they are written, so that a burst
    /// of events cannot overflow `lines`.
    unwritten_events: HandledEvents,
    written_floor: LamportTime,
    unwritten_waiting: UnwrittenChanges,
    warning_limit: RateLimit<()>,
    /// Latest record of the cluster, and the time at which it arrived. `None` until the first one arrives.
    reported_cluster: Option<(ClusterRecord, Moment)>,
    cluster_write: ClusterWrite,
    /// Latest reported date, and the time at which it arrived. `None` until the first one arrives.
    reported_date: Option<(Duration, Moment)>,
    /// Time at which the next periodic `date` line is due. That line is written even if no member has changed.
    date_due: Moment,
    /// Whether this process has written a `query-clock` line. The reader accepts a file with a damaged line only if
    /// another line shows that the file is a snapshot.
    is_recognizable: bool,
    update_at: Moment,
    /// Whether lines were dropped because too many were waiting. The whole file then has to be replaced.
    has_dropped_lines: bool,
}

impl SnapshotBuffer {
    pub fn new(mut state: SnapshotState) -> SnapshotBuffer {
        state.record_change(&Line::Cluster(state.cluster()));
        SnapshotBuffer {
            written_clocks: state.clocks(),
            state,
            lines: Vec::new(),
            retagged: BTreeSet::new(),
            tags_due: Moment::ZERO,
            unwritten_events: HandledEvents::default(),
            // Start at zero, so that the first write includes a `handled-before` line. If an older release wrote the
            // file, the value exists only in memory so far: it was computed from the `event-clock` line during loading.
            written_floor: LamportTime::ZERO,
            unwritten_waiting: UnwrittenChanges::default(),
            warning_limit: RateLimit::new(1, WARNING_INTERVAL),
            reported_cluster: None,
            cluster_write: ClusterWrite::WithFirstLines,
            reported_date: None,
            date_due: Moment::NEVER,
            is_recognizable: false,
            update_at: Moment::NEVER,
            has_dropped_lines: false,
        }
    }

    pub fn state(&self) -> &SnapshotState {
        &self.state
    }

    /// Returns when [`SnapshotBuffer::update_clock`] and [`SnapshotBuffer::take_lines`] have to be called next.
    pub fn next_deadline(&self) -> Moment {
        let tags_due = if self.retagged.is_empty() { Moment::NEVER } else { self.tags_due };
        self.update_at.min(self.date_due).min(tags_due)
    }

    /// Records a change. `time` is the current value of the Lamport clock for joins and leaves.
    pub fn record_change(&mut self, line: &Line, time: LamportTime, now: Moment) {
        // Save the Lamport clock before applying `line`. If `line` records this agent's leave, later clock updates are
        // ignored, but the agent needs the latest value when it rejoins.
        self.update_clock(time, now);
        self.update_at = now + UPDATE_DELAY;
        if self.state.has_left_permanently() && !matches!(line, Line::Unhandled(_) | Line::Settled(_)) {
            return;
        }
        let changes_only_tags = self.state.members.changes_only_tags(line);
        let has_changed = self.state.record_change(line);
        match line {
            Line::Cluster(record) => {
                self.reported_cluster = Some((record.clone(), now));
                self.cluster_write = ClusterWrite::Required;
            }
            Line::Date(date) => {
                self.reported_date = Some((*date, now));
                self.date_due = self.date_due.min(now + DATE_INTERVAL);
            }
            _ if !has_changed => {}
            Line::Active(name, ..) if changes_only_tags => drop(self.retagged.insert(name.clone())),
            Line::Alive(..)
            | Line::Active(..)
            | Line::NotAlive(_)
            | Line::Departed(_)
            | Line::Completeness(_)
            | Line::Unhandled(_)
            | Line::Settled(_)
            | Line::Unlisted(_) => self.lines.extend(line.to_bytes()),
            Line::Handled(key) => drop(self.unwritten_events.insert(*key)),
            Line::Leave => self.cluster_write = ClusterWrite::Required,
            Line::Clock(..) | Line::HandledBefore(_) => {}
        }
        self.enforce_size_limit();
    }

    fn enforce_size_limit(&mut self) {
        if self.lines.len() > MAX_WAITING_BYTES {
            let dropped = std::mem::take(&mut self.lines);
            counters::SNAPSHOT_LINES_SUPERSEDED.add(dropped.iter().filter(|byte| **byte == b'\n').count());
            self.has_dropped_lines = true;
        }
    }

    /// Records a report of the event handlers. Call [`SnapshotBuffer::take_lines`] soon afterwards.
    ///
    /// A queued event is marked as handled right away. A restart does not lose the event, because the snapshot also
    /// lists the handlers that still have to run.
    pub fn record_progress(&mut self, progress: EventProgress, now: Moment) {
        match progress {
            EventProgress::Queued(waiting) => {
                let key = waiting.event.key();
                if self.state.record_change(&Line::Handled(key)) {
                    self.unwritten_events.insert(key);
                }
                if !waiting.handlers.is_empty()
                    && self.unwritten_waiting.queue(&mut self.state.waiting, key, waiting)
                        == Err(Refusal::NoRoom)
                    && let Some(passed) = self.warning_limit.allow((), "full", now)
                {
                    log::warn!(
                        target: "serf",
                        "The snapshot has no room for a user event that waits for a handler: a restart would drop \
                         the event{passed}"
                    );
                }
            }
            EventProgress::Configured(identities) => {
                self.unwritten_waiting.configure(&mut self.state.waiting, identities)
            }
            EventProgress::Settled(events) => {
                for departure in DepartureEvent::split(&events) {
                    if self.state.unhandled.settle(&departure) {
                        self.lines.extend(departure.encode_settled().into_bytes());
                    }
                }
                self.enforce_size_limit();
            }
            EventProgress::Dequeued(waiting) => {
                self.unwritten_waiting.dequeue(
                    &mut self.state.waiting,
                    waiting.event.key(),
                    &waiting.handlers,
                );
            }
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

    /// Prepares the last write before the process stops. The next [`SnapshotBuffer::take_lines`] then also returns the
    /// updates that are normally delayed: the cluster clocks, the date and changed tags.
    pub fn record_stop(&mut self) {
        self.date_due = Moment::ZERO;
        self.tags_due = Moment::ZERO;
        if matches!(self.cluster_write, ClusterWrite::WithLinesFrom(_)) && !self.state.has_left_permanently()
        {
            self.cluster_write = ClusterWrite::AtStop;
        }
    }

    /// Removes and returns the lines for all changes since the last call.
    ///
    /// A crash can cut the write short, so the order of the lines matters. An event that is queued for a handler is
    /// stored before it is marked as handled, so that it cannot get lost. Likewise, events are marked as handled before
    /// the `event-clock` line moves past them.
    pub fn take_lines(&mut self, now: Moment) -> Vec<u8> {
        self.append_tags_if_due(now);
        self.append_date_if_due(now);
        let clocks = self.state.clocks();
        let written = std::mem::replace(&mut self.written_clocks, clocks);
        let events = self.take_event_lines();
        let waiting = self.unwritten_waiting.take_lines(&self.state.waiting);
        let has_lines =
            clocks != written || !waiting.is_empty() || !events.is_empty() || !self.lines.is_empty();
        // The value of the `event-clock` line is computed from the cluster record. If the record has changed, write the
        // line again even if its value seems unchanged. A compaction may have stored a different value in the meantime,
        // based on the old record.
        let repeats_event_clock = self.cluster_write == ClusterWrite::Required;
        let cluster = self.take_cluster_line(has_lines, now);

        let mut text = Vec::new();
        let mut written_query = written.query;
        // Comments, `clock` and `leave` lines do not show that a file is a snapshot. So begin the first write with a
        // `query-clock` line. Repeat it after a leave, because the file may have been emptied.
        if (has_lines || cluster.is_some()) && (!self.is_recognizable || self.state.has_left()) {
            text.extend(Line::Clock(ClockKind::Query, clocks.query).to_bytes());
            written_query = clocks.query;
            self.is_recognizable = true;
        }
        text.extend(waiting);
        let mut append = |line: Line| text.extend(line.to_bytes());
        if clocks.event < written.event {
            append(Line::Clock(ClockKind::Event, clocks.event));
        }
        cluster.into_iter().chain(events).for_each(&mut append);
        if clocks.member != written.member {
            append(Line::Clock(ClockKind::Member, clocks.member));
        }
        if clocks.event > written.event || repeats_event_clock {
            append(Line::Clock(ClockKind::Event, clocks.event));
        }
        if clocks.query != written_query {
            append(Line::Clock(ClockKind::Query, clocks.query));
        }
        text.append(&mut self.lines);
        // A `leave` line invalidates only the lines before it, so it has to be the last line of each write.
        if self.state.has_left() && !text.is_empty() {
            text.extend(Line::Leave.to_bytes());
        }
        text
    }

    /// Adds the latest tags of the members to the unwritten lines, unless other tags were written a short time ago.
    fn append_tags_if_due(&mut self, now: Moment) {
        if !self.retagged.is_empty() && now >= self.tags_due {
            self.tags_due = now + TAGS_INTERVAL;
            for name in std::mem::take(&mut self.retagged) {
                let line =
                    self.state.members.alive_line(&name).filter(|line| matches!(line, Line::Active(..)));
                self.lines.extend(line.iter().flat_map(Line::to_bytes));
            }
        }
    }

    /// Appends a date line to the unwritten lines if they contain member changes, or if the periodic date line is due.
    fn append_date_if_due(&mut self, now: Moment) {
        if self.lines.is_empty() && now < self.date_due {
            return;
        }
        self.date_due = Moment::NEVER;
        // Always write a date line after member lines. If it is missing, the parser assumes that an older release wrote
        // the file.
        let is_needed = !self.lines.is_empty() || self.state.members.has_list();
        if let Some((date, arrived_at)) = self.reported_date.filter(|_| is_needed) {
            let line = Line::Date(date.saturating_add(now.since(arrived_at)));
            self.state.record_change(&line);
            self.lines.extend(line.to_bytes());
            self.date_due = now + DATE_INTERVAL;
        }
    }

    /// Returns the lines for newly handled user events. Events below a certain Lamport time (the floor) are covered by
    /// one `HandledBefore` line, which is included if the floor has changed. Each newer event gets its own `Handled`
    /// line.
    fn take_event_lines(&mut self) -> Vec<Line> {
        let floor = self.state.handled().floor();
        let mut lines = Vec::new();
        if std::mem::replace(&mut self.written_floor, floor) != floor {
            lines.push(Line::HandledBefore(floor));
        }
        let unwritten = std::mem::take(&mut self.unwritten_events);
        lines.extend(unwritten.keys().filter(|key| key.ltime >= floor).map(Line::Handled));
        lines
    }

    /// Returns the line with the cluster record if it is due. `has_lines` tells whether this write contains other lines
    /// anyway.
    fn take_cluster_line(&mut self, has_lines: bool, now: Moment) -> Option<Line> {
        let has_clocks =
            matches!(&self.reported_cluster, Some((ClusterRecord { belonging: Belonging::Dated(_), .. }, _)));
        let is_due = match self.cluster_write {
            ClusterWrite::WithFirstLines => has_lines,
            ClusterWrite::Required => true,
            ClusterWrite::WithLinesFrom(due) => {
                has_clocks && (has_lines && now >= due || !self.lines.is_empty())
            }
            ClusterWrite::AtStop => has_clocks,
        };
        if !is_due {
            return None;
        }
        self.cluster_write = ClusterWrite::WithLinesFrom(now + CLUSTER_REFRESH_INTERVAL);
        self.advance_cluster_clocks(now);
        Some(Line::Cluster(self.state.cluster()))
    }

    fn advance_cluster_clocks(&mut self, now: Moment) {
        if let Some((record, arrived_at)) = &self.reported_cluster {
            self.state.record_change(&Line::Cluster(record.advanced(now.since(*arrived_at))));
        }
    }

    /// Returns the current state, which is about to replace the content of the file.
    pub fn state_to_compact(&mut self, now: Moment) -> &SnapshotState {
        self.advance_cluster_clocks(now);
        self.unwritten_waiting.record_compaction();
        &self.state
    }

    /// Returns whether lines were dropped since the last call. The file then lacks changes, and has to be replaced.
    pub fn take_overflow_flag(&mut self) -> bool {
        std::mem::take(&mut self.has_dropped_lines)
    }
}
