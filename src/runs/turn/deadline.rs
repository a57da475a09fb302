//! The deadline of a turn, and the result of a target that misses it.
//!
//! **The timeout that a user has set limits the whole turn. The default timeout limits only each wait, and the script
//! may take [`MAX_TIMEOUT`].**

use super::{NO_STATUS, RESULT_GRACE, Step, Turn, TurnContext};
use crate::model::{JobOutcome, JobResult};
use crate::runs::params::{MAX_TIMEOUT, RESTART_TIME};
use crate::runs::waits::Wait;
use std::time::Duration;

impl Turn {
    /// Extends the deadline after a report about the script. `time_left` is the time until the target's own deadline: a
    /// job may first wait in the target's queue, and the script's timeout begins only when the script starts.
    pub(super) fn extend_deadline(&mut self, time_left: Duration, ctx: TurnContext) {
        let latest = self.began + 2 * ctx.params.timeout + ctx.params.drain + RESULT_GRACE;
        let deadline = if ctx.params.has_default_timeout && self.has_started {
            // The caller waits only for the next report, so that a killed target does not block the run for a day.
            (ctx.now + ctx.params.timeout).min(latest + MAX_TIMEOUT)
        } else {
            latest.min(ctx.now + time_left)
        };
        self.deadline = self.deadline.max(deadline);
    }

    /// Starts the default timeout anew, for a wait that follows the script.
    pub(super) fn begin_wait(&mut self, ctx: TurnContext) {
        if ctx.params.has_default_timeout {
            self.deadline = ctx.now + ctx.params.timeout;
        }
    }

    /// Returns the result of the target if the caller stops waiting for it, because it is down or late.
    pub(super) fn outcome_if_abandoned(&self, is_up: bool, ctx: TurnContext) -> Option<JobOutcome> {
        use JobResult::{Down, Lost, Timeout};
        let is_late = ctx.now >= self.deadline;
        let is_over = ctx.now >= self.deadline + RESULT_GRACE;
        let may_return = ctx.params.reboot || self.keeps_jobs_across_restart();
        let is_restarting = ctx.target.is_some_and(|target| target.keeps_jobs)
            && !is_late
            && ctx.now < self.seen_up + RESTART_TIME;
        Some(match &self.step {
            Step::Plain(_) if is_late || !is_up => Lost.with_message(format!("no response from {NO_STATUS}")),
            Step::ScriptTicket if !is_up && !is_restarting => Down.with_message(""),
            Step::NextAgent { refusal } if is_late || ctx.now >= self.seen_up + RESTART_TIME => {
                refusal.clone()
            }
            Step::ScriptTicket if is_late => Lost.with_message("the agent does not respond"),
            Step::Script(_) | Step::Resumed | Step::CheckTicket | Step::Check(_) if !is_up && !may_return => {
                Lost.with_message("the member has failed or left")
            }
            Step::Script(_) | Step::Resumed if is_over => {
                if self.running_at >= self.deadline {
                    Timeout.with_message("the script waits for an earlier event, or cannot be ended")
                } else if ctx.params.reboot {
                    Timeout.with_message("the agent has not returned")
                } else {
                    Lost.with_message("the agent no longer responds")
                }
            }
            Step::Reboot { .. } if is_late && !is_up => Timeout.with_message("the agent has not returned"),
            Step::Reboot { script, .. } if is_late && script.result != JobResult::Ok => script.clone(),
            Step::Reboot { .. } if is_late => Timeout.with_message("the agent has not restarted"),
            Step::CheckTicket if is_late => Timeout.with_message("the check has no result"),
            Step::Check(_) if is_over => Timeout.with_message("the check has no result"),
            // The script has stopped the target's agent for good, so the target will never vote in its elections again.
            // Stop waiting for that. The rollout separately checks for members that are down before it starts the next
            // batch.
            Step::Votes { outcome, .. } if !is_up && !may_return => outcome.clone(),
            Step::Votes { outcome, .. } if is_over => {
                let why = match self.current_wait(ctx) {
                    Some(Wait::Vote(election)) => {
                        format!("the member does not vote in election '{election}'")
                    }
                    _ => "the agent has not returned".into(),
                };
                JobOutcome { exit_status: outcome.exit_status, ..Timeout.with_message(why) }
            }
            _ => return None,
        })
    }
}
