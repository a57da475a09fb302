//! Checks that an agent could listen on its configured addresses and ports.

use super::files::check_is_writable;
use super::verdict::{FindingKind, Findings};
use crate::agent::{AddressNeeded, check_endpoints};
use crate::config::{AgentConfig, ConfigSources, RpcAddress};
use crate::model::Problem;
use crate::system::process::Process;
use crate::system::sockets::{bind_udp, bind_with_retry, is_local_address, listen};
use nix::net::if_::if_nametoindex;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

/// What the caller knows about the ports on this host. With the default value, no port is reported as unavailable.
#[derive(Default)]
pub(crate) struct Ports {
    /// Addresses on which the running agent listens. They are not conflicts, because a restart frees them. Empty if no
    /// agent is running, and `None` if unknown.
    pub(crate) held: Option<Vec<SocketAddr>>,
    /// Process of the running agent, if it may still be starting up. It may open more ports after `held` was collected,
    /// and those ports must not be blamed on another program.
    pub(crate) starting_agent: Option<Process>,
    /// Lowest port at which the new agent may listen.
    pub(crate) lowest_allowed: u16,
}

pub(super) fn examine_listeners(
    config: &AgentConfig,
    sources: &ConfigSources,
    ports: &Ports,
    findings: &mut Findings<'_>,
) {
    let endpoints = check_endpoints(config);
    let missing = if ports.has_lost_gossip_address(config, endpoints.as_ref().err()) {
        FindingKind::LostNetwork
    } else if config.wait_for_address {
        FindingKind::AwaitedAddress
    } else {
        FindingKind::Obstacle
    };
    let describe = |key: &str, value: &dyn Display, why: &str| {
        sources.locate_problem(key, &format_args!("'{key}' is {value}, {why}"))
    };
    let mut wanted = config.listeners();
    let unknown_interface = config.interface.as_deref().filter(|name| if_nametoindex(*name).is_err());
    match (endpoints, unknown_interface) {
        (Ok(endpoints), _) => {
            wanted.push(("bind", endpoints.bind));
            // Warn if the agent binds to loopback but advertises another address, so that other hosts cannot reach it.
            // This is not an error, because a tunnel may forward the port. On a reload, warn only if `advertise` has
            // changed.
            let is_hidden = endpoints.bind.ip().is_loopback() && !endpoints.advertise.ip().is_loopback();
            let running = findings.entrance.running_config();
            if is_hidden && running.is_none_or(|running| running.config.advertise != config.advertise) {
                let why =
                    "which other hosts cannot reach despite 'advertise'. Set it to an address of the network";
                findings.add(FindingKind::Remark, describe("bind", &endpoints.bind, why));
            }
        }
        (Err(_), Some(name)) => {
            findings.add(missing, describe("interface", &name, "and this host has no such interface"));
        }
        (Err(why), None) if why.kind() == ErrorKind::AddrNotAvailable => {
            findings.add(missing, Problem::new(why))
        }
        (Err(why), None) => findings.add(FindingKind::Obstacle, Problem::new(why)),
    }
    for (at, &(key, addr)) in wanted.iter().enumerate() {
        if !is_local_address(addr) {
            findings.add(missing, describe(key, &addr, "and this host has no such address"));
        } else if let Some((other, _)) = wanted.iter().take(at).find(|(_, other)| overlap(addr, *other)) {
            findings.add(FindingKind::Obstacle, describe(key, &addr, &format!("which '{other}' uses too")));
        } else if let Some(why) = ports.find_obstacle(addr, key == "bind" || Some(addr) == config.dns_addr) {
            findings.add(FindingKind::Obstacle, describe(key, &addr, why));
        }
    }
    if let RpcAddress::Unix { path, .. } = &config.rpc_addr
        && let Ok(socket) = std::path::absolute(path)
        && let Some(folder) = socket.parent()
    {
        if matches!(folder.try_exists(), Ok(false)) {
            let problem = describe("rpc_addr", &config.rpc_addr, "whose folder does not exist");
            findings.add(FindingKind::Obstacle, problem);
        } else if findings.entrance.has_rights_of_agent() {
            findings.add_error(FindingKind::NoAccess, check_is_writable(folder, "rpc_addr"));
        }
    }
}

impl Ports {
    /// Returns whether this host has lost the IP address that the running agent uses for gossip.
    ///
    /// An agent that is bound to the wildcard address has no specific address to test. In that case, the address counts
    /// as lost if `error` says that a new agent would find no private address to advertise.
    fn has_lost_gossip_address(&self, config: &AgentConfig, error: Option<&io::Error>) -> bool {
        let needed = error.and_then(|why| why.get_ref()?.downcast_ref());
        let has_no_choice = matches!(needed, Some(AddressNeeded::NoneIsPrivate { .. }));
        let mut gossip = self.held.iter().flatten().filter(|own| own.port() == config.bind.port());
        gossip.any(|own| if own.ip().is_unspecified() { has_no_choice } else { !is_local_address(*own) })
    }

    /// Returns the reason why a new agent could not listen on `addr`, or `None` if no reason is known. The text is a
    /// clause that the caller appends to its error message.
    fn find_obstacle(&self, addr: SocketAddr, needs_udp: bool) -> Option<&'static str> {
        let held = self.held.as_ref()?;
        if (1..self.lowest_allowed).contains(&addr.port()) && held.iter().all(|own| own.port() != addr.port())
        {
            return Some(
                "and that port needs CAP_NET_BIND_SERVICE. Choose another port, or give the service that capability \
                 ('serf help dns') and restart it yourself",
            );
        }
        if held.iter().any(|own| overlap(addr, *own)) {
            return None;
        }
        let mut bound = bind_with_retry(|| listen(addr)).map(drop);
        if needs_udp {
            bound = bound.and_then(|()| bind_udp(addr).map(drop));
        }
        if !bound.is_err_and(|why| why.kind() == ErrorKind::AddrInUse) {
            return None;
        }
        let held_now = self.starting_agent.and_then(Process::listen_addresses).unwrap_or_default();
        held_now.iter().all(|own| !overlap(addr, *own)).then_some("which another program uses")
    }
}

/// Returns whether the two listen addresses conflict: they have the same port, and the same IP address or a wildcard.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() != 0
        && a.port() == b.port()
        && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(target_endian = "big", ignore = "under an emulator, /proc has the byte order of the host")]
    fn port_that_the_agent_opens_during_the_check_is_its_own() {
        let mut ports = Ports { held: Some(Vec::new()), ..Ports::default() };
        let listener = listen(([127, 0, 0, 1], 0).into()).unwrap();
        let addr = listener.local_addr().unwrap();
        assert!(ports.find_obstacle(addr, false).is_some());
        ports.starting_agent = Some(Process(std::process::id()));
        assert_eq!(ports.find_obstacle(addr, false), None);
    }
}
