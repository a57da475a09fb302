//! The state of user events that outlives a restart. `node/snapshot` stores it.

use crate::model::{ClockReading, EventKey, LamportTime};
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of handled events that are remembered individually, so that they do not run again after a restart.
/// Peers keep their latest 512 events indefinitely, and can resend them in any sync. Twice that number is enough to
/// cover them.
pub const MAX_HANDLED_EVENTS: usize = 1024;

/// State of user events that a restarted agent restores from its snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventMemory {
    pub cluster: ClusterRecord,
    pub handled: HandledEvents,
}

/// Snapshot record of which cluster a member belongs to and when it joined. It determines which events the member runs
/// after a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRecord {
    pub belonging: Belonging,
    /// Fallback for events whose timestamp does not show whether they were sent before the join. Such an event is
    /// skipped if its Lamport time is below this value.
    pub min_time: LamportTime,
    /// Fingerprint of the member's primary key, or `None` without encryption.
    pub primary_key: Option<u32>,
}

/// Whether a member belongs to a cluster, as stored in the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Belonging {
    /// The member has never synced with another member.
    #[default]
    Alone,
    /// The member belongs to a cluster, but has no cluster clock in common with the other members. For example, it has
    /// only met HashiCorp agents, which have no such clocks.
    Undated,
    /// The member belongs to the cluster with these clocks. There is at least one.
    Dated(Vec<ClockReading>),
}

impl ClusterRecord {
    /// Returns a copy of the record with all clocks advanced by `elapsed`.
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
    /// Keys of the most recent handled events. All have a Lamport time of at least `floor`.
    keys: BTreeSet<EventKey>,
    /// Lamport time below which events are no longer remembered one by one. Any of them may have been handled.
    floor: LamportTime,
}

impl HandledEvents {
    /// Records an event as handled. Returns whether the event is new.
    ///
    /// A key with a timestamp and the same key without one are stored as two events. Duplicates are dropped before they
    /// are handled, so the two keys cannot refer to the same event.
    pub fn insert(&mut self, key: EventKey) -> bool {
        let is_new = key.ltime >= self.floor && self.keys.insert(key);
        if self.keys.len() > MAX_HANDLED_EVENTS
            && let Some(oldest) = self.keys.first()
        {
            self.raise_floor(oldest.ltime.next());
        }
        is_new
    }

    /// Forgets the individual events before the Lamport time `floor`, and treats them all as possibly handled. Returns
    /// whether the floor has risen.
    pub fn raise_floor(&mut self, floor: LamportTime) -> bool {
        let has_risen = floor > self.floor;
        self.floor = self.floor.max(floor);
        while self.keys.first().is_some_and(|key| key.ltime < self.floor) {
            self.keys.pop_first();
        }
        has_risen
    }

    /// Returns whether a copy of this event was handled, with or without its stamp.
    pub fn contains(&self, key: &EventKey) -> bool {
        self.keys.range(key.with_any_stamp()).any(|handled| handled.is_same_event(*key))
    }

    pub fn floor(&self) -> LamportTime {
        self.floor
    }

    /// Returns the events in the order of their Lamport times.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = EventKey> {
        self.keys.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ClusterId, ClusterTime, Stamp, UserEvent};

    fn key(name: &str, micros: Option<u64>) -> EventKey {
        let cluster = ClusterId::new(7).unwrap();
        let stamp = micros.map(|micros| Stamp { cluster, time: ClusterTime::from_micros(micros) });
        UserEvent { ltime: LamportTime(5), name: name.into(), payload: Vec::new(), coalesce: false, stamp }
            .key()
    }

    #[test]
    fn stamps_tell_handled_events_apart_unless_one_is_missing() {
        let mut handled = HandledEvents::default();
        // The cluster id and the time of this stamp XOR to zero, which must not be mistaken for a missing stamp.
        handled.insert(key("a", Some(7)));
        handled.insert(key("b", None));
        handled.insert(key("b", Some(1)));
        let lookup = |name| [Some(7), Some(8), None].map(|micros| handled.contains(&key(name, micros)));
        assert_eq!(lookup("a"), [true, false, true]);
        assert_eq!(lookup("b"), [true, true, true]);
        assert_eq!(lookup("c"), [false, false, false]);
    }
}
