//! What a member remembers about user events from one process to the next. `node/snapshot` stores it.

use crate::model::{ClockReading, EventKey, LamportTime};
use std::collections::BTreeSet;
use std::time::Duration;

/// Number of handled events that are remembered one by one. This is twice the number that members store for longer
/// than a minute, so an event that a sync can still deliver is among them.
pub const MAX_HANDLED_EVENTS: usize = 1024;

/// State with which a process continues the work of the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventMemory {
    pub cluster: ClusterRecord,
    pub handled: HandledEvents,
}

/// Cluster of a member, and the point from which the member runs its events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRecord {
    pub belonging: Belonging,
    /// Minimum Lamport time of the events to run, among those that no stamp decides.
    pub min_time: LamportTime,
}

/// What a member knows about its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Belonging {
    /// The member has never met another one.
    #[default]
    Alone,
    /// The member belongs to a cluster, but knows no clock of it.
    Undated,
    /// The member belongs to the cluster with these clocks. There is at least one.
    Dated(Vec<ClockReading>),
}

impl ClusterRecord {
    /// Returns the record as it would be taken after `elapsed`.
    pub fn advanced(&self, elapsed: Duration) -> ClusterRecord {
        let mut record = self.clone();
        if let Belonging::Dated(clocks) = &mut record.belonging {
            clocks.iter_mut().for_each(|clock| clock.time = clock.time.plus(elapsed));
        }
        record
    }
}

/// Events that must not be delivered again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandledEvents {
    /// The events with the latest Lamport times. None is below `floor`.
    keys: BTreeSet<EventKey>,
    /// Lamport time below which events are no longer remembered one by one. Any of them may have been handled.
    floor: LamportTime,
}

impl HandledEvents {
    /// Adds an event. Returns whether this is new information.
    pub fn insert(&mut self, key: EventKey) -> bool {
        let is_new = key.ltime >= self.floor && self.keys.insert(key);
        if self.keys.len() > MAX_HANDLED_EVENTS
            && let Some(oldest) = self.keys.first()
        {
            self.raise_floor(oldest.ltime.next());
        }
        is_new
    }

    /// Records that any event before this Lamport time may have been handled. Returns whether the floor has risen.
    pub fn raise_floor(&mut self, floor: LamportTime) -> bool {
        let has_risen = floor > self.floor;
        self.floor = self.floor.max(floor);
        while self.keys.first().is_some_and(|key| key.ltime < self.floor) {
            self.keys.pop_first();
        }
        has_risen
    }

    pub fn contains(&self, key: &EventKey) -> bool {
        self.keys.contains(key)
    }

    pub fn floor(&self) -> LamportTime {
        self.floor
    }

    /// Returns the events in the order of their Lamport times.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = EventKey> {
        self.keys.iter().copied()
    }
}
