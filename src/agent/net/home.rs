//! Decides when a running agent with an automatically selected address switches to another address. Does no I/O.
//!
//! The *home* address is the address with which the agent started. **The agent keeps its home address as long as the
//! host has that address.** If the home address disappears, the agent switches only to an address of the same family
//! that can reach other hosts. The agent thus follows a new DHCP lease, but never falls back to a container bridge, or
//! from IPv4 to IPv6.
//!
//! While the agent uses another address, it checks the *sources*: the local addresses that the kernel uses to send to
//! other members. Until a member has pinged the agent at the new address, the agent prefers the sources and the address
//! at which it was last pinged.
//!
//! **Once a member has pinged the agent at the new address, the agent switches again only to return to a home that is
//! known to work.** It returns either to a source on the home interface, or to the home address itself if that has a
//! default route. Other addresses on the home interface may belong to an unrelated network, and sources on other
//! interfaces may be behind NAT.
//!
//! A VPN often takes over all routes even though no member is reachable through it. The agent therefore uses a tunnel
//! interface in only two cases: members have already pinged the home address on that tunnel, or the agent needs a
//! replacement for a lost address. The second case exists because a modem also looks like a tunnel.
//!
//! During boot, the agent may start before the host has its real address. The home address can therefore change until a
//! member has pinged the agent:
//!
//! * If the home address has never had a default route, a non-VPN address that has one replaces it.
//! * If the home address is not of the preferred family, an address of that family on the same interface replaces it.

use super::bind::rank_addresses;
use super::host::{Host, InterfaceAddr};
use std::net::IpAddr;

#[derive(Debug)]
pub(crate) struct Home {
    addr: InterfaceAddr,
    standing: Standing,
    /// Most recent address of this agent that a ping from another member has shown to work.
    reached_at: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// The agent's preferred (home) address may still be replaced by a better one, for example during boot.
    Provisional,
    /// The agent has settled on its preferred (home) address, but has no proof that members can reach it. Either the
    /// address has a default route, or a ping has arrived that may have been sent to another address of this host.
    Final,
    /// A ping has proved that members can reach the agent's preferred (home) address. A wildcard socket receives pings
    /// for all of the host's addresses. A ping is therefore proof only if the socket is bound to the home address, or
    /// if the kernel sends to other members from that address.
    Proven,
}

/// Network state and settings that are used to choose the agent's address.
pub(crate) struct Surroundings<'a> {
    pub(crate) host: &'a Host,
    /// Local source addresses that the kernel uses to send to other members.
    pub(crate) sources: &'a [IpAddr],
    /// Wildcard address from the `bind` setting. Addresses of the same family (IPv4 or IPv6) are preferred.
    pub(crate) wildcard: IpAddr,
    /// Value of the `interface` setting.
    pub(crate) interface: Option<&'a str>,
}

impl Surroundings<'_> {
    pub(crate) fn has_default_route(&self, addr: &InterfaceAddr) -> bool {
        self.host.default_routes.contains(&addr.interface)
    }

    fn is_source(&self, addr: &InterfaceAddr) -> bool {
        addr.up && self.sources.contains(&addr.ip)
    }

    fn leads_to_other_hosts(&self, addr: &InterfaceAddr) -> bool {
        self.is_source(addr) || addr.up && self.has_default_route(addr)
    }

    fn is_clearly_better(&self, new: &InterfaceAddr, old: &InterfaceAddr) -> bool {
        let gains_route =
            new.up && !new.is_tunnel && self.has_default_route(new) && !self.has_default_route(old);
        if new.ip.is_ipv6() == old.ip.is_ipv6() {
            return gains_route;
        }
        new.ip.is_ipv6() == self.wildcard.is_ipv6() && (gains_route || new.interface == old.interface)
    }
}

impl Home {
    pub(crate) fn new(addr: InterfaceAddr) -> Home {
        Home { addr, standing: Standing::Provisional, reached_at: None }
    }

    /// Returns whether the home address (the agent's preferred address) is fixed, so that no better address can replace
    /// it.
    pub(crate) fn is_final(&self) -> bool {
        self.standing != Standing::Provisional
    }

    pub(crate) fn was_reached_at(&self, ip: IpAddr) -> bool {
        self.reached_at == Some(ip)
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.addr.ip
    }

    /// Records a received ping as evidence that the advertised address, `current`, works.
    ///
    /// A wildcard socket receives pings for all of the host's addresses. The ping is ignored in two cases, in which it
    /// was probably sent to a different address:
    ///
    /// * `current` has no route to other hosts.
    /// * `current` is a fallback address, and the host also has another address at which it was pinged last time.
    pub(crate) fn record_ping(&mut self, current: &InterfaceAddr, around: &Surroundings) {
        let is_previous = |it: &InterfaceAddr| it.up && it.ip != current.ip && self.was_reached_at(it.ip);
        if current.ip != self.addr.ip && around.host.addrs.iter().any(is_previous) {
            return;
        }
        let standing = if around.interface.is_some() || around.is_source(current) {
            Standing::Proven
        } else if around.leads_to_other_hosts(current) {
            Standing::Final
        } else {
            return;
        };
        self.reached_at = Some(current.ip);
        if !self.is_final() || current.ip == self.addr.ip {
            self.addr = current.clone();
            self.standing = self.standing.max(standing);
        }
    }

    /// Returns the address that the agent should have now, which can be the `current` one. Returns `None` if the agent
    /// has to wait for an address.
    pub(crate) fn choose<'a>(
        &mut self,
        current: IpAddr,
        around: &Surroundings<'a>,
    ) -> Option<&'a InterfaceAddr> {
        let mut candidates = rank_addresses(around.host, around.wildcard, around.interface);
        if !self.is_final() {
            self.replace_with_better_address(&candidates, around);
        }
        let home = &self.addr;
        let may_replace = |it: &InterfaceAddr| {
            it.ip.is_ipv6() == home.ip.is_ipv6()
                && (it.interface == home.interface || around.leads_to_other_hosts(it))
        };
        candidates.retain(|it| it.ip == home.ip || it.ip == current || may_replace(it));
        let has_current = candidates.iter().any(|it| it.ip == current);
        if has_current && (current == home.ip || self.was_reached_at(current)) {
            candidates.retain(|it| {
                it.ip == current || self.is_on_proven_link(it) && self.leads_to_members(it, around)
            });
        } else if self.reached_at.is_some() && candidates.iter().any(|it| self.leads_to_members(it, around)) {
            candidates.retain(|it| self.leads_to_members(it, around));
        }
        // On a tie, `min_by_key` returns the first candidate, which is the address that the agent would choose at
        // startup.
        candidates.into_iter().min_by_key(|it| {
            (it.ip != home.ip, it.interface != home.interface, !self.was_reached_at(it.ip), it.ip != current)
        })
    }

    /// Returns whether `addr` is on a link that is known to work: the interface on which members have pinged the
    /// agent's preferred (home) address. The home IP address matches on any interface, because a VPN may recreate its
    /// interface under another name.
    fn is_on_proven_link(&self, addr: &InterfaceAddr) -> bool {
        self.standing == Standing::Proven
            && (addr.interface == self.addr.interface || addr.ip == self.addr.ip)
    }

    fn leads_to_members(&self, addr: &InterfaceAddr, around: &Surroundings) -> bool {
        if addr.is_tunnel {
            return self.is_on_proven_link(addr) && around.is_source(addr);
        }
        // An address is usable if the kernel sends to other members from it. An address that members have pinged before
        // is also usable, as long as it has a route. The kernel's choice can be misleading: for example, it may prefer
        // a default route that goes through NAT, or follow members that have moved to a backup network.
        let has_worked =
            self.was_reached_at(addr.ip) || self.standing == Standing::Proven && addr.ip == self.addr.ip;
        around.is_source(addr) || has_worked && around.leads_to_other_hosts(addr)
    }

    /// Replaces a provisional home address (the agent's preferred address) if a candidate is clearly better.
    fn replace_with_better_address(&mut self, candidates: &[&InterfaceAddr], around: &Surroundings) {
        if let Some(better) = candidates.iter().find(|it| around.is_clearly_better(it, &self.addr)) {
            self.addr = (*better).clone();
        }
        // Once the address has a default route, make the choice final. Otherwise a brief outage of that route would
        // make a backup link look better, and the agent would keep the backup address permanently.
        if self.addr.ip.is_ipv6() == around.wildcard.is_ipv6() && around.has_default_route(&self.addr) {
            self.standing = Standing::Final;
        }
    }
}

#[cfg(test)]
mod tests;
