//! Reports about the user events in the queues of the event handlers, from which the snapshot restores the queues.

use super::handlers::EventScript;
use crate::messaging::event_filter::EventFilter;
use crate::model::{Event, EventProgress, FNV_START, HandlerKey, Text, WaitingEvent, fnv1a};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the key of a handler. `num_equal` is the number of equal handlers before it in the configuration.
///
/// Snapshots contain the key, so it has to be the same in all releases.
pub(super) fn handler_key(script: &EventScript, num_equal: usize) -> HandlerKey {
    let mut hash = fnv1a(FNV_START, &(num_equal as u64).to_le_bytes());
    let mut add_field = |field: &[u8]| {
        hash = fnv1a(hash, &(field.len() as u64).to_le_bytes());
        hash = fnv1a(hash, field);
    };
    for filter in &script.filters {
        let (kind, name) = match filter {
            EventFilter::All => ("*", None),
            EventFilter::Member(kind) => (kind.as_str(), None),
            EventFilter::User(name) => ("user", name.as_ref()),
            EventFilter::Query(name) => ("query", name.as_ref()),
        };
        add_field(kind.as_bytes());
        add_field(name.map_or(&[], Text::as_bytes));
    }
    add_field(script.script.as_bytes());
    HandlerKey(hash)
}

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

    /// Removes the oldest change, and returns its report. `handlers_at` returns the handlers whose queues contain the
    /// event at a position.
    pub(super) fn pop_report(
        &mut self,
        handlers_at: impl Fn(u64) -> Vec<HandlerKey>,
    ) -> Option<EventProgress> {
        let (position, change) = self.0.pop_first()?;
        let (Change::Queued(event) | Change::Dequeued(event)) = &change;
        let Event::User(event) = &**event else { return None };
        let waiting = WaitingEvent { event: event.clone(), handlers: handlers_at(position) };
        Some(match change {
            Change::Queued(_) => EventProgress::Queued(waiting),
            Change::Dequeued(_) => EventProgress::Dequeued(waiting),
        })
    }
}
