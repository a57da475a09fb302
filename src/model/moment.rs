//! Monotonic time for the protocol logic.

use std::fmt;
use std::ops::{Add, AddAssign};
use std::time::Duration;

/// A time on a monotonic clock, in nanoseconds since an arbitrary start.
///
/// The protocol logic never reads a clock. Its caller, either a thread of the agent or the simulator, passes in the
/// current time. This allows tests in virtual time.
///
/// A moment can precede the start of the clock, because a member may have failed before this process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(i64);

impl Moment {
    /// Start of the clock.
    pub const ZERO: Moment = Moment(0);
    /// A time that is later than any real deadline.
    pub const NEVER: Moment = Moment(i64::MAX);

    /// Returns the moment at the given offset from the start of the clock. Saturates after 292 years.
    pub fn from_start(since_start: Duration) -> Self {
        Moment(saturating_nanos(since_start))
    }

    /// Returns the nanoseconds since the start of the clock: zero for earlier moments, and `u64::MAX` for
    /// [`Moment::NEVER`].
    pub fn as_nanos(self) -> u64 {
        if self == Moment::NEVER { u64::MAX } else { u64::try_from(self.0).unwrap_or(0) }
    }

    /// Returns the duration since the start of the clock, or zero for earlier moments.
    pub fn since_start(self) -> Duration {
        Duration::from_nanos(self.as_nanos())
    }

    /// Returns the duration from `earlier` to `self`, or zero if `earlier` is later.
    pub fn since(self, earlier: Moment) -> Duration {
        if self > earlier { Duration::from_nanos(self.0.abs_diff(earlier.0)) } else { Duration::ZERO }
    }

    /// Returns the moment that is `duration` earlier, which may precede the start of the clock.
    pub fn minus(self, duration: Duration) -> Moment {
        Moment(self.0.saturating_sub(saturating_nanos(duration)))
    }
}

fn saturating_nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

impl Add<Duration> for Moment {
    type Output = Moment;

    /// Adds a duration. Saturates at [`Moment::NEVER`].
    fn add(self, rhs: Duration) -> Moment {
        Moment(self.0.saturating_add_unsigned(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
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
        let before_start = t.minus(Duration::from_secs(60));
        assert_eq!(t.since(before_start), Duration::from_secs(60));
        assert_eq!(before_start.since_start(), Duration::ZERO);
        assert_eq!(before_start + Duration::MAX, Moment::NEVER);
    }
}
