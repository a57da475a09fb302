//! `serf as-root -listen`: accepts calls on hosts without systemd, where socket activation is not available. The
//! listener starts a runner (`serf as-root -serve`) for each connection, and never reads from the connection itself.
//!
//! The listener exits when the socket file at [`SOCKET`] is deleted or replaced. A new listener therefore replaces the
//! previous one, and the service scripts can stop the listener without tracking its process id.

use super::processes::list_ids;
use super::protocol::SOCKET;
use super::runner::{log_call, spawn_runner};
use super::supervision::catch_signals;
use crate::model::{Context, Problem, problem};
use crate::system::accounts::Accounts;
use crate::system::children::reset_inherited_files_and_signals;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::Mode;
use signal_hook::consts::{SIGHUP, SIGTERM, SIGUSR1};
use std::os::fd::RawFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io};

/// Maximum number of calls that run at the same time. `serf-root.socket` has the same limit.
pub(super) const MAX_PARALLEL_CALLS: usize = 64;

/// Interval at which an idle listener checks that its socket file ([`SOCKET`]) has not been deleted or replaced.
const PATH_CHECK_INTERVAL: Timespec = Timespec { tv_sec: 2, tv_nsec: 0 };

/// Time for which the listener keeps accepting calls after SIGTERM. On a system shutdown or `killall serf`, the agent
/// receives SIGTERM at the same time, and its `stop` scripts may still call `serf as-root`. The value matches the
/// agent's stop timeout in the service files.
const LINGER_TIME: Duration = Duration::from_secs(120);
/// Delay before `accept` is retried after an error, for example when no file descriptor is free.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Accepts calls from `user`, and starts a runner process for each. Returns when the socket file is deleted or
/// replaced. Calls that are in progress continue after this process exits.
pub(super) fn listen(user: &str) -> Result<(), Problem> {
    close_inherited_files();
    let Some((uid, _)) = Accounts::read().ids(user) else {
        return Err(problem!(
            "The user '{user}' is not in /etc/passwd. Set -user to the user that runs the agent."
        ));
    };
    // Look up the path of this executable once, at startup. After an upgrade, that path refers to the new binary,
    // whereas `current_exe` would return the deleted old one.
    let own_program = std::env::current_exe().context("Error finding this program in /proc")?;
    if Path::new("/run/systemd/system").exists() && UnixStream::connect(SOCKET).is_ok() {
        return Err(problem!("{SOCKET} is in use. Under systemd, serf-root.socket accepts the calls."));
    }
    // Detach from the terminal and the working directory of the script that has started this process in the background.
    // Also ignore signals that are meant for the agent, as from `killall -HUP serf`.
    let _ = rustix::process::setsid();
    let _ = std::env::set_current_dir("/");
    reset_inherited_files_and_signals(|signal| [SIGHUP, SIGUSR1].contains(&signal));
    let mut signals = catch_signals(&[SIGTERM]).context("Error handling signals")?;
    let socket = BoundSocket::replace(uid).map_err(|why| problem!("Error listening at {SOCKET}: {why}"))?;
    let mut runners: Vec<Child> = Vec::new();
    let mut ends = None;
    while ends.is_none_or(|time| Instant::now() < time) {
        let mut polled =
            [PollFd::new(&socket.listener, PollFlags::IN), PollFd::new(signals.get_read(), PollFlags::IN)];
        rustix::io::retry_on_intr(|| poll(&mut polled, Some(&PATH_CHECK_INTERVAL)))
            .context("Error waiting for calls")?;
        if signals.pending().filter(|signal| *signal == SIGTERM).count() > 0 {
            ends.get_or_insert(Instant::now() + LINGER_TIME);
        }
        runners.retain_mut(|runner| matches!(runner.try_wait(), Ok(None)));
        let connection = match socket.listener.accept() {
            Ok((connection, _)) => connection,
            Err(_) if !socket.has_path() => break,
            Err(why) if why.kind() == io::ErrorKind::WouldBlock => continue,
            // Retry instead of exiting, because nothing would restart the listener.
            Err(why) => {
                log_call(&format!("Error accepting a call: {why}"));
                std::thread::sleep(ACCEPT_RETRY_INTERVAL);
                continue;
            }
        };
        let started = if runners.len() < MAX_PARALLEL_CALLS {
            spawn_runner(&own_program, connection, Stdio::inherit())
                .context("Error starting a process for the call")
        } else {
            Err(problem!("{MAX_PARALLEL_CALLS} calls are already running."))
        };
        match started {
            Ok(runner) => runners.push(runner),
            // Drop the connection without reading the request, as systemd does when it rejects a call. The caller
            // detects the unread request and retries.
            Err(why) => log_call(&format!("Put off a call: {why}")),
        }
    }
    Ok(())
}

/// Closes all file descriptors except the standard streams, because this process may have inherited a lock from the
/// script that started the service. Call this function before opening any file.
fn close_inherited_files() {
    for file in list_ids("/proc/self/fd").unwrap_or_default() {
        if let Ok(file @ 3..) = RawFd::try_from(file) {
            // Ignore errors: the list includes the descriptor that was used to read the directory, which is already
            // closed.
            let _ = nix::unistd::close(file);
        }
    }
}

struct BoundSocket {
    listener: UnixListener,
    inode: u64,
}

impl BoundSocket {
    /// Creates a socket that only `owner` and root can open, and atomically moves it to [`SOCKET`].
    fn replace(owner: u32) -> io::Result<BoundSocket> {
        let temporary = format!("{SOCKET}.{}", std::process::id());
        // Remove a stale socket file, which a killed process with the same pid may have left behind.
        let _ = fs::remove_file(&temporary);
        rustix::process::umask(Mode::XUSR | Mode::RWXG | Mode::RWXO);
        let listener = UnixListener::bind(&temporary)?;
        listener.set_nonblocking(true)?;
        std::os::unix::fs::lchown(&temporary, Some(owner), None)?;
        let inode = fs::symlink_metadata(&temporary)?.ino();
        fs::rename(&temporary, SOCKET)?;
        Ok(BoundSocket { listener, inode })
    }

    fn has_path(&self) -> bool {
        fs::symlink_metadata(SOCKET).is_ok_and(|file| file.ino() == self.inode)
    }
}
