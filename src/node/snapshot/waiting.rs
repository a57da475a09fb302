//! User events that wait for event handlers.

use crate::model::{
    EventKey, Footprint, HandlerIdentity, HandlerKey, Protection, WaitingEvent, pass_to_successors,
};
use std::collections::VecDeque;

/// Maximum number of stored events. This is enough for the full queues of four event handlers, even if each handler
/// receives different events.
pub(super) const MAX_STORED_EVENTS: usize = 4096;
/// Maximum total memory size of the stored events, in bytes.
pub const MAX_STORED_BYTES: usize = 4 * 1024 * 1024;
/// Maximum memory size of one stored event, in bytes. This is far above the highest `user_event_size_limit`.
pub(super) const MAX_EVENT_BYTES: usize = 64 * 1024;

/// Reason why an event was not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    AlreadyStored,
    NoRoom,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    /// Key that identifies the event. Copies of one event can arrive with different timestamps, which gives them
    /// different keys. Only one copy is ever delivered, so comparing keys for equality is sufficient here.
    key: EventKey,
    waiting: WaitingEvent,
}

/// Events that wait for at least one handler, in the order in which they were queued.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WaitingEvents {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Handlers of user events, to which the keys in `entries` refer.
    identities: Vec<HandlerIdentity>,
}

fn memory_size(waiting: &WaitingEvent) -> usize {
    waiting.event.memory_size() + size_of_val(waiting.handlers.as_slice())
}

impl WaitingEvents {
    pub(super) fn insert(&mut self, key: EventKey, waiting: WaitingEvent) -> Result<(), Refusal> {
        if self.entries.iter().any(|entry| entry.key == key) {
            return Err(Refusal::AlreadyStored);
        }
        let size = memory_size(&waiting);
        let has_room = self.entries.len() < MAX_STORED_EVENTS && self.bytes + size <= MAX_STORED_BYTES;
        if !has_room || size > MAX_EVENT_BYTES {
            return Err(Refusal::NoRoom);
        }
        self.bytes += size;
        self.entries.push_back(Entry { key, waiting });
        Ok(())
    }

    pub(super) fn identities(&self) -> &[HandlerIdentity] {
        &self.identities
    }

    /// Replaces the handlers, and passes the events of edited handlers on to their successors.
    pub(super) fn configure(&mut self, identities: Vec<HandlerIdentity>) {
        pass_to_successors(
            self.entries.iter_mut().map(|entry| &mut entry.waiting),
            &self.identities,
            &identities,
        );
        self.identities = identities;
    }

    pub(super) fn mark_protected(&mut self, key: EventKey) {
        if let Some(entry) = self.entries.iter_mut().rfind(|entry| entry.key == key) {
            entry.waiting.protection = Protection::Protected;
        }
    }

    /// Returns the handlers for which the event waits.
    pub(super) fn handlers(&self, key: EventKey) -> &[HandlerKey] {
        self.entries.iter().find(|entry| entry.key == key).map_or(&[], |entry| &entry.waiting.handlers)
    }

    /// Records that the event no longer waits for this handler. The event is removed with its last handler.
    pub(super) fn dequeue(&mut self, key: EventKey, handler: HandlerKey) {
        let Some(at) = self.entries.iter().position(|entry| entry.key == key) else { return };
        let waiting = &mut self.entries[at].waiting;
        self.bytes -= memory_size(waiting);
        waiting.handlers.retain(|other| *other != handler);
        if waiting.handlers.is_empty() {
            self.entries.remove(at);
        } else {
            self.bytes += memory_size(waiting);
        }
    }

    /// Returns the events with their keys, the oldest first.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (EventKey, &WaitingEvent)> {
        self.entries.iter().map(|entry| (entry.key, &entry.waiting))
    }
}
