//! Creates and reaps child processes in a program in which several threads do that at the same time.

use rustix::process::{Pid, WaitOptions, wait};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus};
use std::sync::RwLock;

/// Lock that each thread holds for reading while it creates a process.
static SPAWNS: RwLock<()> = RwLock::new(());

/// Starts a command. Blocks until the kernel has opened the program, which can take long on a busy disk, but does not
/// keep other threads from starting commands meanwhile.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    // musl's `posix_spawn` holds a lock during `execve`, for which all other calls of it and of `fork` wait. This hook
    // has nothing to do, but any hook makes the standard library use `fork` instead.
    #[cfg(target_env = "musl")]
    command_fds::CommandFdExt::preserved_fds(command, Vec::new());
    let _spawning = SPAWNS.read();
    command.spawn()
}

/// Reaps any child process that has ended. Returns `None` while another thread is in [`spawn`], because the standard
/// library panics if it cannot reap a child whose `execve` has failed.
pub(crate) fn reap_any_child() -> Option<(Pid, ExitStatus)> {
    let _no_spawns = SPAWNS.try_write().ok()?;
    let (pid, status) = wait(WaitOptions::NOHANG).ok()??;
    Some((pid, ExitStatus::from_raw(status.as_raw())))
}
