//! Clusters of Rust agents and HashiCorp agents, with a check of their logs.
//!
//! When the cluster is dropped, the test fails if any agent, including agents that have left, logged an error or
//! warning that the test did not announce with [`MixedCluster::expect_warnings`]. Warnings that a stall of the
//! machine can cause are only ignored if such a stall was detected.

use super::agent::{Agent, Signal};
use super::log_warnings::{ExpectedWarning, LoggedWarning, parse_warning, without_stall_warnings};
use super::machine::start_stall_detector;
use super::members::check_exact_members;
use super::network::Network;
use super::notes::test_name;
use super::program::serf;
use super::spec::AgentSpec;
use super::wait::{soon, wait_until};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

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
    /// Time of the last check of the logs.
    checked_at: Instant,
    /// The network is the last field, so that it is dropped after the agents.
    net: Network,
}

/// Agent that is or was in the cluster.
struct KnownAgent {
    agent: Agent,
    has_stopped: bool,
    /// Length of the log that has been checked, in bytes.
    checked_length: usize,
}

impl MixedCluster {
    /// Creates an empty cluster. All its agents will be started with `flags`.
    pub(crate) fn new(hashicorp: &Path, flags: &[&str]) -> MixedCluster {
        start_stall_detector();
        let flags = flags.iter().map(|flag| flag.to_string()).collect();
        MixedCluster {
            net: Network::claim(),
            hashicorp: hashicorp.to_path_buf(),
            flags,
            agents: Vec::new(),
            host: 1,
            expected_warnings: Vec::new(),
            checked_at: Instant::now(),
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
        self.agents.push(KnownAgent { agent: spec.start(), has_stopped: false, checked_length: 0 });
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

    /// Kills an agent with SIGKILL and expects the warnings that this causes.
    pub(crate) fn kill(&mut self, name: &str) {
        let at = self.position(name);
        let expected_warnings = warnings_about_killed(&self.agents[at].agent);
        self.expect_warnings(expected_warnings);
        self.agents[at].agent.kill();
        self.agents[at].has_stopped = true;
    }

    /// Makes an agent leave the cluster and waits until its process exits.
    pub(crate) fn leave(&mut self, name: &str) {
        let at = self.position(name);
        if Kind::from_name(name) == Kind::Hashicorp {
            let expected_warnings = warnings_about_leaving_hashicorp(&self.agents[at].agent);
            self.expect_warnings(expected_warnings);
        }
        let KnownAgent { agent, has_stopped, .. } = &mut self.agents[at];
        agent.ctl(&["leave"]).expect_success();
        agent.wait_exit(soon());
        *has_stopped = true;
    }

    /// Pauses an agent's process until `resume` is called.
    pub(crate) fn pause(&mut self, name: &str) {
        let at = self.position(name);
        let expected_warnings = warnings_about_paused(&self.agents[at].agent);
        self.expect_warnings(expected_warnings);
        self.agents[at].agent.signal(Signal::Stop);
    }

    pub(crate) fn resume(&mut self, name: &str) {
        let at = self.position(name);
        self.agents[at].agent.signal(Signal::Continue);
    }

    /// Returns an error if any agent, including stopped agents, has reported a failed member.
    pub(crate) fn check_no_failures(&self) -> Result<(), String> {
        for KnownAgent { agent, .. } in &self.agents {
            if let Some(line) = agent.log().lines().find(|line| reports_failure(line)) {
                return Err(format!("{} logged: {line}", agent.name()));
            }
        }
        Ok(())
    }

    /// Counts the failures that all agents, including stopped agents, have reported.
    pub(crate) fn failures_reported(&self) -> usize {
        self.agents.iter().map(|r| r.agent.log_count("EventMemberFailed")).sum()
    }

    /// Ignores warnings that match these patterns from now on. Earlier warnings still fail the test.
    #[track_caller]
    pub(crate) fn expect_warnings(&mut self, expected_warnings: impl IntoIterator<Item = ExpectedWarning>) {
        self.assert_no_warnings();
        self.expected_warnings.extend(expected_warnings);
    }

    /// Returns the unexpected warnings that were logged since the last call.
    pub(crate) fn take_new_warnings(&mut self) -> Vec<LoggedWarning> {
        let mut warnings = Vec::new();
        for KnownAgent { agent, checked_length, .. } in &mut self.agents {
            let log = agent.log();
            // The last line may be incomplete, so only complete lines are checked.
            let end = log.rfind('\n').map_or(0, |at| at + 1).max(*checked_length);
            let new = log[*checked_length..end].lines().filter_map(parse_warning);
            let is_unexpected =
                |line: &&str| !self.expected_warnings.iter().any(|e| e.matches(agent.name(), line));
            warnings
                .extend(new.filter(is_unexpected).map(|line| (agent.name().to_string(), line.to_string())));
            *checked_length = end;
        }
        self.checked_at = Instant::now();
        warnings
    }

    /// Fails if any agent, including stopped agents, has logged an unexpected warning.
    #[track_caller]
    pub(crate) fn assert_no_warnings(&mut self) {
        let since = self.checked_at;
        let warnings = without_stall_warnings(self.take_new_warnings(), since);
        assert!(warnings.is_empty(), "unexpected warnings: {warnings:#?}");
    }
}

impl Drop for MixedCluster {
    /// Checks the logs a last time, so that no test can omit the check.
    fn drop(&mut self) {
        if !thread::panicking() {
            self.assert_no_warnings();
        }
    }
}

// ---- Expected warnings ----

fn reports_failure(line: &str) -> bool {
    line.contains("EventMemberFailed")
}

/// Returns the warnings that are normal when this agent is killed.
fn warnings_about_killed(agent: &Agent) -> Vec<ExpectedWarning> {
    let (name, addr) = (agent.name(), agent.gossip());
    vec![
        // HashiCorp's agents probe the killed member: no process accepts the connection, or an existing connection
        // breaks.
        ExpectedWarning::new("h*", format!("[ERR] memberlist: Failed fallback ping: *tcp *{addr}: *")),
        ExpectedWarning::new("h*", "[ERR] memberlist: Failed fallback ping: EOF"),
        // Either implementation may start a push/pull before the failure is detected. The member's name in
        // the cluster can differ from its name in the test, so the pattern contains the address.
        ExpectedWarning::new("h*", format!("[ERR] memberlist: Push/Pull with * failed: *tcp *{addr}: *")),
        ExpectedWarning::new("h*", "[ERR] memberlist: Push/Pull with * failed: EOF"),
        ExpectedWarning::new("o*", format!("[ERR] memberlist: Push/Pull with * ({addr}) failed: *")),
        // If the agent is restarted, it refutes messages from members that still consider it suspect or failed.
        ExpectedWarning::new(name, "[WARN] memberlist: Refuting a suspect message (from: *)"),
        ExpectedWarning::new(name, "[WARN] memberlist: Refuting a dead message (from: *)"),
    ]
}

/// Returns the warnings that are normal when this HashiCorp agent leaves.
fn warnings_about_leaving_hashicorp(agent: &Agent) -> Vec<ExpectedWarning> {
    let own_warnings = [
        // The agent sometimes logs these two during the shutdown that it requested itself.
        "[WARN] agent: Serf shutdown detected, quitting",
        "[ERR] memberlist: Failed to send *: use of closed network connection",
        // After two seconds, Rust agents verify the leave with a native ping. The agent may still be running then.
        "[ERR] memberlist: Received invalid msgType (161) from=*",
    ];
    // HashiCorp's gossip can miss a member, which treats the agent as crashed until the next push/pull.
    let mut warnings = warnings_about_killed(agent);
    warnings.extend(own_warnings.map(|line| ExpectedWarning::new(agent.name(), line)));
    warnings
}

/// Returns the warnings that are normal when this agent is paused and resumed.
fn warnings_about_paused(agent: &Agent) -> Vec<ExpectedWarning> {
    let (name, addr) = (agent.name(), agent.gossip());
    vec![
        // The kernel accepts connections for a paused process, but the process does not respond.
        ExpectedWarning::new(
            "h*",
            format!("[ERR] memberlist: Failed fallback ping: read tcp *->{addr}: i/o timeout"),
        ),
        // A resumed agent may respond over TCP before it responds over UDP.
        ExpectedWarning::new("*", format!("[WARN] memberlist: Was able to connect to {name} *")),
        // A resumed Rust agent logs how long its process did not run.
        ExpectedWarning::new(name, "[WARN] memberlist: This process did not run for *"),
        // A resumed agent refutes the suspicion about itself.
        ExpectedWarning::new(name, "[WARN] memberlist: Refuting a suspect message (from: *)"),
    ]
}

// ---- Parallel cases ----

/// Runs `act` for all cases, at most `at_once` at the same time. Clusters mostly wait for timeouts, so parallel cases
/// save time.
pub(crate) fn run_in_parallel<T: Sync>(cases: &[T], at_once: usize, act: impl Fn(&T) + Sync) {
    let next = Mutex::new(cases.iter());
    thread::scope(|scope| {
        for _ in 0..at_once {
            // The name appears in panics and notices, so that they can be attributed to the test.
            let named = thread::Builder::new().name(test_name());
            let run_cases = || {
                loop {
                    let case = next.lock().expect("no thread panics while it holds the lock").next();
                    let Some(case) = case else { return };
                    act(case);
                }
            };
            named.spawn_scoped(scope, run_cases).expect("a thread can be started");
        }
    });
}
