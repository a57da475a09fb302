//! Messages of elections (`election.rs`). They exist only in the native dialect.

use super::arp_summary::{ArpSummary, LeaderNote};
use crate::model::{NodeName, Text};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Rounds a time up to whole milliseconds, the unit of the durations in a ballot.
pub(crate) fn to_millis(time: Duration) -> u32 {
    u32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
}

/// Message between a candidate and a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    /// Name of the election.
    pub election: Text,
    /// Name of the sender.
    pub from: NodeName,
    /// Random id of the candidate's process. The id changes when the agent restarts.
    pub process: u64,
    /// Sequence number of the candidacy. It increases each time this process becomes a candidate.
    pub round: u32,
    pub kind: BallotKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BallotKind {
    /// Requests or renews a vote.
    Request {
        /// Time at which the request was sent, on the candidate's clock, in nanoseconds. The response repeats it.
        sent: u64,
        /// Time for which the voter must not vote for another process, in milliseconds. A value of 0 means that the
        /// sender only tests whether the voter responds.
        hold_ms: u32,
        /// Time since a quorum last confirmed the sender as the leader, in milliseconds. `None` if the sender is not
        /// the leader.
        confirmed_ms: Option<u32>,
    },
    /// Responds to a request.
    Response {
        sent: u64,
        is_granted: bool,
        /// The voter's own offer to become the leader, or `None` if it is not ready to lead.
        offer: Option<Offer>,
    },
    /// Releases the receiver's vote before it expires, so that the receiver can vote for another candidate.
    Release(Precedence),
    /// Tells a voter the sender's settings, so that it can warn about a difference.
    Settings {
        settings: SharedSettings,
        /// Whether the receiver has to respond with its own settings.
        wants_response: bool,
    },
    /// Asks a candidate for the results of its ARP requests for the floating addresses.
    Inquiry {
        /// Time at which the inquiry was sent, on the sender's clock, in nanoseconds. The response repeats it.
        sent: u64,
        /// Checksum of the floating addresses. A member with other addresses does not respond.
        address_digest: u32,
        /// Hardware addresses of the leader, and any other host that it has seen reply. `None` unless the sender holds
        /// the addresses.
        note: Option<LeaderNote>,
    },
    /// Response to an `Inquiry`, with the ARP results for one interface of the sender. The leader also forwards the
    /// results of a candidate that gets answers to the candidates that get none. It then uses its own process id.
    ArpSummary { sent: u64, summary: Box<ArpSummary<u32>> },
}

/// Value of [`SharedSettings::voters`] for a pair. Releases before 1.5.0 report it as a number that differs from
/// theirs.
pub const VOTERS_OF_PAIR: u32 = u32::MAX;

/// Settings of an election that have to be the same on all voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSettings {
    /// The setting `voters`, 0 if it is missing, or [`VOTERS_OF_PAIR`].
    pub voters: u32,
    /// Duration of the lease, in milliseconds. It is 0 for a witness, whose times do not matter.
    pub lease_ms: u32,
    pub stop_time_ms: u32,
    /// Checksum of the floating addresses, or 0 if there are none.
    pub address_digest: u32,
}

/// Offer of a voter to become the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub priority: u32,
    /// Whether the voter has been healthy for long enough to replace a leader.
    pub is_steady: bool,
}

/// Tells a voter whose vote is released how soon it may become a candidate itself, relative to the other voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precedence {
    /// The sender has not chosen a successor, so the names of the candidates determine the order.
    ByName,
    /// The sender has chosen the receiver as its successor, so the receiver may become a candidate first.
    First,
    /// The sender has chosen another member as its successor, so the receiver waits before it becomes a candidate.
    Later,
}
