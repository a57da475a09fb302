//! Requests the sightings of the other candidates for `watch`, and responds to their requests.

use super::ballots::{build_ballot, send_ballot};
use super::contest::Election;
use super::step::StepContext;
use crate::membership::{Effects, Members};
use crate::model::{Moment, Role};
use crate::wire::ballot::{Ballot, BallotKind};
use std::time::Duration;

/// Sends an inquiry to all candidates, if one is due. `process` is the id of this process.
pub(super) fn send_if_due(
    election: &mut Election,
    process: Option<u64>,
    ctx: &StepContext<'_>,
    effects: &mut Effects,
) {
    let Some(process) = process else { return };
    let vacancy_start = election.vacancy_start(ctx.lease);
    let Some(kind) = election.watch.next_inquiry(&election.candidacy, vacancy_start, ctx) else {
        return;
    };
    let inquiry = build_ballot(election, process, kind, ctx.members);
    // A failed member may have returned with an earlier release.
    let candidates = election.group.voters().filter(|peer| !peer.has_failed && peer.role != Role::Witness);
    let rows = candidates.filter_map(|peer| ctx.members.row(&peer.name));
    for row in rows.filter(|row| row.versions.supports_sightings()) {
        send_ballot(inquiry.clone(), row, effects);
    }
}

/// Handles an inquiry or a sighting, and returns the response, if any.
pub(super) fn handle_ballot(
    election: &mut Election,
    ballot: Ballot,
    process: Option<u64>,
    members: &Members,
    now: Moment,
) -> Option<Ballot> {
    election.group.peer(&ballot.from)?;
    match ballot.kind {
        BallotKind::Inquiry { sent, address_digest, intruder }
            if address_digest == election.candidacy.address_digest =>
        {
            let sighting = Box::new(election.watch.handle_inquiry(&election.candidacy, intruder, now)?);
            Some(Ballot {
                from: members.local_name().clone(),
                kind: BallotKind::Sighting { sent, sighting },
                ..ballot
            })
        }
        BallotKind::Sighting { sent, sighting }
            if Some(ballot.process) == process && sent <= now.as_nanos() =>
        {
            election.watch.handle_sighting(
                &ballot.from,
                Moment::from_start(Duration::from_nanos(sent)),
                &sighting,
            );
            None
        }
        _ => None,
    }
}
