//! Filters, formats and stores log lines. This code runs in the thread that logs the line.
//!
//! Monitors (`serf monitor`) and the terminal are filtered separately. All lines except TRACE are stored for monitors.
//! The terminal shows only lines at or above the configured level (`-log-level`). Directives in the syntax of
//! `env_logger` override this level (`SERF_LOG=memberlist=debug,serf=warn`): a directive with a target sets the level
//! for this target, and one without a target replaces the configured level. TRACE lines are dropped unless the terminal
//! shows them.

use super::counters;
use super::rate_limit::TokenBucket;
use super::timestamps::TimeFormatter;
use crate::model::{Lock, is_unsafe_to_print};
use log::{Level, LevelFilter, Log, Record};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum length of a message, in bytes. Longer messages are cut and end with `…`.
pub(super) const MAX_MESSAGE_LEN: usize = 4096;
/// Initial capacity of the buffer for a log message, in bytes. Most messages fit without a reallocation, which matters
/// because every event is logged.
const USUAL_MESSAGE_LEN: usize = 128;
/// Maximum number of recent lines that are stored, so that `serf monitor` can show them when it connects.
pub(super) const RECENT_LINES: usize = 512;
/// Maximum total size of the recent lines that are stored for `serf monitor`, in bytes.
pub(crate) const MAX_RECENT_BYTES: usize = 256 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Number of the line since the start of the process, beginning with 0.
    pub number: u64,
    pub level: Level,
    /// Text in the format of HashiCorp's Serf, without indentation and line feed: `2026/11/22 15:41:34 [INFO] serf:
    /// EventMemberJoin: a 127.9.9.1`.
    pub text: String,
    /// Positions of the target and of the message in `text`, in bytes.
    target_start: usize,
    message_start: usize,
}

/// Text between the target and the message of a line.
const TARGET_SEPARATOR: &str = ": ";

impl LogLine {
    fn new(number: u64, timestamp: &str, level: Level, target: &str, message: &str) -> LogLine {
        let text = [timestamp, " [", level_name(level), "] ", target, TARGET_SEPARATOR, message].concat();
        let message_start = text.len() - message.len();
        let target_start = message_start - TARGET_SEPARATOR.len() - target.len();
        LogLine { number, level, text, target_start, message_start }
    }

    /// Returns a line that consists only of a message.
    #[cfg(test)]
    pub(crate) fn bare(number: u64, level: Level, message: &str) -> LogLine {
        LogLine { number, level, text: message.into(), target_start: 0, message_start: 0 }
    }

    /// Returns the line without the timestamp and the level.
    pub(super) fn target_and_message(&self) -> &str {
        self.text.get(self.target_start..).unwrap_or_default()
    }

    /// Returns the component that has logged the line, such as `serf` or `memberlist`.
    pub(super) fn target(&self) -> &str {
        let end = self.message_start.saturating_sub(TARGET_SEPARATOR.len());
        self.text.get(self.target_start..end).unwrap_or_default()
    }

    pub(super) fn message(&self) -> &str {
        self.text.get(self.message_start..).unwrap_or_default()
    }
}

pub(super) type Monitor = Box<dyn Fn(&Arc<LogLine>) + Send>;

/// State shared by the thread `serf-log` and the threads that log.
pub(super) struct LogBuffer {
    pub(super) zone: TimeFormatter,
    pub(super) state: Lock<State>,
    /// Number of lines dropped since the last "log lines were dropped" warning.
    pub(super) dropped: AtomicUsize,
}

/// Mutable state of the log. No thread writes to the terminal while it holds the lock on this state, so a blocked
/// terminal cannot stall other threads that log.
pub(super) struct State {
    /// Filter for the lines that the terminal shows.
    pub(super) filter: env_logger::Logger,
    /// Rate limits for ERR, WARN and INFO. Each level has its own limit, so that a flood of one level does not suppress
    /// the others.
    token_buckets: [TokenBucket; 3],
    /// Most recent lines, oldest first.
    pub(super) recent: VecDeque<Arc<LogLine>>,
    recent_bytes: usize,
    next_number: u64,
    /// Callback for `serf monitor`, with the most verbose level that it receives. It runs in the thread that logs the
    /// line.
    pub(super) monitor: Option<(LevelFilter, Monitor)>,
    /// Time of the last line, in seconds since 1970, and its timestamp as text. Log lines in the same second reuse this
    /// text.
    last_timestamp: (u64, String),
}

impl LogBuffer {
    pub(super) fn new(level: LevelFilter, directives: Option<&str>) -> LogBuffer {
        let state = State {
            filter: build_filter(level, directives),
            token_buckets: [TokenBucket::FULL; 3],
            recent: VecDeque::new(),
            recent_bytes: 0,
            next_number: 0,
            monitor: None,
            last_timestamp: (0, String::new()),
        };
        LogBuffer {
            zone: TimeFormatter::from_environment(),
            state: Lock::new(state),
            dropped: AtomicUsize::new(0),
        }
    }

    pub(super) fn count_dropped_line(&self) {
        counters::LOG_LINES_DROPPED.inc();
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Stores a line and passes it to the `serf monitor` callback. Returns the line if the terminal should show it.
    pub(super) fn store_line(&self, record: &Record<'_>, at: SystemTime) -> Option<Arc<LogLine>> {
        let level = record.level();
        let mut unescaped = String::with_capacity(USUAL_MESSAGE_LEN);
        // Writing to a string cannot fail.
        let _ = unescaped.write_fmt(*record.args());
        let message = escape_control_chars(&unescaped);
        // Use only the name of the crate if the target is a module path, because users do not know the modules.
        let component = record.target().split("::").next().unwrap_or_default();
        let unix = at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let state = &mut *self.state.lock();
        let is_shown = state.filter.enabled(record.metadata());
        if level == Level::Trace && !is_shown {
            return None;
        }
        if state.last_timestamp.0 != unix {
            state.last_timestamp = (unix, self.zone.log_timestamp(at));
        }
        let line =
            Arc::new(LogLine::new(state.next_number, &state.last_timestamp.1, level, component, &message));
        state.next_number += 1;
        if let Some((up_to, monitor)) = &state.monitor
            && level <= *up_to
        {
            monitor(&line);
        }
        state.recent_bytes += line.text.len();
        state.recent.push_back(Arc::clone(&line));
        while (state.recent.len() > RECENT_LINES || state.recent_bytes > MAX_RECENT_BYTES)
            && let Some(oldest) = state.recent.pop_front()
        {
            state.recent_bytes -= oldest.text.len();
        }
        if !is_shown {
            return None;
        }
        let token_bucket = state.token_buckets.get_mut(level as usize - 1);
        if token_bucket.is_some_and(|token_bucket| !token_bucket.try_take(unix)) {
            self.count_dropped_line();
            return None;
        }
        Some(line)
    }
}

/// Escapes the control characters in a message, and cuts it at the maximum length.
///
/// Messages can contain names and errors from the network. A line feed in them must not create a forged log line, and
/// an escape sequence must not control the operator's terminal.
fn escape_control_chars(message: &str) -> Cow<'_, str> {
    if message.len() <= MAX_MESSAGE_LEN && !message.contains(is_unsafe_to_print) {
        return message.into();
    }
    let mut text = String::with_capacity(message.len().min(MAX_MESSAGE_LEN));
    for c in message.chars() {
        if text.len() + c.len_utf8() > MAX_MESSAGE_LEN {
            text.push('…');
            break;
        }
        if is_unsafe_to_print(c) && c != '\t' { text.extend(c.escape_default()) } else { text.push(c) }
    }
    text.into()
}

/// Creates the filter for the terminal from the level and the directives. Also sets the global maximum level of the
/// `log` crate, which must let through the more verbose lines that `serf monitor` can show.
pub(super) fn build_filter(level: LevelFilter, directives: Option<&str>) -> env_logger::Logger {
    let mut builder = env_logger::Builder::new();
    // Limit mio to INFO. At the level TRACE, mio would log a line each time a thread polls.
    builder.filter_level(level).filter_module("mio", level.min(LevelFilter::Info));
    if let Some(directives) = directives {
        builder.parse_filters(directives);
    }
    let filter = builder.build();
    log::set_max_level(filter.filter().max(LevelFilter::Debug));
    filter
}

/// Parses the name of a level in any letter case: `trace`, `debug`, `info`, `warn` or `warning`, `err` or `error`.
pub fn parse_level(text: &str) -> Option<LevelFilter> {
    let names = Level::iter().map(|level| (level_name(level), level));
    let mut names = names.chain([("warning", Level::Warn), ("error", Level::Error)]);
    let (_, level) = names.find(|(name, _)| name.eq_ignore_ascii_case(text))?;
    Some(level.to_level_filter())
}

/// Returns the name of the level, as shown in square brackets in log lines.
pub(crate) fn level_name(level: Level) -> &'static str {
    if level == Level::Error { "ERR" } else { level.as_str() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_line_may_contain_its_separators() {
        let line = LogLine::new(0, "[noon] today", Level::Error, "a: ü", "b] c: d");
        assert_eq!(line.text, "[noon] today [ERR] a: ü: b] c: d");
        assert_eq!(line.target_and_message(), "a: ü: b] c: d");
        assert_eq!(line.target(), "a: ü");
        assert_eq!(line.message(), "b] c: d");
    }

    #[test]
    fn levels_have_same_names_as_in_hashicorp_serf() {
        for level in Level::iter() {
            assert_eq!(parse_level(level_name(level)), Some(level.to_level_filter()));
            assert_eq!(parse_level(&level_name(level).to_lowercase()), Some(level.to_level_filter()));
        }
        assert_eq!(["loud", "off", ""].map(parse_level), [None; 3]);
    }
}
