//! Finds the running agents of a user in `/proc`, and reads their exposure from the names of their threads.

use super::permission::RunningAgent;
use super::processes::list_ids;
use super::protocol::SOCKET;
use crate::config::Exposure;
use crate::daemon::SCRIPT_THREAD;
use rustix::io::Errno;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;

/// Returns the agents that run as the owner of the socket, and whose scripts can reach it.
pub(super) fn find_agents(socket: &Metadata) -> io::Result<Vec<RunningAgent>> {
    // Without a mount, `/proc` is an empty folder, which would look like a host without an agent.
    fs::metadata("/proc/self")?;
    let mut agents = Vec::new();
    for pid in list_ids("/proc")? {
        agents.extend(ignore_ended(read_agent(pid, socket))?);
    }
    Ok(agents)
}

fn read_agent(pid: u32, socket: &Metadata) -> io::Result<Option<RunningAgent>> {
    if fs::metadata(format!("/proc/{pid}"))?.uid() != socket.uid() {
        return Ok(None);
    }
    let mut names = Vec::new();
    // The main thread is left out, because a starting script briefly has the name of the thread that starts it.
    for thread in list_ids(&format!("/proc/{pid}/task"))?.into_iter().filter(|thread| *thread != pid) {
        names.push(ignore_ended(fs::read(format!("/proc/{pid}/task/{thread}/comm")))?);
    }
    let has_thread = |wanted: &str| names.iter().any(|name| name.trim_ascii_end() == wanted.as_bytes());
    // During a reload, both names can exist.
    let exposure = [Exposure::Open, Exposure::Closed].into_iter().find(|it| has_thread(it.thread_name()));
    let is_agent = exposure.is_some() || has_thread(SCRIPT_THREAD);
    Ok((is_agent && may_reach_socket(pid, socket)).then_some(RunningAgent { pid, exposure }))
}

/// Returns false for an agent in a container, whose user only has the same number.
fn may_reach_socket(pid: u32, socket: &Metadata) -> bool {
    match fs::metadata(format!("/proc/{pid}/root{SOCKET}")) {
        Ok(seen) => seen.dev() == socket.dev() && seen.ino() == socket.ino(),
        Err(why) => why.kind() != io::ErrorKind::NotFound,
    }
}

/// Returns an empty value if the process or the thread has ended since it was listed.
fn ignore_ended<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(why) if matches!(Errno::from_io_error(&why), Some(Errno::NOENT | Errno::SRCH)) => {
            Ok(T::default())
        }
        result => result,
    }
}
