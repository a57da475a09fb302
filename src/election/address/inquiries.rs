//! Requests the sightings of the other candidates for `watch`, and responds to their requests.

use crate::election::ballots::{build_ballot, send_ballot};
use crate::election::contest::Election;
use crate::election::exchange::{LeaderHardware, Questioning};
use crate::election::step::{ContestStage, StepContext};
use crate::membership::{Effects, Members};
use crate::model::{Moment, Role};
use crate::wire::ballot::{Ballot, BallotKind};
use std::time::Duration;

/// Time after the end of a leader's votes in which the other candidates can take over, before the address is vacant.
const VACANCY_TIME: Duration = Duration::from_secs(4);

/// Tells the watch who leads, and lets it draw its conclusions from the sightings that have arrived.
pub(in crate::election) fn update_watch(election: &mut Election, ctx: &StepContext<'_>) {
    let leader = election.leader(ctx.now).filter(|_| election.candidacy.address_expires.is_some()).cloned();
    let confirmed = election.confirmed.unwrap_or(Moment::ZERO);
    election.watch.is_vacant = ctx.now >= confirmed + election.vote_hold_time(ctx.lease) + VACANCY_TIME;
    // Each new term begins without a verdict.
    election.watch.has_given_up &=
        election.stage != ContestStage::Leader || election.round_since <= confirmed;
    let Election { watch, candidacy, group, .. } = election;
    if leader
        .as_ref()
        .and_then(|name| ctx.members.row(name))
        .is_some_and(|row| !row.versions.supports_sightings())
    {
        watch.leader_hardware = LeaderHardware::Unreported;
    }
    let others = || group.voters().filter(|peer| peer.role != Role::Witness);
    watch.questioning = leader.map(|leader| Questioning {
        leader,
        leader_hardware: watch.leader_hardware.clone(),
        candidates: 1 + others().count() as u32,
        rank: others().filter(|peer| peer.name < *ctx.members.local_name()).count() as u32,
    });
    watch.update(candidacy, group, ctx.now);
}

/// Sends an inquiry to all candidates, if one is due. `process` is the id of this process.
pub(in crate::election) fn send_if_due(
    election: &mut Election,
    process: Option<u64>,
    ctx: &StepContext<'_>,
    effects: &mut Effects,
) {
    let Some(process) = process else { return };
    let Some(kind) = election.watch.next_inquiry(&election.candidacy, ctx) else { return };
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
