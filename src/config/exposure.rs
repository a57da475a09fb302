//! Whether hosts without a key can make an agent run its scripts.

use super::addresses::RpcAddress;
use super::agent::AgentConfig;
use super::encryption::KeySource;

/// Access that hosts without a key have to an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exposure {
    /// Other hosts, or local users whom the settings exclude, can join or command the agent without a key.
    Open,
    /// Other hosts need a key, or cannot reach the agent.
    Closed,
}

impl Exposure {
    /// Returns the name of the thread with which a running agent shows this exposure. `serf as-root` of other releases
    /// reads it, so the names never change.
    pub(crate) fn thread_name(self) -> &'static str {
        match self {
            Exposure::Open => "serf-is-open",
            Exposure::Closed => "serf-is-closed",
        }
    }
}

impl AgentConfig {
    pub(crate) fn exposure(&self) -> Exposure {
        // Without a key, a local user can join with an agent of their own, and so bypass the protection of RPC.
        let is_bypassed = !self.requires_key() && !self.is_open_to_local_users();
        if self.is_gossip_open() || self.is_rpc_open() || is_bypassed {
            Exposure::Open
        } else {
            Exposure::Closed
        }
    }

    fn requires_key(&self) -> bool {
        self.keys != KeySource::None && self.encrypt_verify_incoming
    }

    /// Returns whether the agent gossips on a loopback address. The interface `lo` can also have routed addresses.
    pub(crate) fn is_gossip_local(&self) -> bool {
        let ip = self.bind.ip();
        ip.is_loopback() || ip.is_unspecified() && self.interface.as_deref() == Some("lo")
    }

    /// Returns whether other hosts can join without a key.
    pub(super) fn is_gossip_open(&self) -> bool {
        !self.requires_key() && !self.is_gossip_local()
    }

    /// Returns whether other hosts can send commands without an auth key.
    fn is_rpc_open(&self) -> bool {
        let is_reachable = matches!(self.rpc_addr, RpcAddress::Tcp(addr) if !addr.ip().is_loopback());
        is_reachable && self.rpc_auth.is_none() && self.rpc_users.is_none()
    }
}
