//! Finds the interface of this host on which a floating address belongs.

use crate::election::AddressObstacle;
use crate::model::{Network, Problem, problem};
use crate::system::netlink::{InterfaceAddress, Netlink};
use crate::tasks::floating::AddressConfig;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Floating address, and the interface of this host on which it belongs.
pub(super) struct Placement {
    pub(super) address: Network,
    /// Index of the interface.
    pub(super) interface: u32,
    pub(super) routing: Routing,
}

/// The way in which this host reaches the network of a floating address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Routing {
    /// Another address of the interface provides the route, or the address has no network.
    Existing,
    /// The agent adds a route, and the host sends from one of its own addresses.
    AddedRoute,
    /// The address is added with its prefix, so that the kernel adds the route and sends from this address. A router
    /// needs that for its public address. A source on a route would not be enough, because masquerading ignores it.
    Prefix,
}

impl Placement {
    /// Returns the address with the prefix that it has on the interface.
    pub(super) fn assigned_address(&self) -> Network {
        if self.routing == Routing::Prefix { self.address } else { Network::single(self.address.ip) }
    }
}

/// Link-local addresses that this process has added and not yet removed. A link-local address is specific to its
/// interface, so the interface index is stored, which stays valid if the interface is renamed.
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

    /// Returns whether one of the addresses has been added to the interface with this index.
    pub(super) fn contains(&self, config: &AddressConfig, index: u32) -> bool {
        self.0.iter().any(|place| place.index == index && place.belongs_to(config))
    }

    pub(super) fn remove(&mut self, config: &AddressConfig) {
        self.0.retain(|place| !place.belongs_to(config));
    }
}

/// Returns whether the network of one of the two addresses contains the other address.
pub(super) fn shares_subnet(own: &InterfaceAddress, address: &Network) -> bool {
    own.network.contains(address.ip) || address.contains(own.network.ip)
}

/// Returns an error if an address is probably mistyped: no interface is configured for it and none is in its network,
/// or its configured interface does not exist.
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

/// Returns an address that the setting `interface` takes away from the only interface in its network.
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

/// Finds the interface for each address: the configured interface, or else the interface with the smallest network that
/// contains the address. Among several such interfaces, a link that is up decides first, and the kernel's route second.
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
        // With a prefix on the loopback interface, this host would take every address of the network for its own.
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

/// Returns the interface through which the kernel routes to the addresses next to `ip`. The route to `ip` itself is of
/// no use, because it leads to the loopback interface while this host has the address.
fn find_routed_interface(ip: IpAddr, netlink: &mut Netlink) -> Option<u32> {
    let neighbour = |bits: u8| match ip {
        IpAddr::V4(ip) => IpAddr::from(Ipv4Addr::from_bits(ip.to_bits() ^ u32::from(bits))),
        IpAddr::V6(ip) => IpAddr::from(Ipv6Addr::from_bits(ip.to_bits() ^ u128::from(bits))),
    };
    (1..=u8::MAX).find_map(|bits| netlink.unicast_interface(neighbour(bits)).transpose())?.ok()
}
