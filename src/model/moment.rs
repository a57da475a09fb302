//! Monotonic time for the protocol logic.

use std::fmt;
use std::ops::{Add, AddAssign};
use std::time::Duration;

/// A time on a monotonic clock, in nanoseconds since an arbitrary start.
///
/// The protocol logic never reads a clock. Its caller, either a thread of the agent or the simulator, passes in the
/// current time. This allows tests in virtual time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(u64);

impl Moment {
    /// Start of the clock.
    pub const ZERO: Moment = Moment(0);
    /// A time that is later than any real deadline.
    pub const NEVER: Moment = Moment(u64::MAX);

    /// Returns the moment at the given offset from the start of the clock. Saturates after 584 years.
    pub fn from_start(since_start: Duration) -> Self {
        Moment(u64::try_from(since_start.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the nanoseconds since the start of the clock.
    pub fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the duration since the start of the clock.
    pub fn since_start(self) -> Duration {
        Duration::from_nanos(self.0)
    }

    /// Returns the duration from `earlier` to `self`, or zero if `earlier` is later.
    pub fn since(self, earlier: Moment) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Returns the duration from `now` to `self`, or zero if `self` has passed.
    pub fn remaining_at(self, now: Moment) -> Duration {
        self.since(now)
    }
}

impl Add<Duration> for Moment {
    type Output = Moment;

    /// Adds a duration. Saturates at [`Moment::NEVER`].
    fn add(self, rhs: Duration) -> Moment {
        Moment(self.0.saturating_add(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl AddAssign<Duration> for Moment {
    fn add_assign(&mut self, rhs: Duration) {
        *self = *self + rhs;
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}s", self.since_start().as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(Moment::NEVER + Duration::from_secs(1), Moment::NEVER);
        assert_eq!(Moment::ZERO.since(Moment::NEVER), Duration::ZERO);
        let t = Moment::ZERO + Duration::from_millis(1500);
        assert_eq!(t.since(Moment::ZERO), Duration::from_millis(1500));
        assert_eq!(t.to_string(), "1.500s");
    }
}
