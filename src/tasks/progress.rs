//! Reports to the snapshot which user events are in the queues of the event handlers, so that the queues can be
//! restored after a restart, and which departures have left the queues.

use crate::model::{Event, EventProgress, HandlerKey, Protection, WaitingEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Change that has not been reported yet.
#[derive(Debug)]
enum Change {
    Queued(Arc<Event>),
    Dequeued(Arc<Event>),
}

/// Events whose progress has to be reported, by their positions in the queues.
#[derive(Debug, Default)]
pub(super) struct UnreportedEvents {
    changes: BTreeMap<u64, Change>,
    /// Events that a stopping agent has left to the next process. Another handler may still start for such an event,
    /// which then must not be reported as done.
    postponed: BTreeSet<u64>,
}

impl UnreportedEvents {
    pub(super) fn record_queued(&mut self, position: u64, event: &Arc<Event>) {
        if matches!(**event, Event::User(_)) {
            self.changes.insert(position, Change::Queued(Arc::clone(event)));
        }
    }

    pub(super) fn record_dequeued(&mut self, position: u64, event: &Arc<Event>) {
        let is_stored = match &**event {
            Event::User(_) => true,
            Event::Members(events) => events.kind.is_departure(),
            Event::Query(_) => false,
        };
        if is_stored && !self.changes.contains_key(&position) && !self.postponed.contains(&position) {
            self.changes.insert(position, Change::Dequeued(Arc::clone(event)));
        }
    }

    /// Ends the reports about an event, so that the snapshot keeps it.
    pub(super) fn keep_stored(&mut self, position: u64) {
        self.changes.remove(&position);
        self.postponed.insert(position);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the sequence number of the next event to report, if that event is newly queued and has not been reported
    /// before.
    pub(super) fn next_new_event(&self) -> Option<u64> {
        let (position, change) = self.changes.first_key_value()?;
        matches!(change, Change::Queued(_)).then_some(*position)
    }

    /// Removes the oldest unreported change, and returns its report for the snapshot, if it needs one. Given an event's
    /// sequence number, `handlers_at` returns the handlers that still have the event queued, and `protection_at`
    /// returns whether the event is known to come from within the cluster.
    pub(super) fn pop_report(
        &mut self,
        handlers_at: impl Fn(u64) -> Vec<HandlerKey>,
        protection_at: impl Fn(u64) -> Protection,
    ) -> Option<EventProgress> {
        let (position, change) = self.changes.pop_first()?;
        let (Change::Queued(event) | Change::Dequeued(event)) = &change;
        let event = match &**event {
            Event::User(event) => event,
            Event::Members(events) => {
                return handlers_at(position).is_empty().then(|| EventProgress::Settled(events.clone()));
            }
            Event::Query(_) => return None,
        };
        let waiting = WaitingEvent {
            event: event.clone(),
            handlers: handlers_at(position),
            protection: protection_at(position),
        };
        Some(match change {
            Change::Queued(_) => EventProgress::Queued(waiting),
            Change::Dequeued(_) => EventProgress::Dequeued(waiting),
        })
    }
}
