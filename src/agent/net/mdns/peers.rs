//! Decides which of the announced agents are joined, and when. Does no I/O.

use crate::model::{Moment, compact, is_unicast};
use crate::telemetry::counters;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of stored peer addresses. When the list is full, a new address replaces one that has already been
/// tried. If none has been tried yet, the new address is dropped. This is harmless, because joining one member is
/// enough to find the whole cluster.
const MAX_PEERS: usize = 256;
/// Maximum number of addresses in one join.
const MAX_BATCH: usize = 16;
/// Time without new announcements before the announced agents are joined (Serf's `mdnsQuietInterval`).
const QUIET_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum time between two joins.
const MIN_JOIN_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a join of a discovered address is retried (Serf's `mdnsPollInterval`).
const JOIN_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Addresses of announced agents.
#[derive(Debug)]
pub(super) struct Peers {
    me: SocketAddr,
    /// Earliest time of the next attempt to join each discovered agent.
    known: BTreeMap<SocketAddr, Moment>,
    /// Time at which the next batch of addresses is joined.
    next: Moment,
    /// Earliest time of the next join, according to [`MIN_JOIN_INTERVAL`].
    not_before: Moment,
}

impl Peers {
    pub(super) fn new(me: SocketAddr) -> Self {
        Peers { me, known: BTreeMap::new(), next: Moment::NEVER, not_before: Moment::ZERO }
    }

    pub(super) fn add(&mut self, addr: SocketAddr, now: Moment) {
        if addr == self.me || addr.port() == 0 || !is_unicast(addr.ip()) || self.known.contains_key(&addr) {
            return;
        }
        if self.known.len() >= MAX_PEERS {
            counters::SEEDS_DROPPED.inc();
            // Evict an address that has already been tried, so that stale addresses cannot keep new ones out forever.
            let Some((&tried, _)) = self.known.iter().find(|(_, at)| **at > now) else { return };
            self.known.remove(&tried);
        }
        self.known.insert(addr, now);
        self.next = (now + QUIET_INTERVAL).max(self.not_before);
    }

    pub(super) fn next_deadline(&self) -> Moment {
        self.next
    }

    /// Returns the discovered addresses that are due for a join attempt.
    ///
    /// Also removes the addresses of agents that are already members. They will not be needed again: the membership
    /// protocol reconnects to a failed member, and a restarted agent sends a new announcement.
    pub(super) fn take_due_addresses(
        &mut self,
        now: Moment,
        is_member: impl Fn(SocketAddr) -> bool,
    ) -> Vec<SocketAddr> {
        if now < self.next {
            return Vec::new();
        }
        self.known.retain(|addr, _| !is_member(*addr));
        let mut due: Vec<_> = self.known.iter_mut().filter(|(_, at)| **at <= now).collect();
        // Only one batch of addresses is joined at a time. Take those that have waited longest, so that repeated
        // retries of some addresses cannot starve the others.
        compact::sort_by_key(&mut due, |(_, at)| **at);
        let batch: Vec<SocketAddr> = due
            .into_iter()
            .take(MAX_BATCH)
            .map(|(addr, at)| {
                *at = now + JOIN_RETRY_INTERVAL;
                *addr
            })
            .collect();
        if !batch.is_empty() {
            self.not_before = now + MIN_JOIN_INTERVAL;
        }
        let soonest = self.known.values().copied().min().unwrap_or(Moment::NEVER);
        self.next = if soonest == Moment::NEVER { soonest } else { soonest.max(now + MIN_JOIN_INTERVAL) };
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Moment = Moment::ZERO;

    fn peer(i: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, (i >> 8) as u8, i as u8], 7946))
    }

    fn peers() -> Peers {
        Peers::new(peer(1))
    }

    #[test]
    fn agents_found_in_quick_succession_are_joined_together_without_own_address() {
        let mut p = peers();
        let mut now = START + Duration::from_secs(100);
        assert_eq!(p.next_deadline(), Moment::NEVER, "the thread does not wake up while no agents are found");
        for i in 1..4 {
            p.add(peer(i), now);
            now += Duration::from_millis(50);
            assert!(
                p.take_due_addresses(now, |_| false).is_empty(),
                "joined before the quiet interval has passed"
            );
        }
        now = p.next_deadline();
        assert_eq!(p.take_due_addresses(now, |_| false), [peer(2), peer(3)]);
        assert!(p.take_due_addresses(now, |_| false).is_empty());
    }

    #[test]
    fn addresses_that_no_host_can_have_are_not_joined() {
        let mut p = peers();
        for addr in ["0.0.0.0:7946", "224.0.0.251:7946", "10.0.0.9:0", "[::]:7946"] {
            p.add(addr.parse().unwrap(), START);
        }
        assert_eq!(p.next_deadline(), Moment::NEVER);
    }

    #[test]
    fn failed_join_is_repeated_after_a_minute_and_successful_join_is_not() {
        let mut p = peers();
        p.add(peer(2), START);
        p.add(peer(3), START);
        let first = p.next_deadline();
        assert_eq!(p.take_due_addresses(first, |_| false).len(), 2);
        let mut now = first;
        while now < first + JOIN_RETRY_INTERVAL {
            now = p.next_deadline();
            let batch = p.take_due_addresses(now, |addr| addr == peer(2));
            assert!(now >= first + JOIN_RETRY_INTERVAL || batch.is_empty(), "too soon");
            if now >= first + JOIN_RETRY_INTERVAL {
                assert_eq!(batch, [peer(3)]);
            }
        }
        assert!(p.take_due_addresses(p.next_deadline(), |_| true).is_empty());
        assert_eq!(
            p.next_deadline(),
            Moment::NEVER,
            "the thread does not wake up while all agents are members"
        );
    }

    #[test]
    fn new_address_replaces_one_whose_join_has_failed() {
        let mut p = peers();
        (2..2 + MAX_PEERS as u16).for_each(|i| p.add(peer(i), START));
        let now = p.next_deadline();
        assert_eq!(p.take_due_addresses(now, |_| false).len(), MAX_BATCH);
        p.add(peer(1000), now);
        assert_eq!(p.known.len(), MAX_PEERS);
        let mut batches =
            (0..MAX_PEERS / MAX_BATCH).map(|_| p.take_due_addresses(p.next_deadline(), |_| false));
        assert!(batches.any(|batch| batch.contains(&peer(1000))));
    }

    #[test]
    fn flood_of_announcements_causes_limited_memory_and_joins() {
        let mut p = peers();
        let mut now = START + Duration::from_secs(100);
        let dropped_before = counters::SEEDS_DROPPED.value();
        for i in 2..2000 {
            p.add(peer(i), now);
        }
        // Other tests may raise the counter at the same time.
        assert!(counters::SEEDS_DROPPED.value() - dropped_before >= 1998 - MAX_PEERS as u64);
        assert_eq!(p.known.len(), MAX_PEERS);
        let mut joins = Vec::new();
        let end = now + Duration::from_secs(600);
        while p.next_deadline() < end {
            now = p.next_deadline();
            let batch = p.take_due_addresses(now, |_| false);
            assert!(batch.len() <= MAX_BATCH);
            if !batch.is_empty() {
                joins.push(now);
            }
        }
        assert!(joins.windows(2).all(|w| w[1].since(w[0]) >= MIN_JOIN_INTERVAL));
        assert!(joins.len() <= 120, "{}", joins.len());
    }
}
