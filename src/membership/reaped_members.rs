//! Information about members that are no longer or not yet in the table. It prevents outdated messages from adding them
//! again.
//!
//! * **Reaped members** were removed from the table after the reconnect timeout, which can be as short as a few
//!   seconds. Another member that still considers such a member alive would add it again. It would then be announced,
//!   suspected, declared failed and removed, until the next outdated message arrives. Therefore the tombstone is kept
//!   for longer than the row. In a push/pull, the member is still sent as failed or left. Other members do not add an
//!   unknown member in this state, and the member itself can refute if it is alive.
//! * **Pruned members** are not sent in push/pulls.
//! * **Recent intents** have arrived before the alive messages of their members.

use super::row::Row;
use super::time_indexed_map::TimeIndexedMap;
use crate::model::{Incarnation, LamportTime, Moment, NodeName};
use crate::wire::message::Alive;
use std::time::Duration;

/// Maximum number of stored intents about unknown members, and maximum number of stored pruned members.
pub const MAX_INTENTS: usize = 8_192;
/// Time within which a running member is expected to reappear after its tombstone was evicted from the table, at the
/// latest through a sync.
const REDISCOVERY_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct ReapedMembers {
    /// Reaped members, ordered by the time at which they failed or left.
    reaped: TimeIndexedMap<Box<Row>>,
    /// Pruned members, ordered by the time at which they were removed.
    pruned: TimeIndexedMap<Pruned>,
    /// Intents about unknown members, ordered by arrival time.
    intents: TimeIndexedMap<RecentIntent>,
    /// Last time at which a tombstone was evicted early because the table was full.
    last_eviction: Option<Moment>,
}

#[derive(Debug)]
struct Pruned {
    /// Last known incarnation of the member.
    incarnation: Incarnation,
    /// Lamport time of the last intent about the member.
    ltime: LamportTime,
    /// Last alive message that was ignored as outdated after the member was pruned. It is applied if a newer join
    /// intent follows, because a restarted HashiCorp agent sends its alive message only once, before its join intent.
    ignored_alive: Option<Box<Alive>>,
}

#[derive(Clone, Copy, Debug)]
struct RecentIntent {
    leave: bool,
    ltime: LamportTime,
}

impl ReapedMembers {
    /// Stores a join intent of an unknown member. Returns whether the intent is new. If an alive message of the member
    /// was ignored after the member was pruned, also returns that message, which the caller has to apply.
    pub(super) fn record_join_intent(
        &mut self,
        node: &NodeName,
        ltime: LamportTime,
        now: Moment,
    ) -> (bool, Option<Box<Alive>>) {
        if self.pruned.get(node).is_some_and(|pruned| ltime <= pruned.ltime) {
            return (false, None);
        }
        // The join is newer than the request to prune the member, so the member has returned, possibly with a lower
        // incarnation.
        let returns = self.pruned.remove(node).and_then(|pruned| pruned.ignored_alive);
        (self.upsert_intent(node, false, ltime, now), returns)
    }

    /// Stores a leave intent about an unknown member. Returns whether the intent is new.
    pub(super) fn record_leave_intent(&mut self, node: &NodeName, ltime: LamportTime, now: Moment) -> bool {
        if let Some(pruned) = self.pruned.get_mut(node) {
            // This agent has already pruned the member. A repeated request still counts as new, so that it is forwarded
            // to members that have missed the first one.
            let is_new = ltime > pruned.ltime;
            pruned.ltime = pruned.ltime.max(ltime);
            return is_new;
        }
        self.upsert_intent(node, true, ltime, now)
    }

    /// Stores an intent about an unknown member, unless a newer one is known. Returns whether the intent is new.
    fn upsert_intent(&mut self, node: &NodeName, leave: bool, ltime: LamportTime, now: Moment) -> bool {
        if self.reaped.get(node).is_some_and(|gone| ltime <= gone.status_ltime) {
            return false;
        }
        // If the times are equal, a join intent takes precedence over a leave intent, as for known members.
        if self.intents.get(node).is_some_and(|known| (known.ltime, !known.leave) >= (ltime, !leave)) {
            return false;
        }
        if self.intents.len() >= MAX_INTENTS && self.intents.get(node).is_none() {
            self.intents.pop_earliest();
        }
        self.intents.insert(node.clone(), now, RecentIntent { leave, ltime });
        true
    }

    /// Returns whether an alive message about an unknown member is outdated, because the member has since been reaped
    /// or pruned. If the member is alive after all, it receives its tombstone in a push/pull and refutes with a higher
    /// incarnation.
    ///
    /// Once a member is pruned, alive messages about it count as outdated only until `gossip_to_failed_time` has
    /// passed. The message is stored, in case a newer join intent follows.
    pub(super) fn is_stale_alive(
        &mut self,
        msg: &Alive,
        gossip_to_failed_time: Duration,
        now: Moment,
    ) -> bool {
        let pruned_at = self.pruned.entry_time(&msg.node).unwrap_or(Moment::ZERO);
        if let Some(pruned) = self.pruned.get_mut(&msg.node)
            && msg.incarnation <= pruned.incarnation
            && now.since(pruned_at) <= gossip_to_failed_time
        {
            pruned.ignored_alive = Some(Box::new(msg.clone()));
            return true;
        }
        self.reaped.get(&msg.node).is_some_and(|gone| msg.incarnation <= gone.incarnation)
    }

    /// Removes the stored information about a member that is being added to the table. Returns whether the member is
    /// leaving, and the Lamport time of the last intent about it.
    pub(super) fn take_recent_intent(&mut self, node: &NodeName) -> (bool, LamportTime) {
        let before = self.reaped.remove(node).map_or(LamportTime::ZERO, |gone| gone.status_ltime);
        let intent = self.intents.remove(node).filter(|intent| intent.ltime > before);
        intent.map_or((false, before), |intent| (intent.leave, intent.ltime))
    }

    pub(super) fn insert_reaped(&mut self, row: Box<Row>) {
        self.reaped.insert(row.name.clone(), row.state_since, row);
    }

    pub(super) fn forget_reaped(&mut self, name: &NodeName) {
        self.reaped.remove(name);
    }

    pub(super) fn insert_pruned(&mut self, row: &Row, now: Moment) {
        if self.pruned.len() >= MAX_INTENTS {
            self.pruned.pop_earliest();
        }
        let pruned = Pruned { incarnation: row.incarnation, ltime: row.status_ltime, ignored_alive: None };
        self.pruned.insert(row.name.clone(), now, pruned);
    }

    /// Returns the last known row of a reaped member.
    pub(super) fn reaped_row(&self, name: &NodeName) -> Option<&Row> {
        self.reaped.get(name).map(|row| &**row)
    }

    pub(super) fn reaped_rows(&self) -> impl Iterator<Item = &Row> {
        self.reaped.iter().map(|(_, row)| &**row)
    }

    /// Removes the reaped member that failed or left first. Returns false if there are no reaped members.
    pub(super) fn forget_oldest_reaped(&mut self) -> bool {
        self.reaped.pop_earliest().is_some()
    }

    /// Records that a tombstone was evicted early because the table was full.
    pub(super) fn record_eviction(&mut self, now: Moment) {
        self.last_eviction = Some(now);
    }

    /// Returns whether a tombstone was evicted recently. If so, a new member may have taken the name of the evicted
    /// member.
    pub(super) fn has_evicted_recently(&self, now: Moment) -> bool {
        self.last_eviction.is_some_and(|at| now.since(at) < REDISCOVERY_TIME)
    }

    /// Removes up to `limit` expired entries of each kind. Reaped members expire after the duration `reaped`. Pruned
    /// members and intents expire after the duration `others`.
    pub(super) fn remove_expired(&mut self, reaped: Duration, others: Duration, limit: usize, now: Moment) {
        self.reaped.remove_older_than(reaped, limit, now);
        self.pruned.remove_older_than(others, limit, now);
        self.intents.remove_older_than(others, limit, now);
    }

    /// Returns the numbers of reaped members, pruned members and recent intents.
    pub(super) fn entry_counts(&self) -> [usize; 3] {
        [self.reaped.len(), self.pruned.len(), self.intents.len()]
    }

    /// Panics if an index does not match its values, or if a reaped member is also in the table.
    #[cfg(feature = "internals")]
    pub(super) fn check_invariants(&self, is_known: impl Fn(&NodeName) -> bool) {
        self.reaped.check_invariants();
        self.pruned.check_invariants();
        self.intents.check_invariants();
        for row in self.reaped_rows() {
            assert!(!row.is_active() && !is_known(&row.name), "{} is known and forgotten", row.name);
        }
        assert!(
            self.pruned.len() <= MAX_INTENTS && self.intents.len() <= MAX_INTENTS,
            "too much is remembered"
        );
    }
}
