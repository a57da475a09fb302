//! Changes to the waiting user events that have not been written to the snapshot yet.

use super::waiting::{Refusal, WaitingEvents};
use super::waiting_lines::{encode_dequeued, encode_event, encode_identities};
use crate::model::{EventKey, HandlerIdentity, HandlerKey, WaitingEvent};
use std::collections::BTreeSet;

/// Changes to [`WaitingEvents`] that have not been written to the file yet. Events are encoded only at write time,
/// because by then most of them have already left the handler queues and need no line.
#[derive(Debug, Default)]
pub(super) struct UnwrittenChanges {
    /// Lines up to the latest change of the handlers. They are encoded early, because they use the earlier keys.
    earlier_lines: Vec<u8>,
    /// Events that have to be appended.
    queued: BTreeSet<EventKey>,
    /// Events in `queued` that are certainly not in the file yet. When such an event leaves a handler's queue, no
    /// `dequeued` line is needed to cancel it. A compaction writes all events to the file, so it clears this set.
    absent: BTreeSet<EventKey>,
    /// Pairs of an event and a handler for which a `dequeued` line has to be written.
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

    /// Updates the stored event `key` so that it waits only for the handlers in `remaining`.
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

    /// Replaces the handlers of `events`, if they have changed.
    pub(super) fn configure(&mut self, events: &mut WaitingEvents, identities: Vec<HandlerIdentity>) {
        if events.identities() != identities {
            let mut text = std::mem::take(&mut self.earlier_lines);
            let pending = self.take_lines(events);
            if !pending.is_empty() {
                // A compaction may put the new handlers in front of these lines, which use the old keys.
                encode_identities(events.identities(), &mut text);
                text.extend(pending);
            }
            self.earlier_lines = text;
            encode_identities(&identities, &mut self.earlier_lines);
            events.configure(identities);
        }
    }

    /// Records that a compaction is about to write all queued events to a new file. The pending changes are kept and
    /// will still be appended, in case the compaction fails.
    pub(super) fn record_compaction(&mut self) {
        self.absent.clear();
    }

    /// Removes the changes, and returns their lines.
    pub(super) fn take_lines(&mut self, events: &WaitingEvents) -> Vec<u8> {
        let UnwrittenChanges { earlier_lines: mut text, queued, dequeued, .. } = std::mem::take(self);
        // Write the `dequeued` lines first. The parser stores a limited number of events, so finished events must be
        // removed before new ones are added.
        for (key, handler) in dequeued {
            encode_dequeued(key, handler, &mut text);
        }
        // Unwritten events were queued most recently, so only the end of the list needs to be searched.
        let first_unwritten = events.iter().len().saturating_sub(queued.len());
        for (key, waiting) in events.iter().skip(first_unwritten).filter(|(key, _)| queued.contains(key)) {
            encode_event(key, waiting, &mut text);
        }
        text
    }
}
