//! Clusters of Rust agents and HashiCorp agents, with a check of their logs.
//!
//! When the cluster is dropped, the test fails if any agent, including agents that have left, logged an incompatibility
//! that the test did not announce with [`MixedCluster::expect_warnings`].

use super::agent::{Agent, Signal};
use super::log_warnings::{ExpectedWarning, assert_compatible};
use super::members::check_exact_members;
use super::network::Network;
use super::notes::test_name;
use super::program::serf;
use super::spec::AgentSpec;
use super::wait::{soon, wait_until};
use std::path::{Path, PathBuf};
use std::thread;

/// Implementation of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Rust,
    Hashicorp,
}

impl Kind {
    /// Derives the implementation from an agent's name: names of HashiCorp agents begin with `h`.
    pub(crate) fn from_name(name: &str) -> Kind {
        if name.starts_with('h') { Kind::Hashicorp } else { Kind::Rust }
    }
}

/// Cluster of Rust agents and HashiCorp agents.
pub(crate) struct MixedCluster {
    hashicorp: PathBuf,
    flags: Vec<String>,
    agents: Vec<KnownAgent>,
    /// Host number for the next agent.
    host: u8,
    expected_warnings: Vec<ExpectedWarning>,
    /// The network is the last field, so that it is dropped after the agents.
    net: Network,
}

/// Agent that is or was in the cluster.
struct KnownAgent {
    agent: Agent,
    has_stopped: bool,
}

impl MixedCluster {
    /// Creates an empty cluster. All its agents will be started with `flags`.
    pub(crate) fn new(hashicorp: &Path, flags: &[&str]) -> MixedCluster {
        MixedCluster::in_network(Network::claim(), hashicorp, flags)
    }

    /// Creates an empty cluster in a network that the test has claimed.
    pub(crate) fn in_network(net: Network, hashicorp: &Path, flags: &[&str]) -> MixedCluster {
        let flags = flags.iter().map(|flag| flag.to_string()).collect();
        MixedCluster {
            net,
            hashicorp: hashicorp.to_path_buf(),
            flags,
            agents: Vec::new(),
            host: 1,
            expected_warnings: Vec::new(),
        }
    }

    /// Starts the agents one after the other and waits until all of them list each other. Each agent joins through
    /// the previous one, so that agents of both implementations serve as seeds.
    pub(crate) fn start(hashicorp: &Path, names: &[&str], flags: &[&str]) -> MixedCluster {
        let mut mixed = MixedCluster::new(hashicorp, flags);
        for name in names {
            mixed.start_and_join(name, |spec| spec);
        }
        mixed.wait_for_agreement();
        mixed
    }

    /// Starts another agent, which joins through the agent that was started last.
    pub(crate) fn start_and_join(&mut self, name: &str, adjust: impl FnOnce(AgentSpec) -> AgentSpec) {
        let mut spec = self.spec(name);
        if let Some(last) = self.running_agents().last() {
            spec = spec.join(last.gossip());
        }
        self.start_as(&adjust(spec));
    }

    /// Creates the specification of an agent on the next free host, without starting the agent.
    pub(crate) fn spec(&mut self, name: &str) -> AgentSpec {
        let spec = self.net.agent(name, self.host).program(&self.program(Kind::from_name(name)));
        self.host += 1;
        let spec = spec.tag("kind", &name[..1]).flag("-log-level=debug");
        self.flags.iter().fold(spec, |spec, flag| spec.flag(flag))
    }

    pub(crate) fn program(&self, kind: Kind) -> PathBuf {
        match kind {
            Kind::Rust => serf(),
            Kind::Hashicorp => self.hashicorp.clone(),
        }
    }

    /// Starts an agent from an existing specification.
    pub(crate) fn start_as(&mut self, spec: &AgentSpec) {
        self.agents.push(KnownAgent { agent: spec.start(), has_stopped: false });
    }

    /// Restarts a stopped agent with the same name, address and files, optionally with the other implementation.
    pub(crate) fn restart(&mut self, name: &str, kind: Kind) {
        let former = self.agents.iter().rfind(|r| r.has_stopped && r.agent.name() == name);
        let spec = former.expect("an agent with this name was stopped before").agent.spec().clone();
        self.start_as(&spec.program(&self.program(kind)));
    }

    /// Waits until each running agent lists exactly the running agents, all of them as alive.
    pub(crate) fn wait_for_agreement(&self) {
        let present = self.running_agents();
        let alive: Vec<(&str, &str)> = present.iter().map(|agent| (agent.name(), "alive")).collect();
        let who = alive.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(" ");
        wait_until(soon(), &format!("{who} agree on the members {:?}", self.flags), || {
            check_exact_members(&present, &alive)
        });
    }

    /// Returns the agents that have not been killed and have not left.
    pub(crate) fn running_agents(&self) -> Vec<&Agent> {
        self.agents.iter().filter(|r| !r.has_stopped).map(|r| &r.agent).collect()
    }

    pub(crate) fn agent(&self, name: &str) -> &Agent {
        &self.agents[self.position(name)].agent
    }

    fn position(&self, name: &str) -> usize {
        let found = self.agents.iter().position(|r| !r.has_stopped && r.agent.name() == name);
        found.unwrap_or_else(|| panic!("{name} is not in the cluster"))
    }

    /// Kills an agent with SIGKILL.
    pub(crate) fn kill(&mut self, name: &str) {
        let at = self.position(name);
        self.agents[at].agent.kill();
        self.agents[at].has_stopped = true;
    }

    /// Makes an agent leave the cluster and waits until its process exits.
    pub(crate) fn leave(&mut self, name: &str) {
        let at = self.position(name);
        if Kind::from_name(name) == Kind::Hashicorp {
            // After two seconds, Rust agents verify the leave with a native ping. The agent may still be running then.
            let native_ping = "[ERR] memberlist: Received invalid msgType (161) from=*";
            self.expect_warnings([ExpectedWarning::new(name, native_ping)]);
        }
        let KnownAgent { agent, has_stopped } = &mut self.agents[at];
        agent.ctl(&["leave"]).expect_success();
        agent.wait_exit(soon());
        *has_stopped = true;
    }

    pub(crate) fn signal(&mut self, name: &str, signal: Signal) {
        let at = self.position(name);
        self.agents[at].agent.signal(signal);
    }

    /// Returns an error if any agent, including stopped agents, has reported a failed member.
    pub(crate) fn check_no_failures(&self) -> Result<(), String> {
        for KnownAgent { agent, .. } in &self.agents {
            if let Some(line) = agent.log().lines().find(|line| line.contains("EventMemberFailed")) {
                return Err(format!("{} logged: {line}", agent.name()));
            }
        }
        Ok(())
    }

    /// Allows warnings that match these patterns, although they show an incompatibility.
    pub(crate) fn expect_warnings(&mut self, expected_warnings: impl IntoIterator<Item = ExpectedWarning>) {
        self.expected_warnings.extend(expected_warnings);
    }
}

impl Drop for MixedCluster {
    /// Checks the logs, so that no test can omit the check.
    fn drop(&mut self) {
        if !thread::panicking() {
            assert_compatible(self.agents.iter().map(|known| &known.agent), &self.expected_warnings);
        }
    }
}

/// Runs `act` for all cases at the same time. Clusters mostly wait for timeouts, so parallel cases save time.
pub(crate) fn run_in_parallel<T: Sync>(cases: &[T], act: impl Fn(&T) + Sync) {
    thread::scope(|scope| {
        for case in cases {
            // The name appears in panics and notices, so that they can be attributed to the test.
            let named = thread::Builder::new().name(test_name());
            named.spawn_scoped(scope, || act(case)).expect("a thread can be started");
        }
    });
}
