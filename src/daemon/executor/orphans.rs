//! Processes that outlive the script that started them. They become children of process 1 or of the nearest subreaper.
//! If the agent is that process, for example in a container, it has to reap the orphans.
//!
//! Only the thread `serf-handlers` starts processes, so it can distinguish its scripts from such orphans.

use crate::model::decode_utf8_lossy;
use crate::system::shell::ShellProcess;
use mio::net::UnixStream;
use mio::{Interest, Registry, Token};
use rustix::io::Errno;
use rustix::process::{self, Pid, WaitOptions};
use signal_hook::consts::SIGCHLD;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::{fs, io};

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

/// Returns whether a process of this group is running. Zombies do not count, because in some containers process 1
/// never reaps them.
pub(super) fn is_group_running(group: Pid) -> bool {
    if process::test_kill_process_group(group) == Err(Errno::SRCH) {
        return false;
    }
    let Ok(processes) = fs::read_dir("/proc") else { return false };
    let group = group.as_raw_nonzero().to_string();
    processes.flatten().any(|process| {
        let stat = fs::read(process.path().join("stat")).unwrap_or_default();
        // The format is `pid (name) state parent group …`. The name can contain any character.
        let stat = decode_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
        !matches!(fields.next(), Some("Z" | "X")) && fields.nth(1) == Some(&group)
    })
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
