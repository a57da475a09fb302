//! A stopwatch on the monotonic clock.

use crate::model::Moment;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Stopwatch {
    /// Reading at the latest start or stop.
    total: Duration,
    /// Time of the latest start. `None` while the stopwatch is stopped.
    running_since: Option<Moment>,
}

impl Stopwatch {
    pub(super) fn reading(&self, now: Moment) -> Duration {
        self.total + self.running_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    pub(super) fn set_running(&mut self, is_running: bool, now: Moment) {
        *self = Stopwatch { total: self.reading(now), running_since: is_running.then_some(now) };
    }

    /// Returns the time from which the stopwatch shows at least `reading`, or [`Moment::NEVER`] if it is stopped.
    pub(super) fn time_at(&self, reading: Duration) -> Moment {
        self.running_since.map_or(Moment::NEVER, |since| since + reading.saturating_sub(self.total))
    }
}
