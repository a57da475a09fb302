//! A member's copy of a clock of its cluster.

use crate::model::{Accuracy, ClockReading, ClusterId, ClusterTime, Moment, Stamp};
use std::time::Duration;

/// Process of this agent that has joined the cluster of a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Joiner {
    /// The current process has joined, so no earlier process can have received an event that was sent after the join.
    ThisProcess,
    AnyProcess,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    /// Reading at the moment `read_at`.
    last: ClockReading,
    read_at: Moment,
    pub(super) joiner: Joiner,
}

impl Clock {
    pub(super) fn new(reading: ClockReading, joiner: Joiner, now: Moment) -> Clock {
        let joined = reading.joined.min(reading.time);
        let linked = reading.linked.min(reading.time);
        Clock { last: ClockReading { joined, linked, ..reading }, read_at: now, joiner }
    }

    pub(super) fn start_new(cluster: ClusterId, now: Moment) -> Clock {
        let zero = ClusterTime::ZERO;
        let start =
            ClockReading { cluster, time: zero, joined: zero, linked: zero, accuracy: Accuracy::Running };
        Clock::new(start, Joiner::AnyProcess, now)
    }

    /// Restores a clock from the snapshot. Its time is only a lower bound, because it is unknown how long the agent was
    /// stopped.
    pub(super) fn resume(stored: ClockReading, now: Moment) -> Clock {
        let accuracy = if stored.accuracy == Accuracy::Running { Accuracy::Resumed } else { stored.accuracy };
        Clock::new(ClockReading { accuracy, ..stored }, Joiner::AnyProcess, now)
    }

    pub(super) fn id(&self) -> ClusterId {
        self.last.cluster
    }

    pub(super) fn joined(&self) -> ClusterTime {
        self.last.joined
    }

    pub(super) fn accuracy(&self) -> Accuracy {
        self.last.accuracy
    }

    pub(super) fn time(&self, now: Moment) -> ClusterTime {
        self.last.time.plus(now.since(self.read_at))
    }

    pub(super) fn stamp(&self, now: Moment) -> Stamp {
        Stamp { cluster: self.id(), time: self.time(now) }
    }

    pub(super) fn reading(&self, now: Moment) -> ClockReading {
        ClockReading { time: self.time(now), ..self.last }
    }

    /// Adopts a later time. Returns the size of the jump.
    pub(super) fn advance_to(&mut self, time: ClusterTime, now: Moment) -> Duration {
        let jump = time.since(self.time(now));
        if jump.is_zero() {
            return jump;
        }
        self.last.time = time;
        self.read_at = now.max(self.read_at);
        // A borrowed clock may already have been behind by `jump` when `joined` and `linked` were read from it, so
        // advance them too.
        if self.last.accuracy == Accuracy::Borrowed {
            if self.last.linked >= self.last.joined {
                self.last.linked = self.last.linked.plus(jump);
            }
            self.last.joined = self.last.joined.plus(jump);
        }
        jump
    }

    /// Marks the clock as running, after it was compared with a running copy. Returns whether it was not running
    /// before.
    pub(super) fn confirm(&mut self) -> bool {
        std::mem::replace(&mut self.last.accuracy, Accuracy::Running) != Accuracy::Running
    }

    pub(super) fn keep_earlier_join_and_link_times(&mut self, other: ClockReading) {
        self.last.joined = self.last.joined.min(other.joined);
        self.last.linked = self.last.linked.min(other.linked);
    }

    pub(super) fn set_linked(&mut self, linked: ClusterTime) {
        self.last.linked = linked;
    }
}
