//! Tracks stalls of this process (times when it was paused or starved of CPU). After a stall, the failure detector
//! requires more evidence before it suspects a member.
//!
//! If this agent is starved of CPU, members on the same host are probably slow as well. With the usual timeouts, the
//! agents of an overloaded host would keep suspecting each other, and use up the remaining CPU time.

use crate::membership::config::Config;
use crate::model::Moment;
use std::time::Duration;

/// Length of the cautious period after this process was paused or starved of CPU, in probe intervals. During this
/// period, it can take two failed probes to suspect a member.
const STALL_COOLDOWN: u32 = 30;

/// Minimum and maximum timeout of a second probe, in probe intervals. After this process has stalled, a failed probe is
/// repeated with this longer timeout. Each further stall within [`STALL_COOLDOWN`] doubles the timeout. Time during
/// which the process is paused does not count.
const MIN_RETRY_TIMEOUT: u32 = 10;
const MAX_RETRY_TIMEOUT: u32 = 80;

/// Longest probe interval that is used to compute the stall cooldown and the retry timeouts, which are multiples of the
/// interval. A longer interval does not increase them further, because a regular probe then outlasts most stalls
/// anyway.
const MAX_STALL_INTERVAL: Duration = Duration::from_secs(1);

/// Additional evidence that this agent requires before it suspects a member whose probe has failed. It depends on the
/// recent stalls of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequiredEvidence {
    /// This process has not stalled recently, so the failed probe is sufficient.
    None,
    /// This process has stalled once, so other members may be slow too. A second, longer probe has to fail before the
    /// member is suspected. If all nacks for the first probe arrived in time, the others are evidently not slow, and
    /// the second probe is skipped. One short pause then does not delay failure detection.
    AfterOneStall,
    /// This process keeps stalling, so its host is probably overloaded. A second, longer probe always has to fail,
    /// because on such a host some members respond in time while others wait for seconds.
    AfterRepeatedStalls,
}

#[derive(Debug)]
pub(super) struct Stalls {
    /// Evidence that is required until `cooldown_end`.
    caution: RequiredEvidence,
    cooldown_end: Moment,
    retry_timeout: Duration,
}

impl Stalls {
    pub(super) fn new(config: &Config) -> Self {
        Stalls {
            caution: RequiredEvidence::None,
            cooldown_end: Moment::ZERO,
            retry_timeout: intervals_to_duration(MIN_RETRY_TIMEOUT, config),
        }
    }

    /// Records that this process has stalled. Returns by how much the timeout of retried probes has increased.
    pub(super) fn record(&mut self, config: &Config, now: Moment) -> Duration {
        let before = self.retry_timeout;
        if self.required_failure_evidence(now) == RequiredEvidence::None {
            self.caution = RequiredEvidence::AfterOneStall;
            self.retry_timeout = intervals_to_duration(MIN_RETRY_TIMEOUT, config);
        } else {
            self.caution = RequiredEvidence::AfterRepeatedStalls;
            self.retry_timeout = (before * 2).min(intervals_to_duration(MAX_RETRY_TIMEOUT, config));
        }
        self.cooldown_end = now + intervals_to_duration(STALL_COOLDOWN, config);
        self.retry_timeout.saturating_sub(before)
    }

    pub(super) fn required_failure_evidence(&self, now: Moment) -> RequiredEvidence {
        if now < self.cooldown_end { self.caution } else { RequiredEvidence::None }
    }

    /// Returns the minimum duration of a second probe.
    pub(super) fn retry_timeout(&self) -> Duration {
        self.retry_timeout
    }
}

/// Converts a number of probe intervals to a duration, counting each as at most [`MAX_STALL_INTERVAL`].
fn intervals_to_duration(intervals: u32, config: &Config) -> Duration {
    config.probe_interval.min(MAX_STALL_INTERVAL) * intervals
}
