//! `serf as-root -listen`: does the work of systemd's socket unit on other hosts. It reads nothing from the callers.

use super::protocol::SOCKET;
use super::runner::{log_call, spawn_runner};
use super::supervision::catch_signals;
use crate::model::{Context, Problem, problem};
use crate::system::accounts::Accounts;
use crate::system::children::reset_inherited_files_and_signals;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::Mode;
use signal_hook::consts::{SIGHUP, SIGUSR1};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Stdio};

/// Maximum number of calls that run at the same time. `serf-root.socket` has the same limit.
pub(super) const MAX_PARALLEL_CALLS: usize = 64;

/// Starts a runner for each call of `user`. Running calls outlive this process.
///
/// Returns at once if another process already does that, so that a service can run the command at each start.
pub(super) fn listen(user: &str) -> Result<(), Problem> {
    let Some((uid, _)) = Accounts::read().ids(user) else {
        return Err(problem!(
            "The user '{user}' is not in /etc/passwd. Set -user to the user that runs the agent."
        ));
    };
    // The path is looked up once, because it later leads to the new program of an upgrade.
    let own_program = std::env::current_exe().context("Error finding this program in /proc")?;
    if UnixStream::connect(SOCKET).is_ok()
        && std::fs::metadata(SOCKET).is_ok_and(|socket| socket.uid() == uid)
    {
        return Ok(());
    }
    // Leave the terminal and the folder of the script that has started this process in the background. Signals that are
    // meant for the agent, as by `killall -HUP serf`, must not end it either.
    let _ = rustix::process::setsid();
    let _ = std::env::set_current_dir("/");
    reset_inherited_files_and_signals(|signal| [SIGHUP, SIGUSR1].contains(&signal));
    let mut signals = catch_signals(&[]).context("Error handling signals")?;
    let listener = bind_socket(uid).map_err(|why| problem!("Error listening at {SOCKET}: {why}"))?;
    let mut runners: Vec<Child> = Vec::new();
    loop {
        let mut polled =
            [PollFd::new(&listener, PollFlags::IN), PollFd::new(signals.get_read(), PollFlags::IN)];
        rustix::io::retry_on_intr(|| poll(&mut polled, None)).context("Error waiting for calls")?;
        signals.pending().count();
        runners.retain_mut(|runner| matches!(runner.try_wait(), Ok(None)));
        let connection = match listener.accept() {
            Ok((connection, _)) => connection,
            Err(why) if why.kind() == io::ErrorKind::WouldBlock => continue,
            Err(why) => return Err(problem!("Error accepting a call: {why}")),
        };
        let started = if runners.len() < MAX_PARALLEL_CALLS {
            spawn_runner(&own_program, connection, Stdio::inherit())
                .context("Error starting a process for the call")
        } else {
            Err(problem!("{MAX_PARALLEL_CALLS} calls are already running."))
        };
        match started {
            Ok(runner) => runners.push(runner),
            // As under systemd, the connection is closed unread, and the caller tries again.
            Err(why) => log_call(&format!("Put off a call: {why}")),
        }
    }
}

/// Creates the socket, which only its owner and root can open. Replaces the file of a listener that has ended.
fn bind_socket(owner: u32) -> io::Result<UnixListener> {
    if UnixStream::connect(SOCKET).is_err_and(|why| why.kind() == io::ErrorKind::ConnectionRefused) {
        std::fs::remove_file(SOCKET)?;
    }
    rustix::process::umask(Mode::XUSR | Mode::RWXG | Mode::RWXO);
    let listener = UnixListener::bind(SOCKET)?;
    std::os::unix::fs::lchown(SOCKET, Some(owner), None)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}
