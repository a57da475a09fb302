//! Reads the wall clock. Timeouts use the monotonic clock of `system/clock.rs` instead.
#![allow(clippy::disallowed_methods, reason = "this is the clock")]

use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the time since 1970.
///
/// `std::time` is avoided, because on 32-bit processors with musl it reads the clock as a 32-bit value, and panics
/// after January 2038. A router whose clock is wrong can already report such a date.
pub(crate) fn unix_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Realtime)).unwrap_or_default()
}

#[cfg(feature = "programs")]
pub(crate) fn unix_millis() -> u64 {
    u64::try_from(unix_time().as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn now() -> SystemTime {
    UNIX_EPOCH + unix_time()
}
