//! Reaps processes that outlive the script that started them. Such orphans are reparented to PID 1 or to the nearest
//! subreaper. If the agent has that role, for example in a container, it must reap them.
//!
//! Nothing is reaped while a script is being launched. Its process id is not known yet, so the script could be mistaken
//! for an orphan.

use crate::system::shell::ShellProcess;
use crate::system::spawn::reap_any_child;
use mio::net::UnixStream;
use mio::{Interest, Registry, Token};
use signal_hook::consts::SIGCHLD;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;
use std::io;

pub(super) type SigchldSignals = SignalDelivery<UnixStream, SignalOnly>;

/// Registers a handler for SIGCHLD with a poll. The signal does not disturb other threads, because interrupted system
/// calls are restarted and all polls of the agent handle `EINTR`.
pub(super) fn register_sigchld(registry: &Registry, token: Token) -> io::Result<SigchldSignals> {
    let (mut read, write) = UnixStream::pair()?;
    registry.register(&mut read, token, Interest::READABLE)?;
    SignalDelivery::with_pipe(read, write, SignalOnly, [SIGCHLD])
}

/// Returns whether orphaned processes become children of this process.
pub(super) fn process_adopts_orphans() -> bool {
    std::process::id() == 1 || is_subreaper()
}

#[cfg(target_os = "linux")]
fn is_subreaper() -> bool {
    matches!(rustix::process::child_subreaper(), Ok(Some(_)))
}

#[cfg(not(target_os = "linux"))]
fn is_subreaper() -> bool {
    false
}

/// Reaps all child processes that have ended. If a child is one of the scripts in `scripts`, records its exit status.
/// Returns whether any script was reaped.
///
/// Nothing is reaped while a script has been sent SIGTERM and its SIGKILL is still pending. Reaping that script would
/// free its process group id for reuse, so the SIGKILL could hit an unrelated group. The other children have to wait
/// too, because the safe API can only reap whichever child has exited.
pub(super) fn reap_children<'a>(scripts: impl Iterator<Item = &'a mut ShellProcess>) -> bool {
    let mut scripts: Vec<&mut ShellProcess> = scripts.collect();
    let mut has_reaped_script = false;
    while !scripts.iter().any(|script| script.is_terminating())
        && let Some((pid, status)) = reap_any_child()
    {
        if let Some(script) = scripts.iter_mut().find(|script| script.pid() == pid) {
            script.record_exit(status);
            has_reaped_script = true;
        }
    }
    has_reaped_script
}
