//! Decides when a running agent that has chosen its own address takes another one. Does no I/O.
//!
//! **The first address at which a member has reached the agent is its *home*: the agent stays there while the host has
//! it, and returns to it when it comes back.** In between, the agent takes only an address of the same family, on the
//! same interface or on that of a default route. So a new lease from DHCP moves the agent, but it never falls back to
//! the bridge of a container network, or from IPv4 to IPv6.
//!
//! Until a member has reached it, the agent also moves to an address that is clearly better: one of the preferred
//! family, or with a default route. A host can start the agent before its real address has arrived.

use super::bind::rank_addresses;
use super::host::{Host, InterfaceAddr};
use std::net::IpAddr;

#[derive(Debug)]
pub(crate) enum Home {
    /// No member has reached the agent yet. The address is the one with which the agent has started.
    Unproven(IpAddr),
    Proven(InterfaceAddr),
}

/// Settings that limit the choice of an address.
#[derive(Clone, Copy)]
pub(crate) struct Choice<'a> {
    /// The wildcard address of `bind`, whose family is preferred.
    pub(crate) wildcard: IpAddr,
    pub(crate) interface: Option<&'a str>,
}

impl Home {
    pub(crate) fn is_proven_at(&self, ip: IpAddr) -> bool {
        matches!(self, Home::Proven(home) if home.ip == ip)
    }

    /// Returns the address that the agent should have now, which can be the `current` one. Returns `None` if the agent
    /// has to wait for an address.
    pub(crate) fn choose<'a>(
        &self,
        host: &'a Host,
        current: IpAddr,
        choice: Choice,
    ) -> Option<&'a InterfaceAddr> {
        // Among equal addresses, `min_by_key` returns the first one, which the agent would choose at its start.
        let candidates = rank_addresses(host, choice.wildcard, choice.interface).into_iter();
        match self {
            Home::Unproven(first) => candidates.min_by_key(|it| {
                let is_preferred = it.ip.is_ipv6() == choice.wildcard.is_ipv6();
                (!is_preferred, host.route_rank(it), it.ip != *first, it.ip != current)
            }),
            Home::Proven(home) => {
                let may_replace = |it: &&InterfaceAddr| {
                    it.ip.is_ipv6() == home.ip.is_ipv6()
                        && (it.interface == home.interface || host.default_routes.contains(&it.interface))
                };
                candidates
                    .filter(|it| it.ip == home.ip || it.ip == current || may_replace(it))
                    .min_by_key(|it| (it.ip != home.ip, it.interface != home.interface, it.ip != current))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ETH: &str = "eth0=10.0.0.5";
    const DOCKER: &str = "docker0=172.17.0.1";

    /// Parses an address such as `eth0=10.0.0.5`.
    fn addr(text: &str) -> InterfaceAddr {
        let (interface, ip) = text.split_once('=').unwrap();
        InterfaceAddr { interface: interface.into(), ip: ip.parse().unwrap(), up: true, is_temporary: false }
    }

    #[track_caller]
    fn assert_choice(home: &Home, current: &str, addrs: &[&str], routes: &[&str], expected: Option<&str>) {
        let addrs = addrs.iter().map(|text| addr(text)).collect();
        let default_routes = routes.iter().map(|name| name.to_string()).collect();
        let host = Host { addrs, default_routes, ..Host::default() };
        let choice = Choice { wildcard: [0; 4].into(), interface: None };
        assert_eq!(home.choose(&host, addr(current).ip, choice), expected.map(addr).as_ref());
    }

    #[test]
    fn reached_agent_stays_beside_better_addresses() {
        let vpn = "tun0=10.8.0.2";
        assert_choice(&Home::Proven(addr(ETH)), ETH, &[ETH, DOCKER, vpn], &["tun0"], Some(ETH));
        let ipv6 = "eth0=fd00::5";
        assert_choice(&Home::Proven(addr(ipv6)), ipv6, &[ipv6, DOCKER], &["eth0"], Some(ipv6));
    }

    #[test]
    fn reached_agent_waits_rather_than_take_a_container_bridge_or_ipv6() {
        assert_choice(&Home::Proven(addr(ETH)), ETH, &[DOCKER, "eth0=fd00::5"], &["eth0"], None);
    }

    #[test]
    fn reached_agent_takes_a_new_lease_or_a_second_uplink_and_returns() {
        let home = Home::Proven(addr(ETH));
        let lease = "eth0=10.0.0.6";
        let wifi = "wlan0=10.0.0.7";
        assert_choice(&home, ETH, &[DOCKER, lease], &[], Some(lease));
        assert_choice(&home, ETH, &[DOCKER, wifi], &["wlan0"], Some(wifi));
        assert_choice(&home, wifi, &[wifi, "tun0=10.8.0.2"], &["tun0"], Some(wifi));
        assert_choice(&home, wifi, &[wifi, lease], &["wlan0"], Some(lease));
        assert_choice(&home, lease, &[lease, ETH], &[], Some(ETH));
        assert_choice(&home, wifi, &[wifi, "br0=10.0.0.5"], &["wlan0"], Some("br0=10.0.0.5"));
    }

    #[test]
    fn unreached_agent_moves_only_for_a_default_route_or_its_family() {
        assert_choice(&Home::Unproven(addr(DOCKER).ip), DOCKER, &[DOCKER, ETH], &["eth0"], Some(ETH));
        let ipv6 = "eth0=fd00::5";
        assert_choice(&Home::Unproven(addr(ipv6).ip), ipv6, &[ipv6, ETH], &[], Some(ETH));
        // At its start, the agent would prefer the bridge because of its name.
        assert_choice(&Home::Unproven(addr(ETH).ip), ETH, &[DOCKER, ETH], &[], Some(ETH));
        assert_choice(&Home::Unproven(addr(ETH).ip), DOCKER, &[DOCKER, ETH], &[], Some(ETH));
    }
}
