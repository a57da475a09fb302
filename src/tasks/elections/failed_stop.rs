//! Repeats a `stop` script that has failed, because the service may still act as the leader on this host.
//!
//! **A failed `stop` is repeated every five seconds until it succeeds, this member is elected, or the election's check
//! has passed for five minutes in all.** Without a check, the repetitions end after five minutes. After that time, they
//! also pause while the check does not pass.
//!
//! The repetitions do not change this member's role, and delay no handover. Many scripts fail when they have nothing to
//! undo, and the role `failed` would then keep a rollout from draining the leader.

use super::effect::{StartEffect, StopOutcome};
use super::{ElectionSchedule, TermPhase};
use crate::model::{Moment, Text};

impl ElectionSchedule {
    /// Returns the time of the next repetition, if the election is in a state in which one may begin.
    pub(super) fn next_repetition(&self) -> Option<Moment> {
        Some(self.repetition.as_ref().filter(|_| self.phase == TermPhase::Idle)?.due)
    }

    /// Returns the script to run if a repetition is due.
    pub(super) fn due_repetition(&self, now: Moment) -> Option<&Text> {
        self.next_repetition().filter(|due| now >= *due)?;
        Some(&self.repetition.as_ref()?.command)
    }

    /// Ends the repetitions if they would disturb a service that is meant to run on this host, another `stop` script
    /// replaces them, or the election ends. Returns whether they have ended now; the caller then has to interrupt a
    /// running one.
    pub(super) fn cancel_unwanted_repetition(&mut self) -> bool {
        let is_taken = self.address.is_taken_by_other_program();
        let is_unwanted = is_taken
            || self.is_removed
            || self.must_stop()
            || matches!(self.phase, TermPhase::Starting | TermPhase::Active);
        if self.repetition.take_if(|_| is_unwanted).is_none() {
            return false;
        }
        // Postpone `stop` until the other program has lost the address, as at the start of the agent.
        if is_taken && self.effect == StartEffect::Absent {
            self.effect = StartEffect::Foreign;
        }
        true
    }

    pub(super) fn finish_repetition(&mut self, outcome: StopOutcome, now: Moment) {
        let Some(mut repetition) = self.repetition.take() else { return };
        self.effect = self.effect.after_stop(outcome);
        let name = &self.config.name;
        if outcome == StopOutcome::Succeeded {
            log::info!(target: "agent", "Election '{name}': the repeated script 'stop' has succeeded");
        } else if repetition.has_timed_out(now) {
            log::warn!(
                target: "agent",
                "Election '{name}': the script 'stop' still fails, and is no longer repeated; stop the service on this \
                 host by hand"
            );
        } else {
            repetition.postpone(now);
            self.repetition = Some(repetition);
        }
    }
}
