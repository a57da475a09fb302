//! Small fingerprints (*traces*) of events that are not in the store. Different events can have the same trace, so
//! traces decide only what is logged, and never which events run.

use crate::model::{LamportTime, StampTag, UserEvent};
use std::collections::VecDeque;

/// Maximum number of event fingerprints (64 KiB in total). The fingerprints have to cover the events that this member
/// has evicted while a peer still stores them. There are usually far fewer of those.
pub(super) const MAX_TRACES: usize = 4096;

#[derive(Clone, Copy, Debug)]
struct Trace {
    ltime: LamportTime,
    /// Cheap substitute for a hash: the length and the last byte of the event's name, and the same for its payload. A
    /// real hash would be too slow in a busy cluster, where each new event evicts another.
    samples: [[u8; 2]; 2],
    stamp: Option<StampTag>,
}

impl Trace {
    fn new(event: &UserEvent) -> Trace {
        let sample = |bytes: &[u8]| [bytes.len() as u8, bytes.last().copied().unwrap_or_default()];
        Trace {
            ltime: event.ltime,
            samples: [sample(event.name.as_bytes()), sample(&event.payload)],
            stamp: event.stamp.map(StampTag::new),
        }
    }

    fn matches(&self, other: &Trace) -> bool {
        self.ltime == other.ltime
            && self.samples == other.samples
            && self.stamp.zip(other.stamp).is_none_or(|(mine, theirs)| mine == theirs)
    }
}

/// Fingerprints of the most recently added events, oldest first.
#[derive(Debug, Default)]
pub(super) struct Traces(VecDeque<Trace>);

impl Traces {
    pub(super) fn add(&mut self, event: &UserEvent) {
        if self.0.len() == MAX_TRACES {
            self.0.pop_front();
        }
        self.0.push_back(Trace::new(event));
    }

    pub(super) fn contains(&self, event: &UserEvent) -> bool {
        let wanted = Trace::new(event);
        self.0.iter().rev().any(|trace| trace.matches(&wanted))
    }
}
