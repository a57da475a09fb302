//! Two rate limits for the log: one for messages about a peer, and one for all lines on the terminal and in syslog.
//! Neither reads a clock: the caller passes the current time.

use super::counters;
use crate::model::Moment;
use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::time::Duration;

/// Maximum number of (peer, message type) pairs that have their own rate limit.
///
/// All further pairs share one limit, so that forged sender addresses cannot fill the memory or the log.
const MAX_KEYS: usize = 256;

/// Rate limit that allows `limit` messages per `interval` for each peer and type of message.
///
/// A broken or malicious peer can cause the same warning thousands of times per second. The next message that is
/// allowed reports how many were suppressed.
#[derive(Debug)]
pub struct RateLimit<P> {
    limit: u32,
    interval: Duration,
    /// End of the current interval.
    ends: Moment,
    counts: HashMap<(P, &'static str), Count>,
    /// Shared counter for peers that do not fit into `counts`.
    others: Count,
}

#[derive(Debug, Default)]
struct Count {
    /// Number of messages that were allowed in this interval.
    passed: u32,
    /// Number of messages suppressed since the last allowed message.
    suppressed: u64,
}

/// Permission to log a message. The caller appends the permit to the message. It is displayed as a note such as
/// `(7 similar messages suppressed)`, or as nothing if no messages were suppressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPermit {
    /// Number of messages suppressed since the last allowed message.
    pub suppressed: u64,
}

impl fmt::Display for LogPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.suppressed {
            0 => Ok(()),
            1 => f.write_str(" (1 similar message suppressed)"),
            n => write!(f, " ({n} similar messages suppressed)"),
        }
    }
}

impl<P: Hash + Eq> RateLimit<P> {
    pub fn new(limit: u32, interval: Duration) -> Self {
        RateLimit { limit, interval, ends: Moment::ZERO, counts: HashMap::new(), others: Count::default() }
    }

    /// Returns a permit if a message of the type `kind` about `peer` may be logged at the time `now`. Print the permit
    /// at the end of the message, as in `"bad checksum from {addr}{permit}"`.
    pub fn allow(&mut self, peer: P, kind: &'static str, now: Moment) -> Option<LogPermit> {
        if now >= self.ends {
            self.ends = now + self.interval;
            self.begin_interval();
        }
        let key = (peer, kind);
        let count = if self.counts.len() < MAX_KEYS || self.counts.contains_key(&key) {
            self.counts.entry(key).or_default()
        } else {
            &mut self.others
        };
        if count.passed >= self.limit {
            count.suppressed += 1;
            counters::LOG_LINES_SUPPRESSED.inc();
            return None;
        }
        count.passed += 1;
        Some(LogPermit { suppressed: std::mem::take(&mut count.suppressed) })
    }

    /// Starts a new interval, and drops the per-peer counters that are no longer needed. A counter is kept if its peer
    /// logged something in the last interval and still has suppressed messages to report. If a peer has gone quiet, its
    /// count of suppressed messages moves to the shared counter `others`, so that it is still reported.
    fn begin_interval(&mut self) {
        let others = &mut self.others;
        others.passed = 0;
        self.counts.retain(|_, count| {
            let is_recent = std::mem::take(&mut count.passed) > 0;
            if !is_recent {
                others.suppressed += count.suppressed;
            }
            is_recent && count.suppressed > 0
        });
    }
}

/// Maximum number of log lines in a burst. The limit is high, because tens of thousands of members can join or fail at
/// the same time, and each causes a line.
const MAX_TOKENS: u32 = 20_000;
/// Number of log lines that are allowed per minute once the burst allowance is used up.
const TOKENS_PER_MINUTE: u32 = 600;

/// Token bucket for the lines of one level on the terminal and in syslog.
///
/// Each member that joins or fails causes a log line, and an attacker can forge members at any rate. Without a limit,
/// the log could fill the disk, and the disk would stay full after the attack.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenBucket {
    tokens: u32,
    minute: u64,
}

impl TokenBucket {
    pub(super) const FULL: TokenBucket = TokenBucket { tokens: MAX_TOKENS, minute: 0 };

    /// Takes a token for one log line, and returns whether one was available. `unix` is the wall clock, in seconds
    /// since 1970. If that clock is set back, the next refill is delayed by at most a minute.
    pub(super) fn try_take(&mut self, unix: u64) -> bool {
        let minute = unix / 60;
        let minutes =
            minute.saturating_sub(self.minute).min(u64::from(MAX_TOKENS / TOKENS_PER_MINUTE) + 1) as u32;
        self.minute = minute;
        self.tokens = (self.tokens + minutes * TOKENS_PER_MINUTE).min(MAX_TOKENS);
        let is_allowed = self.tokens > 0;
        if is_allowed {
            self.tokens -= 1;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    fn passed(suppressed: u64) -> Option<LogPermit> {
        Some(LogPermit { suppressed })
    }

    #[test]
    fn messages_above_limit_are_suppressed_and_reported_by_next_one() {
        let mut limit = RateLimit::new(2, SECOND);
        assert_eq!(limit.allow("a", "checksum", at(0)), passed(0));
        assert_eq!(limit.allow("a", "checksum", at(1)), passed(0));
        for ms in 2..9 {
            assert_eq!(limit.allow("a", "checksum", at(ms)), None);
        }
        // Other peers and other types of messages have their own limit.
        assert_eq!(limit.allow("b", "checksum", at(9)), passed(0));
        assert_eq!(limit.allow("a", "label", at(9)), passed(0));

        assert_eq!(limit.allow("a", "checksum", at(1000)), passed(7));
        assert_eq!(
            limit.allow("a", "checksum", at(1001)),
            passed(0),
            "suppressed messages are reported once"
        );
        assert_eq!(limit.allow("a", "checksum", at(1002)), None);
    }

    #[test]
    fn peers_above_maximum_share_one_limit() {
        let mut limit = RateLimit::new(1, SECOND);
        let num_allowed = (0..100_000).filter(|peer| limit.allow(*peer, "x", at(5)).is_some()).count();
        assert_eq!(num_allowed, MAX_KEYS + 1);
        assert_eq!(limit.counts.len(), MAX_KEYS);

        // In the next interval, peers are counted separately again, and the number of suppressed messages is kept.
        assert_eq!(limit.allow(-1, "x", at(1005)), passed(0));
        assert_eq!(limit.counts.len(), 1);
        assert_eq!(limit.others.suppressed, 100_000 - MAX_KEYS as u64 - 1);
    }

    #[test]
    fn suppressed_messages_of_removed_peers_are_reported() {
        let mut limit = RateLimit::new(1, SECOND);
        for peer in 0..MAX_KEYS {
            limit.allow(peer, "x", at(0));
            limit.allow(peer, "x", at(0));
        }
        // After an interval without messages, the peers are removed. Their suppressed counts are reported by the next
        // message that uses the shared counter.
        limit.allow(1000, "x", at(2000));
        for peer in 0..MAX_KEYS {
            assert_eq!(limit.allow(2000 + peer, "x", at(4000)), passed(0));
        }
        assert_eq!(limit.allow(9999, "x", at(4001)), passed(MAX_KEYS as u64));
    }

    #[test]
    fn permit_displays_number_of_suppressed_messages() {
        assert_eq!(LogPermit { suppressed: 0 }.to_string(), "");
        assert_eq!(LogPermit { suppressed: 1 }.to_string(), " (1 similar message suppressed)");
        assert_eq!(LogPermit { suppressed: 7 }.to_string(), " (7 similar messages suppressed)");
    }

    #[test]
    fn flood_is_limited_to_burst_and_rate_per_minute() {
        let mut bucket = TokenBucket::FULL;
        let mut lines = |unix| (0..50_000).filter(|_| bucket.try_take(unix)).count() as u32;
        assert_eq!(lines(1_800_000_000), MAX_TOKENS);
        assert_eq!((lines(1_800_000_059), lines(1_800_000_060)), (0, TOKENS_PER_MINUTE));
        assert_eq!(lines(1_800_000_180), 2 * TOKENS_PER_MINUTE);
        assert_eq!((lines(0), lines(60)), (0, TOKENS_PER_MINUTE), "the clock went back");
        assert_eq!(lines(1_900_000_000), MAX_TOKENS);
    }
}
