//! Datagrams that `serf-probe` has received but not processed yet.
//!
//! The agent responds to pings at once, even if broadcasts arrive faster than it can process them: the broadcasts wait
//! here, and not in the socket's receive buffer, where they would delay the pings behind them. Datagrams are processed
//! round-robin by sender address, so that a flood from one address delays only the datagrams from this address. If the
//! queue is full, datagrams of the address with the most queued bytes are dropped.

use crate::telemetry::counters;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};

/// Maximum memory of the queued datagrams, in bytes.
pub(crate) const MAX_BYTES: usize = 1536 * 1024;
/// Number of queued bytes from one sender above which its datagrams are processed newest first.
///
/// With such a backlog, the oldest datagrams carry outdated Lamport times. If the agent processed only those, its
/// clocks would lag behind the cluster. Its own events would then get old timestamps, and other members would drop
/// them.
const NEWEST_FIRST_THRESHOLD: usize = 64 * 1024;
/// Approximate memory that a queued datagram occupies in addition to its content, in bytes.
const OVERHEAD: usize = 96;

/// Sender and content of a datagram.
type QueuedDatagram = (SocketAddr, Box<[u8]>);

/// Queued datagrams, grouped by the sender's IP address.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    by_address: BTreeMap<IpAddr, AddressQueue>,
    bytes: usize,
    /// Address whose datagram was processed last.
    last: Option<IpAddr>,
}

#[derive(Debug, Default)]
struct AddressQueue {
    datagrams: VecDeque<QueuedDatagram>,
    bytes: usize,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_address.is_empty()
    }

    /// Queues the content of a datagram. If the queue is full, drops the oldest datagrams of the address with the most
    /// queued bytes.
    pub(crate) fn push(&mut self, from: SocketAddr, content: &[u8]) {
        let bytes = content.len() + OVERHEAD;
        let queue = self.by_address.entry(from.ip()).or_default();
        queue.datagrams.push_back((from, content.into()));
        queue.bytes += bytes;
        self.bytes += bytes;
        while self.bytes > MAX_BYTES
            && let Some((ip, _)) = self.by_address.iter().max_by_key(|(_, queue)| queue.bytes)
        {
            let ip = *ip;
            drop(self.pop_from_address(ip, VecDeque::pop_front));
            counters::DATAGRAMS_SHED.inc();
        }
    }

    /// Returns the next datagram, taking the senders in round-robin order. Each sender's queue is FIFO, but switches to
    /// LIFO above [`NEWEST_FIRST_THRESHOLD`] bytes.
    pub(crate) fn pop(&mut self) -> Option<QueuedDatagram> {
        let after = |last| {
            self.by_address.range((std::ops::Bound::Excluded(last), std::ops::Bound::Unbounded)).next()
        };
        let next = self.last.and_then(after).or_else(|| self.by_address.first_key_value());
        let (ip, queue) = next?;
        let ip = *ip;
        let newest_first = queue.bytes > NEWEST_FIRST_THRESHOLD;
        self.last = Some(ip);
        self.pop_from_address(ip, if newest_first { VecDeque::pop_back } else { VecDeque::pop_front })
    }

    fn pop_from_address(
        &mut self,
        ip: IpAddr,
        end: fn(&mut VecDeque<QueuedDatagram>) -> Option<QueuedDatagram>,
    ) -> Option<QueuedDatagram> {
        let queue = self.by_address.get_mut(&ip)?;
        let datagram = end(&mut queue.datagrams);
        let bytes = datagram.as_ref().map_or(0, |(_, content)| content.len() + OVERHEAD);
        queue.bytes -= bytes;
        self.bytes -= bytes;
        if queue.datagrams.is_empty() {
            self.by_address.remove(&ip);
        }
        datagram
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 7946).into()
    }

    #[test]
    fn addresses_take_turns_and_datagrams_of_an_address_stay_in_order() {
        let mut backlog = Backlog::default();
        for (host, content) in [(2, 1), (2, 2), (2, 3), (1, 4), (3, 5), (3, 6)] {
            backlog.push(addr(host), &[content]);
        }
        let order: Vec<u8> = std::iter::from_fn(|| backlog.pop().map(|(_, content)| content[0])).collect();
        assert_eq!(order, [4, 1, 5, 2, 6, 3]);
        assert!(backlog.is_empty() && backlog.bytes == 0);
    }

    #[test]
    fn newest_datagram_comes_first_if_queue_of_address_is_long() {
        let mut backlog = Backlog::default();
        for number in 0..3_u8 {
            backlog.push(addr(1), &vec![number; NEWEST_FIRST_THRESHOLD / 2]);
        }
        let order: Vec<u8> = std::iter::from_fn(|| backlog.pop().map(|(_, content)| content[0])).collect();
        assert_eq!(order, [2, 1, 0]);
        for number in 0..3 {
            backlog.push(addr(1), &[number; 100]);
        }
        assert_eq!(backlog.pop().map(|(_, content)| content[0]), Some(0));
    }

    #[test]
    fn flood_from_one_address_drops_no_datagrams_of_others() {
        let mut backlog = Backlog::default();
        backlog.push(addr(1), &[1]);
        for _ in 0..1000 {
            backlog.push(addr(2), &[2; 10_000]);
            assert!(backlog.bytes <= MAX_BYTES);
        }
        backlog.push(addr(3), &[3]);
        let first: Vec<u8> = (0..3).filter_map(|_| backlog.pop().map(|(_, content)| content[0])).collect();
        assert_eq!(first, [1, 2, 3]);
        assert!(!backlog.is_empty());
    }
}
