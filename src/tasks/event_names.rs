//! Log lines that name user events.

use crate::model::{Event, Text};
use log::Level;
use std::collections::BTreeMap;

/// Maximum number of event names in a log line.
const MAX_LOGGED_NAMES: usize = 10;

/// Number of user events, and the first of their names. The size is limited, however many events are added.
#[derive(Debug, Default)]
pub struct EventSummary {
    count: usize,
    /// Distinct names. One name more than is logged shows that the list is incomplete.
    names: Vec<Text>,
}

impl EventSummary {
    /// Adds the event if it is a user event.
    pub fn add(&mut self, event: &Event) {
        if let Event::User(event) = event {
            self.count += 1;
            self.add_name(&event.name);
        }
    }

    pub(super) fn merge(&mut self, other: &EventSummary) {
        self.count += other.count;
        other.names.iter().for_each(|name| self.add_name(name));
    }

    fn add_name(&mut self, name: &Text) {
        if self.names.len() <= MAX_LOGGED_NAMES && !self.names.contains(name) {
            self.names.push(name.clone());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns a line such as `Dropped 2 user events because the agent stops: a, b`.
    pub(super) fn describe(&self, verb: &str, reason: &str) -> String {
        let noun = if self.count == 1 { "user event" } else { "user events" };
        let mut names: Vec<String> = self.names.iter().take(MAX_LOGGED_NAMES).map(Text::to_string).collect();
        if self.names.len() > MAX_LOGGED_NAMES {
            names.push("…".to_string());
        }
        format!("{verb} {} {noun} {reason}: {}", self.count, names.join(", "))
    }
}

/// Names of user events for a log line, by their positions. An event in several queues therefore counts once.
#[derive(Debug, Default)]
pub(super) struct EventNames(BTreeMap<u64, Text>);

impl EventNames {
    /// Adds the event if it is a user event.
    pub(super) fn add(&mut self, position: u64, event: &Event) {
        if let Event::User(event) = event {
            self.0.insert(position, event.name.clone());
        }
    }

    /// Logs the line of [`EventSummary::describe`], unless there are no events.
    pub(super) fn log(&self, level: Level, verb: &str, reason: &str) {
        let mut summary = EventSummary { count: self.0.len(), names: Vec::new() };
        self.0.values().for_each(|name| summary.add_name(name));
        if !summary.is_empty() {
            log::log!(target: "agent", level, "{}", summary.describe(verb, reason));
        }
    }
}
