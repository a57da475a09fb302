//! A single run of a script, with its process, pipes and deadlines. Only [`Execution::start`] blocks. The thread calls
//! [`Execution::poll`] when a pipe, a signal or a deadline may be ready. `kind.rs` has the rules in which executions
//! differ.
//!
//! An execution ends when the child process ends, not when its output ends, because a background process of the script
//! may keep the output open indefinitely.
//!
//! A script starts with an empty signal mask, default signal dispositions and none of the agent's open files
//! (`system/children.rs`). Only two real-time signals that glibc uses internally are ignored, as in all processes that
//! glibc starts. A script does not run in the foreground process group of the terminal, so Ctrl-C reaches only the
//! agent.

use super::exit_code::{choose_hint, find_lack};
use super::guard::Guard;
use super::invocation::Invocation;
use super::job_files::JobFiles;
use super::kind::{AtExit, IfHanging, OutcomeSource, Reporting, Rules};
use super::late_output::OpenOutput;
use super::pipes::Pipes;
use super::report::{StopReason, log_end, log_timeout, summarize_end};
use super::start_error::{setup_error, spawn_error};
use crate::model::{JobOutcome, JobResult, Moment, Text, format_duration};
use crate::system::shell::{Output, ProcessGroup, Progress, ShellProcess};
use crate::tasks::{ExecutionEnd, StartError};
use crate::telemetry::{counters, metrics};
use mio::Registry;
use std::os::unix::process::ExitStatusExt;
use std::process::Child;
use std::time::Duration;

/// Run time above which an event handler is logged as slow, once per execution (`warnSlow` in HashiCorp's Serf).
const SLOW_SCRIPT_THRESHOLD: Duration = Duration::from_secs(1);

/// Maximum number of output bytes to read per call of [`Execution::poll`], so that a script with endless output does
/// not delay other scripts.
const MAX_OUTPUT_PER_POLL: usize = 64 * 1024;

/// Maximum number of output bytes to read after the child has ended. The limit is needed because a background process
/// could write forever. It is enough to drain a full pipe: 64 KiB, or 1 MiB on systems with 64 KiB pages.
const MAX_FINAL_OUTPUT: usize = 1024 * 1024;

/// Running child process: a script, the keeper that runs the script of a job, or a process that waits for such a keeper
/// (see [`Kind`](super::kind::Kind)).
#[derive(Debug)]
pub(super) struct Execution {
    rules: Rules,
    pub(super) script: Text,
    pub(super) process: ShellProcess,
    pipes: Pipes,
    started: Moment,
    /// Time at which the script is logged as slow.
    slow_at: Moment,
    stop_reason: Option<StopReason>,
    guard: Option<Guard>,
    /// Whether the script waits for [`Guard::READY`].
    awaits_release: bool,
    /// Whether the warning has been logged that the script runs although its job could not be stored.
    is_missing_record_logged: bool,
}

/// Whether any child of this process may have ended since the last call of [`Execution::poll`]. If none has, the poll
/// saves a system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Children {
    MayHaveEnded,
    Unchanged,
}

/// Result of [`Execution::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExecutionProgress {
    /// There is more to do immediately.
    Busy,
    /// There is nothing to do until the next event or deadline.
    Waiting,
    /// The execution has ended. Its process has been reaped, unless it was spared, or after [`IfHanging::GiveUp`].
    Finished,
}

impl Execution {
    /// Starts a process, and registers its pipes with a poll. If an error is returned, no process is running. A script
    /// with a [`Guard`] begins only after [`Execution::release`].
    pub(super) fn start(
        invocation: Invocation,
        registry: &Registry,
        now: Moment,
    ) -> Result<Execution, StartError> {
        let Invocation { kind, script, mut command, input, deadline, response_limit } = invocation;
        let rules = kind.rules();
        let mut pipes = Pipes::connect(&mut command, rules.output_limit.bytes(response_limit), registry)
            .map_err(setup_error)?;
        if !rules.is_guarded {
            // The input usually fits into the pipe, and is then written completely before the script starts.
            pipes.set_input(input);
            pipes.watch_input(registry).map_err(setup_error)?;
        }
        let mut process =
            ShellProcess::spawn(&mut command, ProcessGroup::Own, deadline).map_err(spawn_error)?;
        process.at_time_limit = rules.at_time_limit;
        let guard = match rules.is_guarded.then(|| Guard::spawn(&mut process)).transpose() {
            Ok(guard) => guard,
            Err(why) => {
                // The status is of no use, because the script has not begun.
                let _ = process.kill().wait();
                return Err(spawn_error(why));
            }
        };
        let mut slow_at = Moment::NEVER;
        if rules.starts_handler {
            counters::HANDLERS_RUN.inc();
            slow_at = now + SLOW_SCRIPT_THRESHOLD;
        }
        Ok(Execution {
            rules,
            script,
            process,
            pipes,
            started: now,
            slow_at,
            stop_reason: None,
            awaits_release: guard.is_some(),
            guard,
            is_missing_record_logged: false,
        })
    }

    /// Moves the start and the time limit of the script, because its launch has taken this long.
    pub(super) fn postpone(&mut self, delay: Duration) {
        self.started += delay;
        self.slow_at += delay;
        self.process.extend_time_limit(delay);
    }

    /// Lets a script with a [`Guard`] begin, unless it is being ended already.
    pub(super) fn release(&mut self) {
        if self.stop_reason.is_none() && std::mem::take(&mut self.awaits_release) {
            self.pipes.set_input(Guard::READY.to_vec());
        }
    }

    /// Kills an execution that is no longer wanted. Returns its processes, which the caller has to reap.
    pub(super) fn kill(mut self) -> impl Iterator<Item = Child> {
        self.dismiss_guard().into_iter().chain([self.process.kill()])
    }

    /// Returns whether the script itself has started. For a job, the keeper process that runs the script starts
    /// earlier.
    pub(super) fn has_script_started(&self) -> bool {
        match self.rules.outcome {
            OutcomeSource::ExitStatus => true,
            OutcomeSource::KeeperOutput => self.pipes.tail().bytes().starts_with(JobFiles::STARTED),
        }
    }

    /// Logs a warning, once, if the keeper process has started the script without storing the job. The warning is not
    /// delayed until the script ends, because the script may stop the agent.
    fn log_missing_record(&mut self) {
        if self.rules.outcome == OutcomeSource::KeeperOutput
            && !self.is_missing_record_logged
            && self.pipes.tail().bytes().starts_with(JobFiles::STARTED_WITHOUT_RECORD)
        {
            self.is_missing_record_logged = true;
            log::warn!(
                target: "agent",
                "Script '{}' runs although its job cannot be stored, so a restart of the agent may lose its result",
                self.script
            );
        }
    }

    /// Returns the time at which [`Execution::poll`] has to be called even if no event occurs.
    pub(super) fn deadline(&self) -> Moment {
        self.process.deadline().min(self.slow_at)
    }

    /// Transfers input and output, checks whether the script has ended, and handles expired deadlines.
    pub(super) fn poll(&mut self, now: Moment, children: Children) -> ExecutionProgress {
        let has_more_output = self.pipes.read_output(MAX_OUTPUT_PER_POLL);
        self.log_missing_record();
        if !self.awaits_release {
            self.pipes.write_input();
        }
        if now >= self.slow_at {
            self.slow_at = Moment::NEVER;
            let limit = format_duration(SLOW_SCRIPT_THRESHOLD);
            log::warn!(target: "agent", "Script '{}' slow, execution exceeding {limit}", self.script);
        }
        let output = self.pipes.output_state();
        if children == Children::MayHaveEnded || output == Output::Closed || now >= self.process.deadline() {
            match self.process.poll(now, output) {
                Progress::Ended => {
                    self.pipes.read_output(MAX_FINAL_OUTPUT);
                    self.log_missing_record();
                    return ExecutionProgress::Finished;
                }
                Progress::Hanging if self.rules.if_hanging == IfHanging::GiveUp => {
                    return ExecutionProgress::Finished;
                }
                Progress::TimedOut => self.handle_timeout(now),
                Progress::Running | Progress::Hanging => {}
            }
        }
        if has_more_output { ExecutionProgress::Busy } else { ExecutionProgress::Waiting }
    }

    fn handle_timeout(&mut self, now: Moment) {
        self.stop_reason = Some(StopReason::Timeout);
        match self.rules.reporting {
            Reporting::Log(_) => log_timeout(&self.script, now.since(self.started)),
            Reporting::Summary | Reporting::OutcomeOnly => {}
        }
        if !self.process.spared.is_empty() {
            log::warn!(target: "agent", "Script '{}' has timed out, but its program under 'timeout' is not ended", self.script);
        }
    }

    /// Begins to end the script and its process groups: sends SIGTERM now, and schedules SIGKILL after `grace`.
    pub(super) fn interrupt(&mut self, now: Moment, grace: Duration) {
        if self.process.terminate(now, grace) {
            self.stop_reason = Some(StopReason::Interrupt);
        }
    }

    /// Closes the input of a finished execution, logs or summarizes how it has ended, and returns the result.
    pub(super) fn finish(&mut self, now: Moment) -> ExecutionEnd {
        self.pipes.close_input();
        let outcome = match self.rules.outcome {
            OutcomeSource::ExitStatus => self.outcome_of_process(),
            OutcomeSource::KeeperOutput => JobFiles::decode_outcome(self.pipes.tail().bytes()),
        };
        let mut summary = String::new();
        match self.rules.reporting {
            Reporting::Log(event) => {
                metrics::SCRIPT_TIME.record_time(now.since(self.started));
                log_end(&self.script, event, &outcome, self.pipes.tail(), self.stop_reason);
            }
            Reporting::Summary => summary = summarize_end(&outcome, &self.process),
            Reporting::OutcomeOnly => {}
        }
        // Report "not started" only if the keeper has exited successfully. A keeper that was killed may have started
        // the script before it could print `JobFiles::STARTED`.
        let has_exited = self.process.exit_status().is_some_and(|status| status.success());
        let lack = if outcome.result == JobResult::Failed { find_lack(&outcome.output) } else { None };
        ExecutionEnd { outcome, summary, lack, has_not_started: has_exited && !self.has_script_started() }
    }

    fn outcome_of_process(&self) -> JobOutcome {
        let tail = self.pipes.tail();
        let outcome = match (self.stop_reason, self.process.exit_status()) {
            (Some(StopReason::Timeout), _) => JobResult::Timeout.with_message(""),
            (Some(StopReason::Interrupt), _) | (None, None) => {
                JobResult::Lost.with_message("the exit status is unknown")
            }
            (None, Some(status)) => {
                let result = if status.success() { JobResult::Ok } else { JobResult::Failed };
                JobOutcome {
                    exit_status: status.code().and_then(|code| u8::try_from(code).ok()),
                    signal: status.signal().and_then(|signal| u8::try_from(signal).ok()),
                    ..result.with_message(choose_hint(status, tail.bytes()))
                }
            }
        };
        JobOutcome { output: tail.bytes().to_vec(), is_truncated: tail.is_truncated(), ..outcome }
    }

    /// Returns the output of a finished or detached execution, if a process of the script can still write to it.
    pub(super) fn take_open_output(&mut self, registry: &Registry) -> Option<OpenOutput> {
        // A keeper process tolerates a closed pipe.
        let pipe =
            self.pipes.take_output(registry).filter(|_| self.rules.outcome == OutcomeSource::ExitStatus)?;
        Some(OpenOutput { pipe, script: self.script.clone(), rule: self.rules.late_output })
    }

    /// Tells the [`Guard`] of a finished execution to exit. Returns the guard's process, which the caller has to reap.
    pub(super) fn dismiss_guard(&mut self) -> Option<Child> {
        self.guard.take().map(Guard::dismiss)
    }

    /// Returns whether this finished execution may have left a process behind that survives SIGKILL.
    pub(super) fn may_be_hanging(&self) -> bool {
        self.rules.if_hanging == IfHanging::GiveUp && self.stop_reason.is_some()
    }

    /// Returns whether a process of the script still exists after SIGKILL. This happens when the process is blocked in
    /// the kernel, for example on an unresponsive disk.
    pub(super) fn is_hanging(&mut self) -> bool {
        !self.process.try_reap() || self.process.has_running_process() == Some(true)
    }

    pub(super) fn at_exit(&self) -> AtExit {
        self.rules.at_exit
    }

    /// Returns whether a stopping agent waits for this execution. The agent waits for a keeper process only until the
    /// keeper has received all of its input.
    pub(super) fn delays_exit(&self) -> bool {
        self.rules.at_exit != AtExit::HandOver || self.pipes.has_unwritten_input()
    }

    /// Lets the script continue after the agent has exited. Returns whether that is possible.
    ///
    /// Whatever its kind, a script cannot continue if it is already being ended, if it has not received all of its
    /// input, or if the agent is process 1, because then all processes end with the agent.
    pub(super) fn try_detach(&self) -> bool {
        let may_continue = match self.rules.at_exit {
            AtExit::Interrupt => false,
            AtExit::DetachIfUnlimited => self.process.has_no_time_limit(),
            AtExit::Detach | AtExit::HandOver => true,
        };
        let can_continue =
            self.stop_reason.is_none() && !self.pipes.has_unwritten_input() && std::process::id() != 1;
        if !may_continue || !can_continue {
            return false;
        }
        log::info!(target: "agent", "Script '{}' still runs and goes on without the agent", self.script);
        true
    }
}
