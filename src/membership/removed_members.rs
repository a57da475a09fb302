//! Information about members that are no longer or not yet in the table. The rules are in `removal` and `intent`.
//!
//! * **Removals** record the most recent prunes and reaps. Their number is limited, but they never expire.
//! * **Tombstones** are the rows of recently removed members. They filter out stale alive messages from members that
//!   have not noticed the failure yet, each of which would cause a join event. The tombstone of a reaped member is
//!   included in push/pulls, so that the member can refute it if it is running. Other receivers ignore a failed or left
//!   member that is not in their table.
//! * **Recent intents** are join and leave intents that arrived before the member's first alive message.

use super::row::Row;
use super::time_indexed_map::TimeIndexedMap;
use crate::model::{LamportTime, Moment, NodeName};
use crate::wire::message::Alive;
use std::time::Duration;

/// Maximum number of remembered removals.
pub const MAX_REMOVALS: usize = 8_192;
/// Maximum number of stored intents about unknown members.
pub const MAX_INTENTS: usize = 8_192;
/// Time that a running member may need to reappear, through gossip or a sync, after it was evicted from the full table.
const REDISCOVERY_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct RemovedMembers {
    /// Removed members, ordered by the time of the prune or, for a reaped member, the time at which it failed or left.
    pub(super) removals: TimeIndexedMap<Removal>,
    /// Pruned or reaped members whose rows are waiting to be deleted, ordered by the earliest time of the deletion.
    pub(super) pending: TimeIndexedMap<()>,
    /// Tombstones, ordered by the time at which they expire.
    pub(super) tombstones: TimeIndexedMap<Tombstone>,
    /// Intents about unknown members, ordered by the time at which they expire.
    pub(super) intents: TimeIndexedMap<RecentIntent>,
    /// Last time at which a failed or left member was evicted early because the table was full.
    last_eviction: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Removal {
    /// Lamport time of the last intent about the member. A join intent with a later time cancels the removal.
    pub(super) ltime: LamportTime,
    pub(super) cause: RemovalCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RemovalCause {
    /// The timeout for failed or left members has expired.
    Reaped,
    Pruned,
}

#[derive(Debug)]
pub(super) struct Tombstone {
    row: Box<Row>,
    cause: RemovalCause,
    /// Last alive message that was ignored because of this tombstone. A restarted HashiCorp agent sends its alive
    /// message only once, before its join intent. The message is therefore saved here, and applied when the join intent
    /// arrives.
    ignored_alive: Option<Box<Alive>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct RecentIntent {
    pub(super) leave: bool,
    pub(super) ltime: LamportTime,
}

impl RemovedMembers {
    /// Returns the Lamport time of the last intent about a removed member, from its removal record or its tombstone.
    pub(super) fn removal_time(&self, name: &NodeName) -> Option<LamportTime> {
        let tombstone = self.tombstones.get(name).map(|tombstone| tombstone.row.status_ltime);
        self.removals.get(name).map(|removal| removal.ltime).or(tombstone)
    }

    /// Stores an intent about an unknown member, unless a newer intent or removal is known. Returns whether the intent
    /// is new.
    pub(super) fn record_intent(&mut self, node: &NodeName, intent: RecentIntent, expires: Moment) -> bool {
        // If the times are equal, a join intent takes precedence over a leave intent, as for known members.
        let rank = |intent: &RecentIntent| (intent.ltime, !intent.leave);
        if self.removal_time(node).is_some_and(|ltime| intent.ltime <= ltime)
            || self.intents.get(node).is_some_and(|known| rank(known) >= rank(&intent))
        {
            return false;
        }
        self.intents.insert(node.clone(), expires, intent);
        if self.intents.len() > MAX_INTENTS {
            self.intents.pop_earliest();
        }
        true
    }

    /// Returns whether an alive message is outdated, because the member was removed with the same or a higher
    /// incarnation. Saves the message in the member's tombstone, so that it can be applied if the member rejoins.
    pub(super) fn is_stale_alive(&mut self, msg: &Alive, now: Moment) -> bool {
        let is_valid = self.tombstones.entry_time(&msg.node).is_some_and(|expires| now < expires);
        let Some(tombstone) = self.tombstones.get_mut(&msg.node).filter(|_| is_valid) else { return false };
        tombstone.ignored_alive = Some(Box::new(msg.clone()));
        msg.incarnation <= tombstone.row.incarnation
    }

    /// Removes the tombstone and the recent intent of a member that is being added to the table. Returns whether the
    /// member is leaving, and the Lamport time of the last intent about it.
    pub(super) fn take_recent_intent(&mut self, node: &NodeName) -> (bool, LamportTime) {
        let before = self.removal_time(node).unwrap_or_default();
        self.tombstones.remove(node);
        let intent = self.intents.remove(node).filter(|intent| intent.ltime > before);
        intent.map_or((false, before), |intent| (intent.leave, intent.ltime))
    }

    pub(super) fn insert_tombstone(&mut self, row: Box<Row>, cause: RemovalCause, expires: Moment) {
        self.tombstones.insert(row.name.clone(), expires, Tombstone { row, cause, ignored_alive: None });
    }

    /// Forgets that a member was removed. Returns the alive message that was ignored because of the member's tombstone,
    /// if any.
    pub(super) fn forget(&mut self, name: &NodeName) -> Option<Box<Alive>> {
        self.removals.remove(name);
        self.pending.remove(name);
        self.tombstones.remove(name)?.ignored_alive
    }

    /// Returns the last row of a recently reaped member.
    pub(super) fn reaped_row(&self, name: &NodeName) -> Option<&Row> {
        let tombstone = self.tombstones.get(name)?;
        (tombstone.cause == RemovalCause::Reaped).then_some(&tombstone.row)
    }

    pub(super) fn reaped_rows(&self) -> impl Iterator<Item = &Row> {
        self.tombstones.iter().filter_map(|(name, _)| self.reaped_row(name))
    }

    /// Records that a failed or left member was evicted early because the table was full.
    pub(super) fn record_eviction(&mut self, now: Moment) {
        self.last_eviction = Some(now);
    }

    /// Returns whether a failed or left member was recently evicted because the table was full. The evicted name is
    /// then forgotten, so another process could take it without causing a name conflict.
    pub(super) fn has_evicted_recently(&self, now: Moment) -> bool {
        self.last_eviction.is_some_and(|at| now.since(at) < REDISCOVERY_TIME)
    }

    /// Panics if an index does not match its values, or if the entries do not fit the rows of the table.
    #[cfg(any(test, feature = "internals"))]
    pub(super) fn check_invariants<'a>(&self, row: impl Fn(&NodeName) -> Option<&'a Row>) {
        self.removals.check_invariants();
        self.pending.check_invariants();
        self.tombstones.check_invariants();
        self.intents.check_invariants();
        assert!(
            self.tombstones.iter().all(|(name, _)| row(name).is_none()),
            "a listed member has a tombstone"
        );
        for (name, _) in self.removals.iter() {
            assert_eq!(
                row(name).is_some(),
                self.pending.get(name).is_some(),
                "{name} is not removed in time"
            );
        }
        assert!(self.removals.len() <= MAX_REMOVALS && self.intents.len() <= MAX_INTENTS, "too many entries");
    }
}
