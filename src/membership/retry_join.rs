//! Repeated attempts to join a cluster in the background (`-retry-join`).

use crate::model::Moment;
use std::time::Duration;

/// Delays of the early retries that follow the first join attempt. If several hosts start at the same time, they find
/// each other as soon as the first one listens, and not only after the retry interval. Early retries do not count
/// towards the maximum number of attempts.
const EARLY_RETRY_DELAYS: [Duration; 4] =
    [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4), Duration::from_secs(8)];

/// Schedule of join attempts.
#[derive(Debug)]
pub struct RetryJoin {
    interval: Duration,
    /// Number of early retries so far.
    early: usize,
    /// Time of the next regular attempt. Unlike early retries, regular attempts count towards `max`.
    counts_at: Moment,
    /// Start of the last attempt.
    began_at: Moment,
    /// Maximum number of retries after the first attempt, not counting early retries. 0 means unlimited.
    pub max: u64,
    failed: u64,
    next: Moment,
}

impl RetryJoin {
    /// Creates a schedule whose first attempt is due immediately. As in Serf, `max` is the number of retries, so the
    /// schedule gives up after `max + 1` failures.
    pub fn new(interval: Duration, max: u64, now: Moment) -> Self {
        RetryJoin { interval, early: 0, counts_at: now, began_at: now, max, failed: 0, next: now }
    }

    /// Returns the time at which [`RetryJoin::tick`] has to be called next. `Moment::NEVER` during an attempt.
    pub fn next_deadline(&self) -> Moment {
        self.next
    }

    /// Returns whether to start an attempt now.
    pub fn tick(&mut self, now: Moment) -> bool {
        let due = now >= self.next;
        if due {
            self.next = Moment::NEVER;
            self.began_at = now;
        }
        due
    }

    /// Records a failed attempt. Returns the delay until the next attempt, or `None` if no attempts are left.
    pub fn handle_failure(&mut self, now: Moment) -> Option<Duration> {
        if self.began_at >= self.counts_at {
            self.failed += 1;
            self.counts_at = now + self.interval;
        }
        if self.max > 0 && self.failed > self.max {
            return None;
        }
        let early =
            EARLY_RETRY_DELAYS.get(self.early).map(|after| now + *after).filter(|at| *at < self.counts_at);
        self.early = if early.is_some() { self.early + 1 } else { EARLY_RETRY_DELAYS.len() };
        self.next = early.unwrap_or(self.counts_at).max(now);
        Some(self.next.since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: fn(u64) -> Duration = Duration::from_secs;

    /// Returns the start times of all attempts, if each of them fails after `takes`.
    fn attempts(interval: Duration, max: u64, takes: Duration, limit: usize) -> Vec<Duration> {
        let start = Moment::ZERO + S(5);
        let mut now = start;
        let mut begun = Vec::new();
        let mut retry = RetryJoin::new(interval, max, now);
        while begun.len() < limit {
            now = now.max(retry.next_deadline());
            assert!(retry.tick(now));
            assert!(!retry.tick(now), "only one attempt runs at a time");
            assert_eq!(retry.next_deadline(), Moment::NEVER);
            begun.push(now.since(start));
            now += takes;
            match retry.handle_failure(now) {
                Some(after) => assert_eq!(retry.next_deadline(), now + after),
                None => {
                    assert_eq!(retry.next_deadline(), Moment::NEVER);
                    return begun;
                }
            }
        }
        begun
    }

    #[test]
    fn early_retries_are_followed_by_regular_ones_up_to_the_maximum() {
        let expected: [(u64, u64, &[u64]); 4] = [
            (30, 2, &[0, 1, 3, 7, 15, 30, 60]),
            (4, 2, &[0, 1, 3, 4, 8]),
            (1, 2, &[0, 1, 2]),
            (30, 0, &[0, 1, 3, 7, 15, 30, 60, 90, 120, 150]),
        ];
        for (interval, max, at) in expected {
            let at: Vec<Duration> = at.iter().map(|s| S(*s)).collect();
            assert_eq!(attempts(S(interval), max, Duration::ZERO, 10), at, "every {interval} s, {max}");
        }
    }

    #[test]
    fn retry_interval_starts_when_a_counted_attempt_fails() {
        let at = [0, 11, 23, 37, 47, 87, 127].map(S);
        assert_eq!(attempts(S(30), 3, S(10), 10), at);
    }
}
