//! Releases the votes at the end of a term or a candidacy, and names a successor.

use super::ballots::{build_ballot, send_ballot};
use super::contest::{Election, Release};
use super::group::successor_head_start;
use super::holds::renewal_interval;
use super::pair;
use super::reason::Reason;
use super::step::ContestStage;
use super::voter::Voter;
use crate::membership::{Effects, Members};
use crate::model::{Moment, NodeName};
use crate::wire::ballot::{Ballot, BallotKind, Precedence};
use std::time::Duration;

/// Delay before the message that releases the votes is first retransmitted. The interval then doubles.
const RELEASE_INTERVAL: Duration = Duration::from_millis(20);

/// Ends the current round, and chooses the voter that should be the next candidate.
pub(super) fn begin_release(election: &mut Election, now: Moment) {
    let ends_term = matches!(election.stage, ContestStage::Leader | ContestStage::Resigning(_));
    let has_yielded = election.stage == ContestStage::Resigning(Reason::HigherPriority);
    let asked = election.last_requests;
    let successor = choose_successor(election, asked, ends_term, has_yielded);
    election.release = Some(Release { successor, ends_term, since: now, next: now });
}

/// Picks the successor: the voter with the highest priority among those that have recently offered to lead. `asked` is
/// the time at which this member last requested votes.
fn choose_successor(
    election: &mut Election,
    asked: Moment,
    ends_term: bool,
    must_be_steady: bool,
) -> Option<NodeName> {
    // Voters offer to lead in their responses to vote requests. A distant voter's responses to the latest requests may
    // still be in flight, so accept offers that are older by one renewal and the longest round trip that counts.
    let lease = election.result.lease;
    let since = asked.minus(renewal_interval(&election.candidacy, lease) + successor_head_start(lease));
    // A leader that steps down may name any successor. A candidate that has lost names only a successor with a higher
    // priority. Otherwise two candidates that both cannot win would keep naming each other.
    let is_better = |(_, priority): &(_, u32)| ends_term || election.is_outranked_by(*priority);
    let best = election.group.highest_priority_offer(since, must_be_steady).filter(is_better);
    // In a two-host election, a named successor takes the floating address without first checking with ARP that it is
    // free. So name no successor if another program may have put the address on this host.
    let successor =
        best.filter(|_| !pair::must_withhold_vote(&election.candidacy)).map(|(peer, _)| peer.name.clone());
    if ends_term {
        election.history.proposed_successor.clone_from(&successor);
    }
    successor
}

/// Picks a new successor if the named one no longer offers to lead, because the other candidates would wait for it in
/// vain. This happens, for example, if a rollout takes the leader and its successor out of service at the same time.
fn replace_withdrawn_successor(election: &mut Election, now: Moment) {
    let Some(Release { successor: Some(name), ends_term, since, .. }) = &election.release else { return };
    let has_withdrawn = election.group.peer(name).is_none_or(|peer| peer.record.offer.is_none());
    // Name a new successor only while the other candidates are still waiting for the old one. Afterwards, they request
    // votes themselves, and a new successor would only compete with them.
    if has_withdrawn && now < *since + successor_head_start(election.result.lease) {
        let successor = choose_successor(election, election.last_requests.min(*since), *ends_term, false);
        if let Some(release) = &mut election.release {
            release.successor = successor;
        }
    }
}

/// Sends the voters the message that releases the votes of the last round, and schedules its retransmission.
pub(super) fn send_release(
    election: &mut Election,
    process: Option<u64>,
    voter: &mut Voter,
    members: &Members,
    now: Moment,
    effects: &mut Effects,
) {
    replace_withdrawn_successor(election, now);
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
