//! Membership table with outboxes for the events and broadcasts that result from its changes.
//!
//! Each change adds its events and broadcasts to the outboxes while the table is locked. The order of events and
//! broadcasts therefore matches the order of the changes, no matter which thread made the changes. `EventProtocol`
//! reads the outbox for events, and the disseminator reads the outbox for broadcasts.

pub use super::output::{FetchUrgency, Outgoing};
use crate::membership::{Effects, MAX_ACTIVE, MAX_DEPARTURES, Members};
use crate::messaging::NotifyId;
use crate::model::{Footprint, MemberEvent, NodeName};
use crate::telemetry::counters;
use crate::wire::message::Message;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::DerefMut;

/// Maximum number of member events that wait for `EventProtocol`. Above this limit, the oldest events are dropped and
/// counted. That happens only on an overloaded host, because the thread that reads them (`serf-events`) never blocks.
/// Each event takes little memory, because it shares the member's name and tags with the table.
pub const MAX_WAITING_EVENTS: usize = 30_000;

/// Maximum number of members whose snapshot entries wait for an update by `EventProtocol`. It is large enough for all
/// members of a snapshot.
const MAX_RELISTED: usize = MAX_ACTIVE + MAX_DEPARTURES;

/// Maximum total size of the waiting broadcasts, in bytes. The outbox only fills up if the host is overloaded, or if
/// thousands of members are merged at once. The oldest broadcasts are then dropped and counted.
pub const MAX_BROADCAST_BYTES: usize = 1536 * 1024;

/// Queue of broadcasts, in the order in which they were created. The [`NotifyId`] is set if the sender waits for the
/// end of the broadcast.
#[derive(Debug, Default)]
pub struct BroadcastOutbox {
    queue: VecDeque<(Message, Option<NotifyId>)>,
    bytes: usize,
}

impl BroadcastOutbox {
    pub fn push(&mut self, message: Message, notify_id: Option<NotifyId>) {
        self.bytes += message.memory_size();
        self.queue.push_back((message, notify_id));
        while self.bytes > MAX_BROADCAST_BYTES
            && let Some((dropped, _)) = self.queue.pop_front()
        {
            self.bytes -= dropped.memory_size();
            counters::MESSAGES_DROPPED.inc();
        }
    }

    pub fn take_all(&mut self) -> VecDeque<(Message, Option<NotifyId>)> {
        std::mem::take(self).queue
    }

    #[cfg(any(test, feature = "internals"))]
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

/// Membership table and its outboxes.
#[derive(Debug)]
pub struct Table {
    pub members: Members,
    /// Messages to broadcast, oldest first.
    pub broadcasts: BroadcastOutbox,
    /// Member events to deliver to event handlers, RPC streams and the log, oldest first.
    pub events: VecDeque<MemberEvent>,
    /// Members whose snapshot entries need an update although no member event has occurred. For example, the details of
    /// a member's failure or leave have changed, or a newer join or leave intent has arrived.
    pub relisted: VecDeque<NodeName>,
    /// Address of another process that claims the name of this agent, if `EventProtocol` has not handled the conflict
    /// yet. Only the latest address is kept.
    pub claimant: Option<SocketAddr>,
}

/// Lock guard for the table that can temporarily release the lock to other threads.
pub trait YieldingTable: DerefMut<Target = Table> {
    /// Releases the lock for waiting threads and acquires it again. The table may have changed afterwards.
    fn yield_lock(&mut self);
}

/// Implementation for a table that is not behind a lock, so there is nothing to release.
impl YieldingTable for &mut Table {
    fn yield_lock(&mut self) {}
}

/// Returns how soon `EventProtocol` has to handle the events that a change has caused.
fn urgency_of_events(effects: &Effects) -> FetchUrgency {
    let urgency = |event: &MemberEvent| {
        if event.kind.is_departure() || event.is_drain() { FetchUrgency::Now } else { FetchUrgency::Soon }
    };
    let claimant = if effects.claimant.is_some() { FetchUrgency::Now } else { FetchUrgency::Nothing };
    let relisted = if effects.relisted.is_empty() { FetchUrgency::Nothing } else { FetchUrgency::Soon };
    effects.events.iter().map(urgency).max().unwrap_or_default().max(claimant).max(relisted)
}

impl Table {
    pub fn new(members: Members) -> Self {
        Table {
            members,
            broadcasts: BroadcastOutbox::default(),
            events: VecDeque::new(),
            relisted: VecDeque::new(),
            claimant: None,
        }
    }

    /// Moves the events and broadcasts in `effects` to the outboxes, and returns the remaining actions. If `notify_id`
    /// is set, it is attached to the last broadcast.
    pub fn queue_effects(&mut self, mut effects: Effects, notify_id: Option<NotifyId>) -> Outgoing {
        let out = Outgoing {
            fetch_events: urgency_of_events(&effects),
            transmits: effects.transmits,
            streams: effects.streams,
        };
        let last = effects.broadcasts.pop();
        effects.broadcasts.into_iter().for_each(|message| self.broadcasts.push(message, None));
        if let Some(last) = last {
            self.broadcasts.push(last, notify_id);
        }
        self.claimant = effects.claimant.or(self.claimant);
        self.events.extend(effects.events);
        while self.events.len() > MAX_WAITING_EVENTS {
            self.events.pop_front();
            counters::MESSAGES_DROPPED.inc();
        }
        self.relisted.extend(effects.relisted);
        while self.relisted.len() > MAX_RELISTED {
            self.relisted.pop_front();
            counters::MESSAGES_DROPPED.inc();
        }
        out
    }

    /// Applies a change to the membership table, and stores the resulting events and broadcasts in the outboxes.
    pub fn apply_change(&mut self, change: impl FnOnce(&mut Members, &mut Effects)) -> Outgoing {
        let mut effects = Effects::default();
        change(&mut self.members, &mut effects);
        self.queue_effects(effects, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{LamportTime, UserEvent};

    #[test]
    fn oldest_broadcasts_are_dropped_above_the_size_limit() {
        let mut outbox = BroadcastOutbox::default();
        let event = |i| UserEvent {
            ltime: LamportTime(i),
            name: "e".into(),
            payload: vec![0; 400],
            coalesce: false,
            stamp: None,
        };
        for i in 0..10_000 {
            outbox.push(event(i).into(), None);
        }
        assert!(outbox.bytes <= MAX_BROADCAST_BYTES);
        assert!(outbox.len() > 2_000, "{}", outbox.len());
        let last = outbox.take_all().pop_back().map(|(message, _)| message);
        assert_eq!((last, outbox.bytes), (Some(event(9_999).into()), 0));
    }
}
