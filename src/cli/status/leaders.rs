//! Decides when `serf status -watch -leaders` reports a leader change.
//!
//! The command polls the agent, and compares the leaders' names with those from the previous poll. This works on any
//! member, and across agent restarts.
//!
//! The comparison misses leadership that moves away and back unseen, for example while a slow `start` script runs. So
//! the command also checks the agent's election history, which exists only on members that vote.

use crate::model::{Moment, Text};
use std::collections::BTreeMap;
use std::time::Duration;

/// Delay before a leader change is reported. Gives the agent time to receive the former leader's tags, which show the
/// cause of the handover.
const CAUSE_DELAY: Duration = Duration::from_secs(2);
/// Assumed time that the agent's reply takes to arrive. The reply states how long ago the leader changed, and that age
/// is out of date by this much on arrival.
const REPLY_TIME: Duration = Duration::from_millis(200);

pub(super) struct LeaderFilter {
    min_interval: Duration,
    /// Last known leader of each election.
    leaders: BTreeMap<Text, Text>,
    /// Time at which the pending leader changes will be reported. `None` if there are none.
    due: Option<Moment>,
    earliest_report: Moment,
    /// Time of the last call of [`LeaderFilter::record_change`].
    last_look: Moment,
}

impl LeaderFilter {
    pub(super) fn new(min_interval: Duration) -> LeaderFilter {
        LeaderFilter {
            min_interval,
            leaders: BTreeMap::new(),
            due: None,
            earliest_report: Moment::ZERO,
            last_look: Moment::ZERO,
        }
    }

    /// Schedules a report if the leader has changed since the previous call. `age` is the time since the latest leader
    /// change, according to the agent's history.
    pub(super) fn record_change(&mut self, age: Duration, now: Moment) {
        if age < now.since(std::mem::replace(&mut self.last_look, now)) + REPLY_TIME {
            self.schedule_report(now);
        }
    }

    fn schedule_report(&mut self, now: Moment) {
        self.due.get_or_insert(self.earliest_report.max(now + CAUSE_DELAY));
    }

    /// Records the current leaders. Returns whether a report is due now.
    pub(super) fn update<'a>(
        &mut self,
        leaders: impl Iterator<Item = (&'a Text, &'a Text)>,
        now: Moment,
    ) -> bool {
        for (election, leader) in leaders {
            if self.leaders.insert(election.clone(), leader.clone()).is_some_and(|former| former != *leader) {
                self.schedule_report(now);
            }
        }
        let is_due = self.due.take_if(|due| now >= *due).is_some();
        if is_due {
            self.earliest_report = now + self.min_interval;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_without_a_new_name_is_reported_once_unless_it_precedes_the_watch() {
        let mut filter = LeaderFilter::new(Duration::ZERO);
        let mut reports = Vec::new();
        for (second, age) in (0..).zip([50, 51, 52, 53, 0, 1, 2, 3, 4, 5, 6]) {
            let now = Moment::from_start(Duration::from_secs(second));
            filter.record_change(Duration::from_secs(age), now);
            reports.extend(filter.update(std::iter::empty(), now).then_some(second));
        }
        assert_eq!(reports, [6]);
    }

    #[test]
    fn each_change_is_followed_by_a_report_but_not_more_often_than_allowed() {
        // Each character of a timeline names the leader during one second, and `-` means no leader.
        for (timeline, expected) in [
            ("--aaaa--aaaa", &[][..]),
            ("aa--bbbbbbbbbbbb", &[6]),
            ("abbbabbbbbbbbbbb", &[3, 8]),
            ("abababababababab", &[3, 8, 13]),
        ] {
            let mut filter = LeaderFilter::new(Duration::from_secs(5));
            let is_due = |(second, leader): &(u64, char)| {
                let leader = (*leader != '-').then(|| Text::from(leader.to_string()));
                let election = Text::from("vip");
                filter.update(
                    leader.iter().map(|it| (&election, it)),
                    Moment::from_start(Duration::from_secs(*second)),
                )
            };
            let reports: Vec<u64> =
                (0..).zip(timeline.chars()).filter(is_due).map(|(second, _)| second).collect();
            assert_eq!(reports, expected, "{timeline}");
        }
    }
}
