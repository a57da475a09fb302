//! Messages of a delta sync, in which two native members find and transfer the rows that differ between their tables.
//! They are sent over TCP, and each message is the response to the previous one.
//!
//! ```text
//! initiator                               responder
//! Hello    digests and clocks     →
//!                                 ←       Compare   checksums of its rows, one for each bucket
//! Ids      row ids in the buckets →
//!          that differ
//!                                 ←       Rows      rows that the initiator lacks, ids of rows to request
//! Rows     requested rows         →
//!                                 ←       Rows …    until both have all rows
//! Done                            →
//! ```
//!
//! Checksums and row ids are hashes with a random key, which the responder generates for each sync. This prevents an
//! attacker from forging rows whose hashes cancel each other out.

use super::message::{EventHistory, PeerRow};
use crate::model::{ClusterView, LamportTime, NodeName};
use serde::{Deserialize, Serialize};

/// Maximum number of buckets into which a delta sync divides the membership table. Large tables always use the maximum.
pub const MAX_BUCKETS: usize = 256;
/// Maximum number of failed members in a [`Hello`].
pub const MAX_FAILED_HASHES: usize = 8;

/// Random key for all hashes in a delta sync.
pub type Salt = [u8; 16];

/// Id of a row in the membership table: the lowest 40 bits of the row's keyed hash, little-endian. The hash covers all
/// fields that a delta sync transfers.
pub type RowId = [u8; 5];

/// First message of a delta sync, with a summary of the sender's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub node: NodeName,
    /// Digest of the rows of all alive and suspect members, see `Row::fingerprint`. Equal digests mean equal rows,
    /// unless an attacker has crafted a collision.
    pub full_digest: u64,
    /// Digest that the sender also includes in its acks. It covers fewer fields than `full_digest`.
    pub digest: u64,
    /// Whether to compare the membership tables even if their digests are equal. The digests use no secret key, so an
    /// attacker could craft different tables that have the same digest.
    pub force_compare: bool,
    /// Sender's Lamport clock for join and leave intents.
    pub ltime: LamportTime,
    /// Lamport clock for user events.
    pub event_ltime: LamportTime,
    pub query_ltime: LamportTime,
    /// Digest of the recent user events.
    pub events_hash: u64,
    /// Hashed names of some members that the sender lists as failed. The receiver reports which of them have left.
    pub failed_hashes: Vec<u32>,
    /// The sender's readings of the cluster-wide clocks that timestamp user events. `None` if the sender or the
    /// receiver does not support event timestamps.
    #[serde(skip)]
    pub cluster: Option<ClusterView>,
}

impl Hello {
    /// Returns an `EventHistory` that contains the sender's clocks and no events.
    pub fn event_clocks(&self) -> EventHistory {
        EventHistory {
            event_ltime: self.event_ltime,
            query_ltime: self.query_ltime,
            events: Vec::new(),
            cluster: self.cluster.clone(),
        }
    }
}

/// Response to a [`Hello`], with the checksums of the responder's rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    pub hello: Hello,
    /// Key of all hashes in this sync.
    pub salt: Salt,
    /// Checksum of the rows in each bucket: the lowest 32 bits of the XOR of their hashes. The number of buckets is a
    /// power of two, or zero if the tables are equal.
    pub sums: Vec<u32>,
    /// Rows of members that have left the cluster, but that the receiver's `Hello` reported as failed. The receiver
    /// uses the rows to correct its table.
    #[serde(deserialize_with = "super::bounded::deserialize_rows")]
    pub rows: Vec<PeerRow>,
    /// Recent user events of the sender. Included only if the receiver's recent events differ.
    pub event_history: Option<EventHistory>,
}

/// Third message of a delta sync. For each hash bucket in which the two membership tables differ, it lists the ids of
/// the sender's rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ids {
    /// Index of each bucket that differs, and the ids of the sender's rows in it.
    #[serde(deserialize_with = "super::bounded::deserialize_ids")]
    pub buckets: Vec<(u8, Vec<RowId>)>,
    /// Rows of members that have left the cluster, but that the receiver's `Hello` reported as failed. The receiver
    /// uses the rows to correct its table.
    #[serde(deserialize_with = "super::bounded::deserialize_rows")]
    pub rows: Vec<PeerRow>,
    /// Recent user events of the sender. Included only if the receiver's recent events differ.
    pub event_history: Option<EventHistory>,
}

/// Batch of membership table rows that the receiver is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rows {
    #[serde(deserialize_with = "super::bounded::deserialize_rows")]
    pub rows: Vec<PeerRow>,
    /// Ids of the rows that the sender requests. Set only in the first chunk from this sender.
    pub requested: Vec<RowId>,
    /// Recent user events of the sender. Included only if the receiver's recent events differ.
    pub event_history: Option<EventHistory>,
    /// Whether this is the sender's last batch. More batches follow only if the receiver requests further rows.
    pub last: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeltaMessage {
    Hello(Hello),
    Compare(Compare),
    Ids(Ids),
    Rows(Rows),
    Done,
}
