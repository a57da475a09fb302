//! Chooses the addresses to bind and to advertise, and opens the gossip sockets.

use super::net::bind::{self, Endpoints, missing_address_error};
use super::net::host::Host;
use super::net::mdns;
use crate::config::AgentConfig;
use crate::model::SeedAddress;
use crate::system::sockets::{bind_udp, bind_with_retry, check_is_reachable_from, enlarge_buffers, listen};
use mio::net::{TcpListener, UdpSocket};
use std::io;
use std::net::SocketAddr;

/// Gossip sockets of a member that has not started yet.
pub(crate) struct Sockets {
    pub(super) endpoints: Endpoints,
    pub(super) tcp: TcpListener,
    pub(super) udp: UdpSocket,
}

impl Sockets {
    /// Opens the sockets and logs which address was chosen. If this host lacks an address that the configuration
    /// requires, the error kind is `AddrNotAvailable`.
    pub(crate) fn open(config: &AgentConfig) -> io::Result<Sockets> {
        let mut endpoints = find_endpoints(config)?;
        let (tcp, udp) = bind_sockets(&mut endpoints)?;
        check_seeds_are_reachable(config, endpoints.advertise)?;
        log::info!(target: "agent", "Serf agent starting");
        endpoints.note.iter().for_each(|note| log::info!(target: "agent", "{note}"));
        endpoints.warning.iter().for_each(|warning| log::warn!(target: "agent", "{warning}"));
        Ok(Sockets { endpoints, tcp, udp })
    }

    pub(crate) fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }
}

/// Chooses and validates the addresses like [`Sockets::open`], but does not open the gossip sockets.
pub(crate) fn check_endpoints(config: &AgentConfig) -> io::Result<Endpoints> {
    let endpoints = find_endpoints(config)?;
    check_seeds_are_reachable(config, endpoints.advertise)?;
    Ok(endpoints)
}

/// Opens the TCP and the UDP socket for gossip on the same port. If the port is 0, the system chooses one for TCP, and
/// UDP uses the same. If the host lacks the address, the error is of the kind `AddrNotAvailable`.
pub(super) fn bind_sockets(endpoints: &mut Endpoints) -> io::Result<(TcpListener, UdpSocket)> {
    let explain = |what, addr| {
        move |why: io::Error| {
            io::Error::new(why.kind(), format!("Failed to start {what} listener on {addr}: {why}"))
        }
    };
    let addr = endpoints.bind;
    let tcp = bind_with_retry(|| listen(addr)).map_err(explain("TCP", addr))?;
    let port = tcp.local_addr().map_or(addr.port(), |bound| bound.port());
    endpoints.bind.set_port(port);
    if endpoints.advertise.port() == 0 {
        endpoints.advertise.set_port(port);
    }
    let addr = endpoints.bind;
    let udp = bind_udp(addr).map_err(explain("UDP", addr))?;
    enlarge_buffers(&udp);
    Ok((tcp, udp))
}

/// Returns an error if the agent advertises a loopback address but is configured to join members on other hosts. Those
/// members could never reach the agent. Host names are checked later, when the agent joins them.
fn check_seeds_are_reachable(config: &AgentConfig, advertise: SocketAddr) -> io::Result<()> {
    let seeds = config.start_join.iter().chain(&config.retry_join);
    let mut addrs = seeds.filter_map(|seed| SeedAddress::parse(seed, advertise.port()).ok()?.socket_addr());
    addrs.try_for_each(|addr| check_is_reachable_from(advertise, addr).map_err(io::Error::other))
}

/// Chooses the addresses to bind and to advertise from the current addresses of this host. If the configuration
/// requires an address that the host does not have, the error is of the kind `AddrNotAvailable`.
fn find_endpoints(config: &AgentConfig) -> io::Result<Endpoints> {
    // The network interfaces are listed only if an address has to be detected or an interface is configured.
    let is_needed =
        is_address_auto_detected(config) || config.interface.is_some() || config.mdns.interface.is_some();
    let host = if is_needed { Host::detect() } else { Ok(Host::default()) };
    let host = host.map_err(|why| {
        io::Error::other(format!(
            "Failed to get interface addresses: {why} (may this process open netlink sockets? For systemd, \
             RestrictAddressFamilies has to name AF_NETLINK)"
        ))
    })?;
    mdns::check_cluster_name(config.discover.as_deref())?;
    if let Some(missing) = config.mdns.interface.as_ref().filter(|name| !host.interfaces.contains(name)) {
        let why = format!("Invalid mDNS network interface: there is no '{missing}'");
        return Err(missing_address_error(why));
    }
    bind::choose_endpoints(&host, config.bind, config.interface.as_deref(), config.advertise)
}

/// Returns whether the agent detects its address instead of using a configured one.
fn is_address_auto_detected(config: &AgentConfig) -> bool {
    let is_advertised = config.advertise.is_some_and(|addr| !addr.ip().is_unspecified());
    config.bind.ip().is_unspecified() && (config.interface.is_some() || !is_advertised)
}
