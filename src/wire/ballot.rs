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
        /// Duration of the requested vote, in milliseconds. During this time, the voter must not vote for another
        /// process. With 0, the sender does not ask for a vote, but only checks that the voter is reachable.
        hold_ms: u32,
        /// Time since a quorum last confirmed the sender as the leader, in milliseconds. `None` if the sender is not
        /// the leader.
        confirmed_ms: Option<u32>,
    },
    /// Responds to a request.
    Response {
        sent: u64,
        is_granted: bool,
        /// Priority and health of the voter, if the voter is itself ready to become the leader. Otherwise `None`.
        offer: Option<Offer>,
    },
    /// Releases the receiver's vote before it expires, so that the receiver can vote for another candidate.
    Release(Precedence),
    /// Carries the sender's election settings, so that the receiver can log a warning if its own settings differ.
    Settings {
        settings: SharedSettings,
        /// Whether the receiver has to respond with its own settings.
        wants_response: bool,
    },
    /// Asks a candidate for the results of its ARP requests for the floating addresses.
    Inquiry {
        /// Time at which the inquiry was sent, on the sender's clock, in nanoseconds. The response repeats it.
        sent: u64,
        /// Checksum of the sender's floating addresses. The receiver responds only if it is configured with the same
        /// addresses.
        address_digest: u32,
        /// Information that helps the receiver interpret ARP replies: the leader's hardware addresses, and any address
        /// conflict that the leader has seen. Set only if the sender holds the floating addresses.
        note: Option<LeaderNote>,
    },
    /// Response to an `Inquiry`, with the ARP results for one interface of the sender.
    ///
    /// The leader also uses this message to forward results. If candidate A gets ARP replies and candidate B gets none,
    /// the leader sends A's results to B. A forwarded message carries the leader's process id.
    ArpSummary { sent: u64, summary: Box<ArpSummary<u32>> },
}

/// Value of [`SharedSettings::voters`] that marks a `pair` election: two voters, each of which can lead alone.
pub const VOTERS_OF_PAIR: u32 = u32::MAX;

/// Settings of an election that have to be the same on all voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSettings {
    /// Configured number of voters, or 0 if the `voters` setting is absent. An election with the two-host setting
    /// `pair` sends [`VOTERS_OF_PAIR`].
    pub voters: u32,
    /// Duration of the leader's lease, in milliseconds. A witness (a voter that never leads) may use any timing
    /// settings, so it sends 0.
    pub lease_ms: u32,
    pub stop_time_ms: u32,
    /// Checksum of the floating addresses, or 0 if there are none.
    pub address_digest: u32,
}

/// Announcement by a voter that it is ready to become the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub priority: u32,
    /// Whether the voter has been healthy for long enough to replace a leader.
    pub is_steady: bool,
}

/// Part of the message that releases a vote. It determines how soon the receiver may run for leader itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precedence {
    /// The sender has not chosen a successor, so the names of the candidates determine the order.
    ByName,
    /// The sender has chosen the receiver as its successor, so the receiver may become a candidate first.
    First,
    /// The sender has chosen another member as its successor, so the receiver waits before it becomes a candidate.
    Later,
}
