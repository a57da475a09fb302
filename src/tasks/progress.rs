//! Reports to the snapshot which user events are in the queues of the event handlers, so that the queues can be
//! restored after a restart.

use crate::model::{Event, EventProgress, HandlerKey, Protection, WaitingEvent};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Change that has not been reported yet.
#[derive(Debug)]
enum Change {
    Queued(Arc<Event>),
    Dequeued(Arc<Event>),
}

/// User events whose progress has to be reported, by their positions in the queues.
#[derive(Debug, Default)]
pub(super) struct UnreportedEvents(BTreeMap<u64, Change>);

impl UnreportedEvents {
    pub(super) fn record_queued(&mut self, position: u64, event: &Arc<Event>) {
        if matches!(**event, Event::User(_)) {
            self.0.insert(position, Change::Queued(Arc::clone(event)));
        }
    }

    pub(super) fn record_dequeued(&mut self, position: u64, event: &Arc<Event>) {
        if matches!(**event, Event::User(_)) && !self.0.contains_key(&position) {
            self.0.insert(position, Change::Dequeued(Arc::clone(event)));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the sequence number of the next event to report, if that event is newly queued and has not been reported
    /// before.
    pub(super) fn next_new_event(&self) -> Option<u64> {
        let (position, change) = self.0.first_key_value()?;
        matches!(change, Change::Queued(_)).then_some(*position)
    }

    /// Removes the oldest unreported change, and returns its report for the snapshot. Given an event's sequence number,
    /// `handlers_at` returns the handlers that still have the event queued, and `protection_at` returns whether the
    /// event is known to come from within the cluster.
    pub(super) fn pop_report(
        &mut self,
        handlers_at: impl Fn(u64) -> Vec<HandlerKey>,
        protection_at: impl Fn(u64) -> Protection,
    ) -> Option<EventProgress> {
        let (position, change) = self.0.pop_first()?;
        let (Change::Queued(event) | Change::Dequeued(event)) = &change;
        let Event::User(event) = &**event else { return None };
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
