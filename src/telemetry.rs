//! Metrics and the logger. All layers can use them.
//!
//! Logging and counting never wait for I/O, because threads also log and count while the membership table is locked.
//! Incrementing a counter is one atomic addition. A log line is formatted and stored by the thread that logs it. Lines
//! for the terminal or syslog are then passed to the thread `serf-log`, which does all writes that can block.
//! `daemon/metrics.rs` sends the metrics to monitoring systems.

pub mod counters;
mod lines;
mod logger;
pub mod metric_types;
pub mod metrics;
mod rate_limit;
pub mod report;
mod syslog;
#[cfg(test)]
mod tests;
mod timestamps;
pub(crate) mod unwritten;
pub(crate) mod wall_clock;
mod writer;

#[cfg(feature = "programs")]
pub(crate) use lines::level_name;
pub use lines::{LogLine, parse_level};
pub(crate) use logger::explain_spawn_error;
pub use logger::{LogOptions, Logger};
pub use rate_limit::{LogPermit, RateLimit};
pub use syslog::Facility;
#[cfg(feature = "programs")]
pub(crate) use syslog::{check_syslog, send_error_to_syslog};
pub use timestamps::format_rfc3339;
pub(crate) use timestamps::http_date;
pub use writer::Format;
pub(crate) use writer::{is_journal, journal_prefix};
#[cfg(test)]
pub(crate) use {lines::MAX_RECENT_BYTES, logger::MAX_QUEUE_BYTES};
