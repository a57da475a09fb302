//! Builds and sends the messages of an election.

use super::contest::Election;
use crate::membership::{Effects, Members, Row, Target, Transmit};
use crate::wire::Dialect;
use crate::wire::ballot::{Ballot, BallotKind};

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
