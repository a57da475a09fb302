//! Messages with which a member learns the departures that it has not witnessed: the members that have failed or left,
//! and those that an operator has pruned. They exist only in the native dialect, for members that support stamps.
//!
//! ```text
//! DepartureRequest   checksums of its own departures   →
//!                                                      ←   DeparturePage   departures in the buckets that differ
//! ```
//!
//! The rows of a sync cannot carry this information. They have no age, and a failed row may also stand for a member that
//! its sender has already reaped.

use super::delta::Salt;
use crate::model::{Incarnation, LamportTime, Meta, NodeName, Versions};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Size at which a [`DeparturePage`] is full, in bytes.
pub const PAGE_BYTES: usize = 64 * 1024;
/// Maximum size of an encoded page, in bytes. It leaves room for the departure that exceeds [`PAGE_BYTES`].
pub(super) const MAX_PAGE_FRAME: usize = PAGE_BYTES + 4096;
/// Maximum size of an encoded departure without its name and tags, in bytes.
const DEPARTURE_BYTES: usize = 64;

/// Data of a member at the time of its departure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastKnown {
    pub addr: SocketAddr,
    pub meta: Meta,
    pub versions: Versions,
    pub incarnation: Incarnation,
}

/// Way in which a member has departed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    Failed(LastKnown),
    Left(LastKnown),
    /// An operator has removed the member with `force-leave -prune`.
    Pruned,
    /// The timeout for failed or left members has expired. This variant is stored in the snapshot, but never sent.
    #[serde(skip)]
    Reaped,
}

impl Fate {
    /// Returns whether no member has witnessed the failure. An agent assumes a failure if a member from its snapshot does
    /// not appear, and gives the record no incarnation.
    pub fn is_assumed_failure(&self) -> bool {
        matches!(self, Fate::Failed(member) if member.incarnation == Incarnation::default())
    }

    pub fn last_known(&self) -> Option<&LastKnown> {
        match self {
            Fate::Failed(member) | Fate::Left(member) => Some(member),
            Fate::Pruned | Fate::Reaped => None,
        }
    }
}

/// Record that a member is no longer active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub node: NodeName,
    /// Lamport time of the last join or leave intent about the member.
    pub ltime: LamportTime,
    pub fate: Fate,
}

impl Departure {
    /// Returns an upper bound for the encoded size, in bytes.
    pub fn max_encoded_size(&self) -> usize {
        let tags = self.fate.last_known().map_or(0, |member| member.meta.as_bytes().len());
        DEPARTURE_BYTES + self.node.as_bytes().len() + tags
    }
}

/// Departure and its age in milliseconds. Unlike a date, an age does not depend on the sender's wall clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgedDeparture {
    pub departure: Departure,
    pub age_ms: u64,
}

/// Request for the departures that the sender lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepartureRequest {
    pub node: NodeName,
    /// Name after which the page begins: only departures whose names sort later are compared. `None` for the first
    /// page.
    pub after: Option<NodeName>,
    /// Key for the hash function from which the checksums are calculated.
    pub salt: Salt,
    /// Checksum of the sender's departures in each bucket. The number of buckets is a power of two.
    pub sums: Vec<u32>,
    /// Whether the receiver may send a request of its own if the checksums differ.
    pub invites_request: bool,
}

/// Response to a [`DepartureRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeparturePage {
    /// Departures in the order of their names.
    pub departures: Vec<AgedDeparture>,
    /// Whether the page was full, so that further departures may follow the last one.
    pub has_more: bool,
    /// Time for which the sender has maintained its incomplete member list, in milliseconds. `None` if the list is
    /// complete. Release 1.3.0 also sends `None` if it has not detected that members are missing.
    pub loss_age_ms: Option<u64>,
}
