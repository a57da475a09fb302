//! Selects the network interface of this host to which a floating address is assigned.

use crate::election::AddressObstacle;
use crate::model::{Network, Problem, problem};
use crate::system::netlink::{InterfaceAddress, Netlink};
use crate::tasks::floating::AddressConfig;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A floating address and the interface that was selected for it.
pub(super) struct Placement {
    pub(super) address: Network,
    /// Index of the interface.
    pub(super) interface: u32,
    pub(super) routing: Routing,
}

/// How this host gets a route to the subnet of a floating address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Routing {
    /// No route is needed: another address on the interface already provides it, or the floating address is a single
    /// host address (/32 or /128).
    Existing,
    /// The agent adds a route to the subnet. Outgoing traffic uses one of the host's permanent addresses as its source.
    AddedRoute,
    /// The address is added with its full prefix length, such as /24. The kernel then creates the route, and uses the
    /// floating address as the source of outgoing traffic.
    ///
    /// A NAT router needs this to masquerade with a floating public address. Adding a route with that address as its
    /// preferred source (`src`) would not work, because masquerading ignores `src`.
    Prefix,
}

impl Placement {
    /// Returns the address with the prefix length that is used when it is added to the interface.
    pub(super) fn assigned_address(&self) -> Network {
        if self.routing == Routing::Prefix { self.address } else { Network::single(self.address.ip) }
    }
}

/// Link-local addresses that this process has added and not yet removed. A link-local address is unique only on its
/// interface, so each entry stores the interface index, which stays valid if the interface is renamed.
#[derive(Default)]
pub(super) struct LinkLocalPlaces(Vec<LinkLocalPlace>);

#[derive(PartialEq, Eq)]
struct LinkLocalPlace {
    ip: IpAddr,
    /// Configured name of the interface.
    name: Option<String>,
    index: u32,
}

impl LinkLocalPlace {
    fn belongs_to(&self, config: &AddressConfig) -> bool {
        self.name.as_deref() == config.named_interface(self.ip)
            && config.addresses.iter().any(|address| address.ip == self.ip)
    }
}

impl LinkLocalPlaces {
    /// Records an address, if it is link-local.
    pub(super) fn insert(&mut self, address: Network, config: &AddressConfig, index: u32) {
        if address.is_ipv6_link_local() {
            let name = config.named_interface(address.ip).map(String::from);
            let place = LinkLocalPlace { ip: address.ip, name, index };
            if !self.0.contains(&place) {
                self.0.push(place);
            }
        }
    }

    /// Returns whether this process has added one of the link-local addresses in `config` to the interface `index`.
    pub(super) fn contains(&self, config: &AddressConfig, index: u32) -> bool {
        self.0.iter().any(|place| place.index == index && place.belongs_to(config))
    }

    pub(super) fn remove(&mut self, config: &AddressConfig) {
        self.0.retain(|place| !place.belongs_to(config));
    }
}

/// Returns whether either of the two addresses lies in the subnet of the other.
pub(super) fn shares_subnet(own: &InterfaceAddress, address: &Network) -> bool {
    own.network.contains(address.ip) || address.contains(own.network.ip)
}

/// Fails if a floating address is probably misconfigured. If an interface is configured for the address, that interface
/// must exist. If none is configured, some interface of this host must be in the address's subnet.
pub(crate) fn check_places(config: &AddressConfig) -> Result<(), Problem> {
    let Ok(mut netlink) = Netlink::open() else { return Ok(()) };
    let Ok(all) = netlink.addresses() else { return Ok(()) };
    for address @ Network { ip, .. } in &config.addresses {
        if let Some(name) = config.named_interface(*ip).filter(|name| netlink.interface_index(name).is_none())
        {
            return Err(problem!(
                "the interface '{name}' of the floating address {ip} does not exist; correct it"
            ));
        }
        if config.named_interface(*ip).is_none()
            && !all.iter().any(|own| !own.is_floating && shares_subnet(own, address))
        {
            return Err(problem!(
                "no interface is in the network of the floating address {ip}; correct it, or name its interface, as in \
                 \"{address} dev eth1\""
            ));
        }
    }
    Ok(())
}

/// Detects a likely mistake in the `interface` setting. Returns a floating address whose subnet is not on the
/// configured interface, but on a different interface of this host.
#[cfg(target_os = "linux")]
pub(super) fn find_misplaced_address(
    config: &AddressConfig,
    placements: &[Placement],
    all: &[InterfaceAddress],
    netlink: &Netlink,
) -> Option<crate::election::MisplacedAddress> {
    let named = config.interface.as_ref()?;
    let own = || all.iter().filter(|own| !own.is_floating);
    placements.iter().find_map(|Placement { address, interface, .. }| {
        let is_intended = config.own_interface(address.ip).is_some()
            || address.is_ipv6_link_local()
            || own().any(|own| own.interface == *interface && shares_subnet(own, address));
        let home = own().find(|own| !is_intended && own.network.contains(address.ip))?;
        let home = netlink.interface_name(home.interface)?;
        Some(crate::election::MisplacedAddress { address: address.ip, named: named.clone(), home })
    })
}

/// Selects the interface for each address: the configured one, or else the one with the smallest subnet that contains
/// the address. Ties go first to an interface whose link is up, and then to the one that the kernel routes through.
pub(super) fn place_addresses(
    config: &AddressConfig,
    all: &[InterfaceAddress],
    netlink: &mut Netlink,
) -> Result<Vec<Placement>, AddressObstacle> {
    let place = |address: &Network| {
        let find_interface = |name| netlink.interface_index(name).ok_or(AddressObstacle::NoInterface);
        let named = config.named_interface(address.ip).map(find_interface).transpose()?;
        let own =
            all.iter().filter(|own| !own.is_floating && named.is_none_or(|named| named == own.interface));
        let near: Vec<_> = own.filter(|own| shares_subnet(own, address)).collect();
        let has_choice = near.len() > 1;
        let routed = if has_choice { find_routed_interface(address.ip, netlink) } else { None };
        let best = near.into_iter().max_by_key(|own| {
            let has_link = has_choice && netlink.has_link(own.interface).unwrap_or(false);
            (
                own.network.contains(address.ip),
                own.network.prefix_len,
                has_link,
                routed == Some(own.interface),
            )
        });
        let interface = named.or(best.map(|own| own.interface)).ok_or(AddressObstacle::NoNetwork)?;
        // Never add the full prefix on the loopback interface, because the host would then treat every address in the
        // subnet as its own.
        let is_loopback = all.iter().any(|own| own.interface == interface && own.network.ip.is_loopback());
        let may_be_source =
            address.ip.is_ipv4() && config.own_interface(address.ip).is_some() && !is_loopback;
        let routing = if address.is_single() || best.is_some_and(|own| own.network.contains(address.ip)) {
            Routing::Existing
        } else if best.is_none() && may_be_source {
            Routing::Prefix
        } else {
            Routing::AddedRoute
        };
        Ok(Placement { address: *address, interface, routing })
    };
    config.addresses.iter().map(place).collect()
}

/// Returns the interface through which the kernel would route traffic to `ip`. While this host holds `ip`, a route
/// lookup for `ip` returns the loopback interface. This function therefore looks up nearby addresses instead.
fn find_routed_interface(ip: IpAddr, netlink: &mut Netlink) -> Option<u32> {
    let neighbour = |bits: u8| match ip {
        IpAddr::V4(ip) => IpAddr::from(Ipv4Addr::from_bits(ip.to_bits() ^ u32::from(bits))),
        IpAddr::V6(ip) => IpAddr::from(Ipv6Addr::from_bits(ip.to_bits() ^ u128::from(bits))),
    };
    (1..=u8::MAX).find_map(|bits| netlink.unicast_interface(neighbour(bits)).transpose())?.ok()
}
