//! Snapshots: recovery after crashes, leaves and disk errors, and compatibility with HashiCorp's file format.

mod departures;
mod failing_disks;
mod hashicorps_file;
mod kills;
mod locking;
mod restarts;
mod waiting_events;

use crate::harness::{Agent, AgentSpec, Scratch};
use std::fs;
use std::path::{Path, PathBuf};

/// Snapshot file and record of delivered events. They are outside the agents' own directories, so that they survive
/// restarts.
struct Files(Scratch);

impl Files {
    fn new() -> Files {
        Files(Scratch::new("snapshot"))
    }

    fn snapshot(&self) -> PathBuf {
        self.0.path().join("serf.snapshot")
    }

    fn event_record(&self) -> PathBuf {
        self.0.path().join("diary")
    }

    /// Adds the snapshot and an event handler that records each user event.
    fn configure(&self, spec: AgentSpec) -> AgentSpec {
        let script = format!(
            "p=$(cat); echo \"$SERF_USER_LTIME $SERF_USER_EVENT $p\" >> {}",
            self.event_record().display()
        );
        spec.flag(format!("-snapshot={}", self.snapshot().display()))
            .flag("-event-handler")
            .flag(format!("user={script}"))
    }

    /// Returns Lamport time, name and payload of each event that the handler has received.
    fn delivered_events(&self) -> Vec<String> {
        let text = fs::read_to_string(self.event_record()).unwrap_or_default();
        text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_string).collect()
    }

    fn check_last_event(&self, event: &str) -> Result<(), String> {
        let last = self.delivered_events().last().cloned().unwrap_or_default();
        if last.ends_with(event) { Ok(()) } else { Err(format!("the last is '{last}'")) }
    }

    /// Checks that the snapshot contains this line.
    fn check_line(&self, line: &str) -> Result<(), String> {
        let text = fs::read_to_string(self.snapshot()).map_err(|e| e.to_string())?;
        if text.lines().any(|l| l == line) { Ok(()) } else { Err(text) }
    }
}

/// Checks that the agent has rejoined the cluster by itself exactly once since its start.
fn check_rejoined(agent: &Agent) -> Result<(), String> {
    let count = agent.log_count("Re-joined to previously known node: ");
    if count == 1 { Ok(()) } else { Err(format!("{count} automatic joins")) }
}

/// Checks that every complete line of the snapshot is valid.
fn check_snapshot(path: &Path) -> Result<(), String> {
    let text = fs::read_to_string(path).map_err(|e| e.to_string())?;
    for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
        let (what, value) = line.split_once(": ").ok_or_else(|| format!("'{line}'"))?;
        let sound = match what {
            "alive" => value.rsplit_once(' ').is_some_and(|(_, a)| a.parse::<std::net::SocketAddr>().is_ok()),
            "not-alive" => !value.is_empty(),
            "clock" | "event-clock" | "query-clock" => value.parse::<u64>().is_ok(),
            "# cluster" | "# handled" | "# handled-before" | "# waiting" | "# more" | "# dequeued" => {
                !value.is_empty()
            }
            "# handler" | "# handlers" | "# unhandled" | "# last-seen" | "# settled" => !value.is_empty(),
            "# details" | "# failed" | "# left" | "# pruned" | "# reaped" | "# unlisted" | "# date"
            | "# forgot" | "# complete" => !value.is_empty(),
            _ => false,
        };
        if !sound {
            return Err(format!("'{line}'"));
        }
    }
    Ok(())
}
