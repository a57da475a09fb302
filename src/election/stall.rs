//! Rule for a member whose thread for scripts and addresses stands still, while the thread for the votes goes on. The
//! votes would otherwise keep all other members from taking the address.
//!
//! **If that thread has not responded for a lease, and the address has been expired for as long, the member stops
//! renewing its votes. It is no candidate until the thread works again.** Outside a pair, a leader with a `stop` script
//! keeps its votes, because two hosts would act; it only ceases to be named as the leader.
//!
//! The term lasts until its votes expire, or until the other host of a pair leads. If the thread works again before
//! that, the term goes on. Otherwise the votes are released only when the thread has confirmed the end of the term,
//! because the thread may still act on the last hold time that it has read.

use super::contest::Election;
use super::exchange::{IfStalled, Readiness};
use super::reason::Reason;
use super::step::{ContestStage, StepContext};
use crate::model::{Moment, Role};

/// Applies the rule. `unanswered_since` is the time of the oldest result to which the scripts have not responded.
pub(super) fn handle_stall(election: &mut Election, unanswered_since: Moment, ctx: &StepContext<'_>) {
    // In a pair, the other host can have taken over alone while this member still has its own vote.
    let has_term = election.stage == ContestStage::Leader
        && ctx.now < election.term_end()
        && election.pair.other_leader().is_none();
    let candidacy = &mut election.candidacy;
    let is_needless = match (election.stage, candidacy.if_stalled) {
        (ContestStage::Standby, _) => matches!(candidacy.readiness, Readiness::Excluded(_)),
        // Without an address, the effect of `start` does not depend on the thread.
        (_, IfStalled::KeepVotes) => candidacy.address_expires.is_none(),
        (_, IfStalled::GiveUpVotes) => false,
    };
    let since = unanswered_since.max(candidacy.address_expires.unwrap_or(Moment::ZERO));
    if is_needless || !ctx.check_due_or_schedule(since + ctx.lease) {
        return;
    }
    // The next response of the scripts replaces these values.
    candidacy.readiness = Readiness::Excluded(Reason::Stalled);
    match candidacy.if_stalled {
        IfStalled::GiveUpVotes if has_term => {}
        IfStalled::GiveUpVotes => {
            candidacy.role = Role::Failed;
            election.stage = ContestStage::Standby;
        }
        IfStalled::KeepVotes => candidacy.role = Role::Failed,
    }
}

/// Returns whether this member has stopped renewing its votes.
pub(super) fn lets_votes_expire(election: &Election) -> bool {
    election.candidacy.readiness == Readiness::Excluded(Reason::Stalled)
        && election.candidacy.if_stalled == IfStalled::GiveUpVotes
}

/// Returns whether the votes of a term that a stall has ended have to be released now.
pub(super) fn owes_release(election: &Election, ctx: &StepContext<'_>) -> bool {
    let is_unreleased = election.stage == ContestStage::Standby && election.release.is_none();
    let may_be_held = ctx.now < election.lease_until + election.vote_hold_time(ctx.lease);
    election.term > 0 && is_unreleased && may_be_held && election.candidacy.finished_term >= election.term
}
