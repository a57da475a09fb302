//! Measures whether a running script is overdue.

use crate::model::Moment;
use std::time::Duration;

/// State of the timer after which the running script is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverdueTimer {
    /// No script is running, or a timeout that the user has set ends the script before it can be overdue.
    Off,
    /// The process of the script does not exist yet. The time that its launch takes is added to `expires`.
    Launching {
        expires: Moment,
    },
    Running {
        expires: Moment,
    },
    Expired,
}

impl OverdueTimer {
    pub(super) fn confirm_launch(&mut self, extension: Duration) {
        if let OverdueTimer::Launching { expires } = *self {
            *self = OverdueTimer::Running { expires: expires + extension };
        }
    }

    pub(super) fn next_deadline(self) -> Option<Moment> {
        match self {
            OverdueTimer::Running { expires } => Some(expires),
            OverdueTimer::Off | OverdueTimer::Launching { .. } | OverdueTimer::Expired => None,
        }
    }

    pub(super) fn tick(&mut self, now: Moment) {
        if self.next_deadline().is_some_and(|expires| now >= expires) {
            *self = OverdueTimer::Expired;
        }
    }
}
