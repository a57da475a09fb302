//! The configuration of an event handler, and the hashes by which the snapshot refers to it.

use crate::messaging::event_filter::EventFilter;
use crate::model::{FNV_START, HandlerIdentity, HandlerKey, Text, fnv1a};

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

/// Returns the hashes that identify a handler in the snapshot. `num_equal` is the number of identical handlers that
/// precede it in the configuration.
///
/// The hashes must not change between releases, because a release reads the snapshots of earlier ones.
pub(super) fn identify(script: &EventScript, num_equal: usize) -> HandlerIdentity {
    let command = script.script.as_bytes();
    let key = hash_field(
        hash_filters(fnv1a(FNV_START, &(num_equal as u64).to_le_bytes()), &script.filters),
        command,
    );
    HandlerIdentity {
        key: HandlerKey(key),
        filters: hash_filters(FNV_START, &script.filters),
        command: hash_field(FNV_START, command),
    }
}

fn hash_filters(start: u64, filters: &[EventFilter]) -> u64 {
    filters.iter().fold(start, |hash, filter| {
        let (kind, name) = match filter {
            EventFilter::All => ("*", None),
            EventFilter::Member(kind) => (kind.as_str(), None),
            EventFilter::User(name) => ("user", name.as_ref()),
            EventFilter::Query(name) => ("query", name.as_ref()),
        };
        hash_field(hash_field(hash, kind.as_bytes()), name.map_or(&[], Text::as_bytes))
    })
}

fn hash_field(hash: u64, field: &[u8]) -> u64 {
    fnv1a(fnv1a(hash, &(field.len() as u64).to_le_bytes()), field)
}
