//! Decides when `serf status -watch` sends a new report. A *concern* is a problem that the report lists as needing
//! attention.
//!
//! Changes are debounced: a concern that appears or disappears triggers a report only after a minimum time. That report
//! lists all current concerns, even very recent ones, so that an outage and its effects arrive in one message.
//!
//! A flapping concern would never last long enough. So a concern about a single host also triggers a report when it
//! appears three times in quick succession.

use crate::model::Moment;
use crate::model::compact::CollectMap;
use crate::rpc::attention::{Concern, ConcernKey};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of times that a problem must appear to be considered flapping. A threshold of two would cause false alarms:
/// when a rollout restarts an agent, the problem "host is out of service" disappears briefly and then reappears.
const FLAPPING_BEGINNINGS: u32 = 3;

/// State for detecting that a problem on one host is flapping. Dropped once the problem has been absent for
/// `min_duration`.
struct Recurrence {
    beginnings: u32,
    /// Time at which the problem disappeared. `None` while the problem is present.
    away_since: Option<Moment>,
    /// Whether the problem has been reported since it started flapping. Prevents another report each time the problem
    /// reappears.
    is_reported: bool,
}

impl Recurrence {
    fn is_flapping(&self) -> bool {
        self.beginnings >= FLAPPING_BEGINNINGS
    }
}

pub(super) struct ChangeFilter {
    /// Minimum time that a change must persist before it is reported.
    min_duration: Duration,
    /// Problems that the last report listed.
    reported: BTreeSet<ConcernKey>,
    /// Problems that have appeared or disappeared since the last report, each with the time of that change.
    changes: BTreeMap<ConcernKey, Moment>,
    recurrences: BTreeMap<ConcernKey, Recurrence>,
}

impl ChangeFilter {
    /// Creates a filter. `reported` lists the problems that the user has already been told about.
    pub(super) fn new(min_duration: Duration, reported: &[Concern]) -> ChangeFilter {
        ChangeFilter {
            min_duration,
            reported: collect_keys(reported),
            changes: BTreeMap::new(),
            recurrences: BTreeMap::new(),
        }
    }

    /// Records the current problems. Returns whether a report is due now.
    pub(super) fn update(&mut self, concerns: &[Concern], now: Moment) -> bool {
        let current = collect_keys(concerns);
        self.count_beginnings(&current, now);
        let with_time = |key: &ConcernKey| (key.clone(), self.changes.get(key).copied().unwrap_or(now));
        self.changes = current.symmetric_difference(&self.reported).map(with_time).collect_map();
        // Report once the oldest unreported change has lasted for `min_duration`. If all problems are gone, wait for
        // the newest change instead. The last problem may still come back, and "all is well" would then be premature.
        let times = self.changes.values();
        let since = if current.is_empty() { times.max() } else { times.min() };
        let has_lasted = since.is_some_and(|since| now.since(*since) >= self.min_duration);
        let is_due = if current.is_empty() {
            has_lasted && !self.recurrences.values().any(Recurrence::is_flapping)
        } else {
            let mut new = current.difference(&self.reported).filter_map(|key| self.recurrences.get(key));
            has_lasted || new.any(|recurrence| recurrence.is_flapping() && !recurrence.is_reported)
        };
        if is_due {
            self.record_report(concerns);
        }
        is_due
    }

    /// Records that these problems have been reported, so that their resolution triggers another report.
    pub(super) fn record_report(&mut self, concerns: &[Concern]) {
        for recurrence in self.recurrences.values_mut() {
            recurrence.is_reported |= recurrence.is_flapping() && recurrence.away_since.is_none();
        }
        self.reported = collect_keys(concerns);
        self.changes.clear();
    }

    fn count_beginnings(&mut self, current: &BTreeSet<ConcernKey>, now: Moment) {
        self.recurrences.retain(|key, recurrence| {
            if !current.contains(key) {
                recurrence.away_since.get_or_insert(now);
            }
            recurrence.away_since.is_none_or(|since| now.since(since) < self.min_duration)
        });
        for key in current.iter().filter(|key| !matches!(key, ConcernKey::Shared(_))) {
            let first = Recurrence { beginnings: 1, away_since: None, is_reported: false };
            let recurrence = self.recurrences.entry(key.clone()).or_insert(first);
            if recurrence.away_since.take().is_some() {
                recurrence.beginnings = recurrence.beginnings.saturating_add(1);
            }
        }
    }
}

pub(super) fn collect_keys(concerns: &[Concern]) -> BTreeSet<ConcernKey> {
    let mut keys = BTreeSet::new();
    concerns.iter().for_each(|concern| keys.extend(concern.keys.iter().cloned()));
    keys
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::attention::ConcernKind;

    /// Runs the filter over a timeline, and returns the reports that it triggers. Each word of the timeline is one
    /// second, and each letter is a problem that is present in that second. Capital letters are problems of a single
    /// host.
    fn reports(timeline: &str) -> String {
        let mut filter = ChangeFilter::new(Duration::from_secs(3), &[]);
        let is_due = |(second, word): &(u64, &str)| {
            let letters = word.chars().filter(|letter| *letter != '-');
            let kind = |it: char| if it.is_uppercase() { ConcernKind::NoAgent } else { ConcernKind::Leader };
            let concerns: Vec<_> = letters.map(|it| Concern::new(kind(it), it, "")).collect();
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

    #[test]
    fn concern_of_one_host_is_reported_when_it_begins_for_the_third_time() {
        for (situation, timeline, expected) in [
            ("flapping service", "A A - A A - A A - A A - A A - - - - -", "6:A 17:-"),
            ("two beginnings", "A A - A A - - - - -", ""),
            ("long recoveries", "A - - - A - - - A - - - A", ""),
            ("rolling restart", "Aa - Ba - Ca - Da - - - -", ""),
            ("two hosts in turn", "A B A B A B A B A B A B - - - - -", "4:A 5:B 15:-"),
            ("lasting outage after an omission", "A - A - A Ab b Ab b Ab Ab Ab Ab", "4:A 8:b 12:Ab"),
            ("no all-clear after an omission", "A - A - A Ab b Ab b A - A - A - - - -", "4:A 8:b 13:A 17:-"),
            ("outage that begins to flap", "A A A A - A - A - A - - - -", "3:A 13:-"),
            ("count begins again after the end", "A - A - A - - - - A - A - A", "4:A 8:- 13:A"),
        ] {
            assert_eq!(reports(timeline), expected, "{situation}");
        }
    }
}
