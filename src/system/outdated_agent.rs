//! The note about an agent that an upgrade has left running, because the new version would not have started.
//!
//! Commands read the note themselves, because the agent still runs the previous version. The note contains a process
//! ID, so it loses its effect when the agent is restarted.

use super::process::Process;
use std::{fs, io};

/// Path of the note. The playbook for Ansible also reads it.
const NOTE: &str = "/run/serf.outdated";

pub(crate) fn write_note(agent: Process) -> io::Result<()> {
    fs::write(NOTE, format!("{}\n", agent.0))
}

/// Returns whether the agent in the note is still running.
pub(crate) fn is_running() -> bool {
    let agent = fs::read_to_string(NOTE).ok().and_then(|id| id.trim().parse().ok()).map(Process);
    agent.and_then(Process::arguments).is_some_and(|words| words.first().is_some_and(|word| word == "agent"))
}
