//! A member's copy of a clock of its cluster.

use crate::model::{Accuracy, ClockReading, ClusterId, ClusterTime, Moment, Stamp};
use std::time::Duration;

/// Which process of this agent joined the cluster that a clock belongs to: the current process, or possibly one from
/// before a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Joiner {
    /// The current process made the join. No earlier process can have handled an event that was sent after it.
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
        // A `Borrowed` clock was copied from a member that did not know the exact time, and has just turned out to be
        // `jump` behind. The join and merge times were read from this slow clock, so move them forward by the same
        // amount.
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
