//! Releases the votes at the end of a term or a candidacy, and names a successor.

use super::ballots::{build_ballot, send_ballot};
use super::contest::{Election, Release};
use super::pair;
use super::reason::Reason;
use super::step::ContestStage;
use super::voter::Voter;
use crate::membership::{Effects, Members};
use crate::model::Moment;
use crate::wire::ballot::{Ballot, BallotKind, Precedence};
use std::time::Duration;

/// Time between a release and its first repetition. The interval then doubles.
const RELEASE_INTERVAL: Duration = Duration::from_millis(20);

/// Ends the current round, and chooses the voter that should be the next candidate.
pub(super) fn begin_release(election: &mut Election, now: Moment) {
    let ends_term = matches!(election.stage, ContestStage::Leader | ContestStage::Resigning(_));
    let has_yielded = election.stage == ContestStage::Resigning(Reason::HigherPriority);
    // The responses to the latest requests may still be on their way.
    let since =
        Moment::from_start(election.last_requests.since_start().saturating_sub(election.result.lease / 3));
    // A candidate that has not won proposes a successor only if the successor outranks it. Otherwise two
    // candidates that cannot win would keep proposing each other.
    let is_better = |(_, priority): &(_, u32)| ends_term || election.is_outranked_by(*priority);
    let best = election.group.highest_priority_offer(since, has_yielded).filter(is_better);
    // The successor in a pair would take the address without asking for it, although another program has it here.
    let successor =
        best.filter(|_| !pair::must_withhold_vote(&election.candidacy)).map(|(peer, _)| peer.name.clone());
    if ends_term {
        election.history.proposed_successor.clone_from(&successor);
    }
    election.release = Some(Release { successor, ends_term, since: now, next: now });
}

/// Sends the release of the last round to the voters, and schedules its repetition.
pub(super) fn send_release(
    election: &mut Election,
    process: Option<u64>,
    voter: &mut Voter,
    members: &Members,
    now: Moment,
    effects: &mut Effects,
) {
    let Some(release) = &mut election.release else { return };
    let is_first = release.next == release.since;
    let best = release.successor.clone();
    release.next = now + now.since(release.since).max(RELEASE_INTERVAL);
    let Some(process) = process else { return };
    let precedence = |name| {
        best.as_ref().map_or(Precedence::ByName, |best| {
            if best == name { Precedence::First } else { Precedence::Later }
        })
    };
    let release = |name| build_ballot(election, process, BallotKind::Release(precedence(name)), members);
    voter.release_vote(&release(members.local_name()), precedence(members.local_name()), now);
    let round = Some(election.round_since);
    let asked = election.group.voters().filter(|peer| {
        peer.can_vote
            && peer.record.asked >= round
            && (is_first || !peer.has_failed || peer.record.responded >= round)
    });
    for row in asked.filter_map(|peer| members.row(&peer.name)) {
        send_ballot(release(&row.name), row, effects);
    }
}

pub(super) fn handle_release(
    election: Option<&mut Election>,
    voter: &mut Voter,
    ballot: &Ballot,
    precedence: Precedence,
    now: Moment,
) {
    voter.release_vote(ballot, precedence, now);
    let is_free = voter
        .latest_vote(&ballot.election)
        .is_none_or(|vote| vote.holder != ballot.from || vote.released.is_some());
    if let Some(election) = election.filter(|_| is_free) {
        election.record_resignation(&ballot.from);
        if election.is_pair() {
            election.pair.handle_release(precedence, &mut election.group, now);
        }
    }
}
