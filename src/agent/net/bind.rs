//! Chooses the address to bind and the address to advertise, from `-bind`, `-iface` and `-advertise`.
//!
//! [`choose_endpoints`] does no I/O: `host.rs` collects the addresses of this host, and `agent/addresses.rs` opens the
//! sockets.
//!
//! If the agent binds to a wildcard address (`0.0.0.0` or `[::]`), other members still need one address to contact it.
//! Like memberlist, the agent then advertises a private address. Several private addresses are compared by these
//! criteria, in this order, so that the choice is always the same:
//!
//! 1. the address family: IPv6 if the agent binds to `[::]`, otherwise IPv4
//! 2. whether the interface is up
//! 3. the interface of the default route, because it leads to other hosts, unlike the bridges of containers and virtual
//!    machines, which have private addresses as well
//! 4. the address range: RFC 1918 and RFC 4193, then RFC 6598 (carrier-grade NAT), then RFC 2544 (benchmarks)
//! 5. the name of the interface, then the order in which the kernel lists the addresses
//!
//! Public, loopback and link-local addresses are advertised only if they are configured.

use super::host::{Host, InterfaceAddr};
use crate::model::{compact, is_unicast, shorten_list};
use std::io;
use std::net::{IpAddr, SocketAddr};

/// Addresses to bind and to advertise, with the log messages that explain the choice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoints {
    /// Address of the UDP and TCP sockets.
    pub(crate) bind: SocketAddr,
    /// Address that other members use to contact this agent. Port 0 stands for the port that the system assigns to the
    /// socket.
    pub(crate) advertise: SocketAddr,
    /// Interface address that the agent selected automatically. `None` if the address comes from the configuration, in
    /// which case the agent never changes it.
    pub(crate) chosen: Option<InterfaceAddr>,
    /// Line that the agent prints at startup, like HashiCorp's Serf: `Using interface 'x' address 'y'`.
    pub(crate) announce: Option<String>,
    /// Log message (INFO) that states which private address was chosen, and why.
    pub(crate) note: Option<String>,
    /// Log message (WARN) that explains why other members probably cannot reach this agent.
    pub(crate) warning: Option<String>,
}

impl Endpoints {
    /// Returns the address that must exist on a local interface. This is the bind address, or the advertised address if
    /// the bind address is a wildcard.
    pub(crate) fn host_address(&self) -> SocketAddr {
        if self.bind.ip().is_unspecified() { self.advertise } else { self.bind }
    }

    /// Returns a copy in which the host's old IP address is replaced by `new`. Other addresses stay the same, such as a
    /// wildcard bind address or the advertised address of a NAT gateway.
    pub(crate) fn moved_to(&self, new: &InterfaceAddr) -> Endpoints {
        let old = self.host_address().ip();
        let replace =
            |addr: SocketAddr| if addr.ip() == old { SocketAddr::new(new.ip, addr.port()) } else { addr };
        let chosen = Some(new.clone());
        Endpoints { bind: replace(self.bind), advertise: replace(self.advertise), chosen, ..self.clone() }
    }
}

/// Error that the user can fix by configuring a bind or advertise address. It is returned inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("{}", self.describe("-bind", "-advertise"))]
pub(crate) enum AddressNeeded {
    /// The bind address is link-local. It needs an interface name, and a separate address to advertise.
    BesideLinkLocal(IpAddr),
    /// The host has no private address to advertise. `others` lists the addresses that it has.
    NoneIsPrivate { others: String },
}

impl AddressNeeded {
    /// Returns the error message. `bind` and `advertise` are the names of the two settings, which differ between the
    /// agent and the library.
    pub(crate) fn describe(&self, bind: &str, advertise: &str) -> String {
        match self {
            AddressNeeded::BesideLinkLocal(ip) => format!(
                "Invalid bind address: {ip} is on one link only: name the interface as well ({ip}%eth0), and with \
                 {advertise} another address, because members do not learn the link"
            ),
            AddressNeeded::NoneIsPrivate { others } => format!(
                "No private IP address found, and explicit IP not provided. Say with {bind} which address to use, or \
                 with {advertise} how others reach it (this host has {others})"
            ),
        }
    }
}

/// Returns an `AddrNotAvailable` error. The caller may retry, because the host can get the missing interface or address
/// later, for example during boot.
pub(crate) fn missing_address_error(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::AddrNotAvailable, why.into())
}

/// Chooses the addresses to bind and to advertise. If `advertise` is a wildcard address, only its port is used. If the
/// host lacks an address, the error is of the kind `AddrNotAvailable`.
pub(crate) fn choose_endpoints(
    host: &Host,
    bind: SocketAddr,
    interface: Option<&str>,
    advertise: Option<SocketAddr>,
) -> io::Result<Endpoints> {
    let bind = require_unicast("bind", bind)?;
    let advertise = advertise.map(|a| require_unicast("advertise", a)).transpose()?;
    if let SocketAddr::V6(addr) = bind
        && addr.ip().is_unicast_link_local()
        && (advertise.is_none() || addr.scope_id() == 0)
    {
        return Err(io::Error::other(AddressNeeded::BesideLinkLocal(bind.ip())));
    }
    let mut endpoints =
        Endpoints { bind, advertise: bind, chosen: None, announce: None, note: None, warning: None };

    if let Some(name) = interface.filter(|name| !name.is_empty()) {
        let found = interface_address(host, name, bind.ip())?;
        let ip = found.ip;
        if ip != bind.ip() {
            endpoints.announce = Some(format!("Using interface '{name}' address '{ip}'"));
            endpoints.chosen = Some(found.clone());
        }
        endpoints.bind.set_ip(ip);
    }

    match advertise {
        Some(addr) if !addr.ip().is_unspecified() => endpoints.advertise = addr,
        _ => {
            endpoints.advertise = endpoints.bind;
            if endpoints.bind.ip().is_unspecified() {
                choose_private_address(host, &mut endpoints)?;
            }
            if let Some(addr) = advertise {
                endpoints.advertise.set_port(addr.port());
            }
        }
    }
    endpoints.warning = advertise_warning(&endpoints);
    Ok(endpoints)
}

/// Returns the address to bind on the named interface. `wanted` is the configured bind address, which may be a
/// wildcard.
fn interface_address<'a>(host: &'a Host, name: &str, wanted: IpAddr) -> io::Result<&'a InterfaceAddr> {
    let addrs: Vec<&InterfaceAddr> = host.addrs.iter().filter(|a| a.interface == name).collect();
    if addrs.is_empty() {
        return Err(missing_address_error(if host.interfaces.iter().any(|i| i == name) {
            format!("Interface '{name}' has no addresses")
        } else {
            format!("Invalid network interface: there is no interface '{name}'")
        }));
    }
    if !wanted.is_unspecified() {
        let found = addrs.into_iter().find(|a| a.ip == wanted);
        return found
            .ok_or_else(|| missing_address_error(format!("Interface '{name}' has no '{wanted}' address")));
    }
    rank_addresses(host, wanted, Some(name))
        .first()
        .copied()
        .ok_or_else(|| missing_address_error(format!("Failed to find usable address for interface '{name}'")))
}

/// Returns the host's candidate addresses for the agent, best first. `wildcard` is the configured bind address, which
/// determines the preferred address family.
pub(crate) fn rank_addresses<'a>(
    host: &'a Host,
    wildcard: IpAddr,
    interface: Option<&str>,
) -> Vec<&'a InterfaceAddr> {
    let is_usable = |a: &&InterfaceAddr| match interface {
        Some(name) => a.interface == name && !is_link_local(a.ip),
        None => private_address_preference(a.ip).is_some(),
    };
    let mut candidates: Vec<&InterfaceAddr> = host.addrs.iter().filter(is_usable).collect();
    // The sort is stable, so that the addresses of an interface stay in the kernel's order.
    compact::sort_by_key(&mut candidates, |a| {
        let is_preferred = a.ip.is_ipv6() == wildcard.is_ipv6();
        let range = private_address_preference(a.ip).filter(|_| interface.is_none());
        let route = host.default_routes.iter().position(|name| *name == a.interface);
        (!is_preferred, !a.up, route.unwrap_or(usize::MAX), range, a.interface.as_str())
    });
    candidates
}

/// Chooses the private address to advertise if the agent binds to a wildcard address.
fn choose_private_address(host: &Host, endpoints: &mut Endpoints) -> io::Result<()> {
    let candidates = rank_addresses(host, endpoints.bind.ip(), None);
    let Some((best, others)) = candidates.split_first() else {
        let reachable = |a: &&InterfaceAddr| !a.ip.is_loopback() && !is_link_local(a.ip);
        let others = match host.addrs.iter().filter(reachable).cloned().collect::<Vec<_>>().as_slice() {
            [] => "only loopback and link-local addresses".to_string(),
            others => format_interfaces(others),
        };
        return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, AddressNeeded::NoneIsPrivate { others }));
    };
    endpoints.advertise.set_ip(best.ip);
    endpoints.chosen = Some((*best).clone());

    let why = if host.default_routes.contains(&best.interface) {
        "a private address on the interface of the default route"
    } else if others.is_empty() {
        "the only private address"
    } else {
        "a private address; none is on the interface of the default route"
    };
    let mut note = format!("Advertising {} of interface '{}': {why}", best.ip, best.interface);
    if !others.is_empty() {
        let others: Vec<InterfaceAddr> = others.iter().map(|a| (*a).clone()).collect();
        note += &format!(" (not chosen: {}; -advertise chooses another)", format_interfaces(&others));
    }
    endpoints.note = Some(note);
    Ok(())
}

/// Returns the order of preference of a private address (0 is best), or `None` if the address is not private.
fn private_address_preference(ip: IpAddr) -> Option<u8> {
    match ip {
        IpAddr::V4(ip) if ip.is_private() => Some(0),
        IpAddr::V4(ip) => match ip.octets() {
            [100, b, ..] if b & 0xc0 == 64 => Some(1),
            [198, b, ..] if b & 0xfe == 18 => Some(2),
            _ => None,
        },
        IpAddr::V6(ip) => ip.is_unique_local().then_some(0),
    }
}

impl InterfaceAddr {
    /// Returns whether other hosts may be able to reach this address.
    pub(crate) fn is_reachable(&self) -> bool {
        self.up && !self.ip.is_loopback() && !is_link_local(self.ip)
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

fn require_unicast(flag: &str, addr: SocketAddr) -> io::Result<SocketAddr> {
    match addr.ip().to_canonical() {
        ip if !ip.is_unspecified() && !is_unicast(ip) => {
            Err(io::Error::other(format!("Invalid {flag} address: {ip} is not the address of a host")))
        }
        // Keep the original address, because `SocketAddr::new` would remove the scope of a link-local IPv6 address.
        ip if ip == addr.ip() => Ok(addr),
        ip => Ok(SocketAddr::new(ip, addr.port())),
    }
}

/// Returns a warning if other members probably cannot reach the chosen addresses.
fn advertise_warning(endpoints: &Endpoints) -> Option<String> {
    let bind = endpoints.bind;
    let advertise = endpoints.advertise;
    if advertise.ip().is_loopback() && !bind.ip().is_loopback() {
        Some(format!("Advertising the loopback address {}: no other host can reach it", advertise.ip()))
    } else if bind.ip().is_loopback() && !advertise.ip().is_loopback() {
        Some(format!("Bound to the loopback address {} only: no other host can reach it", bind.ip()))
    } else if is_link_local(advertise.ip()) {
        Some(format!(
            "Advertising the link-local address {}: it means nothing on another link",
            advertise.ip()
        ))
    } else if advertise.port() != bind.port() && bind.port() != 0 {
        let advertised = advertise.port();
        let bound = bind.port();
        Some(format!(
            "Advertising port {advertised} while port {bound} is bound; forward it for UDP and TCP, or correct \
             'advertise'"
        ))
    } else {
        None
    }
}

/// Lists interfaces and addresses: `eth0 10.0.0.1, eth1 10.1.0.1, and 3 more`.
fn format_interfaces(addrs: &[InterfaceAddr]) -> String {
    const SHOWN: usize = 5;
    shorten_list(addrs.iter().map(|a| format!("{} {}", a.interface, a.ip)), SHOWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(addrs: &[(&str, &str)], default_routes: &[&str]) -> Host {
        let addr = |&(interface, ip): &(&str, &str)| InterfaceAddr {
            interface: interface.into(),
            ip: ip.parse().unwrap(),
            up: true,
            is_temporary: false,
            is_tunnel: false,
        };
        let addrs: Vec<_> = [("lo", "127.0.0.1"), ("lo", "::1")].iter().chain(addrs).map(addr).collect();
        let mut interfaces: Vec<String> = addrs.iter().map(|a| a.interface.clone()).collect();
        interfaces.push("bare0".into());
        let default_routes = default_routes.iter().map(|name| name.to_string()).collect();
        Host { addrs, interfaces, default_routes }
    }

    fn sock(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    /// Returns the chosen addresses, or the text of the error.
    fn chosen(host: &Host, bind: &str, interface: &str, advertise: &str) -> String {
        let advertise = (!advertise.is_empty()).then(|| sock(advertise));
        match choose_endpoints(host, sock(bind), Some(interface), advertise) {
            Ok(e) => format!("{} {}", e.bind, e.advertise),
            Err(error) => error.to_string(),
        }
    }

    const ANY: &str = "0.0.0.0:7946";

    #[test]
    fn explicit_address_is_used_unchanged() {
        let h = host(&[("eth0", "10.0.0.5")], &["eth0"]);
        assert_eq!(chosen(&h, "127.8.3.1:7946", "", ""), "127.8.3.1:7946 127.8.3.1:7946");
        assert_eq!(chosen(&h, "[::1]:80", "", ""), "[::1]:80 [::1]:80");
        assert_eq!(chosen(&h, "10.0.0.5:0", "", ""), "10.0.0.5:0 10.0.0.5:0");
        assert_eq!(chosen(&h, "[::ffff:10.0.0.5]:1", "", ""), "10.0.0.5:1 10.0.0.5:1");
        assert_eq!(chosen(&h, ANY, "", "192.0.2.9:99"), "0.0.0.0:7946 192.0.2.9:99");
        assert_eq!(chosen(&h, "[fe80::1%2]:1", "", "10.0.0.5:1"), "[fe80::1%2]:1 10.0.0.5:1");
        for (bind, advertise) in [("[fe80::1%2]:1", ""), ("[fe80::1]:1", "10.0.0.5:1")] {
            assert!(
                chosen(&h, bind, "", advertise).starts_with("Invalid bind address: fe80::1 is on one link")
            );
        }
        assert!(chosen(&h, "224.0.0.1:7946", "", "").starts_with("Invalid bind address"));
        assert!(chosen(&h, ANY, "", "255.255.255.255:1").starts_with("Invalid advertise address"));
    }

    #[test]
    fn private_address_is_advertised_for_wildcard_bind_address() {
        let both = host(&[("eth0", "10.0.0.5"), ("eth0", "fd00::5"), ("eth0", "fe80::5")], &["eth0"]);
        assert_eq!(chosen(&both, ANY, "", ""), "0.0.0.0:7946 10.0.0.5:7946");
        assert_eq!(chosen(&both, "[::]:7946", "", ""), "[::]:7946 [fd00::5]:7946");
        assert_eq!(chosen(&both, "0.0.0.0:9000", "", "0.0.0.0:7946"), "0.0.0.0:9000 10.0.0.5:7946");

        let v6 = host(&[("eth0", "192.0.2.2"), ("eth0", "fd00::5")], &["eth0"]);
        assert_eq!(chosen(&v6, ANY, "", ""), "0.0.0.0:7946 [fd00::5]:7946");
        let v4 = host(&[("eth0", "192.168.1.2")], &["eth0"]);
        assert_eq!(chosen(&v4, "[::]:7946", "", ""), "[::]:7946 192.168.1.2:7946");
    }

    #[test]
    fn private_addresses_are_ranked_by_interface_and_range() {
        let addrs =
            [("docker0", "172.17.0.1"), ("wan", "100.64.0.9"), ("lan", "192.168.0.1"), ("lan", "10.1.1.1")];
        let pick = |routes: &[&str], down: &str| {
            let mut h = host(&addrs, routes);
            h.addrs.iter_mut().filter(|a| a.interface == down).for_each(|a| a.up = false);
            choose_endpoints(&h, sock(ANY), None, None).unwrap().advertise.ip().to_string()
        };
        assert_eq!(pick(&["lan"], ""), "192.168.0.1", "first address of the interface in the kernel's order");
        assert_eq!(pick(&["wan", "lan"], ""), "100.64.0.9", "interface of the first default route");
        assert_eq!(pick(&[], ""), "172.17.0.1", "first interface by name");
        assert_eq!(pick(&["lan"], "lan"), "172.17.0.1", "interface that is up");
        assert_eq!(pick(&["other"], "docker0"), "192.168.0.1", "preferred address range");
    }

    #[test]
    fn note_names_advertised_address_and_reason() {
        let h = host(&[("docker0", "172.17.0.1"), ("eth0", "10.0.0.5")], &["eth0"]);
        let e = choose_endpoints(&h, sock(ANY), None, None).unwrap();
        assert_eq!(
            e.note.unwrap(),
            "Advertising 10.0.0.5 of interface 'eth0': a private address on the interface of the default \
             route (not chosen: docker0 172.17.0.1; -advertise chooses another)"
        );
        let e = choose_endpoints(&host(&[("eth0", "10.0.0.5")], &[]), sock(ANY), None, None).unwrap();
        assert_eq!(e.note.unwrap(), "Advertising 10.0.0.5 of interface 'eth0': the only private address");
    }

    #[test]
    fn host_without_private_address_gets_error_with_remedy() {
        let text = chosen(&host(&[("eth0", "fe80::1"), ("eth0", "169.254.1.1")], &[]), ANY, "", "");
        assert!(text.contains("-bind") && text.contains("-advertise"), "{text}");
        assert!(text.contains("only loopback and link-local"), "{text}");
        let text = chosen(&host(&[("eth0", "198.51.100.7")], &["eth0"]), ANY, "", "");
        assert!(text.contains("(this host has eth0 198.51.100.7)"), "{text}");
    }

    #[test]
    fn interface_option_selects_address_like_hashicorp_serf() {
        let h = host(
            &[
                ("eth0", "fe80::1"),
                ("eth0", "169.254.0.1"),
                ("eth0", "192.0.2.2"),
                ("eth0", "fd00::2"),
                ("ll0", "fe80::2"),
            ],
            &[],
        );
        assert_eq!(chosen(&h, ANY, "eth0", ""), "192.0.2.2:7946 192.0.2.2:7946");
        assert_eq!(chosen(&h, "[::]:7946", "eth0", ""), "[fd00::2]:7946 [fd00::2]:7946");
        assert_eq!(chosen(&h, ANY, "lo", ""), "127.0.0.1:7946 127.0.0.1:7946");
        assert_eq!(chosen(&h, "192.0.2.2:1", "eth0", ""), "192.0.2.2:1 192.0.2.2:1");
        assert_eq!(chosen(&h, "10.9.9.9:1", "eth0", ""), "Interface 'eth0' has no '10.9.9.9' address");
        assert_eq!(chosen(&h, ANY, "bare0", ""), "Interface 'bare0' has no addresses");
        assert_eq!(chosen(&h, ANY, "ll0", ""), "Failed to find usable address for interface 'll0'");
        assert_eq!(chosen(&h, ANY, "eth9", ""), "Invalid network interface: there is no interface 'eth9'");

        let announced = |bind, name| choose_endpoints(&h, sock(bind), Some(name), None).unwrap().announce;
        assert_eq!(announced(ANY, "eth0").unwrap(), "Using interface 'eth0' address '192.0.2.2'");
        assert_eq!(announced("192.0.2.2:1", "eth0"), None);
    }

    #[test]
    fn unreachable_advertise_address_causes_warning() {
        let h = host(&[("eth0", "10.0.0.5")], &["eth0"]);
        let warning =
            |bind, advertise| choose_endpoints(&h, sock(bind), None, Some(sock(advertise))).unwrap().warning;
        assert!(warning(ANY, "127.0.0.1:7946").unwrap().contains("loopback"));
        assert!(warning("127.0.0.1:7946", "10.0.0.5:7946").unwrap().contains("Bound to the loopback"));
        assert!(warning(ANY, "169.254.1.1:7946").unwrap().contains("link-local"));
        assert!(warning("10.0.0.5:9000", "10.0.0.5:7946").unwrap().contains("7946 while port 9000"));
        assert_eq!(warning("10.0.0.5:0", "192.0.2.1:7946"), None);
        assert_eq!(warning("127.8.3.1:7946", "127.8.3.1:7946"), None);
    }
}
