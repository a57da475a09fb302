//! Handles a *stall*: the thread that runs scripts and renews floating addresses is blocked, but the election thread
//! keeps running. The leader's address then expires. If the leader kept renewing its votes, no other member could take
//! over the address.
//!
//! **The member stops renewing its votes if the script thread has not responded for one lease, and the address has been
//! expired for at least as long. The member is not a candidate until the thread recovers.**
//!
//! A leader with a `stop` script is an exception. It cannot stop its service, so a takeover would make two hosts active
//! at once. It keeps its votes, but is no longer reported as the leader. This exception does not apply to two-host
//! elections (`pair`).
//!
//! The term lasts until its votes expire, or until the other host of a pair takes over. If the thread recovers before
//! that, the term continues. If it recovers later, it may still act as the leader based on outdated information. The
//! votes are therefore released only after the thread has confirmed the end of the term.

use super::contest::Election;
use super::exchange::{IfStalled, Readiness};
use super::reason::Reason;
use super::step::{ContestStage, StepContext};
use crate::model::{Moment, Role};

/// Withdraws this member as a candidate if the thread that runs the scripts has been blocked for too long. A leader
/// also gives up its votes, unless its `stop` script must run first. `unanswered_since` is the time since which an
/// election result has been waiting for that thread.
pub(super) fn handle_stall(election: &mut Election, unanswered_since: Moment, ctx: &StepContext<'_>) {
    // This member's term is also over if another leader is known. In a two-host election, the other host can take over
    // alone before this member's lease has expired.
    let has_term = election.stage == ContestStage::Leader
        && ctx.now < election.term_end()
        && election.pair.other_leader().is_none();
    let candidacy = &mut election.candidacy;
    let is_needless = match (election.stage, candidacy.if_stalled) {
        (ContestStage::Standby, _) => matches!(candidacy.readiness, Readiness::Excluded(_)),
        // A leader without a floating address can ignore the blocked thread. It has no address to renew, and the
        // service that its `start` script has started keeps running.
        (_, IfStalled::KeepVotes) => candidacy.address_expires.is_none(),
        (_, IfStalled::GiveUpVotes) => false,
    };
    let since = unanswered_since.max(candidacy.address_expires.unwrap_or(Moment::ZERO));
    if is_needless || !ctx.check_due_or_schedule(since + ctx.lease) {
        return;
    }
    // Override the state that the blocked script thread last reported. When the thread recovers, its next `Candidacy`
    // message replaces these values.
    candidacy.readiness = Readiness::Excluded(Reason::Stalled);
    match candidacy.if_stalled {
        IfStalled::GiveUpVotes if has_term => {}
        // A former leader becomes a standby without releasing its votes (see `owes_release`).
        IfStalled::GiveUpVotes
            if matches!(election.stage, ContestStage::Leader | ContestStage::Resigning(_)) =>
        {
            candidacy.role = Role::Failed;
            election.stage = ContestStage::Standby;
        }
        // A candidate has no term to clean up. It withdraws in the usual way, which releases its votes at once.
        IfStalled::GiveUpVotes | IfStalled::KeepVotes => candidacy.role = Role::Failed,
    }
}

/// Returns whether this member has stopped renewing its votes.
pub(super) fn lets_votes_expire(election: &Election) -> bool {
    election.candidacy.readiness == Readiness::Excluded(Reason::Stalled)
        && election.candidacy.if_stalled == IfStalled::GiveUpVotes
}

/// Returns whether this member still has to release the votes of its last term. If a term ends while the script thread
/// is blocked, the release is postponed until that thread has recovered and cleaned up.
pub(super) fn owes_release(election: &Election, ctx: &StepContext<'_>) -> bool {
    let is_unreleased = election.stage == ContestStage::Standby && election.release.is_none();
    let may_be_held = ctx.now < election.lease_until + election.vote_hold_time(ctx.lease);
    election.term > 0 && is_unreleased && may_be_held && election.candidacy.finished_term >= election.term
}
