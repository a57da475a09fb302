//! Decides when a running agent that has chosen its own address takes another one. Does no I/O.
//!
//! **The agent stays at its *home* address while the host has it, and returns to it when it comes back.** While it is
//! missing, the agent takes only an address of the same family that leads to other hosts. So a new lease from DHCP
//! moves the agent, but it never falls back to the bridge of a container network, or from IPv4 to IPv6.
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
    /// Whether no other address can become the home.
    is_final: bool,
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

    fn leads_to_other_hosts(&self, addr: &InterfaceAddr) -> bool {
        addr.up && (self.has_default_route(addr) || self.sources.contains(&addr.ip))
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
        Home { addr, is_final: false }
    }

    pub(crate) fn is_final(&self) -> bool {
        self.is_final
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.addr.ip
    }

    /// Records that a member has pinged the agent. Without `interface`, the socket also receives the pings for the
    /// address that the agent had before a reboot. The ping then proves only an address that leads to other hosts.
    pub(crate) fn record_ping(&mut self, current: &InterfaceAddr, around: &Surroundings) {
        if !self.is_final && (around.interface.is_some() || around.leads_to_other_hosts(current)) {
            *self = Home { addr: current.clone(), is_final: true };
        }
    }

    /// Returns the address that the agent should have now, which can be the `current` one. Returns `None` if the agent
    /// has to wait for an address.
    pub(crate) fn choose<'a>(
        &mut self,
        current: IpAddr,
        around: &Surroundings<'a>,
    ) -> Option<&'a InterfaceAddr> {
        let candidates = rank_addresses(around.host, around.wildcard, around.interface);
        if !self.is_final
            && let Some(better) = candidates.iter().find(|it| around.is_clearly_better(it, &self.addr))
        {
            self.addr = (*better).clone();
        }
        // The default route vanishes together with the address, and that must not make a backup link the home.
        self.is_final |=
            self.addr.ip.is_ipv6() == around.wildcard.is_ipv6() && around.has_default_route(&self.addr);
        let home = &self.addr;
        let may_replace = |it: &InterfaceAddr| {
            it.ip.is_ipv6() == home.ip.is_ipv6()
                && (it.interface == home.interface || around.leads_to_other_hosts(it))
        };
        // Among equal addresses, `min_by_key` returns the first one, which the agent would choose at its start.
        candidates
            .into_iter()
            .filter(|it| it.ip == home.ip || it.ip == current || may_replace(it))
            .min_by_key(|it| (it.ip != home.ip, it.interface != home.interface, it.ip != current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ETH: &str = "eth0=10.0.0.5";
    const IPV6: &str = "eth0=fd00::5";
    const DOCKER: &str = "docker0=172.17.0.1";
    const VPN: &str = "tun0=10.8.0.2";

    /// Parses an address such as `eth0=10.0.0.5`. The interface `dead0` has no link.
    fn addr(text: &str) -> InterfaceAddr {
        let (name, ip) = text.split_once('=').unwrap();
        InterfaceAddr {
            interface: name.into(),
            ip: ip.parse().unwrap(),
            up: name != "dead0",
            is_temporary: false,
            is_tunnel: name == "tun0",
        }
    }

    struct Agent {
        home: Home,
        current: InterfaceAddr,
        is_pinged: bool,
        sources: Vec<IpAddr>,
    }

    impl Agent {
        fn alone_at(text: &str) -> Agent {
            Agent { home: Home::new(addr(text)), current: addr(text), is_pinged: false, sources: Vec::new() }
        }

        fn reached_at(text: &str) -> Agent {
            let mut agent = Agent { is_pinged: true, sources: vec![addr(text).ip], ..Agent::alone_at(text) };
            agent.expect(&[text], &[], Some(text));
            agent
        }

        /// Gives the host these addresses and default routes, and checks the choice of the agent.
        #[track_caller]
        fn expect(&mut self, addrs: &[&str], routes: &[&str], expected: Option<&str>) {
            let addrs = addrs.iter().map(|text| addr(text)).collect();
            let default_routes = routes.iter().map(|name| name.to_string()).collect();
            let host = &Host { addrs, default_routes, ..Host::default() };
            let around =
                Surroundings { host, sources: &self.sources, wildcard: [0; 4].into(), interface: None };
            if self.is_pinged {
                self.home.record_ping(&self.current, &around);
            }
            let chosen = self.home.choose(self.current.ip, &around);
            assert_eq!(chosen, expected.map(addr).as_ref());
            self.current = chosen.unwrap_or(&self.current).clone();
        }
    }

    #[test]
    fn reached_agent_stays_beside_better_addresses() {
        Agent::reached_at(ETH).expect(&[ETH, DOCKER, "eth1=10.1.0.5"], &["eth1"], Some(ETH));
        Agent::reached_at(IPV6).expect(&[IPV6, ETH], &["eth0"], Some(IPV6));
    }

    #[test]
    fn agent_waits_rather_than_take_a_container_bridge_a_dead_link_or_ipv6() {
        for mut agent in [Agent::reached_at(ETH), Agent::alone_at(ETH)] {
            agent.expect(&[DOCKER, IPV6, "dead0=10.1.0.5"], &["eth0", "dead0"], None);
            agent.expect(&[DOCKER, IPV6, ETH], &[], Some(ETH));
        }
    }

    #[test]
    fn reached_agent_takes_an_address_that_leads_to_other_hosts_and_returns() {
        let lease = "eth0=10.0.0.6";
        let wifi = "wlan0=10.0.0.7";
        let bridge = "br0=10.0.0.8";
        let mut agent = Agent::reached_at(ETH);
        agent.expect(&[DOCKER, wifi], &["wlan0"], Some(wifi));
        agent.expect(&[wifi, VPN], &["tun0"], Some(wifi));
        agent.expect(&[wifi, lease], &["wlan0"], Some(lease));
        agent.expect(&[lease, ETH], &[], Some(ETH));
        agent.sources.push(addr(bridge).ip);
        agent.expect(&[DOCKER, bridge], &[], Some(bridge));
    }

    #[test]
    fn unreached_agent_moves_to_a_default_route_or_to_its_family() {
        let mut agent = Agent::alone_at(DOCKER);
        agent.expect(&[DOCKER, IPV6], &["eth0"], Some(DOCKER));
        agent.expect(&[DOCKER, IPV6, ETH], &["eth0"], Some(ETH));
        agent.expect(&[DOCKER, ETH], &[], Some(ETH));
        Agent::alone_at(IPV6).expect(&[IPV6, ETH], &[], Some(ETH));
    }

    #[test]
    fn unreached_agent_stays_beside_docker_a_vpn_and_a_dead_link() {
        Agent::alone_at(IPV6).expect(&[IPV6, DOCKER], &["eth0"], Some(IPV6));
        Agent::alone_at(ETH).expect(&[ETH, VPN], &["tun0"], Some(ETH));
        Agent::alone_at(ETH).expect(&[ETH, "dead0=10.1.0.5"], &["dead0"], Some(ETH));
    }

    #[test]
    fn unreached_agent_returns_from_a_backup_link() {
        let backup = "wwan0=10.64.0.2";
        let mut agent = Agent::alone_at(ETH);
        agent.expect(&[ETH, backup], &["eth0", "wwan0"], Some(ETH));
        agent.expect(&[backup], &["wwan0"], Some(backup));
        agent.expect(&[ETH, backup], &["eth0", "wwan0"], Some(ETH));
    }

    #[test]
    fn ping_for_the_address_from_before_a_reboot_does_not_prove_the_bridge() {
        let mut agent = Agent { is_pinged: true, sources: vec![addr(ETH).ip], ..Agent::alone_at(DOCKER) };
        agent.expect(&[DOCKER, ETH], &[], Some(DOCKER));
        agent.expect(&[DOCKER, ETH], &["eth0"], Some(ETH));
    }
}
