//! Decides when a running agent that has chosen its own address takes another one. Does no I/O.
//!
//! **The agent stays at its *home* address while the host has it.** While it is missing, the agent takes only an address
//! of the same family that leads to other hosts. So a new lease from DHCP moves the agent, but it never falls back to
//! the bridge of a container network, or from IPv4 to IPv6.
//!
//! **Away from home, an agent that a member has reached follows the *source*: the address from which the host sends to
//! the members.** The home's interface may have joined another network, so an address there proves nothing. If no
//! address is a source, the agent moves only to return home, or to replace an address that the host has lost. It never
//! moves to a tunnel, unless it was first reached there: a VPN often takes all routes, but leads to no member.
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
    evidence: Evidence,
}

/// Evidence that the agent has chosen a useful address.
#[derive(Debug, PartialEq, Eq)]
enum Evidence {
    /// Another address can still become the home.
    None,
    /// The interface of the home has had a default route.
    DefaultRoute,
    /// A member has reached the agent, for the first time at an address of this interface.
    Ping { interface: String },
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
        Home { addr, evidence: Evidence::None }
    }

    /// Returns whether no other address can become the home.
    pub(crate) fn is_final(&self) -> bool {
        self.evidence != Evidence::None
    }

    pub(crate) fn has_recorded_ping(&self) -> bool {
        matches!(self.evidence, Evidence::Ping { .. })
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.addr.ip
    }

    /// Records that a member has pinged the agent. Without `interface`, the socket also receives the pings for the
    /// address that the agent had before a reboot. The ping then proves only an address that leads to other hosts.
    pub(crate) fn record_ping(&mut self, current: &InterfaceAddr, around: &Surroundings) {
        let is_proof = around.interface.is_some() || around.leads_to_other_hosts(current);
        if self.has_recorded_ping() || !is_proof {
            return;
        }
        if !self.is_final() {
            self.addr = current.clone();
        }
        self.evidence = Evidence::Ping { interface: current.interface.clone() };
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
            self.reconsider(&candidates, around);
        }
        let home = &self.addr;
        let may_replace = |it: &InterfaceAddr| {
            it.ip.is_ipv6() == home.ip.is_ipv6()
                && (it.interface == home.interface || around.leads_to_other_hosts(it))
        };
        candidates.retain(|it| it.ip == home.ip || it.ip == current || may_replace(it));
        let has_current = candidates.iter().any(|it| it.ip == current);
        let is_at_home = has_current && current == home.ip;
        if let Evidence::Ping { interface } = &self.evidence
            && !is_at_home
        {
            candidates.retain(|it| it.ip == current || !it.is_tunnel || it.interface == *interface);
            if candidates.iter().any(|it| around.is_source(it)) {
                candidates.retain(|it| around.is_source(it));
            } else if has_current {
                candidates.retain(|it| it.ip == home.ip || it.ip == current);
            }
        }
        // Among equal addresses, `min_by_key` returns the first one, which the agent would choose at its start.
        candidates
            .into_iter()
            .min_by_key(|it| (it.ip != home.ip, it.interface != home.interface, it.ip != current))
    }

    /// Replaces a home that is not final by a clearly better address, if there is one.
    fn reconsider(&mut self, candidates: &[&InterfaceAddr], around: &Surroundings) {
        if let Some(better) = candidates.iter().find(|it| around.is_clearly_better(it, &self.addr)) {
            self.addr = (*better).clone();
        }
        // The default route vanishes together with the address, and that must not make a backup link the home.
        if self.addr.ip.is_ipv6() == around.wildcard.is_ipv6() && around.has_default_route(&self.addr) {
            self.evidence = Evidence::DefaultRoute;
        }
    }
}

#[cfg(test)]
mod tests;
