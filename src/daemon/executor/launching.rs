//! Launches scripts, reports the result of each launch to the scheduler in `tasks/`, and logs slow or failed launches.
//! `tasks/launches.rs` decides when a launch is abandoned.

use super::invocation::{Invocation, LaunchContext};
use super::{ALL_HANDLERS, ExecutorActor};
use crate::model::{Moment, Text, format_duration};
use crate::tasks::{Launch, LaunchOutcome, LaunchReport, ScriptId, StartError};
use crate::telemetry::counters;
use std::time::Duration;

/// Threshold at which the launch of a script is logged as slow.
const SLOW_LAUNCH: Duration = Duration::from_secs(1);

impl ExecutorActor {
    pub(super) fn begin_launch(&mut self, launch: &Launch) {
        let now = self.clock.now();
        let context = LaunchContext {
            me: &(self.settings.local_member)(),
            response_limit: self.settings.response_limit,
            job_files: self.settings.job_files.as_ref().filter(|files| files.can_keep_jobs()),
            protection: self.scripts.protection(&launch.id),
            now,
        };
        let invocation = Invocation::for_launch(launch, &context);
        if let Err(error) =
            self.running.launch(launch, invocation, &mut self.launcher, self.poll.registry(), now)
        {
            self.fail_launch(&launch.id, &launch.command, error, now);
        }
    }

    /// Handles the launches that have completed, failed or timed out.
    pub(super) fn finish_launches(&mut self) {
        let now = self.clock.now();
        self.launcher.poll(now);
        self.addresses.finish_disconnections();
        for LaunchReport { id, command, outcome } in self.running.poll_launches(now) {
            match outcome {
                LaunchOutcome::Started { mut process, took } => {
                    self.warn_if_slow(&command, took, now);
                    process.postpone(took);
                    self.scripts.confirm_launch(&id, took);
                    self.running.add(id, process);
                }
                LaunchOutcome::Failed(error) => self.fail_launch(&id, &command, error, now),
                LaunchOutcome::Unwanted(process) => self.running.kill(process),
            }
        }
    }

    fn warn_if_slow(&mut self, command: &Text, took: Duration, now: Moment) {
        if took >= SLOW_LAUNCH
            && let Some(passed) = self.warning_limit.allow(ALL_HANDLERS, "slow launch", now)
        {
            log::warn!(
                target: "agent",
                "The launch of script '{command}' took {}; the disk may be busy, or the memory short{passed}",
                format_duration(Duration::from_secs(took.as_secs()))
            );
        }
    }

    /// Reports that a script could not be started. The scheduler (`Scripts`) decides whether to retry.
    fn fail_launch(&mut self, id: &ScriptId, command: &Text, error: StartError, now: Moment) {
        if let ScriptId::Job(_, number) = *id {
            counters::HANDLERS_FAILED.inc();
            // The log message is rate-limited per script, because a script that fails to start usually fails for every
            // event.
            if let Some(passed) = self.warning_limit.allow(number, "start", now) {
                log::error!(target: "agent", "Error invoking script '{command}': {}{passed}", error.message);
            }
        }
        self.scripts.fail_start(id, error, now);
    }
}
