//! Supervises the program of `serf as-root`, so that the program and its process group do not outlive the caller.
//!
//! | event | what happens to the process group |
//! | --- | --- |
//! | the caller requests termination, or the runner (this process) receives a signal | SIGTERM, and SIGKILL after [`TERM_GRACE`] |
//! | the program exits | SIGKILL after [`TERM_GRACE`], if a child still holds the program's output pipes open |
//! | the caller is gone, or the runner is killed | SIGKILL |
//!
//! A child that has closed or redirected those pipes is treated as a daemon, and survives a normal exit of the program.
//! Daemons cannot be recognised by their process group, because some never leave the program's group, such as OpenRC's
//! supervisor. When the runner terminates the program, it also signals the program's other [`ProcessGroups`].

use super::processes::has_writer;
use super::protocol::Ending;
use crate::system::process_groups::ProcessGroups;
use crate::system::shell::{SHELL, TERM_GRACE};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;
use std::ffi::c_int;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

/// Signals that ask the caller or the runner process to terminate the program.
pub(super) const STOP_SIGNALS: [c_int; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];

/// Interval at which a terminating process group is polled. Polling is needed because no signal reports the exit of a
/// grandchild.
const GROUP_POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 10_000_000 };

pub(super) type Signals = SignalDelivery<UnixStream, SignalOnly>;

/// Catches SIGCHLD and the signals in `others`. Returns a signal queue whose socket can be passed to `poll`.
pub(super) fn catch_signals(others: &[c_int]) -> io::Result<Signals> {
    let (read, write) = UnixStream::pair()?;
    SignalDelivery::with_pipe(read, write, SignalOnly, others.iter().chain(&[SIGCHLD]))
}

/// State of the caller after it has sent its request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallerState {
    Waiting,
    AsksForEnd,
    Gone,
}

pub(super) fn read_caller_state(socket: &UnixStream) -> CallerState {
    let mut polled = [PollFd::new(socket, PollFlags::IN)];
    let result = rustix::io::retry_on_intr(|| poll(&mut polled, Some(&Timespec::default())));
    let events = polled[0].revents();
    if result.is_err() || events.intersects(PollFlags::HUP | PollFlags::ERR) {
        CallerState::Gone
    } else if events.is_empty() {
        CallerState::Waiting
    } else {
        CallerState::AsksForEnd
    }
}

/// Watchdog process that kills the program's process group if the runner dies. The watchdog is a shell, so that
/// `killall serf` does not kill it too.
pub(super) struct Deputy(Child);

impl Deputy {
    /// Starts the watchdog shell. It inherits the connection to the caller, so that the caller does not exit before the
    /// program has been killed.
    pub(super) fn start(socket: &UnixStream) -> io::Result<Deputy> {
        // The first `read` gets the id of the process group. The second `read` blocks until standard input is closed,
        // which happens when this process dies. The shell then kills the group.
        const SCRIPT: &str = "read group || exit; read end; kill -KILL -$group";
        let mut command = Command::new(SHELL);
        command.args(["-c", SCRIPT]).env_clear().process_group(0).stdin(Stdio::piped());
        command.stdout(OwnedFd::from(socket.try_clone()?)).stderr(Stdio::null()).spawn().map(Deputy)
    }

    pub(super) fn watch(&self, program: &Child) {
        if let Some(mut pipe) = self.0.stdin.as_ref() {
            // The write fails only if the watchdog has been killed. Ignore that, because the runner still supervises
            // the program.
            let _ = pipe.write_all(format!("{}\n", program.id()).as_bytes());
        }
    }

    /// Stops the watchdog shell without triggering it. The shell sends SIGKILL to the program's process group when its
    /// pipe closes, and that group id may have been reused by now. So the shell is killed before the pipe is closed.
    pub(super) fn dismiss(mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until the program and all other processes in its process group have ended. `outputs` has the inode numbers of
/// the program's output pipes.
pub(super) fn supervise(
    mut program: Child,
    outputs: &[u64],
    socket: &UnixStream,
    signals: &mut Signals,
) -> io::Result<Ending> {
    let group = Pid::from_child(&program);
    let mut groups = ProcessGroups::below(group);
    let mut kill_at = None;
    let mut is_end_requested = false;
    loop {
        let is_signalled = signals.pending().filter(|signal| *signal != SIGCHLD).count() > 0;
        let has_exited = !matches!(program.try_wait(), Ok(None));
        // Stop once the program and its process groups have ended. Signalling a group after that would be unsafe,
        // because the kernel may reuse its id.
        if has_exited && groups.have_ended() {
            break;
        }
        let caller = read_caller_state(socket);
        is_end_requested |= is_signalled || caller != CallerState::Waiting;
        if caller == CallerState::Gone || kill_at.is_some_and(|time| Instant::now() >= time) {
            if is_end_requested {
                groups.send(Signal::KILL);
            } else if has_writer(outputs) {
                // Sending a signal fails only if no process is left.
                let _ = kill_process_group(group, Signal::KILL);
            }
            break;
        }
        if kill_at.is_none() && (is_end_requested || has_exited) {
            kill_at = Some(Instant::now() + TERM_GRACE);
            if is_end_requested {
                groups.send(Signal::TERM);
            }
        }
        // Once termination has begun, stop polling the socket. A half-closed socket is always readable, so the loop
        // would spin. Poll errors are ignored, because the next iteration checks everything again.
        let mut polled = [PollFd::new(signals.get_read(), PollFlags::IN), PollFd::new(socket, PollFlags::IN)];
        let _ = match kill_at {
            None => poll(&mut polled, None),
            Some(_) => poll(&mut polled[..1], Some(&GROUP_POLL_INTERVAL)),
        };
    }
    // Kill the program directly as well, in case it has moved to another process group. This is a no-op if the program
    // has already been reaped.
    let _ = program.kill();
    let status = program.wait()?;
    match (status.code(), status.signal()) {
        (Some(status), _) => Ok(Ending::Exited { status: status as u8 }),
        (None, Some(signal)) => Ok(Ending::Killed { signal: signal as u8 }),
        (None, None) => Err(io::ErrorKind::InvalidData.into()),
    }
}
