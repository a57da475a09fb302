//! Finds the interface of this host on which a floating address belongs.

use crate::election::AddressObstacle;
use crate::election::address::AddressConfig;
use crate::model::Network;
use crate::system::netlink::{InterfaceAddress, Netlink};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Floating address, and the interface of this host on which it belongs.
pub(super) struct Placement {
    pub(super) address: Network,
    /// Index of the interface.
    pub(super) interface: u32,
    /// Whether the interface has another address whose network contains this one. The agent then adds no route.
    pub(super) has_route: bool,
}

/// Link-local addresses that this process has added and not yet removed. A link-local address is specific to its
/// interface, so the interface index is stored, which stays valid if the interface is renamed.
#[derive(Default)]
pub(super) struct LinkLocalPlaces(Vec<LinkLocalPlace>);

#[derive(PartialEq, Eq)]
struct LinkLocalPlace {
    ip: IpAddr,
    /// The setting `interface`.
    name: Option<String>,
    index: u32,
}

impl LinkLocalPlace {
    fn belongs_to(&self, config: &AddressConfig) -> bool {
        self.name == config.interface && config.addresses.iter().any(|address| address.ip == self.ip)
    }
}

impl LinkLocalPlaces {
    /// Records an address, if it is link-local.
    pub(super) fn insert(&mut self, address: Network, config: &AddressConfig, index: u32) {
        if address.is_ipv6_link_local() {
            let place = LinkLocalPlace { ip: address.ip, name: config.interface.clone(), index };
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
pub(super) fn is_near(own: &InterfaceAddress, address: &Network) -> bool {
    own.network.contains(address.ip) || address.contains(own.network.ip)
}

/// Returns a floating address for which this host has no interface: `interface` is not set, and no interface is in the
/// network of the address.
pub(crate) fn find_misplaced_address(config: &AddressConfig) -> Option<IpAddr> {
    let all = Netlink::open().and_then(|mut netlink| netlink.addresses());
    let all = all.ok().filter(|_| config.interface.is_none())?;
    let has_place = |address: &Network| all.iter().any(|own| !own.is_floating && is_near(own, address));
    config.addresses.iter().find(|address| !has_place(address)).map(|address| address.ip)
}

/// Finds the interface for each address: the configured interface, or else the one with the smallest network that
/// contains the address. If several interfaces qualify, one whose link is up is preferred, and then the one that the
/// kernel routes through.
pub(super) fn place_addresses(
    config: &AddressConfig,
    all: &[InterfaceAddress],
    netlink: &mut Netlink,
) -> Result<Vec<Placement>, AddressObstacle> {
    let find_interface = |name: &String| netlink.interface_index(name).ok_or(AddressObstacle::NoInterface);
    let named = config.interface.as_ref().map(find_interface).transpose()?;
    let place = |address: &Network| {
        let own =
            all.iter().filter(|own| !own.is_floating && named.is_none_or(|named| named == own.interface));
        let near = own.filter(|own| is_near(own, address));
        let routed = near.clone().nth(1).and_then(|_| find_routed_interface(address.ip, netlink));
        let best = near.max_by_key(|own| {
            let has_link = netlink.has_link(own.interface).unwrap_or(false);
            (
                own.network.contains(address.ip),
                own.network.prefix_len,
                has_link,
                routed == Some(own.interface),
            )
        });
        let interface = named.or(best.map(|own| own.interface)).ok_or(AddressObstacle::NoNetwork)?;
        let has_route = best.is_some_and(|own| own.network.contains(address.ip));
        Ok(Placement { address: *address, interface, has_route })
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
