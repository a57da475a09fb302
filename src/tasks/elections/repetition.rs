//! Schedule by which `failed_stop.rs` repeats a `stop` script.

use super::config::ElectionConfig;
use super::effect::StartEffect;
use crate::model::{Moment, Text};
use std::time::Duration;

/// Time between the end of a failed `stop` script and its next run. The election's `interval` is unsuitable, because it
/// can be hours.
const REPETITION_DELAY: Duration = Duration::from_secs(5);

/// Maximum total time for which a failed `stop` script is repeated while the service is up. While the service is down,
/// the repetitions pause after the same time. The limits exist because a script that has nothing to undo may fail for
/// ever.
const MAX_REPETITION_TIME: Duration = Duration::from_mins(5);

/// Time between the end of a pause and the next repetition of a `stop` that has ended a term. The check may pass only
/// on a database's primary, and the script may demote it. The delay lets the previous primary's check fail, so that
/// this member is elected first.
const DELAY_AFTER_PAUSE: Duration = Duration::from_mins(1);

/// State of the service according to the election's check. A maintenance or a drain does not affect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tasks) enum ServiceState {
    /// The check passes, or the election has none.
    PresumedUp,
    /// The check does not pass, or has no result yet.
    Down,
}

/// Schedule of the repetitions. While it exists, a running `stop` script is one of the repetitions.
#[derive(Debug)]
pub(super) struct StopRepetition {
    /// Script that has failed. A reload may have removed it from the configuration.
    pub(super) command: Text,
    /// Time of the next repetition. [`Moment::NEVER`] during a pause.
    pub(super) due: Moment,
    began: Moment,
    delay_after_pause: Duration,
    /// Time since which the service has been up. `None` while it is down.
    service_up_since: Option<Moment>,
    /// Total time for which the service was up before `service_up_since`. It is not reset, because a script that
    /// restarts the service would then be repeated for ever.
    earlier_uptime: Duration,
}

impl StopRepetition {
    /// Begins the repetitions of a script whose failure has left this `effect`.
    pub(super) fn new(command: Text, effect: StartEffect, now: Moment) -> StopRepetition {
        StopRepetition {
            command,
            due: now + REPETITION_DELAY,
            began: now,
            // After a boot, a passing check usually means that the service has just started, perhaps as a leader.
            delay_after_pause: if effect == StartEffect::Stuck {
                DELAY_AFTER_PAUSE
            } else {
                REPETITION_DELAY
            },
            service_up_since: None,
            earlier_uptime: Duration::ZERO,
        }
    }

    /// Schedules the next repetition, after a run or its launch has failed.
    pub(super) fn postpone(&mut self, now: Moment) {
        self.due = now + REPETITION_DELAY;
    }

    /// Replaces the script if a reload has edited it, because the edit may correct the error.
    pub(super) fn configure(&mut self, old: &ElectionConfig, new: &ElectionConfig) {
        if self.command == old.stop && !new.is_witness {
            self.command = new.stop.clone();
        }
    }

    /// Pauses the repetitions if the service stays down, and resumes them when it is up. The script often needs the
    /// service, which can come up as a leader long after the boot.
    pub(super) fn observe_service(&mut self, service: ServiceState, now: Moment) {
        match service {
            ServiceState::PresumedUp => {
                self.service_up_since.get_or_insert(now);
                if self.due == Moment::NEVER {
                    self.due = now + self.delay_after_pause;
                }
            }
            ServiceState::Down => {
                self.earlier_uptime = self.uptime(now);
                self.service_up_since = None;
                if now >= self.began + MAX_REPETITION_TIME {
                    self.due = Moment::NEVER;
                }
            }
        }
    }

    fn uptime(&self, now: Moment) -> Duration {
        self.earlier_uptime + self.service_up_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    pub(super) fn has_timed_out(&self, now: Moment) -> bool {
        self.uptime(now) >= MAX_REPETITION_TIME
    }
}
