//! Waits for the thread `serf-log`, so that a log contains the lines of earlier events when a test reads it.
//!
//! The thread sleeps on a futex only when it has written its whole queue, and each new line wakes it. So the harness
//! needs no help from the agent, and this also works with earlier releases.

use super::wait::poll_until;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time after which the log is read although lines may be missing. Some tests block the log thread on purpose.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Waits until all agents among a process and its descendants have written the lines that they have logged so far.
pub(super) fn await_logged_lines(pid: u32) {
    for thread in threads_of_tree(pid).iter().filter(|thread| read(thread, "comm") == "serf-log\n") {
        poll_until(MAX_WAIT, || !is_writing(thread));
    }
}

/// Returns the folders in `/proc` of all threads of a process and its descendants.
fn threads_of_tree(pid: u32) -> Vec<PathBuf> {
    let entries = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut threads: Vec<_> = entries.map(|entry| entry.path()).collect();
    let children: String = threads.iter().map(|thread| read(thread, "children")).collect();
    threads.extend(children.split_whitespace().flat_map(str::parse).flat_map(threads_of_tree));
    threads
}

/// Returns whether a log thread has work left. An agent writes nothing while it is paused, or after its end.
fn is_writing(thread: &Path) -> bool {
    let status = read(thread, "status");
    let is_alive = ["State:\tR", "State:\tS", "State:\tD"].iter().any(|state| status.contains(state));
    // The file begins with the number of the system call, or with "running". Some systems deny access to it.
    let call = read(thread, "syscall");
    is_alive && !call.is_empty() && !call.starts_with(&format!("{} ", nix::libc::SYS_futex))
}

/// Reads a file of a thread. The text is empty if the thread has ended.
fn read(thread: &Path, file: &str) -> String {
    fs::read_to_string(thread.join(file)).unwrap_or_default()
}
