//! Local health score, which slows down failure detection while this agent itself has problems (Lifeguard §IV-A).

use std::time::Duration;

/// Local health score between 0 (healthy) and [`Awareness::MAX_SCORE`]. Missed acks, missing nacks and refutations
/// raise the score; successful probes lower it. A higher score makes this agent probe other members more slowly.
#[derive(Clone, Copy, Debug, Default)]
pub struct Awareness {
    score: u32,
}

impl Awareness {
    /// Minimum score at which this agent is considered unhealthy. An unhealthy agent misses most acks, so the failures
    /// that it detects are probably caused by its own network or load.
    pub const UNHEALTHY: u32 = 2;
    /// Maximum score (S in Lifeguard). It is one less than memberlist's `AwarenessMaxMultiplier`.
    pub const MAX_SCORE: u32 = 7;

    /// Adds `delta` to the score, and clamps the result to the range `0..=MAX_SCORE`.
    pub fn apply_delta(&mut self, delta: i32) {
        self.score = self.score.saturating_add_signed(delta).min(Awareness::MAX_SCORE);
    }

    /// Returns the current score. 0 means healthy.
    pub fn score(&self) -> u32 {
        self.score
    }

    /// Multiplies `timeout` by the score plus one.
    pub fn scale_timeout(&self, timeout: Duration) -> Duration {
        timeout * (self.score + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn score_stays_within_bounds_and_scales_timeouts() {
        let mut a = Awareness::default();
        a.apply_delta(-1);
        assert_eq!(a.score(), 0);
        a.apply_delta(100);
        assert_eq!((a.score(), a.scale_timeout(Duration::from_secs(1))), (7, Duration::from_secs(8)));
        a.apply_delta(-3);
        assert_eq!(a.score(), 4);
    }
}
