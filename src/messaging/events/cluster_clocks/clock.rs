//! A member's copy of a clock of its cluster.

use crate::model::{Accuracy, ClockReading, ClusterId, ClusterTime, Moment, Stamp};
use std::time::Duration;

/// Whether the agent has joined a clock's cluster since its last start, or may have joined before a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Joiner {
    /// The agent has joined since its last start. Events sent after the join cannot have been handled before a restart.
    ThisProcess,
    AnyProcess,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    /// State of the clock at the time `read_at`. The current time is extrapolated from it.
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

    /// Advances the clock to `time` if that is later than its current time. Returns the size of the jump.
    pub(super) fn advance_to(&mut self, time: ClusterTime, now: Moment) -> Duration {
        let jump = time.since(self.time(now));
        if jump.is_zero() {
            return jump;
        }
        self.last.time = time;
        self.read_at = now.max(self.read_at);
        // A `Borrowed` clock was copied from a member that did not know the exact time. The clock has turned out to be
        // behind by `jump`, so the times recorded on it may be too early by the same amount. Shift them too.
        if self.last.accuracy == Accuracy::Borrowed {
            if self.last.linked >= self.last.joined {
                self.last.linked = self.last.linked.plus(jump);
            }
            self.last.joined = self.last.joined.plus(jump);
        }
        jump
    }

    /// Marks the clock as running (exact), after it was compared with an exact copy on another member. Returns whether
    /// its accuracy has changed.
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
