//! Decides when a running agent that has chosen its own address takes another one. Does no I/O.
//!
//! **The agent stays at its *home* address while the host has it.** While it is missing, the agent takes only an address
//! of the same family that leads to other hosts. So a new lease from DHCP moves the agent, but it never falls back to
//! the bridge of a container network, or from IPv4 to IPv6.
//!
//! Away from home, the agent looks at the *sources*: the addresses from which the host sends to the members. **It leaves
//! an address at which a member has reached it only to go back to a home that has worked: to a source on that interface,
//! or to the same address with a default route.** Any other address there may belong to a foreign network, and any other
//! source may be behind NAT. Until a member has reached it at its new address, the agent prefers the sources, and the
//! address at which it was reached before.
//!
//! A VPN often takes all routes without leading to a member. So a tunnel counts only if the members have reached the
//! agent at home there, or as the replacement of a lost address, because a modem looks like a tunnel too.
//!
//! The home is the address with which the agent has started. But a host can start the agent before its real address has
//! arrived, so the home can change until a member has reached the agent:
//!
//! * A home that has never had a default route is replaced by an address that has one, except for that of a VPN.
//! * A home of the other family is replaced by an address of the preferred family on the same interface.

use super::bind::rank_addresses;
use super::host::{Host, InterfaceAddr};
use std::net::IpAddr;

#[derive(Debug)]
pub(crate) struct Home {
    addr: InterfaceAddr,
    standing: Standing,
    /// Latest address at which a member has reached the agent.
    reached_at: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// Another address can still become the home.
    Provisional,
    /// The home has had a default route, or a ping has arrived that may have been meant for another address.
    Final,
    /// A member has reached the agent at home, while the host sent from that address.
    Proven,
}

/// Facts on which the choice of an address depends.
pub(crate) struct Surroundings<'a> {
    pub(crate) host: &'a Host,
    /// Addresses from which the host sends to other members.
    pub(crate) sources: &'a [IpAddr],
    /// The wildcard address of `bind`, whose family is preferred.
    pub(crate) wildcard: IpAddr,
    /// The setting `interface`.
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

    /// Returns whether no other address can become the home.
    pub(crate) fn is_final(&self) -> bool {
        self.standing != Standing::Provisional
    }

    pub(crate) fn was_reached_at(&self, ip: IpAddr) -> bool {
        self.reached_at == Some(ip)
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.addr.ip
    }

    /// Records that a member has pinged the agent. Without `interface`, the socket also receives the pings for the
    /// address that the agent had before a reboot or a move. So the ping proves only an address that leads to other
    /// hosts, and away from home it proves nothing while the host has the previous address.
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
        // Among equal addresses, `min_by_key` returns the first one, which the agent would choose at its start.
        candidates.into_iter().min_by_key(|it| {
            (it.ip != home.ip, it.interface != home.interface, !self.was_reached_at(it.ip), it.ip != current)
        })
    }

    /// Returns whether the home is proven, and `addr` is on its interface. A VPN can return under another name, so the
    /// same IP address counts too.
    fn is_on_proven_link(&self, addr: &InterfaceAddr) -> bool {
        self.standing == Standing::Proven
            && (addr.interface == self.addr.interface || addr.ip == self.addr.ip)
    }

    fn leads_to_members(&self, addr: &InterfaceAddr, around: &Surroundings) -> bool {
        if addr.is_tunnel {
            return self.is_on_proven_link(addr) && around.is_source(addr);
        }
        // An address that has worked need not be a source: all members may have moved to a backup network, or the best
        // default route may lead through NAT.
        let has_worked =
            self.was_reached_at(addr.ip) || self.standing == Standing::Proven && addr.ip == self.addr.ip;
        around.is_source(addr) || has_worked && around.leads_to_other_hosts(addr)
    }

    /// Replaces a home that is not final by a clearly better address, if there is one.
    fn replace_with_better_address(&mut self, candidates: &[&InterfaceAddr], around: &Surroundings) {
        if let Some(better) = candidates.iter().find(|it| around.is_clearly_better(it, &self.addr)) {
            self.addr = (*better).clone();
        }
        // The default route vanishes together with the address, and that must not make a backup link the home.
        if self.addr.ip.is_ipv6() == around.wildcard.is_ipv6() && around.has_default_route(&self.addr) {
            self.standing = Standing::Final;
        }
    }
}

#[cfg(test)]
mod tests;
