//! The date and the time of day. Timeouts use the monotonic clock of `system/clock.rs` instead.
#![allow(clippy::disallowed_methods, reason = "this is the clock")]

use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the time since 1970.
///
/// The standard library reads the clock with 32 bits on 32-bit processors with musl, and panics after January 2038. A
/// router with a wrong clock can have such a date today.
pub(crate) fn unix_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Realtime)).unwrap_or_default()
}

pub(crate) fn now() -> SystemTime {
    UNIX_EPOCH + unix_time()
}
