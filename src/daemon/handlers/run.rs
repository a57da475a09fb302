//! A single run of a script, with its process, pipes and deadlines. No function blocks. The thread calls
//! [`ScriptRun::poll`] when a pipe, a signal or a deadline may be ready.
//!
//! A run ends when the child process ends, not when its output ends, because a background process of the script may
//! keep the output open indefinitely. The remaining output is read, then the pipe is closed. A background process
//! that continues to write receives SIGPIPE, so it should redirect its output.
//!
//! A script starts with an empty signal mask, default signal dispositions and none of the agent's open files
//! (`system/children.rs`). Only two real-time signals that glibc uses internally are ignored, as in all processes that
//! glibc starts. A script does not run in the foreground process group of the terminal, so Ctrl-C reaches only the
//! agent.

use super::exit_code;
use super::job::{JobSlot, ResultSlot};
use super::orphans::is_group_running;
use super::output::{OutputTail, summarize_output};
use super::response::ResponseSlot;
use crate::model::{Event, JobOutcome, JobResult, MAX_JOB_OUTPUT, Member, Moment, Text, format_duration};
use crate::node::scripts::{CheckState, Launch, RunResult, ScriptId};
use crate::system::children::SERVICE_MANAGER_VARIABLES;
use crate::system::shell::{Progress, ShellProcess, shell_command};
use crate::telemetry::{counters, metrics};
use log::Level;
use mio::unix::pipe::{Receiver, Sender};
use mio::{Interest, Registry, Token};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

/// Run time above which an event handler is logged as slow, once per run (`warnSlow` in HashiCorp's Serf).
pub(crate) const SLOW_SCRIPT_THRESHOLD: Duration = Duration::from_secs(1);

/// Maximum number of output bytes to read per call of [`ScriptRun::poll`], so that a script with endless output does
/// not delay other scripts.
const MAX_OUTPUT_PER_POLL: usize = 64 * 1024;

/// Maximum number of output bytes to read after the child has ended. The limit is needed because a background process
/// could write forever. It is enough to drain a full pipe: 64 KiB, or 1 MiB on systems with 64 KiB pages.
const MAX_FINAL_OUTPUT: usize = 1024 * 1024;

/// Maximum number of output bytes in a log line.
const MAX_LOGGED_OUTPUT: usize = 2 * 1024;

/// Value of `SERF_EVENT` for health checks and the scripts of elections.
const CHECK: &str = "check";

/// Values that [`ScriptRun::start`] needs in addition to the [`Launch`] of the script.
pub(crate) struct RunContext<'a> {
    pub(crate) registry: &'a Registry,
    /// Token of the pipes.
    pub(crate) token: Token,
    pub(crate) me: &'a Member,
    /// Number of output bytes to keep.
    pub(crate) output_limit: usize,
    pub(crate) now: Moment,
}

/// Running script.
#[derive(Debug)]
pub(crate) struct ScriptRun {
    pub(super) id: ScriptId,
    script: Text,
    kind: &'static str,
    /// Permission to respond to a query. `None` if the script cannot respond, or can no longer do so.
    response_slot: Option<ResponseSlot>,
    /// Receiver of the outcome if the run belongs to a job of `serf run`.
    job_slot: Option<JobSlot>,
    pub(super) process: ShellProcess,
    stdin: Option<(Sender, Vec<u8>)>,
    /// Pipe for both standard output and standard error. Sharing one pipe keeps their lines in order. `None` after end
    /// of file.
    output: Option<Receiver>,
    tail: OutputTail,
    started: Moment,
    slow_at: Moment,
    stop_reason: Option<StopReason>,
}

/// Reason why the agent has ended a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopReason {
    /// The script has run for too long.
    Timeout,
    Stop,
}

/// Result of [`ScriptRun::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunProgress {
    /// There is more to do immediately.
    Busy,
    /// There is nothing to do until the next event or deadline.
    Waiting,
    /// The run has ended and its process has been reaped. The exception is a check or election script whose process
    /// survives SIGKILL (see [`ScriptRun::is_hanging`]).
    Finished,
}

impl ScriptRun {
    /// Starts a script. If an error is returned, no process is running.
    pub(super) fn start(launch: Launch<ResultSlot>, context: &RunContext<'_>) -> io::Result<ScriptRun> {
        let Launch { id, command: script, deadline, event, response_slot } = launch;
        let event = event.as_deref();
        let (response_slot, job_slot, output_limit) = match response_slot {
            Some(ResultSlot::Query(slot)) => (Some(slot), None, context.output_limit),
            Some(ResultSlot::Job(slot)) => (None, Some(slot), MAX_JOB_OUTPUT),
            None => (None, None, context.output_limit),
        };
        let (child_stdin, stdin) = io::pipe()?;
        let (output, child_output) = io::pipe()?;
        let stdin = Sender::from(OwnedFd::from(stdin));
        let mut output = Receiver::from(OwnedFd::from(output));
        stdin.set_nonblocking(true)?;
        output.set_nonblocking(true)?;
        context.registry.register(&mut output, context.token, Interest::READABLE)?;
        // The input usually fits into the pipe, and is then written completely before the script starts.
        let mut stdin = write_available(stdin, event.map(script_input).unwrap_or_default());
        if let Some((pipe, _)) = &mut stdin {
            context.registry.register(pipe, context.token, Interest::WRITABLE)?;
        }
        let variables = script_environment(context.me, event);
        let mut command = shell_command(&script);
        for name in SERVICE_MANAGER_VARIABLES {
            command.env_remove(name);
        }
        command.envs(variables.iter().map(|(name, value)| (name, value.as_os_str())));
        command.stdin(child_stdin).stdout(child_output.try_clone()?).stderr(child_output);
        let process = ShellProcess::spawn(&mut command, true, deadline)?;
        if event.is_some() {
            counters::HANDLERS_RUN.inc();
        }
        Ok(ScriptRun {
            id,
            script,
            kind: event.map_or(CHECK, Event::kind),
            response_slot,
            job_slot,
            process,
            stdin,
            output: Some(output),
            tail: OutputTail::with_limit(output_limit),
            started: context.now,
            slow_at: if event.is_some() { context.now + SLOW_SCRIPT_THRESHOLD } else { Moment::NEVER },
            stop_reason: None,
        })
    }

    /// Returns the time at which [`ScriptRun::poll`] has to be called even if no event occurs.
    pub(crate) fn deadline(&self) -> Moment {
        self.process.deadline().min(self.slow_at)
    }

    /// Transfers input and output, checks whether the script has ended, and handles expired deadlines. `children` is
    /// true if any child process of the agent has ended since the last call.
    pub(crate) fn poll(&mut self, now: Moment, children: bool) -> RunProgress {
        let more = self.read_output(MAX_OUTPUT_PER_POLL);
        self.write_input();
        if now >= self.slow_at {
            self.slow_at = Moment::NEVER;
            let limit = format_duration(SLOW_SCRIPT_THRESHOLD);
            log::warn!(target: "agent", "Script '{}' slow, execution exceeding {limit}", self.script);
        }
        if children || self.output.is_none() || now >= self.process.deadline() {
            match self.process.poll(now, self.output.is_some()) {
                Progress::Ended => {
                    self.finish(now);
                    return RunProgress::Finished;
                }
                Progress::Hanging if !self.is_event_handler() => return RunProgress::Finished,
                Progress::TimedOut => self.handle_timeout(now),
                Progress::Running | Progress::Hanging => {}
            }
        }
        if more { RunProgress::Busy } else { RunProgress::Waiting }
    }

    fn handle_timeout(&mut self, now: Moment) {
        // A script that has timed out can no longer respond. Dropping its slot releases the responses of later scripts,
        // which were held back for it.
        (self.stop_reason, self.response_slot) = (Some(StopReason::Timeout), None);
        if self.is_event_handler() {
            counters::HANDLERS_TIMED_OUT.inc();
            let ran = format_duration(round_to_millis(now.since(self.started)));
            log::error!(target: "agent", "Error invoking script '{}': still running after {ran}; ending it", self.script);
        }
    }

    /// Begins to end the script and its process group: sends SIGTERM now, and schedules SIGKILL after `grace`.
    pub(crate) fn interrupt(&mut self, now: Moment, grace: Duration) {
        if self.process.terminate(now, grace) {
            (self.stop_reason, self.response_slot) = (Some(StopReason::Stop), None);
        }
    }

    pub(super) fn is_event_handler(&self) -> bool {
        matches!(self.id, ScriptId::Handler(_))
    }

    /// Returns whether `launch` would start the same script again.
    pub(super) fn is_same_script<S>(&self, launch: &Launch<S>) -> bool {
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

    /// Lets the script keep running after the agent exits. If that is not possible, returns the run to be ended.
    ///
    /// A script cannot be detached if it has a time limit, which only the agent can enforce, or if it has not received
    /// all of its input. Nor can it be detached if the agent is process 1, because then all processes end with the
    /// agent.
    pub(crate) fn detach(self) -> Option<ScriptRun> {
        let is_free = self.process.has_no_time_limit() && self.stdin.is_none();
        if !is_free || std::process::id() == 1 {
            return Some(self);
        }
        log::info!(target: "agent", "Script '{}' still runs and goes on without the agent", self.script);
        if let Some(output) = self.output
            && let Err(e) = spawn_output_drain(output)
        {
            log::warn!(target: "agent", "Script '{}' may end when it next prints something: {e}", self.script);
        }
        None
    }

    /// Reads the remaining output of a script that has ended, and reports the result of an event handler.
    fn finish(&mut self, now: Moment) {
        self.read_output(MAX_FINAL_OUTPUT);
        if let Some(slot) = self.job_slot.take() {
            slot.set_outcome(self.job_outcome());
        }
        if self.is_event_handler() {
            metrics::SCRIPT_TIME.record_time(now.since(self.started));
            self.log_result_and_respond(match self.process.exit_status() {
                Some(status) if status.success() => Ok(()),
                Some(status) => Err(self.describe_exit(status)),
                None => Err("its exit status is unknown".to_string()),
            });
        }
    }

    fn job_outcome(&self) -> JobOutcome {
        let outcome = match (self.stop_reason, self.process.exit_status()) {
            (Some(StopReason::Timeout), _) => JobResult::Timeout.with_message(""),
            (Some(StopReason::Stop), _) | (None, None) => {
                JobResult::Lost.with_message("the exit status is unknown")
            }
            (None, Some(status)) => {
                let result = if status.success() { JobResult::Ok } else { JobResult::Failed };
                let fault = status
                    .code()
                    .and_then(|code| exit_code::explain_exit_code(&self.script.to_lossy(), code));
                let [exit_status, signal] = [status.code(), status.signal()].map(|n| u8::try_from(n?).ok());
                JobOutcome { exit_status, signal, ..result.with_message(fault.unwrap_or_default()) }
            }
        };
        JobOutcome { output: self.tail.bytes().to_vec(), is_truncated: self.tail.is_truncated(), ..outcome }
    }

    /// Returns the result of a check or an election script. Returns `None` if the script is an event handler or was
    /// interrupted.
    pub(crate) fn result(&self) -> Option<RunResult> {
        let (state, why) = match (self.stop_reason, self.process.exit_status()) {
            _ if self.is_event_handler() => return None,
            (Some(StopReason::Stop), _) | (None, None) => return None,
            (Some(StopReason::Timeout), Some(_)) => (CheckState::Critical, "it takes too long".to_string()),
            (Some(StopReason::Timeout), None) => {
                (CheckState::Critical, "it hangs and cannot be ended".to_string())
            }
            (None, Some(status)) => match status.code() {
                Some(0) => (CheckState::Passing, String::new()),
                Some(1) => (CheckState::Warning, self.describe_exit(status)),
                _ => (CheckState::Critical, self.describe_exit(status)),
            },
        };
        let text_output = [summarize_output(self.tail.bytes()), why];
        let mut text_output =
            text_output.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(", ");
        if text_output.is_empty() {
            text_output = self.process.exit_status().map(describe_exit_status).unwrap_or_default();
        }
        Some(RunResult { state, output: text_output })
    }

    fn log_result_and_respond(&mut self, result: Result<(), String>) {
        (self.output, self.stdin) = (None, None);
        let (script, kind) = (&self.script, self.kind);
        if self.tail.is_truncated() {
            log::warn!(
                target: "agent", "Script '{script}' generated {} bytes of output, truncated to {}",
                self.tail.total_bytes(), self.tail.bytes().len()
            );
        }
        // The logger adds a line end itself.
        let text_output = self.tail.bytes().strip_suffix(b"\n").unwrap_or(self.tail.bytes());
        let is_wanted =
            result.is_err() && self.stop_reason != Some(StopReason::Stop) && !text_output.is_empty();
        let level = if is_wanted { Level::Error } else { Level::Debug };
        // Scripts usually print the reason of a failure last.
        let last = text_output.get(text_output.len().saturating_sub(MAX_LOGGED_OUTPUT)..).unwrap_or_default();
        let cut = if last.len() < text_output.len() { "…" } else { "" };
        log::log!(target: "agent", level, "Event '{kind}' script output: {cut}{}", String::from_utf8_lossy(last));
        match (self.stop_reason, result) {
            (Some(StopReason::Stop), _) => {
                log::warn!(target: "agent", "Script '{script}' was ended because the agent stops");
            }
            // The error was logged when the time limit was reached.
            (Some(StopReason::Timeout), _) => counters::HANDLERS_FAILED.inc(),
            (None, Err(why)) => {
                counters::HANDLERS_FAILED.inc();
                log::error!(target: "agent", "Error invoking script '{script}': {why}");
            }
            (None, Ok(())) => {
                if let Some(slot) = self.response_slot.take()
                    && self.tail.total_bytes() > 0
                {
                    slot.respond(self.tail.bytes());
                }
            }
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

    fn write_input(&mut self) {
        if let Some((pipe, bytes)) = self.stdin.take() {
            self.stdin = write_available(pipe, bytes);
        }
    }

    /// Describes how the script ended. If the shell could not run it, the reason is included.
    fn describe_exit(&self, status: ExitStatus) -> String {
        let fault =
            status.code().and_then(|code| exit_code::explain_exit_code(&self.script.to_string(), code));
        describe_exit_status(status) + &fault.map(|fault| format!(" ({fault})")).unwrap_or_default()
    }
}

/// Starts a process that reads and discards a script's output after the agent has exited. Otherwise the script would
/// receive SIGPIPE on its next write.
fn spawn_output_drain(output: Receiver) -> io::Result<()> {
    output.set_nonblocking(false)?;
    let mut command = shell_command(&"exec cat > /dev/null".into());
    command.stdin(OwnedFd::from(output)).process_group(0);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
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

fn describe_exit_status(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exit status {code}"),
        None => status.to_string(),
    }
}

// ---- Environment and input of a script, in the format of HashiCorp's Serf ----

/// Returns the environment variables that a script gets in addition to the agent's own. A name can occur more than
/// once: for example, the tags `a-b` and `a.b` both become `SERF_TAG_A_B`. The last value wins.
fn script_environment(me: &Member, event: Option<&Event>) -> Vec<(String, Text)> {
    let tags = me.meta.tags();
    let role = tags.value("role").cloned().unwrap_or_default();
    let mut variables = vec![
        ("SERF_EVENT".to_string(), event.map_or(CHECK, Event::kind).into()),
        ("SERF_SELF_NAME".to_string(), Text::from(&me.name)),
        ("SERF_SELF_ROLE".to_string(), role),
    ];
    variables.extend(tags.0.into_iter().map(|(name, value)| (tag_variable_name(&name), value)));
    match event {
        None | Some(Event::Members(_)) => {}
        Some(Event::User(event)) => {
            variables.push(("SERF_USER_EVENT".to_string(), event.name.clone()));
            variables.push(("SERF_USER_LTIME".to_string(), event.ltime.to_string().into()));
        }
        Some(Event::Query(query)) => {
            variables.push(("SERF_QUERY_NAME".to_string(), query.name.clone()));
            variables.push(("SERF_QUERY_LTIME".to_string(), query.key.ltime.to_string().into()));
        }
    }
    // An environment variable cannot contain a NUL. Tags with a NUL are left out, so that the script can still run.
    variables.retain(|(_, value)| !has_nul(value));
    variables
}

/// Returns whether the event's name can be passed in an environment variable, which cannot contain a NUL byte.
pub(crate) fn is_name_valid_in_env(event: &Event) -> bool {
    match event {
        Event::Members(_) => true,
        Event::User(event) => !has_nul(&event.name),
        Event::Query(query) => !has_nul(&query.name),
    }
}

fn has_nul(text: &Text) -> bool {
    text.as_bytes().contains(&0)
}

/// Returns the environment variable for a tag: `SERF_TAG_` and the name in upper case. Characters other than `A-Z`,
/// `0-9` and `_` are replaced by `_`.
///
/// Like HashiCorp's Serf, this converts one character at a time, so `ß` becomes `_` rather than `SS`. The only
/// non-ASCII characters that become ASCII letters are the dotless i (`ı`) and the long s (`ſ`).
fn tag_variable_name(tag: &Text) -> String {
    let shown = tag.to_lossy();
    let sanitised = shown.chars().map(|c| match c.to_ascii_uppercase() {
        upper @ ('A'..='Z' | '0'..='9' | '_') => upper,
        'ı' => 'I',
        'ſ' => 'S',
        _ => '_',
    });
    "SERF_TAG_".chars().chain(sanitised).collect()
}

/// Returns the script's standard input: one line per member for a member event, and otherwise the payload with a final
/// newline. An empty payload gets no newline.
fn script_input(event: &Event) -> Vec<u8> {
    match event {
        Event::Members(events) => events.members.iter().flat_map(format_member_line).collect(),
        Event::User(event) => with_line_end(&event.payload),
        Event::Query(query) => with_line_end(&query.payload),
    }
}

/// Returns a line in the format `name⇥address⇥role⇥tags`. The tags have the format `k=v,k=v` and are ordered by name,
/// whereas their order in HashiCorp's Serf is random. Commas and `=` in tags are not escaped.
fn format_member_line(member: &Member) -> Vec<u8> {
    let tags = member.meta.tags();
    // As in HashiCorp's Serf, an IPv4-mapped IPv6 address is written as an IPv4 address.
    let address = member.addr.ip().to_canonical().to_string().into_bytes();
    let role = escape_field(tags.value("role").map_or(&[], Text::as_bytes));
    let fields = [escape_field(member.name.as_bytes()), address, role, escape_field(&tags.to_bytes())];
    [&*fields.join(&b'\t'), b"\n"].concat()
}

/// Writes tabs and line ends as `\t` and `\n`, because they separate fields and lines. Other characters are not
/// escaped, not even backslashes.
fn escape_field(text: &[u8]) -> Vec<u8> {
    let escaped = text.iter().flat_map(|byte| match byte {
        b'\t' => &b"\\t"[..],
        b'\n' => b"\\n",
        other => std::slice::from_ref(other),
    });
    escaped.copied().collect()
}

/// Appends a newline if the payload lacks one, because the shell's `read` command usually ignores an unterminated line.
fn with_line_end(payload: &[u8]) -> Vec<u8> {
    let mut bytes = payload.to_vec();
    if bytes.last().is_some_and(|last| *last != b'\n') {
        bytes.push(b'\n');
    }
    bytes
}

#[cfg(test)]
mod tests;
