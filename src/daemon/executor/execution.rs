//! A single run of a script, with its process, pipes and deadlines. Only [`Execution::start`] blocks. The thread calls
//! [`Execution::poll`] whenever a pipe may be ready, a signal has arrived or a deadline has passed. `kind.rs` defines
//! how the different kinds of scripts are treated.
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

/// A running child process. It is either a script, a keeper (the helper process that supervises a `serf run` script),
/// or a process that waits for a keeper to finish. See [`Kind`](super::kind::Kind).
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
    /// Whether the script is still blocked, waiting for [`Guard::READY`] on its standard input.
    awaits_release: bool,
    /// Whether `log_missing_record` has already logged its warning for this execution.
    is_missing_record_logged: bool,
}

/// Whether a child process may have exited since the last call of [`Execution::poll`]. With `Unchanged`, the poll can
/// skip the `wait` system call.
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
    /// The script has finished, and its process has been reaped, with two exceptions: a `timeout` command may have been
    /// allowed to keep running, and a process may have survived SIGKILL ([`IfHanging::GiveUp`]).
    Finished,
}

impl Execution {
    /// Starts a process and registers its pipes with the poll. If an error is returned, no process is running. A script
    /// with a [`Guard`] stays blocked until [`Execution::release`] is called.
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
                // The exit status is irrelevant, because the script was still blocked and has done nothing.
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

    /// Shifts the start time and the time limit of the script by `delay`, so that a slow launch does not use up the
    /// script's run time.
    pub(super) fn postpone(&mut self, delay: Duration) {
        self.started += delay;
        self.slow_at += delay;
        self.process.extend_time_limit(delay);
    }

    /// Unblocks a script that has a [`Guard`], unless the script is already being terminated.
    pub(super) fn release(&mut self) {
        if self.stop_reason.is_none() && std::mem::take(&mut self.awaits_release) {
            self.pipes.set_input(Guard::READY.to_vec());
        }
    }

    /// Kills the script because it is no longer needed. Returns the child processes, which the caller must reap.
    pub(super) fn kill(mut self) -> impl Iterator<Item = Child> {
        self.dismiss_guard().into_iter().chain([self.process.kill()])
    }

    /// Returns whether the script itself has started. A `serf run` script starts later than the keeper process that
    /// supervises it, and the keeper prints a marker at that point.
    pub(super) fn has_script_started(&self) -> bool {
        match self.rules.outcome {
            OutcomeSource::ExitStatus => true,
            OutcomeSource::KeeperOutput => self.pipes.tail().bytes().starts_with(JobFiles::STARTED),
        }
    }

    /// Logs a warning, once, if a `serf run` script has started although its job file could not be written. The warning
    /// is logged right away: if the script restarts the agent, this process never sees the script end.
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

    /// Starts terminating the script and its process groups: sends SIGTERM now, and schedules SIGKILL after `grace`.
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
        // A `serf run` script runs under a helper process (the keeper), which prints a marker once the script has
        // started. If the keeper exited normally without the marker, the script never ran. If the keeper was killed,
        // this is unknown: it may have died between starting the script and printing the marker.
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

    /// Takes the output pipe of a finished or detached execution. Returns `None` if the pipe needs no further reader,
    /// for example because all processes of the script have closed it.
    pub(super) fn take_open_output(&mut self, registry: &Registry) -> Option<OpenOutput> {
        // Return the pipe only if the child is the script itself, whose processes could die of SIGPIPE if the pipe were
        // closed. Any other child is one of the agent's helper processes. These ignore write errors, so their pipe can
        // simply be closed.
        let pipe =
            self.pipes.take_output(registry).filter(|_| self.rules.outcome == OutcomeSource::ExitStatus)?;
        Some(OpenOutput { pipe, script: self.script.clone(), rule: self.rules.late_output })
    }

    /// Tells the [`Guard`] of a finished execution to exit. Returns the guard's process, which the caller has to reap.
    pub(super) fn dismiss_guard(&mut self) -> Option<Child> {
        self.guard.take().map(Guard::dismiss)
    }

    /// Returns whether the script was stopped by force and may still have a process that SIGKILL could not terminate.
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

    /// Returns whether the agent must wait for this execution before it exits. The helper process that supervises a
    /// `serf run` script can continue without the agent, so the agent only needs to finish writing that helper's
    /// standard input.
    pub(super) fn delays_exit(&self) -> bool {
        self.rules.at_exit != AtExit::HandOver || self.pipes.has_unwritten_input()
    }

    /// Returns whether the script can be left running after the agent exits, and logs a message if so.
    ///
    /// No script can be left running if it is already being terminated, if it has not received all of its input, or if
    /// the agent is PID 1, whose exit kills all other processes.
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
