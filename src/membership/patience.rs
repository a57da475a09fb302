//! More time for a member that has proved an accusation wrong.
//!
//! **A member that has refuted a suspicion, or has returned from a failure, gets eight times as long for a probe, three
//! times the minimum suspicion timeout, and no roll call. That ends when it acks a probe directly, when it refuses a
//! connection, or after sixty probe intervals.**
//!
//! The full queue of a narrow link makes the round trip longer than a probe. Without this rule, each probe across the
//! link would cause a roll call, suspicions and refutations, and their broadcasts would keep the queue full. The local
//! health does not prevent that, because probes within a site still succeed.
//!
//! Each agent has its own patience. `probe/recheck` ends that of the member's neighbour early if no link is full.

use super::config::Config;
use crate::model::Moment;
use std::time::Duration;

/// Minimum duration of a probe with extended patience, in probe intervals. The agent starts no other regular probe
/// meanwhile, which relieves the link too.
const PROBE_INTERVALS: u32 = 8;
/// Factor for the minimum suspicion timeout, so that a refutation can pass full queues in time.
const SUSPICION_FACTOR: u32 = 3;
/// Maximum duration of extended patience, in probe intervals.
const MAX_INTERVALS: u32 = 60;

/// Amount of time that a member gets to respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    Usual,
    Extended,
}

impl Patience {
    /// Returns the duration of a probe that would otherwise last for the time `usual`.
    pub(super) fn probe_duration(self, usual: Duration, config: &Config) -> Duration {
        match self {
            Patience::Usual => usual,
            Patience::Extended => usual.max(config.probe_interval * PROBE_INTERVALS),
        }
    }

    /// Returns the minimum suspicion timeout for the usual bounds. A long `crash_patience` can put `min` above `max`,
    /// and is never shortened.
    pub(super) fn min_suspicion_timeout(self, min: Duration, max: Duration) -> Duration {
        match self {
            Patience::Usual => min,
            Patience::Extended => (min * SUSPICION_FACTOR).min(max).max(min),
        }
    }
}

/// Period in which a member gets extended patience. By default, it is over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PatiencePeriod {
    end: Moment,
}

impl PatiencePeriod {
    pub(super) fn starting_at(now: Moment, config: &Config) -> PatiencePeriod {
        PatiencePeriod { end: now + config.probe_interval * MAX_INTERVALS }
    }

    pub(super) fn patience_at(self, now: Moment) -> Patience {
        if now < self.end { Patience::Extended } else { Patience::Usual }
    }

    pub(super) fn end(&mut self) {
        *self = PatiencePeriod::default();
    }
}
