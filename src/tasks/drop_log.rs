//! Logs warnings about user events and member events that are dropped before their handlers start. An ordinary rate
//! limit on the log would hide the names of most events. Instead, dropped events are collected and listed together in
//! the next log line.

use super::event_names::EventSummary;
use crate::model::{Event, Moment, Text};
use std::fmt;
use std::time::Duration;

/// Minimum interval between two lines with the same reason and kind of event.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Reason why an event does not reach a handler. It is displayed as a part of the log line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DropReason {
    /// The channel to the thread `serf-handlers` was full.
    ChannelFull,
    /// The queue of the handler with this command was full.
    QueueFull(Text),
    NulInName,
    /// The handler with this command could not start, and another attempt would not help.
    CannotStart(Text),
    HandlerRemoved,
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DropReason::ChannelFull => f.write_str("because too many events arrived at once"),
            DropReason::QueueFull(script) => write!(f, "because the queue of script '{script}' was full"),
            DropReason::NulInName => f.write_str("with a NUL in the name"),
            DropReason::CannotStart(script) => write!(f, "because script '{script}' could not start"),
            DropReason::HandlerRemoved => {
                f.write_str("that waited for a handler that was changed or removed")
            }
        }
    }
}

#[derive(Debug)]
struct Entry {
    reason: DropReason,
    unlogged: EventSummary,
    /// Earliest time for the next line.
    due: Moment,
}

/// Dropped events that have not been logged yet, by reason.
#[derive(Debug, Default)]
pub(super) struct DropLog(Vec<Entry>);

impl DropLog {
    /// Adds the event unless it is a query.
    pub(super) fn add(&mut self, reason: DropReason, event: &Event) {
        let mut events = EventSummary::default();
        events.add(event);
        self.add_all(reason, events);
    }

    pub(super) fn add_all(&mut self, reason: DropReason, events: EventSummary) {
        match self.0.iter_mut().find(|entry| entry.reason == reason) {
            Some(entry) => entry.unlogged.merge(events),
            None => self.0.push(Entry { reason, unlogged: events, due: Moment::ZERO }),
        }
    }

    pub(super) fn next_deadline(&self) -> Moment {
        let unlogged = self.0.iter().filter(|entry| !entry.unlogged.is_empty());
        unlogged.map(|entry| entry.due).fold(Moment::NEVER, Moment::min)
    }

    /// Logs the lines that are due.
    pub(super) fn tick(&mut self, now: Moment) {
        for line in self.take_due_lines(now) {
            log::warn!(target: "agent", "{line}");
        }
    }

    /// Logs all collected events immediately, ignoring the rate limit. Called when the agent stops.
    pub(super) fn flush(&mut self) {
        self.tick(Moment::NEVER);
        self.0.clear();
    }

    pub(super) fn take_due_lines(&mut self, now: Moment) -> Vec<String> {
        self.0.retain(|entry| now < entry.due || !entry.unlogged.is_empty());
        let mut lines = Vec::new();
        for entry in self.0.iter_mut().filter(|entry| now >= entry.due) {
            lines.extend(std::mem::take(&mut entry.unlogged).describe("Dropped", &entry.reason.to_string()));
            entry.due = now + LINE_INTERVAL;
        }
        lines
    }
}
