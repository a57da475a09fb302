//! Counts rejected packets by cause, and limits the rate of log messages about them.

use crate::telemetry::{RateLimit, counters};
use crate::wire::WireError;
use std::net::IpAddr;
use std::time::Duration;

/// Maximum number of log messages per sender address and cause in each [`WARNING_INTERVAL`].
const MAX_WARNINGS: u32 = 3;
/// Interval of the rate limit for log messages about rejected packets.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) fn new_warning_limit() -> RateLimit<IpAddr> {
    RateLimit::new(MAX_WARNINGS, WARNING_INTERVAL)
}

/// Counts a rejected packet by its cause.
pub(crate) fn count_rejected(error: &WireError) {
    match error {
        WireError::Checksum => counters::REFUSED_CHECKSUM.inc(),
        WireError::TooLong { .. } => counters::REFUSED_OVERSIZE.inc(),
        WireError::Header(_) => counters::REFUSED_HEADER.inc(),
        WireError::Label(_) => counters::REFUSED_LABEL.inc(),
        WireError::NoKey => counters::REFUSED_ENCRYPTED.inc(),
        WireError::Undecryptable => counters::REFUSED_UNDECRYPTABLE.inc(),
        WireError::NotEncrypted => counters::REFUSED_PLAINTEXT.inc(),
        WireError::Dialect => counters::REFUSED_DIALECT.inc(),
        WireError::Empty
        | WireError::UnknownType(_)
        | WireError::Nested
        | WireError::Truncated
        | WireError::Malformed { .. } => counters::REFUSED_MALFORMED.inc(),
    }
}

/// Returns a short name of the cause. The rate limit counts each cause separately.
pub(crate) fn cause_name(error: &WireError) -> &'static str {
    match error {
        WireError::Label(_) => "label",
        WireError::NoKey => "no key",
        WireError::Undecryptable => "undecryptable",
        WireError::NotEncrypted => "plaintext",
        WireError::Dialect => "dialect",
        _ => "malformed",
    }
}
