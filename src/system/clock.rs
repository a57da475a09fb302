//! Monotonic clock for all timeouts and intervals of the protocol.

use crate::model::Moment;
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Monotonic clock that starts with the agent. All copies show the same time.
///
/// On Linux, the clock also counts the time during which the host is suspended. The leader of an election has to notice
/// such a pause, because another member may have taken over.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Duration,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Clock { start: read_monotonic_clock() }
    }

    pub(crate) fn now(&self) -> Moment {
        Moment::from_start(read_monotonic_clock().saturating_sub(self.start))
    }

    /// Returns the time until `moment`, or zero if it has passed. Returns `None` for [`Moment::NEVER`].
    pub(crate) fn time_until(&self, moment: Moment) -> Option<Duration> {
        (moment != Moment::NEVER).then(|| moment.since(self.now()))
    }
}

fn read_monotonic_clock() -> Duration {
    const CLOCK: ClockId = cfg_select! {
        target_os = "linux" => ClockId::Boottime,
        _ => ClockId::Monotonic,
    };
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}
