//! The mDNS multicast groups (one for IPv4 and one for IPv6), and the interfaces on which the agent joins them.

use crate::config::MdnsConfig;
use crate::model::compact::CollectMap;
use crate::system::sockets::{create_socket, into_udp_socket};
use if_addrs::IfAddr;
use mio::net::UdpSocket;
use mio::{Interest, Registry, Token};
use rustix::net::{SocketType, sockopt};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// UDP port of multicast DNS. A query from any other source port is a one-shot query, and gets a unicast reply (RFC
/// 6762, section 6.7).
pub(super) const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
/// Time to live of sent datagrams. RFC 6762 requires the maximum.
const HOPS: u32 = 255;

/// Network interface that is used for multicast DNS.
#[derive(Clone, Debug)]
pub(super) struct Interface {
    /// Index of the interface. If it is 0, the interface is identified by the `ip` field instead.
    index: u32,
    ip: IpAddr,
    /// Whether this agent's address belongs to the network of the interface. The agent is announced only on such
    /// interfaces.
    is_own_network: bool,
    /// Addresses and netmasks of the interface. The list is empty if the interfaces cannot be listed.
    networks: Vec<IfAddr>,
}

/// Multicast group of one address family, with its sockets.
#[derive(Debug)]
pub(super) struct MulticastGroup {
    socket: UdpSocket,
    /// Second socket, on an ephemeral port, from which every query is also sent. HashiCorp's agents reply by unicast to
    /// the query's source port. A reply to port 5353 could go to another program that shares that port, such as Avahi.
    ephemeral_socket: UdpSocket,
    addr: SocketAddr,
    /// Interfaces on which this process has joined the group.
    joined: Vec<Interface>,
}

impl MulticastGroup {
    /// Opens the sockets of the enabled address families. Fails only if none of them can be opened, because a host may
    /// support only one family.
    pub(super) fn open(protocols: &MdnsConfig, registry: &Registry) -> io::Result<Vec<MulticastGroup>> {
        let enabled = [
            (!protocols.disable_ipv4, IpAddr::from(GROUP_V4)),
            (!protocols.disable_ipv6, IpAddr::from(GROUP_V6)),
        ];
        let mut groups = Vec::new();
        let mut error = None;
        for (_, ip) in enabled.into_iter().filter(|(is_enabled, _)| *is_enabled) {
            let open =
                |port, offset| open_multicast_socket(ip, port, registry, Token(2 * groups.len() + offset));
            match open(PORT, 0).and_then(|socket| Ok((socket, open(0, 1)?))) {
                Ok((socket, ephemeral_socket)) => {
                    let addr = SocketAddr::new(ip, PORT);
                    groups.push(MulticastGroup { socket, ephemeral_socket, addr, joined: Vec::new() });
                }
                Err(why) => error = Some(why),
            }
        }
        match error {
            Some(why) if groups.is_empty() => Err(why),
            _ => Ok(groups),
        }
    }

    /// Joins the multicast group on each of the interfaces where the socket has not joined it yet.
    pub(super) fn join_on_interfaces(&mut self, interfaces: &[Interface]) {
        self.joined.clear();
        for interface in interfaces {
            let Interface { index, ip, .. } = interface;
            let joined = match (self.addr.ip(), ip) {
                (IpAddr::V4(group), IpAddr::V4(ip)) => {
                    sockopt::set_ip_add_membership_with_ifindex(&self.socket, &group, ip, *index)
                }
                (IpAddr::V6(group), IpAddr::V6(_)) => {
                    sockopt::set_ipv6_add_membership(&self.socket, &group, *index)
                }
                _ => continue,
            };
            match joined {
                // `ADDRINUSE` means that the socket has already joined the group.
                Ok(()) | Err(rustix::io::Errno::ADDRINUSE) => self.joined.push(interface.clone()),
                Err(why) => log::debug!(target: "agent.mdns", "no multicast at {ip}: {why}"),
            }
        }
    }

    /// Sends a query on all joined interfaces.
    pub(super) fn send_query(&self, query: &[u8]) {
        for interface in &self.joined {
            self.send_on_interface(&self.socket, query, interface);
            self.send_on_interface(&self.ephemeral_socket, query, interface);
        }
    }

    /// Sends an announcement on the interfaces whose network contains this agent's address.
    pub(super) fn send_announcement(&self, message: &[u8]) {
        let home = self.joined.iter().filter(|interface| interface.is_own_network);
        home.for_each(|interface| self.send_on_interface(&self.socket, message, interface));
    }

    pub(super) fn send_unicast_reply(&self, message: &[u8], to: SocketAddr) {
        if let Err(why) = self.socket.send_to(message, to) {
            log::debug!(target: "agent.mdns", "cannot reply to {to}: {why}");
        }
    }

    /// Returns whether `client` is in one of the local subnets on which this agent announces itself, or `None` if the
    /// subnets are unknown. A query from elsewhere gets no reply, because its source address may be forged (RFC 6762,
    /// section 11).
    pub(super) fn is_in_own_network(&self, client: IpAddr) -> Option<bool> {
        let home = || self.joined.iter().filter(|interface| interface.is_own_network);
        let networks = || home().flat_map(|interface| &interface.networks);
        networks().next().map(|_| networks().any(|network| network_contains(network, client)))
    }

    fn send_on_interface(&self, socket: &UdpSocket, message: &[u8], interface: &Interface) {
        let Interface { index, ip, .. } = interface;
        let chosen = match ip {
            IpAddr::V4(ip) => sockopt::set_ip_multicast_if_with_ifindex(socket, &GROUP_V4, ip, *index),
            IpAddr::V6(_) => sockopt::set_ipv6_multicast_if(socket, *index),
        };
        let sent = chosen.map_err(io::Error::from).and_then(|()| socket.send_to(message, self.addr));
        if let Err(why) = sent {
            log::debug!(target: "agent.mdns", "cannot send from {ip}: {why}");
        }
    }

    /// Reads the next message, and returns its length and its sender.
    pub(super) fn receive(&self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        self.socket.recv_from(buffer).or_else(|_| self.ephemeral_socket.recv_from(buffer)).ok()
    }
}

/// Opens a socket for multicast DNS. The port is shared with the other multicast DNS programs of this host. If `port`
/// is 0, the system chooses a free port.
fn open_multicast_socket(
    group: IpAddr,
    port: u16,
    registry: &Registry,
    token: Token,
) -> io::Result<UdpSocket> {
    let socket = create_socket(group, SocketType::DGRAM)?;
    if port != 0 {
        sockopt::set_socket_reuseaddr(&socket, true)?;
        sockopt::set_socket_reuseport(&socket, true)?;
    }
    let any = if group.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
        sockopt::set_ipv6_multicast_hops(&socket, HOPS)?;
        IpAddr::from(Ipv6Addr::UNSPECIFIED)
    } else {
        sockopt::set_ip_multicast_ttl(&socket, HOPS)?;
        IpAddr::from(Ipv4Addr::UNSPECIFIED)
    };
    rustix::net::bind(&socket, &SocketAddr::new(any, port))?;
    let mut socket = into_udp_socket(socket)?;
    registry.register(&mut socket, token, Interest::READABLE)?;
    Ok(socket)
}

/// Returns the interfaces for multicast DNS: `interface_name` if given, otherwise all except loopback interfaces. If
/// the agent's own address is a loopback address, only loopback interfaces are used. If the process is not permitted to
/// list the interfaces, the one with the agent's address is used.
pub(super) fn multicast_interfaces(ip: IpAddr, interface_name: Option<&str>) -> Vec<Interface> {
    let Ok(mut all) = if_addrs::get_if_addrs() else {
        return vec![Interface { index: 0, ip, is_own_network: true, networks: Vec::new() }];
    };
    all.retain(|interface| match interface_name {
        Some(name) => interface.name == name,
        None => interface.is_loopback() == ip.is_loopback(),
    });
    let is_own_network = |index| {
        interface_name.is_some()
            || all.iter().any(|i| i.index == Some(index) && network_contains(&i.addr, ip))
    };
    let working = all.iter().filter(|interface| interface.is_oper_up());
    // An interface with several addresses is used only once per address family.
    let each: BTreeMap<(u32, bool), IpAddr> =
        working.filter_map(|i| Some(((i.index?, i.ip().is_ipv4()), i.ip()))).collect_map();
    let networks = |index| all.iter().filter(|i| i.index == Some(index)).map(|i| i.addr.clone()).collect();
    let interface = |index: u32, ip| Interface {
        index,
        ip,
        is_own_network: is_own_network(index),
        networks: networks(index),
    };
    each.into_iter().map(|((index, _), ip)| interface(index, ip)).collect()
}

fn network_contains(network: &IfAddr, ip: IpAddr) -> bool {
    match (network, ip) {
        (IfAddr::V4(own), IpAddr::V4(ip)) => (own.ip.to_bits() ^ ip.to_bits()) & own.netmask.to_bits() == 0,
        (IfAddr::V6(own), IpAddr::V6(ip)) => (own.ip.to_bits() ^ ip.to_bits()) & own.netmask.to_bits() == 0,
        _ => false,
    }
}
