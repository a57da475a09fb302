//! Lets a periodic step share a wake-up with other work of its thread, because a wake-up costs more than the step.

use crate::model::Moment;
use std::time::Duration;

/// Time by which a step waits for other work with the same interval, whose timer and network add a little to each round.
const GRACE: Duration = Duration::from_millis(5);

/// Period in which a step has to run. The step runs at the first wake-up in it, and sets a timer only for its end.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Window {
    pub(super) start: Moment,
    pub(super) end: Moment,
}

impl Window {
    pub(super) fn at(time: Moment) -> Window {
        Window { start: time, end: time }
    }

    /// Returns the window for the next round of a step that has run at `last`. It begins after more than half of the
    /// interval, so that work with half of the interval does not double the steps.
    pub(super) fn around(last: Moment, interval: Duration) -> Window {
        Window { start: last + interval * 5 / 8, end: last + interval + GRACE }
    }

    pub(super) fn not_after(self, limit: Moment) -> Window {
        Window { start: self.start.min(limit), end: self.end.min(limit) }
    }

    pub(super) fn is_open(self, now: Moment) -> bool {
        now >= self.start
    }
}
