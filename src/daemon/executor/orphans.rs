//! Processes that outlive the script that started them. They become children of process 1 or of the nearest subreaper.
//! If the agent is that process, for example in a container, it has to reap the orphans.
//!
//! Only the thread `serf-handlers` starts processes, so it can distinguish its scripts from such orphans.

use crate::system::shell::ShellProcess;
use mio::net::UnixStream;
use mio::{Interest, Registry, Token};
use rustix::process::{self, WaitOptions};
use signal_hook::consts::SIGCHLD;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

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
    matches!(process::child_subreaper(), Ok(Some(_)))
}

#[cfg(not(target_os = "linux"))]
fn is_subreaper() -> bool {
    false
}

/// Reaps all child processes that have ended. If a child is one of the scripts in `scripts`, records its exit status.
/// Returns whether any script was reaped.
///
/// Nothing is reaped while a script is between SIGTERM and SIGKILL. Reaping that script would let its process group id
/// be reused before the SIGKILL, and no safe API shows which child has ended without also reaping it.
pub(super) fn reap_children<'a>(scripts: impl Iterator<Item = &'a mut ShellProcess>) -> bool {
    let mut scripts: Vec<&mut ShellProcess> = scripts.collect();
    let mut has_reaped_script = false;
    while !scripts.iter().any(|script| script.is_terminating())
        && let Ok(Some((pid, status))) = process::wait(WaitOptions::NOHANG)
    {
        if let Some(script) = scripts.iter_mut().find(|script| script.pid() == pid) {
            script.record_exit(ExitStatus::from_raw(status.as_raw()));
            has_reaped_script = true;
        }
    }
    has_reaped_script
}
