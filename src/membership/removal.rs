//! Removal of failed and left members from the table, by a prune or by a timeout (a *reap*).
//!
//! **A removal is remembered until the member acks a probe or joins again**, or until [`MAX_REMOVALS`] later removals
//! have evicted it. The record has no expiry time. A host that was off or suspended can return at any time, and would
//! spread the removed member again from its old member list.
//!
//! An alive message about a removed member may come from such an old list, so it does not prove that the member is
//! back. The member is added to the table and probed. If it is then declared failed, its row is deleted at once.

use super::effects::Effects;
use super::removed_members::{MAX_REMOVALS, Removal, RemovalCause};
use super::table::Members;
use crate::model::{LamportTime, MemberEventKind, Moment, NodeName};
use crate::wire::message::JoinIntent;
use std::time::Duration;

/// Minimum time after a member's failure or leave before a prune may delete its row. The delay lets a leaving member
/// finish. It also lets a running member refute a forged prune. After the deletion, nobody would try to reconnect to
/// it.
///
/// Serf has the same delay (5 s broadcast timeout plus 1 s propagation delay). However, it locks the table meanwhile,
/// and skips the delay for members that have already failed or left.
const PRUNE_DELAY: Duration = Duration::from_secs(6);

impl Members {
    /// Records that a member was pruned or reaped at the time `at`, and deletes its row or schedules the deletion.
    pub(super) fn record_removal(
        &mut self,
        name: &NodeName,
        removal: Removal,
        at: Moment,
        now: Moment,
        effects: &mut Effects,
    ) {
        if removal.cause == RemovalCause::Pruned {
            self.confirm_missed_departure(name, MemberEventKind::Leave, removal.ltime, effects);
        }
        self.removed.removals.insert(name.clone(), at, removal);
        self.apply_removal(name, now, effects);
        if self.removed.removals.len() > MAX_REMOVALS
            && let Some((oldest, _)) = self.removed.removals.pop_earliest()
        {
            self.removed.pending.remove(&oldest);
            effects.relisted.push(oldest);
        }
    }

    /// Deletes the row of a pruned or reaped member if the member has been inactive for [`PRUNE_DELAY`]. If it is too
    /// early, schedules another attempt in [`Members::tick`].
    pub(super) fn apply_removal(&mut self, name: &NodeName, now: Moment, effects: &mut Effects) {
        if self.removed.removals.get(name).is_none() {
            return;
        }
        effects.relisted.push(name.clone());
        match self.protected_until(name, now) {
            Some(due) => self.removed.pending.insert(name.clone(), due, ()),
            None => self.remove_row(name, now, effects),
        }
    }

    /// Returns the time until which a member's row is kept so that the member can refute its removal. Returns `None` if
    /// the row may be deleted now.
    pub(super) fn protected_until(&self, name: &NodeName, now: Moment) -> Option<Moment> {
        let row = self.witnessed_row(name)?;
        let last_active_at = if row.is_active() { now } else { row.state_since };
        Some(last_active_at + PRUNE_DELAY).filter(|due| *due > now)
    }

    /// Deletes the row of a pruned or reaped member immediately.
    pub(super) fn remove_row(&mut self, name: &NodeName, now: Moment, effects: &mut Effects) {
        let Some(row) = self.remove_member(name, effects) else { return };
        let Some(removal) = self.removed.removals.get_mut(name) else { return };
        // Keep the higher Lamport time. The time in the row may have grown since the removal was recorded, because
        // HashiCorp agents raise the time of a leave with each push/pull.
        removal.ltime = removal.ltime.max(row.status_ltime);
        let cause = removal.cause;
        let expires = match cause {
            RemovalCause::Reaped => row.state_since + self.config.reaped_retention(self.num_active()),
            RemovalCause::Pruned => now + self.config.gossip_to_failed_time,
        };
        if !row.is_secondhand {
            self.removed.insert_tombstone(row, cause, expires);
        }
    }

    /// Removes a failed or left member whose retention timeout has expired. `since` is the time of its failure or
    /// leave.
    pub(super) fn reap_member(&mut self, name: &NodeName, since: Moment, now: Moment, effects: &mut Effects) {
        if self.removed.removals.get(name).is_none() {
            let removal = Removal { ltime: LamportTime::ZERO, cause: RemovalCause::Reaped };
            self.record_removal(name, removal, since, now, effects);
        }
        self.remove_row(name, now, effects);
        // If no other member is active, this agent may be cut off, and the reaped member may still be running. Drop the
        // record of the reap. With that record, the member would be deleted on its next real failure instead of being
        // listed as failed.
        if self.num_active() == 1
            && self.removed.removals.get(name).is_some_and(|it| it.cause == RemovalCause::Reaped)
        {
            self.removed.removals.remove(name);
            self.mark_incomplete(now, effects);
        }
    }

    /// Returns the members that were removed only because they stayed away for too long. Their hosts may just be off.
    pub fn reaped_members(&self) -> impl Iterator<Item = &NodeName> {
        let reaps = self.removed.removals.iter().filter(|(_, removal)| removal.cause == RemovalCause::Reaped);
        reaps.map(|(name, _)| name)
    }

    /// Cancels the removal of a member if `joined`, the Lamport time of its join, is later than the removal.
    pub(super) fn end_removal(
        &mut self,
        name: &NodeName,
        joined: LamportTime,
        now: Moment,
        effects: &mut Effects,
    ) {
        if self.removed.removal_time(name).is_some_and(|ltime| joined > ltime) {
            effects.relisted.push(name.clone());
            if let Some(alive) = self.removed.forget(name) {
                self.handle_alive(&alive, now, effects);
            }
        }
    }

    /// Cancels the removal of a member that has acked a probe, and so is evidently running. While the removal is on
    /// record, the member's next failure would delete it instead of listing it as failed.
    ///
    /// A join intent clears that record on all members. A member that returns after a partition sends no such intent,
    /// so this agent broadcasts one on its behalf.
    pub(super) fn confirm_return(&mut self, name: &NodeName, now: Moment, effects: &mut Effects) {
        if let Some(removal) = self.removed.removals.get(name)
            && let Some(row) = self.row(name).filter(|row| row.is_active() && !row.leaving)
        {
            let ltime = removal.ltime.max(row.status_ltime).next();
            self.handle_join_intent(&JoinIntent { ltime, node: name.clone() }, now, effects);
        }
    }
}
