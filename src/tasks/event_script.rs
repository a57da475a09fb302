//! The configuration of an event handler, and the key by which the snapshot refers to it.

use crate::messaging::event_filter::EventFilter;
use crate::model::{FNV_START, HandlerKey, Text, fnv1a};

/// Script that handles events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventScript {
    /// Filters for the events that the script handles.
    pub filters: Vec<EventFilter>,
    /// Command that is passed to `/bin/sh -c`.
    pub script: Text,
}

impl EventScript {
    /// Returns whether the script runs for the jobs of `serf run` with this name.
    pub(super) fn has_job(&self, name: &Text) -> bool {
        self.filters.iter().any(|filter| filter.matches_job(name))
    }
}

/// Returns the hash that identifies a handler in the snapshot. `num_equal` is the number of identical handlers that
/// precede it in the configuration.
///
/// The hash must not change between releases, because a release reads the snapshots of earlier ones.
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
