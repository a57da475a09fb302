//! Storage of recent broadcasts, and of the ids of older ones.

use crate::membership::{REPAIR_RING, ring_position};
use crate::messaging::NotifyId;
use crate::messaging::events::user_events::{self, EVENT_SIZE_CEILING};
use crate::model::{Footprint, LamportTime, Moment, NodeName};
use crate::wire::message::{BroadcastDigest, BroadcastId, MembershipMessage, Message, SerfMessage};
use crate::wire::{Dialect, EncodedMessage, broadcast_id};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Duration;

/// Time for which a broadcast is stored so that it can be resent.
pub(super) const MESSAGE_RETENTION: Duration = Duration::from_secs(45);
/// Maximum age at which a membership message is still resent, because an older message may be outdated. A member that
/// has missed the message detects the gap later, through the membership digests in acks.
const MEMBERSHIP_RETENTION: Duration = Duration::from_secs(5);
/// Maximum number of stored broadcasts.
const MAX_ITEMS: usize = 8192;
/// Maximum memory for stored broadcasts, in bytes.
pub const MAX_BYTES: usize = 2560 * 1024;
/// Maximum number of entries that `Store::latest_ids` scans per requested id.
const SEARCH_FACTOR: usize = 4;
/// The agent schedules a wake-up to remove expired broadcasts only if at least this many broadcasts are stored.
const MIN_EXPIRY_BATCH: usize = 256;
/// Delay of the cleanup after the oldest broadcast expires, so that one wake-up can remove a whole burst.
const EXPIRY_DELAY: Duration = Duration::from_secs(2);
/// Memory for a stored broadcast, excluding the message, in bytes.
const ITEM_OVERHEAD: usize = size_of::<StoredBroadcast>() + 128;
/// Number of most recent Lamport times for which the ids of events and queries are kept to detect duplicates.
const SEEN_TIMES: usize = user_events::MAX_EVENTS;
/// Maximum number of stored event ids, and likewise of query ids. It exceeds `SEEN_TIMES` because several messages can
/// have the same Lamport time.
const MAX_SEEN: usize = SEEN_TIMES + 4096;
/// Threshold for preallocating the hash table of seen ids. Above this many ids, the table is resized once to hold
/// [`MAX_SEEN`] ids, instead of growing step by step. Most clusters never reach the threshold.
const FEW_SEEN: usize = 1024;
/// Maximum memory for the stored event ids, and likewise for the query ids, in bytes. Each list entry takes 16 bytes,
/// and each hash table slot takes 9.
#[cfg(any(test, feature = "internals"))]
pub const MAX_SEEN_BYTES: usize = MAX_SEEN * 16 + MAX_SEEN.next_power_of_two() * 9;
/// Granularity of the queue `Store::settling`, which keeps new messages out of the digests for a second. All messages
/// that arrive within this interval share one queue entry.
const SETTLING_STEP: Duration = Duration::from_millis(50);
/// Number of Lamport times that a digest covers.
const DIGEST_TIMES: u64 = 256;

/// Maximum number of confirmations that are stored for a broadcast. Repair only needs the confirmations of the nearest
/// neighbours.
const MAX_CONFIRMERS: usize = 8;

/// The way in which a broadcast reached this agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReceivedVia {
    /// The broadcast arrived by tree broadcast, so it is already on its way to the other members.
    Tree,
    /// The broadcast arrived by repair or push/pull, from a member that supports tree broadcast.
    Repair,
    /// The broadcast comes from this agent itself, or from a member without tree broadcast. This agent has to start a
    /// tree broadcast for it.
    OffTree,
}

/// Kinds of broadcasts that have a Lamport time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LamportKind {
    Events,
    Queries,
}

/// Member that is known to have a broadcast. It is identified by its position on the repair ring, because positions are
/// faster to compare than names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Confirmer(u64);

impl Confirmer {
    pub(super) fn new(name: &NodeName) -> Confirmer {
        Confirmer(ring_position(name, REPAIR_RING))
    }
}

/// Progress of repairing one broadcast with the neighbours on one side of the repair ring.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RepairState {
    /// Number of retries that have become due on this side of the ring.
    pub(super) retries: u8,
    /// Whether repair has ended on this side, because the neighbour has confirmed the broadcast or no retry is left.
    pub(super) done: bool,
    /// Time of the next retry.
    pub(super) retry_at: Option<Moment>,
}

/// A broadcast and the progress of its dissemination.
#[derive(Debug)]
pub(super) struct StoredBroadcast {
    pub(super) message: EncodedMessage,
    pub(super) received_at: Moment,
    /// Age of a query at `received_at`. Zero for other broadcasts.
    pub(super) age: Duration,
    pub(super) received_via: ReceivedVia,
    /// Whether the broadcast is valid and may be forwarded. A membership message is valid only once the membership
    /// table has accepted it.
    pub(super) accepted: bool,
    /// Ring position up to which this agent must forward the broadcast once `accepted` is set.
    pub(super) range_end: Option<u64>,
    pub(super) forwarded: bool,
    pub(super) notify_id: Option<NotifyId>,
    /// State of repair with the next and the previous neighbour on the repair ring.
    pub(super) repair_states: [RepairState; 2],
    confirmers: Vec<Confirmer>,
    /// Number of times that the broadcast was resent on request.
    pub(super) resends: u8,
}

impl StoredBroadcast {
    pub(super) fn new(message: EncodedMessage, received_via: ReceivedVia, now: Moment) -> StoredBroadcast {
        StoredBroadcast {
            message,
            received_at: now,
            age: Duration::ZERO,
            received_via,
            accepted: false,
            range_end: None,
            forwarded: false,
            notify_id: None,
            repair_states: [RepairState::default(); 2],
            confirmers: Vec::new(),
            resends: 0,
        }
    }

    /// Returns whether the broadcast is still useful to members that lack it. `clocks` contains the Lamport clocks for
    /// events and for queries.
    pub(super) fn is_worth_sending(&self, clocks: [LamportTime; 2], now: Moment) -> bool {
        let kept = if self.is_membership() { MEMBERSHIP_RETENTION } else { MESSAGE_RETENTION };
        let is_current = lamport_time_of(self.message.message())
            .is_none_or(|(kind, time)| is_within_lamport_window(kind, time, clocks));
        self.accepted && is_current && now.since(self.received_at) < kept
    }

    pub(super) fn is_membership(&self) -> bool {
        matches!(self.message.message(), Message::Membership(_))
    }

    pub(super) fn record_confirmation(&mut self, confirmer: Confirmer) {
        if self.confirmers.len() < MAX_CONFIRMERS && !self.confirmers.contains(&confirmer) {
            self.confirmers.push(confirmer);
        }
    }

    pub(super) fn is_confirmed_by(&self, confirmer: Confirmer) -> bool {
        self.confirmers.contains(&confirmer)
    }
}

/// Ids of received events or queries, with their Lamport times. The ids are kept in just two large allocations. Many
/// small allocations would be scattered among short-lived messages and keep memory pages from being freed.
#[derive(Debug, Default)]
struct SeenIds {
    /// Ids in the order of their Lamport times. New ids usually belong at the end.
    by_time: VecDeque<(LamportTime, BroadcastId)>,
    ids: HashSet<BroadcastId>,
    /// Ids with a Lamport time below this value may have been evicted.
    forgotten: LamportTime,
    /// Lowest Lamport time from which the list of ids is complete. Earlier ids may have been evicted, or may belong to
    /// messages from before this agent joined.
    floor: LamportTime,
    /// Highest Lamport time that digests cover. It advances only a second after a message was received, so that
    /// messages that are still spreading do not cause mismatches.
    settled: LamportTime,
}

/// Recent broadcasts, and the ids of older events and queries.
#[derive(Debug, Default)]
pub(super) struct Store {
    /// Broadcasts by id. They are boxed because the hash table would otherwise occupy several megabytes in one block.
    items: HashMap<BroadcastId, Box<StoredBroadcast>>,
    order: VecDeque<(Moment, BroadcastId)>,
    bytes: usize,
    /// For each member, the id of the latest state message about it.
    latest_states: BTreeMap<NodeName, BroadcastId>,
    /// For each member, the id of the latest intent about it.
    latest_intents: BTreeMap<NodeName, BroadcastId>,
    seen: [SeenIds; 2],
    /// Lamport times of events and queries that were received less than a second ago. Digests do not cover them yet.
    settling: VecDeque<(Moment, LamportKind, LamportTime)>,
}

/// Returns the id of a broadcast. It does not depend on the dialect in which the broadcast was received.
pub(super) fn broadcast_id_of(message: &EncodedMessage) -> BroadcastId {
    broadcast_id(message.bytes_in(Dialect::Native))
}

/// Returns the Lamport time of an event or a query.
pub(super) fn lamport_time_of(message: &Message) -> Option<(LamportKind, LamportTime)> {
    match message {
        Message::Serf(SerfMessage::UserEvent(event)) => Some((LamportKind::Events, event.ltime)),
        Message::Serf(SerfMessage::Query(query)) => Some((LamportKind::Queries, query.ltime)),
        Message::Serf(SerfMessage::QueryResponse(_) | SerfMessage::Relay(_))
        | Message::Membership(_)
        | Message::Probe(_)
        | Message::Dissemination(_) => None,
    }
}

/// Returns whether all members still accept an event or a query with this Lamport time. Resending an older message is
/// useless, because members reject it and never confirm it.
fn is_within_lamport_window(kind: LamportKind, ltime: LamportTime, clocks: [LamportTime; 2]) -> bool {
    ltime.0.saturating_add(SEEN_TIMES as u64) > clocks[kind as usize].0
}

/// Returns whether the Lamport time `time` lags far behind the clock `other`. A member with that clock may reject a
/// message with that time as too old.
pub(super) fn is_far_behind(time: LamportTime, other: LamportTime) -> bool {
    time.0.saturating_add(user_events::EVENT_BUFFER_SIZE as u64) < other.0
}

impl Store {
    pub(super) fn get(&self, id: BroadcastId) -> Option<&StoredBroadcast> {
        self.items.get(&id).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, id: BroadcastId) -> Option<&mut StoredBroadcast> {
        self.items.get_mut(&id).map(Box::as_mut)
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns whether a message was received before. Events and queries are recognized even after they have expired.
    pub(super) fn contains(&self, id: BroadcastId, message: &Message) -> bool {
        self.items.contains_key(&id)
            || lamport_time_of(message).is_some_and(|(kind, _)| self.seen[kind as usize].ids.contains(&id))
    }

    /// Returns whether an event or a query with this id was received before, including expired ones.
    pub(super) fn has_seen(&self, id: BroadcastId) -> bool {
        self.seen.iter().any(|seen| seen.ids.contains(&id))
    }

    /// Checks an event or a query before it is forwarded. Returns false if the message is too large, if its Lamport
    /// time is out of range, or if it is too old for duplicate detection.
    pub(super) fn is_plausible(
        &self,
        message: &Message,
        clocks: [LamportTime; 2],
        ceiling: LamportTime,
    ) -> bool {
        let Some((kind, ltime)) = lamport_time_of(message) else { return false };
        if let Message::Serf(SerfMessage::UserEvent(event)) = message
            && event.name.len() + event.payload.len() > EVENT_SIZE_CEILING
        {
            return false;
        }
        let is_known = ltime >= self.seen[kind as usize].forgotten;
        is_known && ltime <= ceiling && is_within_lamport_window(kind, ltime, clocks)
    }

    /// Stores a broadcast and its id. If the store is full, the oldest broadcasts are evicted.
    pub(super) fn insert(&mut self, id: BroadcastId, item: StoredBroadcast) {
        self.record_seen_id(id, item.message.message(), item.received_at);
        self.bytes += memory_size(&item);
        self.order.push_back((item.received_at, id));
        self.items.insert(id, Box::new(item));
        self.remove_stale_order_entries();
        while (self.items.len() > MAX_ITEMS || self.bytes > MAX_BYTES) && self.drop_oldest() {}
    }

    /// Records the id of an event or a query. The id is kept longer than the message, to detect late duplicates.
    fn record_seen_id(&mut self, id: BroadcastId, message: &Message, now: Moment) {
        let Some((kind, ltime)) = lamport_time_of(message) else { return };
        self.seen[kind as usize].insert(id, ltime);
        let last = self.settling.iter_mut().rev().take(2).find(|(_, of, _)| *of == kind);
        match last {
            // The queue's last entry is less than `SETTLING_STEP` old, so raise its Lamport time instead of adding an
            // entry. The message then enters the digest slightly earlier than usual.
            Some((at, _, latest)) if now < *at => *latest = (*latest).max(ltime),
            _ => self.settling.push_back((now + SETTLING_STEP, kind, ltime)),
        }
    }

    /// Excludes all Lamport times before `clocks` from digest comparisons. Used after a join or a cluster merge,
    /// because this agent has not received the earlier events and queries.
    pub(super) fn raise_digest_floor(&mut self, clocks: [LamportTime; 2]) {
        for (seen, clock) in self.seen.iter_mut().zip(clocks) {
            seen.floor = seen.floor.max(clock);
        }
    }

    /// Returns when [`Store::remove_expired`] has to be called next. Returns `Moment::NEVER` while only a few
    /// broadcasts are stored, because they are not worth a wake-up.
    pub(super) fn next_deadline(&self) -> Moment {
        match self.order.front() {
            Some((received_at, _)) if self.items.len() >= MIN_EXPIRY_BATCH => {
                *received_at + MESSAGE_RETENTION + EXPIRY_DELAY
            }
            _ => Moment::NEVER,
        }
    }

    /// Removes expired broadcasts, and adds the ids that were received a second ago to the digests.
    pub(super) fn remove_expired(&mut self, now: Moment) {
        while self.order.front().is_some_and(|(received_at, _)| now.since(*received_at) >= MESSAGE_RETENTION)
        {
            self.drop_oldest();
        }
        while let Some((at, kind, ltime)) = self.settling.front().copied()
            && now.since(at) >= Duration::from_secs(1) - SETTLING_STEP
        {
            self.settling.pop_front();
            let settled = &mut self.seen[kind as usize].settled;
            *settled = (*settled).max(ltime);
        }
    }

    fn drop_oldest(&mut self) -> bool {
        let Some((_, id)) = self.order.pop_front() else { return false };
        self.remove(id);
        true
    }

    /// Removes the ids of deleted broadcasts from the `order` list once they make up most of the list.
    fn remove_stale_order_entries(&mut self) {
        if self.order.len() > 2 * self.items.len() + MIN_EXPIRY_BATCH {
            self.order.retain(|(received_at, id)| {
                self.items.get(id).is_some_and(|item| item.received_at == *received_at)
            });
        }
    }

    /// Removes a broadcast. Returns its [`NotifyId`] if the sender has to be notified that the broadcast has ended.
    fn remove(&mut self, id: BroadcastId) -> Option<NotifyId> {
        let item = self.items.remove(&id)?;
        self.bytes -= memory_size(&item);
        // Release the extra capacity left over from a burst.
        let min_capacity = self.items.len().max(MIN_EXPIRY_BATCH);
        if self.items.capacity() > 8 * min_capacity {
            self.items.shrink_to(2 * min_capacity);
        }
        if self.order.capacity() > 8 * min_capacity.max(self.order.len()) {
            self.order.shrink_to(2 * min_capacity);
        }
        if let Message::Membership(message) = item.message.message() {
            let subjects = self.latest_of_same_kind(message);
            if subjects.get(message.subject()) == Some(&id) {
                subjects.remove(message.subject());
            }
        }
        item.notify_id
    }

    /// Removes the previous message about the same member, which the membership message `id` supersedes. Returns the
    /// [`NotifyId`] of the removed message, if it has one.
    pub(super) fn remove_superseded(&mut self, id: BroadcastId) -> Option<NotifyId> {
        let broadcast = self.items.get(&id)?.message.clone();
        let Message::Membership(message) = broadcast.message() else { return None };
        let subjects = self.latest_of_same_kind(message);
        let older = subjects.insert(message.subject().clone(), id).filter(|older| *older != id)?;
        self.remove(older)
    }

    fn latest_of_same_kind(&mut self, message: &MembershipMessage) -> &mut BTreeMap<NodeName, BroadcastId> {
        if message.is_intent() { &mut self.latest_intents } else { &mut self.latest_states }
    }

    /// Returns the ids of up to `limit` recent broadcasts that are still worth sending, newest first. Only the newest
    /// entries are scanned, so that a request from another member cannot trigger a scan of the whole store.
    pub(super) fn latest_ids(
        &self,
        limit: usize,
        clocks: [LamportTime; 2],
        now: Moment,
    ) -> impl Iterator<Item = BroadcastId> {
        let is_useful =
            move |id: &BroadcastId| self.get(*id).is_some_and(|item| item.is_worth_sending(clocks, now));
        self.order.iter().rev().take(SEARCH_FACTOR * limit).map(|(_, id)| *id).filter(is_useful).take(limit)
    }

    /// Returns a digest that covers no messages, and only reports this agent's Lamport clock. It is needed when the
    /// clock is far ahead of the messages in the regular digest. Returns `None` otherwise.
    pub(super) fn clock_digest_if_ahead(
        &self,
        kind: LamportKind,
        clocks: [LamportTime; 2],
    ) -> Option<BroadcastDigest> {
        let clock = clocks[kind as usize];
        let is_far = is_far_behind(self.seen[kind as usize].settled, clock);
        is_far.then(|| BroadcastDigest { from: clock, ..BroadcastDigest::default() })
    }

    /// Returns a digest of the latest ids that were received at least a second ago.
    pub(super) fn digest(&self, kind: LamportKind) -> Option<BroadcastDigest> {
        let seen = &self.seen[kind as usize];
        let to = seen.settled;
        let from = LamportTime(to.0.saturating_sub(DIGEST_TIMES)).max(seen.floor);
        (to > LamportTime::ZERO && from <= to).then(|| BroadcastDigest {
            from,
            to,
            ids: seen.xor_of_ids(from, to),
        })
    }

    /// Returns whether another member's digest differs from the local digest for the same range of Lamport times.
    /// Returns false if this agent's record of that range may be incomplete.
    pub(super) fn differs_from_digest(&self, kind: LamportKind, theirs: &BroadcastDigest) -> bool {
        let seen = &self.seen[kind as usize];
        let is_covered = theirs.from >= seen.floor && theirs.from <= theirs.to;
        is_covered && seen.xor_of_ids(theirs.from, theirs.to) != theirs.ids
    }
}

fn memory_size(item: &StoredBroadcast) -> usize {
    ITEM_OVERHEAD + item.message.memory_size()
}

impl SeenIds {
    /// Adds an id. If there are too many, the one with the earliest Lamport time is evicted.
    fn insert(&mut self, id: BroadcastId, ltime: LamportTime) {
        self.rebuild_if_full();
        if !self.ids.insert(id) {
            return;
        }
        self.by_time.insert(self.first_index_at(ltime.next()), (ltime, id));
        if self.by_time.len() > MAX_SEEN
            && let Some((oldest, id)) = self.by_time.pop_front()
        {
            self.ids.remove(&id);
            self.forgotten = self.forgotten.max(oldest.next());
            self.floor = self.floor.max(self.forgotten);
        }
    }

    /// Rebuilds a full hash table at its final size, once it holds at least [`FEW_SEEN`] ids.
    ///
    /// Removed ids leave tombstones that use up capacity. Without the rebuild, the table would keep growing, even
    /// though the number of ids is limited.
    fn rebuild_if_full(&mut self) {
        if self.ids.len() == self.ids.capacity() && self.ids.len() >= FEW_SEEN {
            let ids: Vec<BroadcastId> = self.ids.drain().collect();
            self.ids.reserve(MAX_SEEN + MAX_SEEN / 4);
            self.ids.extend(ids);
            self.by_time.reserve_exact((MAX_SEEN + 1).saturating_sub(self.by_time.len()));
        }
    }

    fn xor_of_ids(&self, from: LamportTime, to: LamportTime) -> BroadcastId {
        self.by_time
            .range(self.first_index_at(from)..self.first_index_at(to.next()))
            .fold(0, |sum, (_, id)| sum ^ id)
    }

    /// Returns the index of the first id with this Lamport time or a later one.
    fn first_index_at(&self, ltime: LamportTime) -> usize {
        self.by_time.partition_point(|(time, _)| *time < ltime)
    }
}

#[cfg(test)]
mod tests;
