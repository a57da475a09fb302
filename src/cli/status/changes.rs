//! Decides when `serf status -watch` sends a new report.
//!
//! A report is due when a trouble has begun or ended since the last report, and that change has lasted for some time.
//! The report then covers all current troubles, including younger ones, so that the effects of an outage arrive in the
//! same message as its cause.

use crate::model::Moment;
use crate::model::compact::CollectMap;
use crate::rpc::attention::Concern;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) struct ChangeFilter {
    /// Minimum time for which a change has to last.
    min_duration: Duration,
    /// Keys of the concerns in the last report.
    reported: BTreeSet<String>,
    /// Keys that have appeared or disappeared since the last report, each with the time of that change.
    changes: BTreeMap<String, Moment>,
}

impl ChangeFilter {
    /// Creates a filter for a reader who has already received these concerns.
    pub(super) fn new(min_duration: Duration, reported: &[Concern]) -> ChangeFilter {
        ChangeFilter { min_duration, reported: collect_keys(reported), changes: BTreeMap::new() }
    }

    /// Records the current concerns. Returns whether they have to be reported now.
    pub(super) fn update(&mut self, concerns: &[Concern], now: Moment) -> bool {
        let current = collect_keys(concerns);
        let with_time = |key: &String| (key.clone(), self.changes.get(key).copied().unwrap_or(now));
        self.changes = current.symmetric_difference(&self.reported).map(with_time).collect_map();
        // An all-clear waits for the end of the last trouble, because that trouble may be about to return.
        let times = self.changes.values();
        let since = if current.is_empty() { times.max() } else { times.min() };
        let is_due = since.is_some_and(|since| now.since(*since) >= self.min_duration);
        if is_due {
            self.reported = current;
            self.changes.clear();
        }
        is_due
    }
}

fn collect_keys(concerns: &[Concern]) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    concerns.iter().for_each(|concern| keys.extend(concern.keys.iter().cloned()));
    keys
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::attention::ConcernKind;

    /// Returns the reports for a timeline. Each word is one second, and each of its letters is a concern.
    fn reports(timeline: &str) -> String {
        let mut filter = ChangeFilter::new(Duration::from_secs(3), &[]);
        let is_due = |(second, word): &(u64, &str)| {
            let letters = word.chars().filter(|letter| *letter != '-');
            let concerns: Vec<_> = letters.map(|it| Concern::new(ConcernKind::Leader, it, "")).collect();
            filter.update(&concerns, Moment::from_start(Duration::from_secs(*second)))
        };
        let sent = (0..).zip(timeline.split(' ')).filter(is_due);
        sent.map(|(second, word)| format!("{second}:{word}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_lasting_changes_are_reported() {
        for (situation, timeline, expected) in [
            ("healthy", "- - - - - -", ""),
            ("outage", "- a a a a a a a a - - - - - - - -", "4:a 12:-"),
            ("outage with late effects", "a at ab ab ab ab ab b b - - - - -", "3:ab 12:-"),
            ("rolling restart", "a a b b c c a a - - - -", ""),
            ("short recovery", "a a a a - - a a a a a", "3:a"),
            ("second outage", "a a a a ab ab ab ab b b b b", "3:a 7:ab 11:b"),
            ("outage beside a flapping concern", "af a af a af a af a af a", "3:a"),
            ("no all-clear during a short recovery", "ab ab ab ab b b - - b b b b", "3:ab 8:b"),
        ] {
            assert_eq!(reports(timeline), expected, "{situation}");
        }
    }
}
