//! The agents under attack. All of them have the same key, which the insider has as well.

use super::insider::{Insider, KEY};
use crate::harness::{Agent, AgentSpec, Network, check_statuses, wait_until, within};
use std::net::{Ipv4Addr, SocketAddr};

/// Host number from which the insider attacks.
const INSIDER: u8 = 15;
/// Host number from which pings are sent during an attack.
const PINGER: u8 = 16;
/// Host number at which nothing listens. The insider claims names for its address.
const CLAIMED: u8 = 17;

/// Settings of an agent that accepts unencrypted messages as well.
pub(super) const ACCEPT_UNENCRYPTED: &str = r#"{"encrypt_verify_incoming": false}"#;

/// A cluster of agents `n1`, `n2`, … at hosts .1, .2, …
pub(super) struct Cluster {
    // Dropped first, because the agents use the network.
    pub(super) agents: Vec<Agent>,
    pub(super) net: Network,
}

impl Cluster {
    /// Starts agents with default settings, and waits until they list each other.
    pub(super) fn start(net: Network, count: u8) -> Cluster {
        Cluster::with(net, count, |spec, _| spec)
    }

    /// Starts agents whose settings `adjust` changes by host number, and waits until they list each other.
    pub(super) fn with(net: Network, count: u8, adjust: impl Fn(AgentSpec, u8) -> AgentSpec) -> Cluster {
        let cluster = Cluster::start_unjoined(net, count, adjust);
        wait_until(within(120), "all agents list each other", || cluster.all_alive());
        cluster
    }

    /// Starts agents like `with`, but does not wait until they list each other.
    pub(super) fn start_unjoined(
        net: Network,
        count: u8,
        adjust: impl Fn(AgentSpec, u8) -> AgentSpec,
    ) -> Cluster {
        let agent = |host: u8| {
            let spec = adjust(spec(&net, host), host);
            if host == 1 { spec.start() } else { spec.join(net.gossip(1)).start() }
        };
        Cluster { agents: (1..=count).map(agent).collect(), net }
    }

    pub(super) fn refs(&self) -> Vec<&Agent> {
        self.agents.iter().collect()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.agents.iter().map(|agent| agent.name().to_string()).collect()
    }

    /// Returns the gossip addresses of the agents.
    pub(super) fn addrs(&self) -> Vec<SocketAddr> {
        self.agents.iter().map(Agent::gossip).collect()
    }

    /// Checks that all agents list all others as alive.
    pub(super) fn all_alive(&self) -> Result<(), String> {
        let names = self.names();
        let alive: Vec<_> = names.iter().map(|name| (name.as_str(), "alive")).collect();
        check_statuses(&self.refs(), &alive)
    }

    /// Checks that no agent has exited.
    pub(super) fn all_run(&mut self) -> Result<(), String> {
        match self.agents.iter_mut().find_map(|agent| (!agent.is_running()).then(|| agent.name())) {
            None => Ok(()),
            Some(name) => Err(format!("{name} has exited")),
        }
    }

    pub(super) fn insider(&self) -> Insider {
        Insider::at(self.net.ip(INSIDER))
    }

    /// Returns the address of an insider that is a member.
    pub(super) fn insider_addr(&self) -> SocketAddr {
        self.net.gossip(INSIDER)
    }

    pub(super) fn pinger_ip(&self) -> Ipv4Addr {
        self.net.ip(PINGER)
    }

    /// Returns an address at which nothing listens.
    pub(super) fn claimed_addr(&self) -> SocketAddr {
        self.net.gossip(CLAIMED)
    }
}

fn spec(net: &Network, host: u8) -> AgentSpec {
    with_health(net.agent(&format!("n{host}"), host))
}

/// Adds what the health checks need: an event handler that responds to queries, and a key that can be changed.
pub(super) fn with_health(spec: AgentSpec) -> AgentSpec {
    spec.flag("-event-handler=query:health=echo well").flag(format!("-encrypt={KEY}"))
}
