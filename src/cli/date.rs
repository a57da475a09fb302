//! Times of past events in the output of commands.

use crate::telemetry::{format_rfc3339, wall_clock};
use serde::Serialize;
use std::fmt::{self, Display};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Time that is displayed as `2027-01-04 03:11:07 UTC`, and serialized in the format of RFC 3339.
#[derive(Serialize)]
pub(super) struct Date(String);

impl Date {
    pub(super) fn new(time: SystemTime) -> Date {
        Date(format_rfc3339(time))
    }

    pub(super) fn from_unix_millis(millis: u64) -> Date {
        Date::new(UNIX_EPOCH.checked_add(Duration::from_millis(millis)).unwrap_or(UNIX_EPOCH))
    }

    /// Returns the time of an event that happened `age` ago. Unlike a stored timestamp, the result is correct even if
    /// the system clock has been adjusted since the event.
    pub(super) fn from_age(age: Duration) -> Date {
        Date::new(wall_clock::now().checked_sub(age).unwrap_or(UNIX_EPOCH))
    }
}

impl Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (day, time) = self.0.split_once('T').unwrap_or_default();
        write!(f, "{day} {} UTC", time.get(.."03:11:07".len()).unwrap_or_default())
    }
}
