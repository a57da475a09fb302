//! Removal of failed and left members from the table, by a prune or by a timeout (a *reap*).
//!
//! **A removal is remembered until the member acks a probe or joins again**, or until [`MAX_REMOVALS`] later removals
//! have evicted it. A removal never expires, because a host that was off or suspended can bring back an old member list
//! at any time.
//!
//! An alive message does not prove that a removed member has returned, because it may come from such an old list. The
//! member is added to the table again so that it gets probed, but its row is deleted as soon as it is declared failed.

use super::effects::Effects;
use super::removed_members::{MAX_REMOVALS, Removal, RemovalCause};
use super::table::Members;
use crate::model::{LamportTime, MemberEventKind, Moment, NodeName};
use crate::wire::message::JoinIntent;
use std::time::Duration;

/// Minimum time between a member's failure or leave and the deletion of its row by a prune. The delay lets the member
/// finish leaving, or refute the prune. This matters because a prune can be forged, and nobody tries to reconnect to a
/// deleted member.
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

    /// Deletes the row of a pruned or reaped member, once the member has been inactive for [`PRUNE_DELAY`]. Until then,
    /// [`Members::tick`] calls this function again.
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
        // If this agent is alone, it may be cut off, and the reaped member may still be running. Forget the reap in
        // that case. If it were remembered, a later real failure of the member would go unlisted.
        if self.num_active() == 1
            && self.removed.removals.get(name).is_some_and(|it| it.cause == RemovalCause::Reaped)
        {
            self.removed.removals.remove(name);
            self.mark_incomplete(now, effects);
        }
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

    /// Cancels the removal of a member that has acked a probe, by broadcasting a join intent on its behalf. A member
    /// that returns after a partition does not send a join intent itself. Without one, the member's next failure would
    /// delete it from the table instead of listing it as failed.
    pub(super) fn confirm_return(&mut self, name: &NodeName, now: Moment, effects: &mut Effects) {
        if let Some(removal) = self.removed.removals.get(name)
            && let Some(row) = self.row(name).filter(|row| row.is_active() && !row.leaving)
        {
            let ltime = removal.ltime.max(row.status_ltime).next();
            self.handle_join_intent(&JoinIntent { ltime, node: name.clone() }, now, effects);
        }
    }
}
