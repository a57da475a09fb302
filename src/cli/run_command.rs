//! The `-run` flag: runs a shell command after a change, and retries it until it succeeds.
//!
//! When the command follows a file update, a marker file next to the output file records that the command is pending.
//! If this process is interrupted, the next `serf members` for the same file finds the marker and runs the command.

use super::console::{Console, Failure, LastWarning};
use super::interrupt;
use crate::model::{Lock, Moment, Problem, Text, format_duration, problem};
use crate::system::children;
use crate::system::clock::Clock;
use crate::system::shell::{
    Output, ProcessGroup, Progress, ShellProcess, TERM_GRACE, explain_shell_error, shell_command,
};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::low_level::emulate_default_handler;
use std::ffi::OsString;
use std::fs;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

/// Default timeout for the `-run` command.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a failed command runs again. It doubles with each failure, up to [`MAX_RETRY`].
const RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(60);
/// Maximum interval at which a child process is polled for its exit.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// The shell command given with `-run`, and the state of the attempts to run it.
pub(super) struct RunCommand<'a> {
    text: &'a Text,
    /// Maximum time that the command may run; zero for no limit.
    timeout: Duration,
    /// Marker file that exists while the command is pending. `None` if there is no output file.
    marker_file: Option<PathBuf>,
    /// Earliest time at which the command runs. `None` if the command is not pending.
    next_attempt: Option<Instant>,
    retry: Duration,
    /// Standard input of the command.
    input: Vec<u8>,
    running: SharedProcess,
}

impl<'a> RunCommand<'a> {
    /// Creates the command, and resets the file descriptors and signal settings that this process inherited. Call this
    /// function before starting any thread. If an earlier process left a marker file next to `file`, the command starts
    /// out as pending.
    pub(super) fn new(text: &'a Text, timeout: Duration, file: Option<&Path>) -> RunCommand<'a> {
        children::reset_inherited_files_and_signals(|_| false);
        let marker_file = file.map(|file| {
            let mut name = OsString::from(".");
            name.push(file.file_name().unwrap_or_default());
            name.push(".serf-run");
            file.with_file_name(name)
        });
        RunCommand {
            text,
            timeout,
            next_attempt: marker_file.as_deref().is_some_and(Path::exists).then(Instant::now),
            marker_file,
            retry: RETRY,
            input: Vec::new(),
            running: SharedProcess { process: Arc::default(), clock: Clock::start() },
        }
    }

    /// Installs a handler for SIGINT and SIGTERM that terminates the running command, and then this process. In
    /// `-watch` mode (`watches`), SIGINT is the normal way to stop, so it results in exit status 0.
    pub(super) fn terminate_on_signal(&self, watches: bool) -> io::Result<()> {
        let running = self.running.clone();
        interrupt::call_on_signal(&[SIGINT, SIGTERM], move |signal| {
            // While this lock is held, no other thread can start or reap a process.
            let mut locked = running.process.lock();
            if let Some(process) = &mut *locked {
                process.terminate(running.clock.now(), TERM_GRACE);
                wait_for_exit(|| process.poll(running.clock.now(), Output::Closed));
            }
            if signal == SIGINT && watches {
                std::process::exit(0);
            }
            let _ = emulate_default_handler(signal);
            std::process::exit(1);
        })
    }

    /// Marks the command as pending, also in the marker file, and replaces its standard input. Call this function
    /// before writing the output file. If this process crashes right after that write, the next process finds the
    /// marker and still runs the command.
    pub(super) fn mark_pending(&mut self, input: Vec<u8>) {
        self.input = input;
        self.next_attempt = Some(Instant::now());
        self.retry = RETRY;
        self.write_marker_file();
    }

    /// Returns the delay until the next attempt, or `None` if the command is not pending.
    pub(super) fn time_until_next_attempt(&self) -> Option<Duration> {
        self.next_attempt.map(|time| time.saturating_duration_since(Instant::now()))
    }

    /// Runs the command if it is pending and the backoff after the last failure is over. Returns false if the command
    /// is still pending.
    pub(super) fn run_if_pending(&mut self) -> Result<bool, Failure> {
        let Some(next_attempt) = self.next_attempt else { return Ok(true) };
        if Instant::now() < next_attempt {
            return Ok(false);
        }
        if let Err(why) = self.running.run_to_completion(self.text, &self.input, self.timeout) {
            self.next_attempt = Some(Instant::now() + self.retry);
            self.retry = (self.retry * 2).min(MAX_RETRY);
            // Write the marker file again, because another process may have removed it.
            self.write_marker_file();
            return Err(Failure::with_context(&format!("Error running '{}'", self.text), why));
        }
        self.next_attempt = None;
        let _ = self.marker_file.as_ref().map(fs::remove_file);
        Ok(true)
    }

    /// Like [`RunCommand::run_if_pending`], but prints a failure instead of returning it.
    pub(super) fn run_and_warn(&mut self, warning: &mut LastWarning, console: &mut Console<'_>) {
        match self.run_if_pending() {
            Ok(true) => warning.clear(),
            Ok(false) => {}
            Err(why) => warning.print_failure(why, console),
        }
    }

    fn write_marker_file(&self) {
        if let Some(marker_file) = &self.marker_file
            && let Err(why) = fs::write(marker_file, "")
        {
            log::debug!(target: "agent", "{} cannot be written: {why}", marker_file.display());
        }
    }
}

/// The process of the command, shared with the thread that handles signals.
#[derive(Clone)]
struct SharedProcess {
    process: Arc<Lock<Option<ShellProcess>>>,
    clock: Clock,
}

impl SharedProcess {
    /// Runs a shell command and waits for its exit. Terminates the command after the timeout.
    fn run_to_completion(&self, text: &Text, input: &[u8], timeout: Duration) -> Result<(), Problem> {
        {
            let mut process = self.process.lock();
            if process.as_mut().is_some_and(|previous| !previous.try_reap()) {
                return Err("the previous run has not ended and cannot be stopped".into());
            }
            let deadline = if timeout.is_zero() { Moment::NEVER } else { self.clock.now() + timeout };
            // On a terminal, the command stays in the foreground process group, so that it can ask for a password.
            let group = if io::stdin().is_terminal() { ProcessGroup::Inherited } else { ProcessGroup::Own };
            let stdin = feed_input(input).map_err(Problem::new)?;
            let spawned = ShellProcess::spawn(shell_command(text).stdin(stdin), group, deadline);
            *process = Some(spawned.map_err(explain_shell_error).map_err(Problem::new)?);
        }
        let poll = || {
            self.process
                .lock()
                .as_mut()
                .map_or(Progress::Ended, |process| process.poll(self.clock.now(), Output::Closed))
        };
        let has_timed_out = wait_for_exit(poll);
        match self.process.lock().as_ref().and_then(ShellProcess::exit_status) {
            _ if has_timed_out => Err(problem!("still running after {}; ended it", format_duration(timeout))),
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(Problem::new(status)),
            None => Err("the process no longer exists".into()),
        }
    }
}

/// Returns a standard input for the command that yields `input`. A separate thread writes the data, because the write
/// would block if the command never reads it.
fn feed_input(input: &[u8]) -> io::Result<Stdio> {
    if input.is_empty() {
        return Ok(Stdio::null());
    }
    let (reader, mut writer) = io::pipe()?;
    let input = input.to_vec();
    thread::Builder::new().name("serf-input".into()).spawn(move || writer.write_all(&input))?;
    Ok(reader.into())
}

/// Polls a process until it has exited or cannot be killed. Returns whether the process timed out.
fn wait_for_exit(mut poll: impl FnMut() -> Progress) -> bool {
    let mut pause = Duration::from_millis(1);
    let mut has_timed_out = false;
    loop {
        match poll() {
            Progress::Ended | Progress::Hanging => return has_timed_out,
            progress => has_timed_out |= progress == Progress::TimedOut,
        }
        sleep(pause);
        pause = (pause * 2).min(MAX_PAUSE);
    }
}
