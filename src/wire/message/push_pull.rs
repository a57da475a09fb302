//! Types for push/pull, in which two members exchange their membership tables over TCP.

use crate::model::{
    ALLOC_OVERHEAD, ClusterView, Footprint, Incarnation, LamportTime, NodeName, UserEvent, Versions,
};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

/// State of a member in a [`PushPull`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PeerState {
    Alive,
    Suspect,
    Dead,
    Left,
}

/// Row of a [`PushPull`]: the state of a member according to the sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRow {
    pub node: NodeName,
    pub addr: SocketAddr,
    #[serde(with = "serde_bytes")]
    pub meta: Vec<u8>,
    /// Latest known incarnation.
    pub incarnation: Incarnation,
    pub state: PeerState,
    /// Whether the latest intent about the member is a leave.
    pub leaving: bool,
    /// Lamport time of the latest join or leave intent about the member.
    pub status_ltime: LamportTime,
    pub versions: Versions,
}

/// Latest join or leave intent for a member that has no row in the push/pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIntent {
    pub node: NodeName,
    pub ltime: LamportTime,
    /// Whether the member has left.
    pub left: bool,
}

/// State of a member for a push/pull. Both members send their state to each other over TCP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushPull {
    /// Whether the sender is joining. False for all other push/pulls, such as the periodic ones.
    pub join: bool,
    /// Sender's Lamport clock for join and leave intents.
    pub ltime: LamportTime,
    /// Rows of the sender's membership table, including its own row. If the table is large, only some rows are sent.
    #[serde(deserialize_with = "crate::wire::bounded::deserialize_rows")]
    pub rows: Vec<PeerRow>,
    /// Intents for members that have no entry in `rows`. They occur because HashiCorp agents remove failed members from
    /// memberlist's table earlier than from Serf's table. Always empty in the native dialect.
    #[serde(skip)]
    pub intents: Vec<PeerIntent>,
    /// Lamport clocks and recent user events of the sender.
    pub event_history: EventHistory,
    /// Invalid entries that were skipped during decoding. Always empty in the native dialect.
    #[serde(skip)]
    pub skipped: SkippedEntries,
}

/// Summary of the invalid entries that the decoder has skipped in order to use the rest of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkippedEntries {
    pub count: usize,
    /// Description of the first invalid entry.
    pub first: String,
}

/// Lamport clocks and recent user events of a member, for a [`PushPull`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventHistory {
    /// Lamport clock for user events.
    pub event_ltime: LamportTime,
    /// Lamport clock for queries.
    pub query_ltime: LamportTime,
    /// Recent user events, ordered by Lamport time. They are shared with the sender's history to avoid copies.
    #[serde(deserialize_with = "crate::wire::bounded::deserialize_events")]
    pub events: Vec<Arc<UserEvent>>,
    /// The sender's readings of the cluster-wide clocks that timestamp user events. `None` if the sender or the
    /// receiver does not support event timestamps.
    #[serde(skip)]
    pub cluster: Option<ClusterView>,
}

impl EventHistory {
    /// Splits the history into chunks of up to `max_events` events, ordered by Lamport time. Returns at least one
    /// chunk, because the Lamport clocks are needed even without events. The field `cluster` is `None` in all chunks.
    pub fn into_chunks(self, max_events: usize) -> impl Iterator<Item = EventHistory> {
        let EventHistory { event_ltime, query_ltime, mut events, cluster: _ } = self;
        events.sort_by_key(|event| event.ltime);
        let num_chunks = events.len().div_ceil(max_events.max(1)).max(1);
        let mut events = events.into_iter();
        (0..num_chunks).map(move |_| EventHistory {
            event_ltime,
            query_ltime,
            events: events.by_ref().take(max_events.max(1)).collect(),
            cluster: None,
        })
    }
}

impl Footprint for PeerRow {
    fn heap_size(&self) -> usize {
        self.node.heap_size() + ALLOC_OVERHEAD + self.meta.len()
    }
}

impl Footprint for EventHistory {
    fn heap_size(&self) -> usize {
        self.events.iter().map(Footprint::memory_size).sum()
    }
}
