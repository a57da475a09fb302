//! Schedule by which `failed_stop.rs` repeats a `stop` script.

use super::config::ElectionConfig;
use crate::model::{Moment, Text};
use std::time::Duration;

/// Time between the end of a failed `stop` script and its next run. The election's `interval` is unsuitable, because it
/// can be hours.
const REPETITION_DELAY: Duration = Duration::from_secs(5);

/// Maximum time for which a failed `stop` script is repeated while the service is up. The limit exists because a script
/// that has nothing to undo may fail for ever.
const MAX_REPETITION_TIME: Duration = Duration::from_mins(5);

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
    pub(super) due: Moment,
    /// Time since which the script has been failing although the service is up. `None` while the service is down.
    service_up_since: Option<Moment>,
}

impl StopRepetition {
    pub(super) fn new(command: Text, now: Moment) -> StopRepetition {
        StopRepetition { command, due: now + REPETITION_DELAY, service_up_since: None }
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

    /// Restarts the time limit whenever the service is down. The script often needs the service, which can come up as
    /// a leader long after the boot.
    pub(super) fn observe_service(&mut self, service: ServiceState, now: Moment) {
        self.service_up_since = match service {
            ServiceState::PresumedUp => self.service_up_since.or(Some(now)),
            ServiceState::Down => None,
        };
    }

    pub(super) fn has_timed_out(&self, now: Moment) -> bool {
        self.service_up_since.is_some_and(|since| now >= since + MAX_REPETITION_TIME)
    }
}
