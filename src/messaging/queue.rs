//! Queue of broadcasts that still have to be gossiped.
//!
//! A new message about a member replaces the previous one. Broadcasts with the fewest transmissions are sent first, and
//! among these the newest. Adding or removing a broadcast takes logarithmic time.

use super::internal_queries::INTERNAL_PREFIX;
use super::queries::MAX_TIMEOUT;
use crate::model::{Footprint, Moment, NodeName};
use crate::telemetry::counters;
use crate::wire::datagram::{PART_OVERHEAD, Packer};
use crate::wire::message::{Message, SerfMessage};
use crate::wire::{Dialect, EncodedMessage};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// Minimum capacity of the queue (Serf's `MaxQueueDepth`). The capacity grows with the cluster.
pub(crate) const MIN_DEPTH: usize = 4096;

/// Maximum memory for all queued broadcasts, in bytes. Most queued messages are also in the tree broadcast store, and
/// share their memory with it.
pub(crate) const MAX_BYTES: usize = 2560 * 1024;
/// Memory for a queue entry, excluding the message, in bytes.
const ENTRY_BYTES: usize = 160;

/// Number of variants of [`BroadcastKind`].
const KINDS: usize = 4;

/// Kind of a broadcast, for statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BroadcastKind {
    /// Alive, suspect and dead messages.
    Membership,
    Intent,
    Query,
    Event,
}

/// Id of a broadcast whose sender wants to be notified when the broadcast has finished. The sender chooses the id.
pub type NotifyId = u64;

/// Order of transmission: broadcasts with the fewest transmissions come first, then the newest.
type Rank = (u32, Reverse<u64>);

#[derive(Debug)]
struct QueuedBroadcast {
    message: EncodedMessage,
    notify_id: Option<NotifyId>,
    expires_at: Moment,
}

/// All broadcasts that still have to be gossiped.
#[derive(Debug, Default)]
pub struct BroadcastQueue {
    entries: BTreeMap<Rank, QueuedBroadcast>,
    /// For each member, the rank of the queued state message and of the queued intent about it. Used to find the
    /// message that a newer one replaces.
    subjects: BTreeMap<(BroadcastKind, NodeName), Rank>,
    /// Number of broadcasts of each kind.
    lengths: [usize; KINDS],
    bytes: usize,
    next_id: u64,
    /// Ids of broadcasts that have ended: sent often enough, replaced or dropped.
    finished: Vec<NotifyId>,
}

fn kind_of(message: &Message) -> BroadcastKind {
    match message {
        Message::Membership(message) if message.is_intent() => BroadcastKind::Intent,
        Message::Serf(SerfMessage::Query(_)) => BroadcastKind::Query,
        Message::Serf(SerfMessage::UserEvent(_)) => BroadcastKind::Event,
        // Of the remaining messages, only alive, suspect and dead messages are ever queued.
        Message::Membership(_)
        | Message::Serf(SerfMessage::QueryResponse(_) | SerfMessage::Relay(_))
        | Message::Probe(_)
        | Message::Dissemination(_) => BroadcastKind::Membership,
    }
}

/// Returns the kind of a membership message and the member that the message is about.
fn subject_of(message: &EncodedMessage) -> Option<(BroadcastKind, NodeName)> {
    match message.message() {
        Message::Membership(about) => Some((kind_of(message.message()), about.subject().clone())),
        Message::Serf(_) | Message::Probe(_) | Message::Dissemination(_) => None,
    }
}

/// Returns the time after which a queued broadcast must no longer be sent.
///
/// A query expires after its timeout. Gossip does not tell the receiver how old a query is, so the receiver would treat
/// a stale query as new. Internal queries, such as key changes, never expire, because they are needed even if they
/// arrive late. Other broadcasts do not expire either.
fn expiry_time(message: &Message, now: Moment) -> Moment {
    match message {
        Message::Serf(SerfMessage::Query(query)) if !query.name.starts_with(INTERNAL_PREFIX) => {
            now + Duration::from_millis(query.timeout_ms).min(MAX_TIMEOUT)
        }
        _ => Moment::NEVER,
    }
}

fn memory_size(message: &EncodedMessage) -> usize {
    ENTRY_BYTES + message.memory_size()
}

impl BroadcastQueue {
    /// Queues a message. `members` is the size of the cluster, which determines the capacity: if there are more than
    /// max(4096, 2 × members) messages, the one with the most transmissions is dropped.
    pub fn push(
        &mut self,
        message: EncodedMessage,
        notify_id: Option<NotifyId>,
        members: usize,
        now: Moment,
    ) {
        self.next_id += 1;
        let rank = (0, Reverse(self.next_id));
        let subject = subject_of(&message);
        if let Some(old) = subject.as_ref().and_then(|subject| self.subjects.get(subject)).copied() {
            counters::BROADCASTS_SUPERSEDED.inc();
            self.remove(old);
        }
        self.subjects.extend(subject.map(|subject| (subject, rank)));
        self.bytes += memory_size(&message);
        self.lengths[kind_of(message.message()) as usize] += 1;
        let expires_at = expiry_time(message.message(), now);
        self.entries.insert(rank, QueuedBroadcast { message, notify_id, expires_at });
        counters::BROADCASTS_QUEUED.inc();
        while (self.entries.len() > MIN_DEPTH.max(2 * members) || self.bytes > MAX_BYTES)
            && let Some((most_sent, _)) = self.entries.last_key_value()
        {
            counters::BROADCASTS_DROPPED.inc();
            self.remove(*most_sent);
        }
    }

    /// Removes a broadcast and reports it as finished.
    fn remove(&mut self, rank: Rank) {
        let Some(QueuedBroadcast { message, notify_id, .. }) = self.entries.remove(&rank) else { return };
        if let Some(subject) = subject_of(&message) {
            self.subjects.remove(&subject);
        }
        self.bytes -= memory_size(&message);
        self.lengths[kind_of(message.message()) as usize] -= 1;
        self.finished.extend(notify_id);
    }

    /// Removes the queries whose timeout has passed.
    pub fn remove_expired(&mut self, now: Moment) {
        if self.len(BroadcastKind::Query) > 0 {
            let expired = self.entries.iter().filter(|(_, broadcast)| broadcast.expires_at <= now);
            expired.map(|(rank, _)| *rank).collect::<Vec<_>>().into_iter().for_each(|rank| self.remove(rank));
        }
    }

    /// Counts a broadcast that was dropped without being queued, and reports it as finished.
    pub fn report_dropped(&mut self, notify_id: Option<NotifyId>) {
        counters::BROADCASTS_DROPPED.inc();
        self.finished.extend(notify_id);
    }

    pub fn len(&self, kind: BroadcastKind) -> usize {
        self.lengths[kind as usize]
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether any broadcast was sent fewer than `times` times.
    pub fn any_sent_fewer_than(&self, times: u32) -> bool {
        self.entries.first_key_value().is_some_and(|(rank, _)| rank.0 < times)
    }

    /// Adds broadcasts to a datagram until it is full. See [`BroadcastQueue::select_broadcasts`].
    pub fn fill_datagram(&mut self, packer: &mut Packer, dialect: Dialect, sent_below: u32, limit: u32) {
        let parts = packer.remaining_parts();
        for message in
            self.select_broadcasts(packer.remaining_bytes(), parts, dialect, sent_below, limit, Moment::ZERO)
        {
            let fits = message.append_to(packer, dialect);
            debug_assert!(fits, "the selected broadcasts fit");
        }
    }

    /// Selects the broadcasts for one datagram, and increments their transmission counts.
    ///
    /// * `room`: bytes available for the next message in the datagram.
    /// * `parts`: maximum number of broadcasts to select.
    /// * `sent_below`: only broadcasts with fewer transmissions than this are selected.
    /// * `limit`: number of transmissions after which a broadcast leaves the queue.
    /// * `sent_by`: broadcasts that expire before this time are skipped.
    pub fn select_broadcasts(
        &mut self,
        room: usize,
        parts: usize,
        dialect: Dialect,
        sent_below: u32,
        limit: u32,
        sent_by: Moment,
    ) -> Vec<EncodedMessage> {
        /// The search for broadcasts that fit into the datagram ends after this many have been skipped.
        const MAX_MISSES: usize = 8;
        // The loop charges `PART_OVERHEAD` for each message. The caller has already deducted it for the first message,
        // so add it back.
        let mut room = room + PART_OVERHEAD;
        let mut misses = 0;
        let mut chosen = Vec::new();
        for (rank, broadcast) in &self.entries {
            if rank.0 >= sent_below || misses >= MAX_MISSES || chosen.len() == parts {
                break;
            }
            match room.checked_sub(broadcast.message.bytes_in(dialect).len() + PART_OVERHEAD) {
                Some(_) if broadcast.expires_at < sent_by => misses += 1,
                Some(remaining) => {
                    room = remaining;
                    chosen.push((*rank, broadcast.message.clone()));
                }
                None => misses += 1,
            }
        }
        let (ranks, messages): (Vec<Rank>, Vec<EncodedMessage>) = chosen.into_iter().unzip();
        ranks.into_iter().for_each(|rank| self.count_transmission(rank, limit));
        messages
    }

    /// Counts a transmission, and removes the broadcast once it has been sent `limit` times.
    fn count_transmission(&mut self, rank: Rank, limit: u32) {
        if rank.0 + 1 >= limit {
            return self.remove(rank);
        }
        let Some(broadcast) = self.entries.remove(&rank) else { return };
        let rank = (rank.0 + 1, rank.1);
        self.subjects.extend(subject_of(&broadcast.message).map(|subject| (subject, rank)));
        self.entries.insert(rank, broadcast);
    }

    pub fn clear(&mut self) {
        while let Some((rank, _)) = self.entries.first_key_value() {
            self.remove(*rank);
        }
    }

    /// Removes and returns the ids of broadcasts that have ended since the last call.
    pub fn take_finished(&mut self) -> Vec<NotifyId> {
        std::mem::take(&mut self.finished)
    }

    /// Panics if the indexes do not match the entries. For tests and the simulator.
    #[cfg(any(test, feature = "internals"))]
    pub fn check_invariants(&self, members: usize) {
        assert!(self.entries.len() <= MIN_DEPTH.max(2 * members), "the queue exceeds its capacity");
        let with_subject = self.entries.values().filter(|b| subject_of(&b.message).is_some()).count();
        assert_eq!(with_subject, self.subjects.len(), "subjects do not match the entries");
        let bytes: usize = self.entries.values().map(|b| memory_size(&b.message)).sum();
        assert_eq!(bytes, self.bytes, "bytes do not match the entries");
        assert_eq!(self.entries.len(), self.lengths.iter().sum::<usize>(), "the lengths do not match");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Incarnation;
    use crate::wire::message::{Dead, Suspect};
    use crate::wire::{datagram, decode};

    fn name(s: impl AsRef<[u8]>) -> NodeName {
        NodeName::new(s).unwrap()
    }

    fn dead(node: &str, incarnation: u32) -> Message {
        let node = name(node);
        let from = name("x");
        Message::from(Dead { incarnation: Incarnation(incarnation), node, from })
    }

    fn drain(queue: &mut BroadcastQueue, budget: usize, limit: u32) -> Vec<Message> {
        let mut packer = Packer::new(budget);
        queue.fill_datagram(&mut packer, Dialect::Native, u32::MAX, limit);
        if packer.is_empty() {
            return Vec::new();
        }
        let datagram = packer.finish();
        assert!(datagram.len() <= budget);
        datagram::split_datagram(&datagram).unwrap().into_iter().map(|m| decode(m).unwrap()).collect()
    }

    #[test]
    fn new_message_about_a_member_replaces_the_previous_one() {
        let mut q = BroadcastQueue::default();
        let suspect = Suspect { incarnation: Incarnation(1), node: name("a"), from: name("x") };
        q.push(EncodedMessage::new(Message::from(suspect)), Some(7), 5, Moment::ZERO);
        q.push(EncodedMessage::new(dead("a", 1)), Some(8), 5, Moment::ZERO);
        assert_eq!(q.len(BroadcastKind::Membership), 1);
        assert_eq!(q.take_finished(), [7], "the sender of the replaced message is not notified");
        assert_eq!(drain(&mut q, 1400, 2), [dead("a", 1)]);
        assert!(q.take_finished().is_empty());
        assert_eq!(drain(&mut q, 1400, 2), [dead("a", 1)]);
        assert_eq!(q.take_finished(), [8]);
        assert!(q.is_empty());
        q.check_invariants(5);
    }

    #[test]
    fn broadcasts_with_fewest_transmissions_come_first_then_the_newest() {
        let mut q = BroadcastQueue::default();
        q.push(EncodedMessage::new(dead("old", 1)), None, 5, Moment::ZERO);
        drain(&mut q, 1400, 9);
        q.push(EncodedMessage::new(dead("a", 1)), None, 5, Moment::ZERO);
        q.push(EncodedMessage::new(dead("b", 1)), None, 5, Moment::ZERO);
        assert_eq!(drain(&mut q, 1400, 9), [dead("b", 1), dead("a", 1), dead("old", 1)]);
        assert!(!q.any_sent_fewer_than(1) && q.any_sent_fewer_than(2));
    }

    #[test]
    fn full_queue_drops_the_broadcast_with_most_transmissions() {
        let mut q = BroadcastQueue::default();
        q.push(EncodedMessage::new(dead("sent", 1)), Some(1), 5, Moment::ZERO);
        drain(&mut q, 1400, 9);
        for i in 0..MIN_DEPTH {
            q.push(EncodedMessage::new(dead(&format!("m{i}"), 1)), None, 5, Moment::ZERO);
        }
        assert_eq!(q.len(BroadcastKind::Membership), MIN_DEPTH);
        assert_eq!(q.take_finished(), [1]);
        q.check_invariants(5);
    }

    #[test]
    fn what_is_too_large_does_not_block_what_fits() {
        let mut q = BroadcastQueue::default();
        q.push(EncodedMessage::new(dead("small", 1)), None, 5, Moment::ZERO);
        q.push(EncodedMessage::new(dead(&"x".repeat(200), 1)), None, 5, Moment::ZERO);
        assert_eq!(drain(&mut q, 100, 9), [dead("small", 1)]);
    }
}
