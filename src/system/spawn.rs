//! Spawns and reaps child processes safely when several threads do so concurrently.

use rustix::process::{Pid, WaitOptions, wait};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus};
use std::sync::RwLock;

/// Lock that keeps children from being reaped while a process is being spawned. Spawning takes the read lock, and
/// reaping takes the write lock.
static SPAWNS: RwLock<()> = RwLock::new(());

/// Starts a command. Blocks until the kernel has opened the program, which can take long on a busy disk, but does not
/// keep other threads from starting commands meanwhile.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    // Force the standard library to use `fork` instead of `posix_spawn`, by adding a pre-exec hook that does nothing.
    // musl's `posix_spawn` holds a global lock until `execve` completes, which would block all other threads that start
    // a process.
    #[cfg(target_env = "musl")]
    command_fds::CommandFdExt::preserved_fds(command, Vec::new());
    let _spawning = SPAWNS.read();
    command.spawn()
}

/// Reaps one child process that has exited, if there is any.
///
/// Does nothing while another thread is in [`spawn`]. If `execve` fails, the standard library reaps the failed child
/// itself, and panics if this function has already done so.
pub(crate) fn reap_any_child() -> Option<(Pid, ExitStatus)> {
    let _no_spawns = SPAWNS.try_write().ok()?;
    let (pid, status) = wait(WaitOptions::NOHANG).ok()??;
    Some((pid, ExitStatus::from_raw(status.as_raw())))
}
