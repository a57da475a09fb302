//! Timer coalescing: a periodic step runs when its thread wakes up for other work, because an extra wake-up costs more
//! than the step itself.

use crate::model::Moment;
use std::time::Duration;

/// Extra time at the end of a window. The thread often has other work with the same interval, which arrives slightly
/// late because of timer and network latency. Waiting a little longer lets the step share the wake-up for that work.
const GRACE: Duration = Duration::from_millis(5);

/// Time span in which a step has to run. The step runs as soon as its thread wakes up within the span. A timer is set
/// only for the end of the span.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Window {
    pub(super) start: Moment,
    pub(super) end: Moment,
}

impl Window {
    pub(super) fn at(time: Moment) -> Window {
        Window { start: time, end: time }
    }

    /// Returns the time span for the next run of a periodic step that last ran at `last`. The span starts after more
    /// than half of the interval. This keeps the step from running twice per interval if the thread wakes up that
    /// often.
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
