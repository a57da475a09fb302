//! User events that wait for event handlers, and the changes to them that have not been written yet.

use super::waiting_lines::{encode_dequeued, encode_event};
use crate::model::{EventKey, Footprint, HandlerKey, WaitingEvent};
use std::collections::{BTreeSet, VecDeque};

/// Maximum number of stored events. It suffices for four full queues of handlers that share no event.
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
    /// Key of the delivered copy. It is compared exactly, because the member delivers only one copy of each event.
    key: EventKey,
    waiting: WaitingEvent,
}

/// Events that wait for at least one handler, in the order in which they were queued.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WaitingEvents {
    entries: VecDeque<Entry>,
    bytes: usize,
}

fn memory_size(waiting: &WaitingEvent) -> usize {
    waiting.event.memory_size() + size_of_val(waiting.handlers.as_slice())
}

impl WaitingEvents {
    pub(super) fn to_vec(&self) -> Vec<WaitingEvent> {
        self.entries.iter().map(|entry| entry.waiting.clone()).collect()
    }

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

    /// Returns the handlers for which the event waits.
    fn handlers(&self, key: EventKey) -> &[HandlerKey] {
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

    pub(super) fn append_lines(&self, text: &mut Vec<u8>) {
        self.entries.iter().for_each(|entry| encode_event(entry.key, &entry.waiting, text));
    }
}

/// Changes to [`WaitingEvents`] that the file lacks. Events are encoded only when they are written, because most of
/// them no longer wait by then.
#[derive(Debug, Default)]
pub(super) struct UnwrittenChanges {
    /// Events that have to be appended.
    queued: BTreeSet<EventKey>,
    /// Those of the `queued` events that no compaction can have written either.
    absent: BTreeSet<EventKey>,
    /// Handlers for which events in the file no longer wait.
    dequeued: Vec<(EventKey, HandlerKey)>,
}

impl UnwrittenChanges {
    /// Adds an event to `events`.
    pub(super) fn queue(
        &mut self,
        events: &mut WaitingEvents,
        key: EventKey,
        waiting: WaitingEvent,
    ) -> Result<(), Refusal> {
        events.insert(key, waiting)?;
        self.queued.insert(key);
        self.absent.insert(key);
        Ok(())
    }

    /// Removes all handlers but `remaining` from an event in `events`.
    pub(super) fn dequeue(&mut self, events: &mut WaitingEvents, key: EventKey, remaining: &[HandlerKey]) {
        let mut handlers = events.handlers(key).to_vec();
        handlers.retain(|handler| !remaining.contains(handler));
        for handler in handlers {
            events.dequeue(key, handler);
            if !self.absent.contains(&key) {
                self.dequeued.push((key, handler));
            }
        }
        if remaining.is_empty() {
            self.queued.remove(&key);
            self.absent.remove(&key);
        }
    }

    /// Records that all events are about to be written to a new file. They are still appended afterwards, because the
    /// compaction can fail.
    pub(super) fn record_compaction(&mut self) {
        self.absent.clear();
    }

    /// Removes the changes, and returns their lines.
    pub(super) fn take_lines(&mut self, events: &WaitingEvents) -> Vec<u8> {
        let UnwrittenChanges { queued, dequeued, .. } = std::mem::take(self);
        let mut text = Vec::new();
        // These lines come first, because they make room in the reader for the new events.
        for (key, handler) in dequeued {
            encode_dequeued(key, handler, &mut text);
        }
        // The unwritten events are the latest ones.
        let first_unwritten = events.entries.len().saturating_sub(queued.len());
        for entry in events.entries.range(first_unwritten..).filter(|entry| queued.contains(&entry.key)) {
            encode_event(entry.key, &entry.waiting, &mut text);
        }
        text
    }
}
