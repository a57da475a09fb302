//! Builds, sends and decodes the messages of an election.

use super::contest::Election;
use crate::membership::{Effects, Members, Row, Target, Transmit};
use crate::wire::Dialect;
use crate::wire::ballot::{Ballot, BallotKind};
use std::time::Duration;

/// Purpose for which a member sends a vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestPurpose {
    /// The sender wants no vote, and only tests whether the voter responds.
    TestConnectivity,
    /// The sender is a candidate, or is beginning or ending its term.
    Contend,
    /// The sender is the leader. `quorum_age` is the time since a quorum last confirmed it.
    Lead { quorum_age: Duration },
}

/// Content of a [`BallotKind::Request`].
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

pub(super) fn build_ballot(election: &Election, process: u64, kind: BallotKind, members: &Members) -> Ballot {
    let name = election.candidacy.name.clone();
    let from = members.local_name().clone();
    Ballot { election: name, from, process, round: election.round, kind }
}

pub(super) fn send_ballot(ballot: Ballot, to: &Row, effects: &mut Effects) {
    // `Row::target` selects HashiCorp's dialect for suspected and failed members. Override it, because election
    // messages exist only in the native dialect.
    let to = Target { dialect: Dialect::Native, ..to.target() };
    effects.transmits.push(Transmit::new(to, vec![ballot.into()]));
}
