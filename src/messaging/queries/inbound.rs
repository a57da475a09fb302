//! Queries to which this agent may still respond.

use crate::model::{Footprint, Moment, QueryKey, compact};
use crate::telemetry::counters;
use crate::wire::message::Source;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum memory for the queries to which this agent may still respond, in bytes.
pub const MAX_INBOUND_BYTES: usize = 1536 * 1024;
/// Memory for a query, excluding the name of its source, in bytes.
const ENTRY_BYTES: usize = 192;

/// A query to which this agent may still respond.
#[derive(Debug)]
pub(super) struct InboundQuery {
    /// Name and address of the member that sent the query.
    pub(super) source: Source,
    /// Time at which the query expires.
    pub(super) deadline: Moment,
    /// Number of other members that relay the response.
    pub(super) relay_factor: u8,
    /// Whether this agent has sent its response.
    pub(super) responded: bool,
    /// Whether this agent has notified the source that it will not respond.
    pub(super) declined: bool,
    /// Whether this query is a name-conflict vote (`_serf_conflict`) sent by an agent that claims a member's name.
    /// Normally only members get responses. Such an agent is not a member, but gets a response anyway.
    pub(super) for_claimant: bool,
}

/// Received queries to which this agent may still respond.
///
/// When the collection is full, it first evicts the queries that need no further response. It then evicts the oldest
/// queries of the busiest senders, so that one sender cannot crowd out the others with many queries or long timeouts.
#[derive(Debug, Default)]
pub(super) struct InboundQueries {
    entries: BTreeMap<QueryKey, InboundQuery>,
    bytes: usize,
}

impl InboundQueries {
    pub(super) fn get_mut(&mut self, key: QueryKey) -> Option<&mut InboundQuery> {
        self.entries.get_mut(&key)
    }

    /// Returns when the next query expires.
    pub(super) fn next_deadline(&self) -> Moment {
        self.entries.values().map(|query| query.deadline).min().unwrap_or(Moment::NEVER)
    }

    pub(super) fn insert(&mut self, key: QueryKey, query: InboundQuery) {
        self.remove(key);
        if self.bytes + memory_size(&query) > MAX_INBOUND_BYTES {
            self.evict_batch();
        }
        self.bytes += memory_size(&query);
        self.entries.insert(key, query);
    }

    /// Removes expired queries.
    pub(super) fn remove_expired(&mut self, now: Moment) {
        let expired = self.entries.iter().filter(|(_, query)| query.deadline <= now);
        for key in expired.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    /// Evicts an eighth of the queries at once, so that the expensive choice of which ones to evict is rarely needed.
    fn evict_batch(&mut self) {
        let mut num_queries: BTreeMap<SocketAddr, usize> = BTreeMap::new();
        let rank = |(key, query): (&QueryKey, &InboundQuery)| {
            let num_newer = num_queries.entry(query.source.addr).or_default();
            *num_newer += 1;
            (query.responded || query.declined, *num_newer, *key)
        };
        let mut ranks: Vec<_> = self.entries.iter().rev().map(rank).collect();
        compact::sort(&mut ranks);
        for (_, _, key) in ranks.drain(ranks.len() * 7 / 8..) {
            self.remove(key);
            counters::QUERIES_EVICTED.inc();
        }
    }

    fn remove(&mut self, key: QueryKey) {
        self.bytes -= self.entries.remove(&key).as_ref().map_or(0, memory_size);
    }
}

fn memory_size(query: &InboundQuery) -> usize {
    ENTRY_BYTES + query.source.node.memory_size()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{LamportTime, NodeName};
    use std::time::Duration;

    fn query(port: u16, seconds: u64) -> InboundQuery {
        let addr = SocketAddr::from(([10, 0, 0, 1], port));
        InboundQuery {
            source: Source { node: NodeName::new("x").unwrap(), addr },
            deadline: Moment::ZERO + Duration::from_secs(seconds),
            relay_factor: 0,
            responded: false,
            declined: false,
            for_claimant: false,
        }
    }

    fn key(id: u32) -> QueryKey {
        QueryKey { ltime: LamportTime(u64::from(id)), id }
    }

    #[test]
    fn queries_with_a_response_are_evicted_first_then_the_oldest_of_the_busiest_source() {
        let mut queries = InboundQueries::default();
        let room = (MAX_INBOUND_BYTES / memory_size(&query(1, 10))) as u32;
        queries.insert(key(0), query(1, 10));
        for id in 1..room {
            queries.insert(key(id), query(2, 3600));
        }
        for id in room - 100..room {
            queries.get_mut(key(id)).unwrap().responded = true;
        }
        queries.insert(key(room), query(3, 10));
        let gone: Vec<u32> = (0..=room).filter(|id| queries.get_mut(key(*id)).is_none()).collect();
        let eighth = room.div_ceil(8);
        let expected: Vec<u32> = (1..=eighth - 100).chain(room - 100..room).collect();
        assert_eq!(gone, expected);
    }

    #[test]
    fn expired_queries_are_removed_completely() {
        let mut queries = InboundQueries::default();
        for id in 0..50_000 {
            queries.insert(key(id), query(1 + (id % 3) as u16, u64::from(1 + id % 5)));
            assert!(queries.bytes <= MAX_INBOUND_BYTES);
        }
        assert_eq!(queries.next_deadline(), Moment::ZERO + Duration::from_secs(1));
        queries.remove_expired(Moment::ZERO + Duration::from_secs(5));
        assert_eq!((queries.entries.len(), queries.bytes, queries.next_deadline()), (0, 0, Moment::NEVER));
    }
}
