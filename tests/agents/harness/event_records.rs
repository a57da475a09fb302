//! Records of the user events for which agents have run their event handlers.

use super::{Agent, AgentSpec, Scratch, soon, wait_until};
use std::fs;
use std::path::PathBuf;

/// Directory in which each agent's event handler records the user events. Each agent has a file with one line per
/// event: Lamport time, name and payload.
pub(crate) struct EventRecords {
    pub(crate) directory: Scratch,
}

impl EventRecords {
    pub(crate) fn new() -> EventRecords {
        EventRecords { directory: Scratch::new("diary") }
    }

    pub(crate) fn configure(&self, spec: AgentSpec) -> AgentSpec {
        let line = "\"$SERF_USER_LTIME $SERF_USER_EVENT $p\"";
        let script = format!("read -r p; echo {line} >> {}/$SERF_SELF_NAME", self.directory.path().display());
        spec.flag("-event-handler").flag(format!("user={script}"))
    }

    /// Adds the event handler, and the settings with which `serf init` lets an agent survive restarts.
    pub(crate) fn configure_with_snapshot(&self, spec: AgentSpec) -> AgentSpec {
        let snapshot = format!("-snapshot={}", self.snapshot_path(&spec).display());
        self.configure(spec).flag(snapshot).flag("-rejoin")
    }

    pub(crate) fn snapshot_path(&self, spec: &AgentSpec) -> PathBuf {
        self.directory.path().join(format!("snapshot-{}", spec.gossip().ip()))
    }

    /// Returns the recorded events of an agent in order: Lamport time, and name with payload.
    pub(crate) fn timed_events(&self, name: &str) -> Vec<(u64, String)> {
        let text = fs::read_to_string(self.directory.path().join(name)).unwrap_or_default();
        let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let split_lines = lines.map(|line| line.split_once(' ').expect("a line begins with a time"));
        split_lines
            .map(|(time, event)| (time.parse().expect("a time is a number"), event.to_string()))
            .collect()
    }

    pub(crate) fn events(&self, name: &str) -> Vec<String> {
        self.timed_events(name).into_iter().map(|(_, event)| event).collect()
    }

    /// Checks that the last recorded event of each agent is `event`.
    pub(crate) fn check_last_event(&self, agents: &[Agent], event: &str) -> Result<(), String> {
        let missing = |agent: &&Agent| self.events(agent.name()).last().is_none_or(|last| last != event);
        let missing: Vec<&str> = agents.iter().filter(missing).map(Agent::name).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("missing at {missing:?}")) }
    }
}

/// Waits until the agents have finished spreading all events. Events that are still being spread would reach a new
/// member as new events, in any order.
pub(crate) fn wait_until_spread(agents: &[&Agent]) {
    wait_until(soon(), "the events have been spread", || {
        // An event can move from the first counter to the second, and is in neither for a moment.
        for agent in agents.iter().chain(agents) {
            let left = [agent.info("native", "news_unconfirmed")?, agent.info("serf", "event_queue")?];
            if left != ["0", "0"] {
                return Err(format!("{} still spreads events: {left:?}", agent.name()));
            }
        }
        Ok(())
    });
}
