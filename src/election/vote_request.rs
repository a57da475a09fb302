//! Decodes a vote request. On the wire, the fields `hold_ms` and `confirmed_ms` also encode its purpose.

use std::time::Duration;

/// Purpose for which a member sends a vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestPurpose {
    /// The sender requests no vote, and only tests whether the voter responds.
    TestConnectivity,
    /// The sender is a candidate, or is beginning or ending its term.
    Contend,
    /// The sender is the leader. `quorum_age` is the time since a quorum last confirmed it.
    Lead { quorum_age: Duration },
}

/// Content of a [`BallotKind::Request`](crate::wire::ballot::BallotKind::Request).
#[derive(Clone, Copy, Debug)]
pub(super) struct VoteRequest {
    /// Time on the sender's clock, which the response repeats.
    pub(super) sent: u64,
    /// Time for which the voter must not vote for another process.
    pub(super) hold: Duration,
    pub(super) purpose: RequestPurpose,
}

impl VoteRequest {
    pub(super) fn decode(sent: u64, hold_ms: u32, confirmed_ms: Option<u32>) -> VoteRequest {
        let purpose = match (hold_ms, confirmed_ms) {
            (_, Some(age)) => RequestPurpose::Lead { quorum_age: Duration::from_millis(age.into()) },
            (0, None) => RequestPurpose::TestConnectivity,
            (_, None) => RequestPurpose::Contend,
        };
        VoteRequest { sent, hold: Duration::from_millis(hold_ms.into()), purpose }
    }
}
