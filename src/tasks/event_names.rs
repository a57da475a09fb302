//! Log lines that name user events, and the members of member events.

use crate::model::{Event, Text};
use log::Level;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of names in a log line.
const MAX_LOGGED_NAMES: usize = 10;

/// Summary of events for the log, grouped by kind. Each kind gets its own line, so that a flood of user events cannot
/// hide a `member-failed` event. Memory use is bounded regardless of the number of events.
#[derive(Debug, Default)]
pub struct EventSummary(BTreeMap<&'static str, KindSummary>);

/// Number of events of one kind, and the first few names: event names for user events, member names for member events.
#[derive(Debug, Default)]
struct KindSummary {
    count: usize,
    /// Distinct names. One name more than [`MAX_LOGGED_NAMES`] is kept, to detect that the logged list is incomplete.
    names: Vec<Text>,
}

impl EventSummary {
    /// Adds an event to the summary. Queries are ignored, because the sender of a query notices the missing response.
    pub fn add(&mut self, event: &Event) {
        match event {
            Event::User(user_event) => self.add_names(event.kind(), 1, [user_event.name.clone()]),
            Event::Members(events) => {
                self.add_names(event.kind(), 1, events.members.iter().map(|member| Text::from(&member.name)))
            }
            Event::Query(_) => {}
        }
    }

    pub(super) fn merge(&mut self, other: EventSummary) {
        other.0.into_iter().for_each(|(kind, events)| self.add_names(kind, events.count, events.names));
    }

    fn add_names(&mut self, kind: &'static str, count: usize, names: impl IntoIterator<Item = Text>) {
        let events = self.0.entry(kind).or_default();
        events.count += count;
        for name in names {
            if events.names.len() <= MAX_LOGGED_NAMES && !events.names.contains(&name) {
                events.names.push(name);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a line for each kind, such as `Dropped 2 user events because the agent stops: a, b`.
    pub(super) fn describe(&self, verb: &str, reason: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for (kind, KindSummary { count, names }) in &self.0 {
            let noun = if *count == 1 { "event" } else { "events" };
            let more = if names.len() > MAX_LOGGED_NAMES { ", …" } else { "" };
            let names: Vec<String> = names.iter().take(MAX_LOGGED_NAMES).map(Text::to_string).collect();
            lines.push(format!("{verb} {count} {kind} {noun} {reason}: {}{more}", names.join(", ")));
        }
        lines
    }
}

/// Events for a log line. The key is the event's sequence number, so that an event that is in several queues is listed
/// only once.
#[derive(Debug, Default)]
pub(super) struct EventNames(BTreeMap<u64, Arc<Event>>);

impl EventNames {
    pub(super) fn add(&mut self, position: u64, event: &Arc<Event>) {
        self.0.insert(position, Arc::clone(event));
    }

    /// Logs the lines of [`EventSummary::describe`].
    pub(super) fn log(&self, level: Level, verb: &str, reason: &str) {
        let mut summary = EventSummary::default();
        self.0.values().for_each(|event| summary.add(event));
        for line in summary.describe(verb, reason) {
            log::log!(target: "agent", level, "{line}");
        }
    }
}
