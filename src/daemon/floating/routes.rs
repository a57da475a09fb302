//! Manages the routes to the subnets of floating addresses. A route is kept only while a floating address on this host
//! needs it, because it diverts the traffic for the whole subnet away from the router.

use super::placement::{Placement, Routing, place_addresses};
use crate::model::{Network, Text};
use crate::system::netlink::{InterfaceAddress, Netlink};
use crate::tasks::floating::AddressConfig;
use std::io;
use std::net::IpAddr;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Route {
    interface: u32,
    network: Network,
}

impl Route {
    fn for_placement(Placement { address, interface, .. }: &Placement) -> Route {
        Route { interface: *interface, network: Network { ip: address.first(), ..*address } }
    }
}

/// Records that a floating address on this host needs a route. Addresses of several elections can share one route.
struct Need {
    election: Text,
    address: IpAddr,
    route: Route,
}

#[derive(Default)]
pub(super) struct Routes(Vec<Need>);

impl Routes {
    /// Adds the route that an address needs, and removes its previous route if that was a different one. The needed
    /// route changes when the prefix length changes, or when the interface gains or loses a permanent address.
    pub(super) fn update(
        &mut self,
        election: &Text,
        placement: &Placement,
        netlink: &mut Netlink,
    ) -> io::Result<()> {
        let address = placement.address.ip;
        let old = self.take(election, address);
        let new = (placement.routing == Routing::AddedRoute).then(|| Route::for_placement(placement));
        self.0.extend(new.map(|route| Need { election: election.clone(), address, route }));
        old.into_iter().for_each(|route| self.remove_unless_needed(election, route, netlink));
        // Add the route on every update, because it can disappear while the address stays, for example if the interface
        // goes down briefly.
        let Route { interface, network } = Route::for_placement(placement);
        let was_missing = match placement.routing {
            Routing::Existing => false,
            Routing::AddedRoute => netlink.add_route(interface, network)?,
            Routing::Prefix => netlink.restore_prefix_route(interface, placement.address)?,
        };
        if was_missing {
            log::info!(target: "agent", "Election '{election}': added a route to {network}");
        }
        Ok(())
    }

    /// Removes the routes for the addresses in `config`, including routes left behind by an agent that was killed.
    pub(super) fn remove(
        &mut self,
        election: &Text,
        config: &AddressConfig,
        all: &[InterfaceAddress],
        netlink: &mut Netlink,
    ) {
        let mut routes: Vec<Route> =
            config.addresses.iter().filter_map(|it| self.take(election, it.ip)).collect();
        routes.extend(place_addresses(config, all, netlink).iter().flatten().map(Route::for_placement));
        routes.into_iter().for_each(|route| self.remove_unless_needed(election, route, netlink));
    }

    fn take(&mut self, election: &Text, address: IpAddr) -> Option<Route> {
        let at = self.0.iter().position(|need| need.election == *election && need.address == address)?;
        Some(self.0.swap_remove(at).route)
    }

    fn remove_unless_needed(&self, election: &Text, route: Route, netlink: &mut Netlink) {
        // Errors are ignored. They mean that the route or its interface is already gone, or that the agent is
        // unprivileged and so cannot have added the route.
        if self.0.iter().all(|need| need.route != route)
            && netlink.remove_route(route.interface, route.network).is_ok()
        {
            log::info!(target: "agent", "Election '{election}': removed the route to {}", route.network);
        }
    }
}
