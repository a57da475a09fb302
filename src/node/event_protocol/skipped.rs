//! Logs the user events that this member skips instead of delivering. A sync delivers its events in several chunks, so
//! skipped events are collected briefly and logged together.

use crate::messaging::events::event_rule::SkipReason;
use crate::model::{Moment, Text, UserEvent};
use crate::telemetry::counters;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time from the first skipped event until the log line. It also limits the rate of the lines.
const LOG_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of different names in a line.
const MAX_NAMES: usize = 8;
/// Maximum length of a name in a line, in bytes.
const MAX_NAME_BYTES: usize = 64;

/// Events that were skipped for the same reason.
#[derive(Debug, Default)]
struct Tally {
    count: usize,
    names: Vec<Text>,
    has_more_names: bool,
}

impl Tally {
    fn add(&mut self, name: &Text) {
        self.count += 1;
        let name = Text::from(&name.as_bytes()[..name.len().min(MAX_NAME_BYTES)]);
        if self.names.contains(&name) {
            return;
        }
        if self.names.len() < MAX_NAMES {
            self.names.push(name);
        } else {
            self.has_more_names = true;
        }
    }

    fn describe(&self, reason: SkipReason) -> String {
        let subject = if self.count == 1 { "event that was" } else { "events that were" };
        let names: Vec<String> = self.names.iter().map(Text::to_string).collect();
        let rest = if self.has_more_names { " and others" } else { "" };
        format!("Skipped {} user {subject} {reason}: {}{rest}", self.count, names.join(", "))
    }
}

/// Skipped events that have not been logged yet.
#[derive(Debug, Default)]
pub(super) struct SkippedEvents {
    tallies: BTreeMap<SkipReason, Tally>,
    log_at: Option<Moment>,
}

impl SkippedEvents {
    pub(super) fn add(&mut self, event: &UserEvent, reason: SkipReason, now: Moment) {
        // An event that is too old has already been counted in `EVENTS_TOO_OLD`.
        if reason != SkipReason::TooOld {
            counters::EVENTS_SKIPPED.inc();
        }
        self.tallies.entry(reason).or_default().add(&event.name);
        self.log_at.get_or_insert(now + LOG_DELAY);
    }

    pub(super) fn next_deadline(&self) -> Moment {
        self.log_at.unwrap_or(Moment::NEVER)
    }

    pub(super) fn tick(&mut self, now: Moment) {
        if now >= self.next_deadline() {
            self.flush();
        }
    }

    /// Logs one line for each reason.
    pub(super) fn flush(&mut self) {
        for (reason, tally) in std::mem::take(self).tallies {
            log::info!(target: "serf", "{}", tally.describe(reason));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(names: impl IntoIterator<Item = String>) -> String {
        let mut tally = Tally::default();
        names.into_iter().for_each(|name| tally.add(&name.into()));
        tally.describe(SkipReason::Handled)
    }

    #[test]
    fn line_has_the_number_the_reason_and_each_name_once() {
        assert_eq!(
            describe(["deploy"].map(String::from)),
            "Skipped 1 user event that was handled before this agent restarted: deploy"
        );
        assert_eq!(
            describe(["a", "b", "a"].map(String::from)),
            "Skipped 3 user events that were handled before this agent restarted: a, b"
        );
    }

    #[test]
    fn line_stays_short_for_many_long_names() {
        let line = describe((0..500).map(|number| format!("{number}{}", "x".repeat(400))));
        assert!(line.starts_with("Skipped 500 ") && line.ends_with(" and others"), "{line}");
        assert!(line.len() < 700, "{line}");
    }
}
