//! Timers of the membership table: suspicion timeouts, prunes, name claims, and the removal of failed and left members.

use super::index::ByTime;
use super::{MAX_NAMES_AND_TAGS_BYTES, MAX_TOMBSTONES, Members};
use crate::membership::effects::Effects;
use crate::membership::row::{Row, State};
use crate::membership::suspicion::Suspicion;
use crate::model::{Moment, NodeName};
use std::time::Duration;

/// Maximum number of actions of each kind in one tick. Thousands of members can fail at the same moment. The remaining
/// actions follow in the next tick, so that other threads can use the table in between.
const MAX_PER_TICK: usize = 256;

impl Members {
    /// Returns the time at which [`Members::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        let config = &self.config;
        let deadlines = [
            self.index.suspects.first().map(|(due, _)| *due),
            self.oldest_peer_entry(&self.index.failed).map(|(since, _)| *since + config.reconnect_timeout),
            self.oldest_peer_entry(&self.index.left).map(|(since, _)| *since + config.tombstone_timeout),
            Some(self.removed.pending.earliest_time()),
            Some(self.name_reclaims.next_deadline()),
            self.deferred_incarnation_raise.map(|(at, _)| at),
            self.rejoin_time(),
            self.restoration_deadline(),
        ];
        deadlines.into_iter().flatten().min().unwrap_or(Moment::NEVER)
    }

    /// Performs the actions that are due: declares suspects failed or notifies them, prunes members, and removes old
    /// tombstones. If some actions remain, the next deadline is in the past, and the caller has to call this function
    /// again.
    pub fn tick(&mut self, now: Moment, effects: &mut Effects) {
        self.adapt_detection_time(now);
        self.update_witnesses();
        for _ in 0..MAX_PER_TICK {
            let Some((_, name)) = self.index.suspects.first().filter(|(due, _)| *due <= now).cloned() else {
                break;
            };
            self.handle_suspicion_timer(&name, now, effects);
        }
        for _ in 0..MAX_PER_TICK {
            let Some(name) = self.removed.pending.next_due(now).cloned() else { break };
            self.apply_removal(&name, now, effects);
        }
        self.process_name_reclaims(now, effects);
        self.raise_incarnation_if_due(now, effects);
        self.rejoin_if_due(now, effects);
        self.end_restoration_if_due(MAX_PER_TICK, now, effects);
        self.reap_expired_members(now, effects);
    }

    /// Extends all suspicions by `lateness`, the time for which this agent did not run. A refutation may have been sent
    /// in this time.
    pub fn extend_suspicions(&mut self, lateness: Duration) {
        let grace = self.config.probe_interval;
        self.change_all_suspicions(&|suspicion| suspicion.extend_timeout(lateness, grace));
    }

    /// Counts the members that could confirm a suspicion, and copies the count into all current suspicions. The count
    /// is capped at `suspicion_mult`. In large clusters it therefore stays constant, and no suspicion has to be
    /// updated.
    pub(in crate::membership) fn update_witnesses(&mut self) {
        let alive = self.num_active().saturating_sub(1 + self.index.suspects.len());
        let witnesses = alive.min(self.config.suspicion_mult as usize) as u32;
        if std::mem::replace(&mut self.witnesses, witnesses) != witnesses {
            self.change_all_suspicions(&|suspicion| suspicion.witnesses = witnesses);
        }
    }

    fn change_all_suspicions(&mut self, change: &dyn Fn(&mut Suspicion)) {
        let suspects: Vec<NodeName> = self.index.suspects.iter().map(|(_, name)| name.clone()).collect();
        suspects.iter().for_each(|name| self.change_suspicion(name, change));
    }

    pub(in crate::membership) fn change_suspicion(
        &mut self,
        name: &NodeName,
        f: impl FnOnce(&mut Suspicion),
    ) {
        self.change_row(name, |row| {
            if let State::Suspect(suspicion) = &mut row.state {
                f(suspicion);
            }
        });
    }

    /// Returns the oldest entry in `set` that belongs to another member. After this agent has left, it appears among
    /// the left members, but its own row is never removed. If its entry were not skipped, it would stay the oldest
    /// forever, and no later entry would be removed.
    fn oldest_peer_entry<'a>(&self, set: &'a ByTime) -> Option<&'a (Moment, NodeName)> {
        set.iter().find(|(_, name)| *name != self.me)
    }

    fn reap_expired_members(&mut self, now: Moment, effects: &mut Effects) {
        for _ in 0..MAX_PER_TICK {
            let due = |set, timeout| self.oldest_peer_entry(set).filter(|(since, _)| *since + timeout <= now);
            let failed = due(&self.index.failed, self.config.reconnect_timeout);
            let is_failed = failed.is_some();
            let due = failed.or_else(|| due(&self.index.left, self.config.tombstone_timeout));
            let Some((since, name)) = due.cloned() else { break };
            if is_failed {
                self.record_reaped_failure(&name, since);
            }
            self.reap_member(&name, since, now, effects);
        }
        self.removed.tombstones.remove_due(MAX_PER_TICK, now);
        self.removed.intents.remove_due(MAX_PER_TICK, now);
        self.enforce_tombstone_limit(now, effects);
    }

    /// Evicts one failed or left member to make room in the table. Returns `false` if there is none.
    ///
    /// Prefers a member that has never responded to this agent, so that forged members cannot displace real ones. If
    /// there is none, evicts the oldest member. To save time, only the [`MAX_PER_TICK`] oldest and newest entries of
    /// each list are searched. The newest are included because forged members are usually among them.
    fn evict_tombstone(&mut self, now: Moment, effects: &mut Effects) -> bool {
        let is_unproven = |(_, name): &&(Moment, NodeName)| {
            *name != self.me && self.row(name).is_some_and(|row| !row.probes.has_responded())
        };
        let sets = [&self.index.failed, &self.index.left];
        let unproven = sets.iter().filter_map(|set| {
            let among_latest = || set.iter().rev().take(MAX_PER_TICK).filter(is_unproven).min();
            set.iter().take(MAX_PER_TICK).find(is_unproven).or_else(among_latest)
        });
        let oldest = || sets.iter().filter_map(|set| self.oldest_peer_entry(set)).min();
        let Some((_, name)) = unproven.min().or_else(oldest).cloned() else { return false };
        self.remove_member(&name, effects);
        self.removed.record_eviction(now);
        true
    }

    /// Evicts failed and left members until `text` more bytes of names and tags fit into the table. Returns whether
    /// they fit.
    pub(in crate::membership) fn evict_tombstones_to_fit(
        &mut self,
        text: usize,
        now: Moment,
        effects: &mut Effects,
    ) -> bool {
        while self.index.text_size + text > MAX_NAMES_AND_TAGS_BYTES {
            if !self.evict_tombstone(now, effects) {
                return false;
            }
        }
        true
    }

    /// Returns the number of failed and left members, including the recently removed ones.
    pub(super) fn num_tombstones(&self) -> usize {
        self.num_failed() + self.num_left() + self.removed.tombstones.len()
    }

    /// Returns whether the row of a failed or left member fits into the table without an eviction.
    pub(in crate::membership) fn has_room_for_tombstone(&self, row: &Row) -> bool {
        let added = usize::from(self.row(&row.name).is_none());
        self.num_tombstones() + added <= MAX_TOMBSTONES
            && self.index.text_size + row.name_and_tags_size() <= MAX_NAMES_AND_TAGS_BYTES
    }

    /// Evicts tombstones until at most [`MAX_TOMBSTONES`] remain. Tombstones of reaped and pruned members are evicted
    /// before the rows of failed and left members.
    pub(in crate::membership) fn enforce_tombstone_limit(&mut self, now: Moment, effects: &mut Effects) {
        for _ in MAX_TOMBSTONES..self.num_tombstones() {
            if self.removed.tombstones.pop_earliest().is_none() && !self.evict_tombstone(now, effects) {
                return;
            }
        }
    }
}
