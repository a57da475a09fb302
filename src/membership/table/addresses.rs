//! Index of members by address. It also counts the hosts on which members respond. Hosts are counted instead of
//! members, because an attacker can easily forge thousands of members on one host.

use crate::membership::row::{Row, address_bytes};
use crate::model::NodeName;
use fastrand::Rng;
use siphasher::sip::SipHasher24;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Names ordered by address key. `None` sorts before all names, and serves only as the lower bound of a range.
type NamesByAddress = BTreeSet<(u64, Option<NodeName>)>;

/// Evidence that a member really runs at its address, strongest first. A row alone proves nothing, because a forged
/// message can add any number of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressEvidence {
    /// The member is active and has responded to a ping.
    Acked,
    /// The member is active and has pinged this agent, or a sync with its address has succeeded. This is weaker
    /// evidence, because another process could have used the member's name.
    Contacted,
    Listed,
    Inactive,
}

impl AddressEvidence {
    pub(super) fn from_row(row: &Row) -> AddressEvidence {
        match row.is_active() {
            true if row.probes.udp_ok > 0 => AddressEvidence::Acked,
            true if row.probes.has_pinged || row.probes.tcp_ok > 0 => AddressEvidence::Contacted,
            true => AddressEvidence::Listed,
            false => AddressEvidence::Inactive,
        }
    }
}

/// Member names indexed by address, with one set for each level of [`AddressEvidence`]. One address can belong to
/// several members, if one has replaced another or two processes claim it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Addresses {
    names: [NamesByAddress; 4],
    /// Number of hosts with at least one member that has responded to a ping.
    pub(super) num_responsive_hosts: usize,
}

/// Maximum number of hosts to skip when picking a random host. The pick starts at the first host after a random key,
/// which favours hosts that follow a large gap in the key space. Skipping a random number of hosts reduces this bias.
const MAX_SKIPPED_HOSTS: usize = 16;
/// Number of low bits in an address key that distinguish the members on one host.
const MEMBER_BITS: u32 = 32;

/// Returns the sort key of an address. The addresses of a host are adjacent. Different addresses can have the same key,
/// so callers have to compare the addresses as well.
fn address_key(addr: SocketAddr) -> u64 {
    let bytes = address_bytes(addr);
    let hasher = SipHasher24::new();
    let (ip, port) = bytes.split_at(16);
    hasher.hash(ip) >> MEMBER_BITS << MEMBER_BITS | hasher.hash(port) >> MEMBER_BITS
}

impl Addresses {
    pub(super) fn insert(&mut self, name: &NodeName, (addr, evidence): (SocketAddr, AddressEvidence)) {
        if evidence == AddressEvidence::Acked && !self.is_host_responsive(addr) {
            self.num_responsive_hosts += 1;
        }
        self.names[evidence as usize].insert((address_key(addr), Some(name.clone())));
    }

    pub(super) fn remove(&mut self, name: &NodeName, (addr, evidence): (SocketAddr, AddressEvidence)) {
        self.names[evidence as usize].remove(&(address_key(addr), Some(name.clone())));
        if evidence == AddressEvidence::Acked && !self.is_host_responsive(addr) {
            self.num_responsive_hosts -= 1;
        }
    }

    /// Returns whether a member on the same host as `addr` has responded to a ping.
    pub(super) fn is_host_responsive(&self, addr: SocketAddr) -> bool {
        let host = address_key(addr) >> MEMBER_BITS;
        let first =
            names_starting_at(&self.names[AddressEvidence::Acked as usize], host << MEMBER_BITS).next();
        first.is_some_and(|(at, _)| at >> MEMBER_BITS == host)
    }

    /// Returns the names of the members that are listed at an address, ordered by [`AddressEvidence`], strongest first.
    /// The result can include members at other addresses with the same key.
    pub(super) fn names_at(&self, addr: SocketAddr) -> impl Iterator<Item = &NodeName> {
        let at = address_key(addr);
        let there = move |names| names_starting_at(names, at).take_while(move |(other, _)| *other == at);
        self.names.iter().flat_map(there).map(|(_, name)| name)
    }

    /// Returns the names of all members with the given evidence, starting at a random member of a random host.
    pub(super) fn names_from_random_start(
        &self,
        evidence: AddressEvidence,
        rng: &mut Rng,
    ) -> impl Iterator<Item = &NodeName> {
        let names = &self.names[evidence as usize];
        let host_from = |at| names_starting_at(names, at).next().map_or(0, |(at, _)| at >> MEMBER_BITS);
        let mut host = host_from(rng.u64(..));
        // Skip a random number of hosts. Otherwise a host whose key follows a large gap would be picked more often.
        for _ in 0..rng.usize(..names.len().clamp(1, MAX_SKIPPED_HOSTS)) {
            host = host_from((host + 1) << MEMBER_BITS);
        }
        let member = host << MEMBER_BITS | u64::from(rng.u32(..));
        let start = if host_from(member) == host { member } else { host << MEMBER_BITS };
        names_starting_at(names, start).map(|(_, name)| name)
    }
}

/// Returns all names in the order of their address keys, beginning at the key `at` and wrapping around at the end.
fn names_starting_at(names: &NamesByAddress, at: u64) -> impl Iterator<Item = (u64, &NodeName)> {
    let after = names.range((at, None)..);
    let before = names.range(..(at, None));
    after.chain(before).filter_map(|(at, name)| Some((*at, name.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn hosts_are_selected_equally_often_regardless_of_their_members() {
        let mut addresses = Addresses::default();
        let mut rng = Rng::with_seed(1);
        let alone = (1..8).map(|host| ([10, 0, 0, host], 7946));
        for (ip, port) in alone.chain((0..100).map(|port| ([10, 0, 0, 9], 1000 + port))) {
            let addr = SocketAddr::from((ip, port));
            addresses.insert(&NodeName::new(addr.to_string()).unwrap(), (addr, AddressEvidence::Acked));
        }
        let mut drawn = BTreeMap::new();
        for _ in 0..800 {
            let name = addresses
                .names_from_random_start(AddressEvidence::Acked, &mut rng)
                .next()
                .unwrap()
                .to_string();
            *drawn.entry(name.split(':').next().unwrap().to_string()).or_insert(0) += 1;
        }
        assert_eq!(drawn.len(), 8, "{drawn:?}");
        assert!(drawn.values().all(|times| (60..150).contains(times)), "{drawn:?}");
    }
}
