//! Handles a `start` or `stop` script that is slow, in an election without the setting `timeout`.
//!
//! **A script is overdue after five seconds, and `serf status` reports it.** It runs on until its time limit.
//!
//! **After a failure, the leader hands over as soon as its `stop` is overdue**, because that script often hangs
//! together with the service. A planned handover waits until `stop` has ended. If no other member can lead, the former
//! leader is elected again, which interrupts the script.

use super::{ElectionSchedule, Handover, TermPhase};
use crate::election::{Cause, Reason, ScriptTimeout};
use crate::model::Moment;
use crate::tasks::execution::{ElectionScript, ExecutionState, ScriptId};
use crate::tasks::overdue_timer::OverdueTimer;

impl ElectionSchedule {
    /// Starts the timer for a script whose launch begins now.
    pub(super) fn start_overdue_timer(&mut self, now: Moment) {
        let rules = self.rules();
        self.overdue_timer = match rules.timeout {
            ScriptTimeout::Default => OverdueTimer::Launching { expires: now + rules.max_script_wait() },
            ScriptTimeout::Configured(_) => OverdueTimer::Off,
        };
    }

    /// Returns the running script if it is overdue.
    pub(in crate::tasks) fn overdue_script(&self) -> Option<ElectionScript> {
        match (&self.execution, self.overdue_timer) {
            (ExecutionState::Running(ScriptId::Election(_, script)), OverdueTimer::Expired) => Some(*script),
            _ => None,
        }
    }

    /// Enters the phase in which the `stop` script runs. The kind of the handover is fixed now, because the script
    /// often makes the check fail, and a maintenance can end while the script runs.
    pub(super) fn begin_stop(&mut self, reason: Reason) {
        let cause = match (reason, &self.exclusion) {
            (Reason::Excluded | Reason::CheckNotPassing, Some(cause)) => cause.clone(),
            _ => Cause::Other(reason),
        };
        self.handover = if cause.is_unplanned() { Handover::AfterFailure } else { Handover::Planned };
        self.phase = TermPhase::Stopping(reason);
    }

    /// Returns whether the leader has to hand over although its `stop` script is still running.
    pub(super) fn must_hand_over_during_stop(&self) -> bool {
        self.handover == Handover::AfterFailure && self.overdue_script() == Some(ElectionScript::Stop)
    }
}
