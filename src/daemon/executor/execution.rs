//! A single run of a script, with its process, pipes and deadlines. No function blocks. The thread calls
//! [`Execution::poll`] when a pipe, a signal or a deadline may be ready.
//!
//! An execution ends when the child process ends, not when its output ends, because a background process of the script may
//! keep the output open indefinitely. The remaining output is read, then the pipe is closed. A background process
//! that continues to write receives SIGPIPE, so it should redirect its output. The exception is a job, whose
//! background process is often the server that it has deployed: its further output is discarded.
//!
//! A script starts with an empty signal mask, default signal dispositions and none of the agent's open files
//! (`system/children.rs`). Only two real-time signals that glibc uses internally are ignored, as in all processes that
//! glibc starts. A script does not run in the foreground process group of the terminal, so Ctrl-C reaches only the
//! agent.

use super::environment::{CHECK, script_environment, script_input};
use super::exit_code::Diagnosis;
use super::job_files::JobFiles;
use super::orphans::is_group_running;
use super::output::{OutputTail, summarize_output};
use crate::model::{Event, JobOutcome, JobResult, MAX_JOB_OUTPUT, Member, Moment, Text, format_duration};
use crate::system::children::SERVICE_MANAGER_VARIABLES;
use crate::system::shell::{Output, ProcessGroup, Progress, ShellProcess, shell_command};
use crate::system::thread::spawn_named;
use crate::tasks::{ElectionScript, ExecutionEnd, Launch, ScriptId};
use crate::telemetry::{counters, metrics};
use log::Level;
use mio::unix::pipe::{Receiver, Sender};
use mio::{Interest, Registry, Token};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// Run time above which an event handler is logged as slow, once per execution (`warnSlow` in HashiCorp's Serf).
pub(crate) const SLOW_SCRIPT_THRESHOLD: Duration = Duration::from_secs(1);

/// Poll token of all pipes. The thread checks all pipes after each wake-up, because there are few and checking an empty
/// pipe is cheap.
pub(super) const PIPES: Token = Token(0);

/// Maximum number of output bytes to read per call of [`Execution::poll`], so that a script with endless output does
/// not delay other scripts.
const MAX_OUTPUT_PER_POLL: usize = 64 * 1024;

/// Maximum number of output bytes to read after the child has ended. The limit is needed because a background process
/// could write forever. It is enough to drain a full pipe: 64 KiB, or 1 MiB on systems with 64 KiB pages.
const MAX_FINAL_OUTPUT: usize = 1024 * 1024;

/// Maximum number of output bytes in a log line.
const MAX_LOGGED_OUTPUT: usize = 2 * 1024;

/// Time after the deadline of a job at which the agent ends its keeper, which should have ended the job by then.
const KEEPER_GRACE: Duration = Duration::from_secs(10);

/// Beginning of the `start` script of an election, which waits for a line from the agent until its guard is running.
const AWAIT_GUARD: &[u8] = b"read -r _ || { echo 'the agent could not start a second process'; exit 1; }; ";

/// Script of the guard. Its input ends without a line if the agent dies.
const GUARD: &str = "trap '' TERM; read -r _ || kill -KILL 0";

/// Values that [`Execution::start`] needs in addition to the [`Launch`] of the script.
pub(crate) struct ExecutionContext<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) me: &'a Member,
    /// Number of output bytes to keep.
    pub(crate) output_limit: usize,
    /// Place for the records of jobs, if jobs have keepers.
    pub(crate) job_files: Option<&'a JobFiles>,
    pub(crate) now: Moment,
}

/// Running script.
#[derive(Debug)]
pub(crate) struct Execution {
    pub(super) id: ScriptId,
    script: Text,
    kind: &'static str,
    /// Whether the process is a keeper, which runs the script and prints its outcome.
    is_keeper: bool,
    /// Whether [`Execution::take_start`] has reported the start.
    is_start_reported: bool,
    pub(super) process: ShellProcess,
    stdin: Option<(Sender, Vec<u8>)>,
    /// Pipe for both standard output and standard error. Sharing one pipe keeps their lines in order. `None` after end
    /// of file.
    output: Option<Receiver>,
    tail: OutputTail,
    started: Moment,
    slow_at: Moment,
    stop_reason: Option<StopReason>,
    /// Process that kills the script's process group if the agent dies. Otherwise the `start` script of a dead agent
    /// could end after the `stop` script of the next one.
    guard: Option<Child>,
    /// Search for the reason why the shell could not run the script.
    diagnosis: Option<Diagnosis>,
}

/// Reason why the agent has ended a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopReason {
    /// The script has run for too long.
    Timeout,
    Stop,
}

/// Result of [`Execution::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExecutionProgress {
    /// There is more to do immediately.
    Busy,
    /// There is nothing to do until the next event or deadline.
    Waiting,
    /// The execution has ended and its process has been reaped. The exception is a check or election script whose process
    /// survives SIGKILL (see [`Execution::is_hanging`]).
    Finished,
}

impl Execution {
    /// Starts a script. If an error is returned, no process is running.
    pub(super) fn start(launch: Launch, context: &ExecutionContext<'_>) -> io::Result<Execution> {
        let event = launch.event.as_deref();
        let now = context.now;
        let keeper = context.job_files.and_then(|files| files.keeper_command(&launch, now));
        let is_keeper = keeper.is_some();
        let needs_guard = matches!(launch.id, ScriptId::Election(_, ElectionScript::Start));
        let prefix = if needs_guard { AWAIT_GUARD } else { &[] };
        let mut command =
            keeper.unwrap_or_else(|| shell_command(&[prefix, launch.command.as_bytes()].concat().into()));
        if let Some(held_until) = launch.held_until {
            command.env("SERF_LEASE_MS", held_until.since(now).as_millis().to_string());
        }
        for name in SERVICE_MANAGER_VARIABLES {
            command.env_remove(name);
        }
        command.envs(
            script_environment(context.me, event).iter().map(|(name, value)| (name, value.as_os_str())),
        );
        let deadline = if is_keeper { launch.deadline + KEEPER_GRACE } else { launch.deadline };
        let input = event.map(script_input).unwrap_or_default();
        let mut run =
            Execution::spawn(launch.id, launch.command, command, input, deadline, context.registry, now)?;
        if needs_guard && let Some((pipe, _)) = run.stdin.take() {
            run.guard = spawn_guard(&run.process).ok();
            run.stdin = write_available(pipe, run.guard.iter().map(|_| b'\n').collect());
        }
        if event.is_some() {
            counters::HANDLERS_RUN.inc();
        }
        let run = Execution {
            kind: event.map_or(CHECK, Event::kind),
            slow_at: if event.is_some() { now + SLOW_SCRIPT_THRESHOLD } else { Moment::NEVER },
            tail: if launch.job.is_some() { run.tail } else { OutputTail::with_limit(context.output_limit) },
            ..run
        };
        Ok(if is_keeper { run.into_keeper() } else { run })
    }

    /// Starts a command for the script `script`, and registers its pipes with a poll. It keeps as much output as a job.
    pub(super) fn spawn(
        id: ScriptId,
        script: Text,
        mut command: Command,
        input: Vec<u8>,
        deadline: Moment,
        registry: &Registry,
        now: Moment,
    ) -> io::Result<Execution> {
        let (child_stdin, stdin) = io::pipe()?;
        let (output, child_output) = io::pipe()?;
        let stdin = Sender::from(OwnedFd::from(stdin));
        let mut output = Receiver::from(OwnedFd::from(output));
        stdin.set_nonblocking(true)?;
        output.set_nonblocking(true)?;
        registry.register(&mut output, PIPES, Interest::READABLE)?;
        // The input usually fits into the pipe, and is then written completely before the script starts.
        let mut stdin = match id {
            ScriptId::Election(_, ElectionScript::Start) => Some((stdin, input)),
            _ => write_available(stdin, input),
        };
        if let Some((pipe, _)) = &mut stdin {
            registry.register(pipe, PIPES, Interest::WRITABLE)?;
        }
        command.stdin(child_stdin).stdout(child_output.try_clone()?).stderr(child_output);
        Ok(Execution {
            id,
            script,
            kind: "query",
            is_keeper: false,
            is_start_reported: false,
            process: ShellProcess::spawn(&mut command, ProcessGroup::Own, deadline)?,
            stdin,
            output: Some(output),
            tail: OutputTail::with_limit(MAX_JOB_OUTPUT),
            started: now,
            slow_at: Moment::NEVER,
            stop_reason: None,
            guard: None,
            diagnosis: None,
        })
    }

    /// Declares that the process is a keeper.
    pub(super) fn into_keeper(self) -> Execution {
        Execution { is_keeper: true, tail: OutputTail::with_limit(2 * MAX_JOB_OUTPUT), ..self }
    }

    /// Returns true once, as soon as the script itself has started.
    pub(super) fn take_start(&mut self) -> bool {
        let has_started = !self.is_keeper || self.tail.bytes().starts_with(JobFiles::STARTED);
        has_started && !std::mem::replace(&mut self.is_start_reported, true)
    }

    /// Returns the time at which [`Execution::poll`] has to be called even if no event occurs.
    pub(crate) fn deadline(&self) -> Moment {
        self.diagnosis.as_ref().map_or(self.process.deadline().min(self.slow_at), Diagnosis::deadline)
    }

    /// Transfers input and output, checks whether the script has ended, and handles expired deadlines. `children` is
    /// true if any child process of the agent has ended since the last call.
    pub(crate) fn poll(&mut self, now: Moment, children: bool) -> ExecutionProgress {
        if let Some(diagnosis) = &mut self.diagnosis {
            return if diagnosis.poll(now) {
                ExecutionProgress::Finished
            } else {
                ExecutionProgress::Waiting
            };
        }
        let more = self.read_output(MAX_OUTPUT_PER_POLL);
        self.stdin = self.stdin.take().and_then(|(pipe, bytes)| write_available(pipe, bytes));
        if now >= self.slow_at {
            self.slow_at = Moment::NEVER;
            let limit = format_duration(SLOW_SCRIPT_THRESHOLD);
            log::warn!(target: "agent", "Script '{}' slow, execution exceeding {limit}", self.script);
        }
        if children || self.output.is_none() || now >= self.process.deadline() {
            let output = if self.output.is_some() { Output::Open } else { Output::Closed };
            match self.process.poll(now, output) {
                Progress::Ended => {
                    self.read_output(MAX_FINAL_OUTPUT);
                    let code = self.process.exit_status().and_then(|status| status.code());
                    self.diagnosis = code.and_then(|code| Diagnosis::start(&self.script, code, now));
                    return if self.diagnosis.is_some() {
                        ExecutionProgress::Waiting
                    } else {
                        ExecutionProgress::Finished
                    };
                }
                Progress::Hanging if !self.is_event_handler() => return ExecutionProgress::Finished,
                Progress::TimedOut => self.handle_timeout(now),
                Progress::Running | Progress::Hanging => {}
            }
        }
        if more { ExecutionProgress::Busy } else { ExecutionProgress::Waiting }
    }

    fn handle_timeout(&mut self, now: Moment) {
        self.stop_reason = Some(StopReason::Timeout);
        if self.is_event_handler() {
            counters::HANDLERS_TIMED_OUT.inc();
            let ran = format_duration(round_to_millis(now.since(self.started)));
            log::error!(target: "agent", "Error invoking script '{}': still running after {ran}; ending it", self.script);
        }
    }

    /// Begins to end the script and its process group: sends SIGTERM now, and schedules SIGKILL after `grace`.
    pub(crate) fn interrupt(&mut self, now: Moment, grace: Duration) {
        if self.process.terminate(now, grace) {
            self.stop_reason = Some(StopReason::Stop);
        }
    }

    /// Tells the guard of a finished run to end. Returns its process, which the caller has to reap.
    pub(super) fn dismiss_guard(&mut self) -> Option<Child> {
        let mut guard = self.guard.take()?;
        // Writing fails if the guard was killed together with the script.
        let _ = guard.stdin.take()?.write_all(b"\n");
        Some(guard)
    }

    pub(super) fn is_event_handler(&self) -> bool {
        matches!(self.id, ScriptId::Handler(_) | ScriptId::Job(..))
    }

    /// Returns whether the next agent takes over this execution, so that a stopping agent need not wait for it.
    pub(super) fn is_kept(&self) -> bool {
        self.is_keeper && self.stdin.is_none()
    }

    /// Returns whether `launch` would start the same script again.
    pub(super) fn is_same_script(&self, launch: &Launch) -> bool {
        self.id == launch.id && self.script == launch.command
    }

    /// Returns whether this finished run may have left a process behind. That is possible only for a check or election
    /// script that the agent has stopped. An event handler's run does not finish until its process has ended.
    pub(super) fn may_be_hanging(&self) -> bool {
        !self.is_event_handler() && self.stop_reason.is_some()
    }

    /// Returns whether a process of the script still exists after SIGKILL. This happens when the process is blocked in
    /// the kernel, for example on an unresponsive disk.
    pub(super) fn is_hanging(&mut self) -> bool {
        !self.process.try_reap() || is_group_running(self.process.pid())
    }

    /// Lets the script keep running after the agent exits. If that is not possible, returns the execution to be ended.
    ///
    /// A script cannot be detached if it has not received all of its input, or if the agent is process 1, because then
    /// all processes end with the agent. Only the agent can enforce a time limit, so a script with one is ended, too.
    /// The exception is a job: it may be the upgrade that restarts the agent, and must not be left half done.
    pub(crate) fn detach(mut self) -> Option<Execution> {
        let is_job = matches!(self.id, ScriptId::Job(..)) && self.stop_reason.is_none();
        let is_free = (is_job || self.process.has_no_time_limit()) && self.stdin.is_none();
        if !is_free || std::process::id() == 1 {
            return Some(self);
        }
        log::info!(target: "agent", "Script '{}' still runs and goes on without the agent", self.script);
        if let Some(output) = self.output.take().filter(|_| !self.is_keeper) {
            self.discard_output(output);
        }
        None
    }

    fn discard_output(&self, output: Receiver) {
        if let Err(e) = spawn_output_drain(output) {
            log::warn!(target: "agent", "Script '{}' may end when it next prints something: {e}", self.script);
        }
    }

    /// Returns the end of a finished run, and logs it for an event handler.
    pub(super) fn finish(&mut self, now: Moment) -> ExecutionEnd {
        self.stdin = None;
        if let Some(output) =
            self.output.take().filter(|_| matches!(self.id, ScriptId::Job(..)) && !self.is_keeper)
        {
            self.discard_output(output);
        }
        let kept = self.is_keeper.then(|| JobFiles::decode_outcome(self.tail.bytes()));
        let outcome = kept.unwrap_or_else(|| self.outcome());
        if self.is_event_handler() {
            metrics::SCRIPT_TIME.record_time(now.since(self.started));
            self.log_end(&outcome);
            return ExecutionEnd { outcome, ..ExecutionEnd::default() };
        }
        let why = match (outcome.result, self.process.exit_status()) {
            (JobResult::Timeout, Some(_)) => "it takes too long".to_string(),
            (JobResult::Timeout, None) => "it hangs and cannot be ended".to_string(),
            (JobResult::Ok, _) => String::new(),
            _ => describe_exit(&outcome),
        };
        let parts = [summarize_output(&outcome.output), why].into_iter().filter(|text| !text.is_empty());
        let summary = parts.collect::<Vec<_>>().join(", ");
        let summary = if summary.is_empty() { describe_exit(&outcome) } else { summary };
        ExecutionEnd { outcome, summary, has_not_started: false }
    }

    fn outcome(&self) -> JobOutcome {
        let outcome = match (self.stop_reason, self.process.exit_status()) {
            (Some(StopReason::Timeout), _) => JobResult::Timeout.with_message(""),
            (Some(StopReason::Stop), _) | (None, None) => {
                JobResult::Lost.with_message("the exit status is unknown")
            }
            (None, Some(status)) => {
                let result = if status.success() { JobResult::Ok } else { JobResult::Failed };
                let fault = self.diagnosis.as_ref().and_then(|diagnosis| diagnosis.reason.clone());
                let [exit_status, signal] = [status.code(), status.signal()].map(|n| u8::try_from(n?).ok());
                JobOutcome { exit_status, signal, ..result.with_message(fault.unwrap_or_default()) }
            }
        };
        JobOutcome { output: self.tail.bytes().to_vec(), is_truncated: self.tail.is_truncated(), ..outcome }
    }

    fn log_end(&self, outcome: &JobOutcome) {
        let script = &self.script;
        let kind = self.kind;
        if self.tail.is_truncated() {
            log::warn!(
                target: "agent", "Script '{script}' generated {} bytes of output, truncated to {}",
                self.tail.total_bytes(), self.tail.bytes().len()
            );
        }
        // The logger adds a line end itself.
        let text_output = outcome.output.strip_suffix(b"\n").unwrap_or(&outcome.output);
        let has_failed = outcome.result != JobResult::Ok && self.stop_reason != Some(StopReason::Stop);
        let level = if has_failed && !text_output.is_empty() { Level::Error } else { Level::Debug };
        // Scripts usually print the reason of a failure last.
        let last = text_output.get(text_output.len().saturating_sub(MAX_LOGGED_OUTPUT)..).unwrap_or_default();
        let cut = if last.len() < text_output.len() { "…" } else { "" };
        log::log!(target: "agent", level, "Event '{kind}' script output: {cut}{}", String::from_utf8_lossy(last));
        counters::HANDLERS_FAILED.add(usize::from(has_failed));
        match self.stop_reason {
            Some(StopReason::Stop) => {
                log::warn!(target: "agent", "Script '{script}' was ended because the agent stops")
            }
            None if has_failed => {
                counters::HANDLERS_TIMED_OUT.add(usize::from(outcome.result == JobResult::Timeout));
                log::error!(target: "agent", "Error invoking script '{script}': {}", describe_exit(outcome));
            }
            // A timeout was logged when the time limit was reached.
            Some(StopReason::Timeout) | None => {}
        }
    }

    /// Reads up to about `limit` bytes of output. Returns whether there may be more.
    fn read_output(&mut self, limit: usize) -> bool {
        let Some(pipe) = &mut self.output else { return false };
        let mut chunk = [0; 8 * 1024];
        let mut taken = 0;
        while taken < limit {
            match pipe.read(&mut chunk) {
                Ok(len @ 1..) => {
                    taken += len;
                    self.tail.push(chunk.get(..len).unwrap_or_default());
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return false,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => {
                    self.output = None;
                    return false;
                }
            }
        }
        true
    }
}

fn spawn_guard(script: &ShellProcess) -> io::Result<Child> {
    let mut command = shell_command(&GUARD.into());
    command.process_group(script.pid().as_raw_nonzero().get());
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// Starts a process that reads and discards a script's output, even after the agent has exited. Otherwise the script
/// would receive SIGPIPE on its next write.
fn spawn_output_drain(output: Receiver) -> io::Result<()> {
    output.set_nonblocking(false)?;
    let mut command = shell_command(&"exec cat > /dev/null".into());
    command.stdin(OwnedFd::from(output)).process_group(0);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    spawn_named("serf-reaper", move || drop(child.wait())).map(drop)
}

/// Writes as many bytes as the pipe accepts. Returns the pipe and the remaining bytes, or `None` after all bytes have
/// been written, which closes the pipe. A broken pipe is not an error, because a script may ignore its input.
fn write_available(mut pipe: Sender, mut bytes: Vec<u8>) -> Option<(Sender, Vec<u8>)> {
    let mut written = 0;
    while written < bytes.len() {
        match pipe.write(bytes.get(written..).unwrap_or_default()) {
            Ok(len @ 1..) => written += len,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                bytes.drain(..written);
                return Some((pipe, bytes));
            }
            Ok(0) | Err(_) => return None,
        }
    }
    None
}

/// Rounds a duration to whole milliseconds for the log.
fn round_to_millis(time: Duration) -> Duration {
    Duration::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// Describes how a script ended. If the shell could not run it, the reason is included.
fn describe_exit(outcome: &JobOutcome) -> String {
    let status = match (outcome.exit_status, outcome.signal) {
        (Some(code), _) => format!("exit status {code}"),
        (_, Some(signal)) => ExitStatus::from_raw(signal.into()).to_string(),
        (None, None) => return outcome.to_string(),
    };
    if outcome.message.is_empty() { status } else { format!("{status} ({})", outcome.message) }
}
