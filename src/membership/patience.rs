//! Longer timeouts (*extended patience*) for a member that was wrongly suspected or declared failed.
//!
//! **After a member has refuted a suspicion or returned from a failure, its probes last eight probe intervals, and its
//! minimum suspicion timeout is tripled. A failed probe of the member starts no roll call (simultaneous probes of other
//! members). The usual timeouts apply again when the member acks a probe directly, when it refuses a connection, or
//! after sixty probe intervals.**
//!
//! On a congested link, queueing delay can make the round trip longer than a probe. Without this rule, each probe
//! across the link would cause a roll call, suspicions and refutations, and their broadcasts would keep the link
//! congested. The local health score does not prevent this, because probes within a site still succeed.
//!
//! Each agent tracks the extended patience on its own. The member's neighbour on the repair ring pings it right after
//! the refutation (`probe/recheck`), and returns to the usual timeouts if the ack arrives in time.

use super::config::Config;
use crate::model::Moment;
use std::time::Duration;

/// Minimum duration of a probe of a member that has recently refuted a suspicion, in probe intervals. No other regular
/// probe starts during this time, which also reduces the load on a congested link.
const PROBE_INTERVALS: u32 = 8;
/// Multiplier of the minimum suspicion timeout for a member that has recently refuted a suspicion. It gives the next
/// refutation time to cross a congested link.
const SUSPICION_FACTOR: u32 = 3;
/// Maximum time for which the longer timeouts apply after a refutation, in probe intervals.
const MAX_INTERVALS: u32 = 60;

/// Whether a member gets the usual timeouts, or longer ones because it has recently refuted a suspicion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    Usual,
    Extended,
}

impl Patience {
    /// Returns the duration of a probe: `usual`, or longer if the member gets extended timeouts.
    pub(super) fn probe_duration(self, usual: Duration, config: &Config) -> Duration {
        match self {
            Patience::Usual => usual,
            Patience::Extended => usual.max(config.probe_interval * PROBE_INTERVALS),
        }
    }

    /// Returns the minimum suspicion timeout for the member, given the usual bounds `min` and `max`. A member that has
    /// recently refuted a suspicion gets a multiple of `min`, capped at `max`. The result is never below `min`, which a
    /// long `crash_patience` can raise above `max`.
    pub(super) fn min_suspicion_timeout(self, min: Duration, max: Duration) -> Duration {
        match self {
            Patience::Usual => min,
            Patience::Extended => (min * SUSPICION_FACTOR).min(max).max(min),
        }
    }
}

/// Period after a refutation during which a member gets longer timeouts. The default value is an expired period.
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
