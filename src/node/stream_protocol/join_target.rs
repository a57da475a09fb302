//! Ports at which this agent looks for a member whose address was given without a port.

use crate::membership::Members;
use crate::model::SeedAddress;
use std::net::{IpAddr, SocketAddr};

/// Ports of this agent, which are tried for a member whose address has no port. The two ports differ behind NAT, for
/// example in a container.
#[derive(Clone, Copy, Debug)]
pub struct OwnPorts {
    /// Port on which this agent listens. It is tried first, as in HashiCorp's Serf.
    pub bound: u16,
    /// Port that this agent advertises. It is tried second, and is the correct port if all hosts map their agents to
    /// the same external port.
    pub advertised: u16,
}

impl OwnPorts {
    /// Returns the join target for `addr`, which was resolved from `text` with the bound port as the default. If `text`
    /// has no port and the advertised port differs, the target has a fallback address with the advertised port.
    pub fn target(self, text: &str, addr: SocketAddr) -> JoinTarget {
        let has_two_guesses =
            SeedAddress::parse(text, self.bound) != SeedAddress::parse(text, self.advertised);
        let mut fallback = addr;
        fallback.set_port(self.advertised);
        JoinTarget { addr, fallback: has_two_guesses.then_some(fallback) }
    }
}

/// Address at which to contact a member for a join, with an optional fallback address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinTarget {
    pub addr: SocketAddr,
    /// Address that is tried if `addr` fails.
    pub fallback: Option<SocketAddr>,
}

impl From<SocketAddr> for JoinTarget {
    fn from(addr: SocketAddr) -> JoinTarget {
        JoinTarget { addr, fallback: None }
    }
}

impl JoinTarget {
    /// Returns whether the target is this agent itself. `bound` and `advertised` are the agent's own addresses, and
    /// `host_ips` are the IP addresses of its host.
    ///
    /// The target's fallback address is ignored. It may point to this agent while the primary address belongs to
    /// another agent, which should still be joined.
    pub fn is_own(self, bound: SocketAddr, advertised: SocketAddr, host_ips: &[IpAddr]) -> bool {
        // Many hosts resolve their own name to a loopback address that no interface lists.
        let is_this_host = self.addr.ip().is_loopback() || host_ips.contains(&self.addr.ip());
        is_this_host && self.may_be_other_address_of(bound) || [bound, advertised].contains(&self.addr)
    }

    /// Returns whether this target, an address of the local host, probably refers to the agent that listens at `bound`.
    /// The ports must match. In addition, either the agent listens on all addresses, or the target uses the other IP
    /// version. The second case covers `localhost`, which usually resolves to both `127.0.0.1` and `::1`.
    pub fn may_be_other_address_of(self, bound: SocketAddr) -> bool {
        self.addr.port() == bound.port()
            && (bound.ip().is_unspecified() || self.addr.is_ipv6() != bound.is_ipv6())
    }

    /// Returns the addresses to remember for this seed: its primary and its fallback address. If a member is already
    /// known to be active at one of the two, returns only that one. The other address is then a wrong guess, which this
    /// agent would keep retrying forever.
    pub fn seed_addrs(self, members: &Members) -> Vec<SocketAddr> {
        let guesses: Vec<SocketAddr> = [self.addr].into_iter().chain(self.fallback).collect();
        match guesses.iter().find(|addr| members.active_row_at(**addr).is_some()) {
            Some(known) => vec![*known],
            None => guesses,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::{TestMember, addr};

    #[test]
    fn agent_recognises_its_own_addresses() {
        let advertised = "192.0.2.1:41000".parse().unwrap();
        let host_ips = ["10.0.0.1".parse().unwrap(), "fd00::1".parse().unwrap()];
        for (bound, target, is_own) in [
            ("10.0.0.1:7946", "10.0.0.1:7946", true),
            ("10.0.0.1:7946", "192.0.2.1:41000", true),
            ("10.0.0.1:7946", "10.0.0.2:7946", false),
            ("10.0.0.1:7946", "127.0.1.1:7946", false),
            ("0.0.0.0:7946", "127.0.1.1:7946", true),
            ("0.0.0.0:7946", "127.0.1.1:7947", false),
            ("0.0.0.0:7946", "[fd00::1]:7946", true),
            ("0.0.0.0:7946", "10.0.0.2:7946", false),
            ("10.0.0.1:7946", "[fd00::1]:7946", true),
            ("10.0.0.1:7946", "[fd00::2]:7946", false),
        ] {
            let target = JoinTarget::from(target.parse::<SocketAddr>().unwrap());
            let found = target.is_own(bound.parse().unwrap(), advertised, &host_ips);
            assert_eq!(found, is_own, "{bound}, {target:?}");
        }
    }

    #[test]
    fn seed_stands_for_both_guesses_until_a_member_is_known_at_one_of_them() {
        let members = TestMember::with(&["a"]).members;
        let known = addr("a");
        let with_port = |port| SocketAddr::new(known.ip(), port);
        let seed_addrs = |bound, advertised| {
            let target = OwnPorts { bound, advertised }.target(&known.ip().to_string(), with_port(bound));
            target.seed_addrs(&members)
        };
        assert_eq!(seed_addrs(known.port(), 2), [known]);
        assert_eq!(seed_addrs(1, known.port()), [known]);
        assert_eq!(seed_addrs(1, 2), [with_port(1), with_port(2)]);
        assert_eq!(seed_addrs(1, 1), [with_port(1)]);
    }
}
