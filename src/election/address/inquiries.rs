//! Requests the sightings of the other candidates for `watch`, and responds to their requests.

use crate::election::ballots::{build_ballot, send_ballot};
use crate::election::contest::Election;
use crate::election::exchange::LeaderHardware;
use crate::election::step::StepContext;
use crate::membership::{Effects, Members};
use crate::model::{Moment, Role};
use crate::wire::ballot::{Ballot, BallotKind};
use std::time::Duration;

/// Lets the watch draw its conclusions from the sightings that have arrived.
pub(in crate::election) fn update_watch(election: &mut Election, ctx: &StepContext<'_>) {
    let leader = election.last_leader().and_then(|name| ctx.members.row(name));
    if leader.is_some_and(|row| !row.versions.supports_sightings()) {
        election.watch.leader_hardware = LeaderHardware::Unreported;
    }
    let vacancy_start = election.vacancy_start(ctx.lease);
    election.watch.update(&election.candidacy, &election.group, vacancy_start, ctx.now);
}

/// Sends an inquiry to all candidates, if one is due. `process` is the id of this process.
pub(in crate::election) fn send_if_due(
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

/// Handles an inquiry or a sighting, and returns the responses.
pub(in crate::election) fn handle_ballot(
    election: &mut Election,
    ballot: Ballot,
    process: Option<u64>,
    members: &Members,
    now: Moment,
) -> Vec<Ballot> {
    if election.group.peer(&ballot.from).is_none() {
        return Vec::new();
    }
    match ballot.kind {
        BallotKind::Inquiry { sent, address_digest, note }
            if address_digest == election.candidacy.address_digest =>
        {
            let response = |sighting| Ballot {
                election: ballot.election.clone(),
                from: members.local_name().clone(),
                kind: BallotKind::Sighting { sent, sighting: Box::new(sighting) },
                ..ballot
            };
            election.watch.handle_inquiry(&election.candidacy, note, now).into_iter().map(response).collect()
        }
        BallotKind::Sighting { sent, sighting }
            if Some(ballot.process) == process && sent <= now.as_nanos() =>
        {
            let sent = Moment::from_start(Duration::from_nanos(sent));
            election.watch.handle_sighting(&ballot.from, sent, &sighting);
            Vec::new()
        }
        _ => Vec::new(),
    }
}
