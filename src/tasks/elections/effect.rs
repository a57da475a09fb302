//! Tracks whether the task of a leader may be active on this host. That decides whether a failed `stop` script is
//! reported, and whether a postponed one still has to run.

use crate::model::JobResult;
use crate::tasks::execution::ExecutionEnd;

/// Outcome of a `stop` script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopOutcome {
    /// The script has succeeded, or the system has not reported its exit status.
    Succeeded,
    /// The script has failed, possibly because it had nothing to undo.
    Failed,
    /// The script has timed out, or lacks a program, a permission or resources.
    Broken,
}

impl From<&ExecutionEnd> for StopOutcome {
    fn from(end: &ExecutionEnd) -> StopOutcome {
        match end.outcome.result {
            JobResult::Ok | JobResult::Lost => StopOutcome::Succeeded,
            JobResult::Failed if !end.lacks_program() && end.lack.is_none() => StopOutcome::Failed,
            _ => StopOutcome::Broken,
        }
    }
}

/// State of the `stop` that a candidate runs before its first term. If the service is still starting then, the script
/// fails, and the service may come up in the role of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstStop {
    /// The script has not ended, and the election's check had not passed at its launch.
    Early,
    /// The early script has failed, and runs once more when the check passes.
    Owed,
    Settled,
}

impl FirstStop {
    pub(super) fn after_stop(self, outcome: StopOutcome) -> FirstStop {
        if self == FirstStop::Early && outcome != StopOutcome::Succeeded {
            FirstStop::Owed
        } else {
            FirstStop::Settled
        }
    }
}

/// State of the effect of an election's `start` script on this host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum StartEffect {
    /// No `start` has succeeded since the last `stop`.
    #[default]
    Absent,
    /// The first `stop` has been postponed, because another program had the address. That program may have started the
    /// task, and leaves it running when it ends.
    Foreign,
    Present,
    /// The `stop` script has failed after a `start`, so this host may act as the leader beside another one.
    Stuck,
    /// The `stop` script is broken, and no earlier `start` is known.
    Unknown,
}

impl StartEffect {
    /// Returns the state after a `stop` script. Many scripts fail if they have nothing to undo, so without an earlier
    /// `start`, only a broken script counts.
    pub(super) fn after_stop(self, outcome: StopOutcome) -> StartEffect {
        match (outcome, self) {
            (StopOutcome::Succeeded, _) => StartEffect::Absent,
            (StopOutcome::Failed, StartEffect::Absent | StartEffect::Foreign) => StartEffect::Absent,
            (_, StartEffect::Present | StartEffect::Stuck) => StartEffect::Stuck,
            (_, StartEffect::Absent | StartEffect::Foreign | StartEffect::Unknown) => StartEffect::Unknown,
        }
    }

    pub(super) fn needs_attention(self) -> bool {
        matches!(self, StartEffect::Stuck | StartEffect::Unknown)
    }

    /// Returns the state after a reload, with which the operator confirms that a failed `stop` has been dealt with.
    pub(super) fn after_reload(self) -> StartEffect {
        if self.needs_attention() { StartEffect::Absent } else { self }
    }
}
