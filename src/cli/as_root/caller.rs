//! The calling side of `serf as-root`. It sends the request, copies the standard streams, and exits with the status of
//! the program.

use super::input::{CHUNK_BYTES, check_input, start_input_copy};
use super::listener::MAX_PARALLEL_CALLS;
use super::processes::read_ancestor_environments;
use super::protocol::{Ending, Outputs, Reply, Request, SOCKET};
use super::runner::{other_user_error, spawn_runner};
use super::signals::{StopSignals, block_signals_in_thread};
use crate::cli::console::Failure;
use crate::daemon::{EVENT_VARIABLE, is_script_variable, is_unprotected_handler};
use crate::model::{Context, Problem, Text, problem};
use crate::system::accounts::Accounts;
use crate::system::thread::spawn_named;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{ioctl_fionread, retry_on_intr};
use rustix::process::geteuid;
use signal_hook::consts::{SIGINT, SIGKILL, SIGTERM};
use signal_hook::low_level::emulate_default_handler;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Maximum time to wait for the socket of `serf as-root` if it is missing or busy. The agent kills an election script
/// that runs too long. This value is below the default limit for such scripts, so that the error still gets logged.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Offset of the exit status of a process that was killed by a signal. Shells report 128 plus the signal number.
const SIGNAL_STATUS_BASE: u8 = 128;

/// Exit status if the program cannot be started. Shells use the same status. If an event handler exits with it,
/// `serf status` reports a problem.
const NOT_STARTED_STATUS: u8 = 126;

/// Runs the program with this name as root. The name is validated only by the runner process, so that an invalid name
/// is logged too.
pub(super) fn call(name: &Text) -> Result<(), Failure> {
    check_input().map_err(|why| {
        problem!(
            "'{name}' has not run. Error reading standard input: {why}. If it needs none, add '< /dev/null'."
        )
    })?;
    let signals = StopSignals::catch().context("Error handling signals")?;
    let StartedCall { socket, pipes } = start_call(name, &signals).map_err(|why| {
        signals.die_if_arrived();
        Failure::MessageWithStatus(why.to_string(), NOT_STARTED_STATUS)
    })?;
    let Outcome { ending, input_error, output_error } = copy_streams_until_exit(&socket, pipes, signals)
        .map_err(|why| problem!("'{name}' has started, but its result is unknown: {why}"))?;
    if let Some(why) = input_error {
        return Err(problem!("'{name}' has been ended. Error reading standard input: {why}").into());
    }
    match ending {
        Ending::Exited { status: 0 } => output_error.map_or(Ok(()), |error| Err(error.into())),
        Ending::Exited { status } => Err(Failure::Status(status)),
        Ending::Killed { signal } => {
            // The program was killed by a signal. For SIGINT, SIGKILL and SIGTERM, kill this process with the same
            // signal, so that the agent reports the real cause. Other signals could cause a core dump, so exit with 128
            // + signal instead.
            if [SIGINT, SIGKILL, SIGTERM].contains(&signal.into()) {
                let _ = emulate_default_handler(signal.into());
            }
            Err(Failure::Status(SIGNAL_STATUS_BASE.saturating_add(signal)))
        }
    }
}

struct StartedCall {
    socket: UnixStream,
    pipes: Vec<OwnedFd>,
}

enum StartError {
    /// The request was never read, so the program has not started and it is safe to retry.
    Unread(Problem),
    Final(Problem),
}

/// Starts the program, retrying for a short time if the socket is missing or busy. The retry happens here because the
/// agent does not rerun a failed script.
fn start_call(name: &Text, signals: &StopSignals) -> Result<StartedCall, Problem> {
    let deadline = Instant::now() + SOCKET_TIMEOUT;
    loop {
        let socket =
            if geteuid().is_root() { start_own_runner().map_err(StartError::Final) } else { connect() };
        match socket.and_then(|socket| request_start(socket, name, signals)) {
            Ok(call) => return Ok(call),
            Err(StartError::Unread(_)) if Instant::now() < deadline && !signals.have_arrived() => {
                std::thread::sleep(RETRY_INTERVAL)
            }
            Err(StartError::Unread(why) | StartError::Final(why)) => return Err(why),
        }
    }
}

/// Starts the runner (`serf as-root -serve`) as a child process, for a caller that is already root. A separate process
/// is needed to terminate the program if the caller is killed.
fn start_own_runner() -> Result<UnixStream, Problem> {
    let own_program = std::env::current_exe().context("Error finding this program in /proc")?;
    let start = || {
        let (socket, connection) = UnixStream::pair()?;
        spawn_runner(&own_program, connection, Stdio::null()).map(|runner| (socket, runner))
    };
    let (socket, mut runner) = start().context("Error starting a process for the call")?;
    // If the thread cannot start, the runner stays a zombie until this process exits, which is harmless.
    let _ = spawn_named("serf-reaper", move || {
        block_signals_in_thread();
        drop(runner.wait());
    });
    Ok(socket)
}

fn connect() -> Result<UnixStream, StartError> {
    UnixStream::connect(SOCKET).map_err(|why| match why.kind() {
        io::ErrorKind::PermissionDenied => StartError::Final(other_user_error()),
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
            StartError::Unread(explain_missing_listener())
        }
        _ => StartError::Final(problem!("Error connecting to {SOCKET}: {why}")),
    })
}

fn explain_missing_listener() -> Problem {
    if Path::new("/run/systemd/system").exists() {
        return problem!(
            "serf-root.socket is stopped, so nothing listens at {SOCKET}. Run 'sudo systemctl restart serf-root.socket'."
        );
    }
    problem!(
        "Nothing listens at {SOCKET}. Restart the service 'serf'. If you have written that service yourself, let it \
         start 'serf as-root -listen -user={0}' as root before the agent ('serf help root').",
        Accounts::read().user_name(geteuid().as_raw())
    )
}

/// Sends the request, and waits for the start of the program.
fn request_start(socket: UnixStream, name: &Text, signals: &StopSignals) -> Result<StartedCall, StartError> {
    signals.forward_to(&socket).map_err(|why| StartError::Final(problem!("'{name}' has not run: {why}")))?;
    let request = Request { name: name.clone(), outputs: compare_outputs(), variables: collect_variables() };
    let mut pipes = Vec::new();
    let reply = match request.send(&socket) {
        Err(why) if !is_closed_unread(&why) => {
            return Err(StartError::Final(problem!("Error sending the name and the variables: {why}")));
        }
        sent => sent.and_then(|()| Reply::receive(&socket, &mut pipes)),
    };
    match reply {
        Ok(Reply::Started) => Ok(StartedCall { socket, pipes }),
        Ok(Reply::Refused(why)) => Err(StartError::Final(why)),
        Err(why) if is_closed_unread(&why) => Err(StartError::Unread(problem!(
            "'{name}' has not run. Either the socket {SOCKET} is being stopped, or {MAX_PARALLEL_CALLS} calls are \
             already running, or 'serf as-root -serve' cannot start. The system log has the reason."
        ))),
        Ok(Reply::Ended(_)) | Err(_) => Err(StartError::Final(problem!(
            "The call of '{name}' was closed without a reply. The system log shows whether it has started."
        ))),
    }
}

/// Returns the environment variables to send with the request: those that the agent sets for its scripts.
///
/// The root process refuses calls from the event handlers of an insecure (for example, unencrypted) agent. It
/// recognises a handler by the variable `SERF_EVENT`, which a wrapper such as `env -i` would remove. To keep the check
/// working, this function restores the variable from the handler's own process, an ancestor of this one.
fn collect_variables() -> Vec<(Text, Text)> {
    let to_text = |text: OsString| Text::from(text.into_encoded_bytes());
    let variables = std::env::vars_os().filter(|(name, _)| is_script_variable(name.as_encoded_bytes()));
    let mut variables: Vec<_> = variables.map(|(name, value)| (to_text(name), to_text(value))).collect();
    let is_event = |(name, _): &(Text, Text)| *name == EVENT_VARIABLE;
    if !geteuid().is_root()
        && !variables.iter().any(is_event)
        && let Some(script) = read_ancestor_environments().find(|found| found.iter().any(is_event))
        && is_unprotected_handler(&script)
    {
        variables.extend(script.into_iter().find(is_event));
    }
    variables
}

/// Returns whether the error means that the peer closed the connection before reading all data. If the peer had read
/// everything, the error would be `UnexpectedEof` instead.
fn is_closed_unread(error: &io::Error) -> bool {
    [io::ErrorKind::BrokenPipe, io::ErrorKind::ConnectionReset].contains(&error.kind())
}

fn compare_outputs() -> Outputs {
    let identify = |stream: BorrowedFd<'_>| rustix::fs::fstat(stream).ok().map(|it| (it.st_dev, it.st_ino));
    if identify(io::stdout().as_fd()) == identify(io::stderr().as_fd()) {
        Outputs::Shared
    } else {
        Outputs::Separate
    }
}

/// Result of a program that has started.
struct Outcome {
    ending: Ending,
    /// Error from reading standard input. If set, the program received incomplete input.
    input_error: Option<Problem>,
    /// Error from copying the program's output. If set, some of the output was lost.
    output_error: Option<io::Error>,
}

/// Copies the streams of a running program until it has ended.
fn copy_streams_until_exit(
    socket: &UnixStream,
    pipes: Vec<OwnedFd>,
    signals: StopSignals,
) -> io::Result<Outcome> {
    let mut pipes = pipes.into_iter().map(File::from);
    let (Some(input), Some(output)) = (pipes.next(), pipes.next()) else {
        return Err(io::Error::other("this process has too many open files"));
    };
    let mut outputs = vec![OutputCopy::new(output, io::stdout().as_fd())?];
    if let Some(pipe) = pipes.next() {
        outputs.push(OutputCopy::new(pipe, io::stderr().as_fd())?);
    }
    let input_error = start_input_copy(input, socket.try_clone()?, signals)?;
    copy_outputs(socket, &mut outputs)?;
    let output_error = outputs.into_iter().find_map(|output| output.error);
    match Reply::receive(socket, &mut Vec::new()) {
        Ok(Reply::Ended(ending)) => {
            Ok(Outcome { ending, input_error: input_error.get().map(|why| problem!("{why}")), output_error })
        }
        Ok(Reply::Refused(_) | Reply::Started) | Err(_) => Err(io::Error::other("the connection was closed")),
    }
}

/// State for forwarding one of the program's output pipes to standard output or standard error.
struct OutputCopy {
    /// Pipe from the program. Closed (`None`) at end of file or after an error, so that any further write by the
    /// program fails.
    pipe: Option<File>,
    target: File,
    error: Option<io::Error>,
}

impl OutputCopy {
    fn new(pipe: File, target: BorrowedFd<'_>) -> io::Result<OutputCopy> {
        Ok(OutputCopy { pipe: Some(pipe), target: target.try_clone_to_owned()?.into(), error: None })
    }

    /// Copies the data that is currently buffered in the pipe, without waiting for more.
    fn copy_available(&mut self) {
        let Some(pipe) = &self.pipe else { return };
        let mut remaining = ioctl_fionread(pipe).unwrap_or_default();
        while remaining > 0 {
            match copy_chunk(pipe, &self.target) {
                Ok(length @ 1..) => remaining = remaining.saturating_sub(length as u64),
                result => {
                    self.error = result.err();
                    self.pipe = None;
                    return;
                }
            }
        }
    }
}

/// Copies the program's output until the runner reports the result on `socket`. Does not wait for the pipes to close,
/// because the program may have started a daemon that keeps them open.
fn copy_outputs(socket: &UnixStream, outputs: &mut [OutputCopy]) -> io::Result<()> {
    loop {
        let pipes = outputs.iter().filter_map(|output| output.pipe.as_ref());
        let mut polled: Vec<_> = pipes.map(|pipe| PollFd::new(pipe, PollFlags::IN)).collect();
        polled.push(PollFd::new(socket, PollFlags::IN));
        retry_on_intr(|| poll(&mut polled, None))?;
        let mut events: Vec<PollFlags> = polled.iter().map(PollFd::revents).collect();
        let has_replied = events.pop().is_some_and(|events| !events.is_empty());
        for (output, events) in outputs.iter_mut().filter(|output| output.pipe.is_some()).zip(events) {
            output.copy_available();
            if events.contains(PollFlags::HUP) {
                output.pipe = None;
            }
        }
        if has_replied {
            return Ok(());
        }
    }
}

/// Reads once from `source`, and writes the data to `target`. Returns the number of bytes copied.
fn copy_chunk(mut source: &File, mut target: &File) -> io::Result<usize> {
    let mut chunk = [0; CHUNK_BYTES];
    let length = source.read(&mut chunk)?;
    target.write_all(&chunk[..length])?;
    Ok(length)
}
