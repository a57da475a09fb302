//! The runner: the process that runs as root and handles one call of `serf as-root`.

use super::program::{ProgramName, find_trusted_program};
use super::protocol::{Ending, Outputs, Reply, Request, SOCKET};
use super::supervision::{CallerState, Deputy, STOP_SIGNALS, catch_signals, read_caller_state, supervise};
use crate::daemon::{is_unprotected_handler, remove_untrusted_tags};
use crate::model::{Context, Problem, problem};
use crate::system::accounts::Accounts;
use crate::system::children::reset_inherited_files_and_signals;
use crate::system::shell::SHELL;
use crate::system::socket_owner::unix_peer;
use rustix::fs::Mode;
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const ROOT: u32 = 0;
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Priority of the lines for syslog: the facility `authpriv`, as for sudo, and the level `notice`.
const SYSLOG_PRIORITY: u8 = 10 * 8 + 5;
/// Maximum time that a write to syslog may block, in case the daemon has stopped reading.
const SYSLOG_TIMEOUT: Duration = Duration::from_millis(200);

/// Starts a runner for a connection.
pub(super) fn spawn_runner(own_program: &Path, connection: UnixStream, log: Stdio) -> io::Result<Child> {
    let mut command = Command::new(own_program);
    command.args(["as-root", "-serve"]).env_clear();
    command.stdin(OwnedFd::from(connection)).stdout(Stdio::null()).stderr(log).spawn()
}

/// Handles one call of `serf as-root`. Standard input is the socket to the caller. Returns `Ok` even if the call is
/// refused.
pub(super) fn serve() -> Result<(), Problem> {
    // Start a new session, so that signals for the parent's process group do not reach the runner, and the program has
    // no terminal. `setsid` fails under systemd, which has already created a session.
    let _ = rustix::process::setsid();
    reset_inherited_files_and_signals(|_| false);
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    let socket =
        UnixStream::from(io::stdin().as_fd().try_clone_to_owned().context("Error reading the call")?);
    socket.local_addr().context("With -serve, standard input has to be a Unix socket")?;
    let mut signals = catch_signals(&STOP_SIGNALS).context("Error handling signals")?;
    // Ignore a connection that is already closed. `serf as-root -listen` makes such a connection to test whether
    // systemd is listening.
    if read_caller_state(&socket) == CallerState::Gone {
        return Ok(());
    }
    let user = unix_peer(&socket);
    let caller = user.map_or_else(|| "an unknown user".into(), |uid| Accounts::read().user_name(uid));
    let call = match start_call(&socket, user, &caller) {
        Ok(call) => call,
        Err(why) => {
            log_call(&format!("Refused a call of {caller}: {why}"));
            // Sending fails only if the caller is gone.
            let _ = Reply::Refused(why).send(&socket, &[]);
            return Ok(());
        }
    };
    let Call { name, program, deputy, pipes } = call;
    if Reply::Started.send(&socket, &pipes.iter().map(AsFd::as_fd).collect::<Vec<_>>()).is_err() {
        // The caller has not received the pipes, so the program must not continue. Shutting the socket down makes
        // `supervise` treat the caller as gone and kill the program.
        let _ = socket.shutdown(std::net::Shutdown::Both);
    }
    let outputs: Vec<u64> =
        pipes.into_iter().skip(1).filter_map(|pipe| Some(File::from(pipe).metadata().ok()?.ino())).collect();
    let ending =
        supervise(program, &outputs, &socket, &mut signals).context("Error waiting for the program")?;
    deputy.dismiss();
    let path = name.path();
    log_call(&match ending {
        Ending::Exited { status } => format!("{} has exited with status {status}", path.display()),
        Ending::Killed { signal } => format!("{} was ended by signal {signal}", path.display()),
    });
    let _ = Reply::Ended(ending).send(&socket, &[]);
    Ok(())
}

/// Call whose program has started.
struct Call {
    name: ProgramName,
    program: Child,
    deputy: Deputy,
    /// The caller's ends of the pipes, in the order of [`Reply::Started`].
    pipes: Vec<OwnedFd>,
}

fn start_call(socket: &UnixStream, user: Option<u32>, caller: &str) -> Result<Call, Problem> {
    let mut request = Request::receive(socket).context("Error reading the request")?;
    let name = ProgramName::parse(request.name.as_bytes())?;
    let not_run = |why: Problem| problem!("'{}' has not run. {why}", name.text());
    if user != Some(ROOT) {
        check_caller(user, &request).map_err(not_run)?;
        remove_untrusted_tags(&mut request.variables);
    }
    let file = find_trusted_program(&name).map_err(not_run)?;
    // The caller may have given up by now, for example because the agent killed the calling script. Do not start the
    // program then, because it could interfere with the next script that the agent runs.
    if read_caller_state(socket) != CallerState::Waiting {
        return Err(not_run("The caller has stopped waiting.".into()));
    }
    let deputy = Deputy::start(socket).map_err(|why| not_run(problem!("Error starting {SHELL}: {why}")))?;
    let path = name.path();
    log_call(&format!("Running {} for {caller}", path.display()));
    let mut pipes = Vec::new();
    // Pass the unresolved path as `argv[0]`, because programs such as busybox and systemctl change their behaviour
    // depending on that name.
    let started = match spawn_program(Command::new(&file).arg0(&path), &request, &mut pipes) {
        // Run a file without a shebang line as a shell script, as shells do.
        Err(why) if Errno::from_io_error(&why) == Some(Errno::NOEXEC) => {
            spawn_program(Command::new(SHELL).arg(&file), &request, &mut pipes)
        }
        started => started,
    };
    let program = started.map_err(|why| {
        not_run(problem!(
            "Error starting {}: {why}. If it is a script, check its first line.",
            file.display()
        ))
    })?;
    deputy.watch(&program);
    Ok(Call { name, program, deputy, pipes })
}

/// Checks that a non-root caller may run programs as root.
///
/// The caller must be the agent's user, which is taken to be the owner of the socket file. That is reliable, because
/// only root can change a file's owner.
///
/// If the caller is an event handler, its agent must also require encryption and restrict RPC access. This is read from
/// variables that the caller sends and could forge, so it catches only misconfiguration, not attacks.
fn check_caller(user: Option<u32>, request: &Request) -> Result<(), Problem> {
    if !std::fs::symlink_metadata(SOCKET).is_ok_and(|socket| user == Some(socket.uid())) {
        return Err(other_user_error());
    }
    if is_unprotected_handler(&request.variables) {
        return Err(problem!(
            "Its event has not arrived at a protected agent of this release. After an upgrade or a reload, restart the \
             agent and send the event again. If the agent has no key, run 'sudo serf init' ('serf help root')."
        ));
    }
    Ok(())
}

pub(super) fn other_user_error() -> Problem {
    problem!("Only root and the agent's user, who owns {SOCKET}, may call. Use sudo.")
}

/// Starts the program in a process group of its own, and sets `pipes` to the caller's ends of its pipes.
fn spawn_program(command: &mut Command, request: &Request, pipes: &mut Vec<OwnedFd>) -> io::Result<Child> {
    command.env_clear().env("PATH", SEARCH_PATH).env("HOME", "/root").current_dir("/").process_group(0);
    for (name, value) in &request.variables {
        command.env(name.as_os_str(), value.as_os_str());
    }
    let (program_input, input) = io::pipe()?;
    let (output, program_output) = io::pipe()?;
    *pipes = vec![input.into(), output.into()];
    let program_errors = match request.outputs {
        Outputs::Shared => program_output.try_clone()?,
        Outputs::Separate => {
            let (errors, program_errors) = io::pipe()?;
            pipes.push(errors.into());
            program_errors
        }
    };
    command.stdin(program_input).stdout(program_output).stderr(program_errors).spawn()
}

/// Sends a line to syslog, or to standard error if that fails. A logging failure does not prevent the call, because the
/// program may be the one that repairs the host.
pub(super) fn log_call(text: &str) {
    let line = format!("serf-as-root[{}]: {text}", std::process::id());
    let sent = UnixDatagram::unbound().and_then(|socket| {
        socket.set_write_timeout(Some(SYSLOG_TIMEOUT))?;
        socket.send_to(format!("<{SYSLOG_PRIORITY}>{line}").as_bytes(), "/dev/log")
    });
    if sent.is_err() {
        let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
    }
}
