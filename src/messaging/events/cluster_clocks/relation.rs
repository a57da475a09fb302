//! Determines when a member has joined the cluster of a clock that another member reports.

use super::clock::{Clock, Joiner};
use crate::model::{Accuracy, ClockReading, ClusterTime, Moment};
use std::time::Duration;

/// Relation between this member and another one whose clocks it takes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Relation {
    /// This member changes to the other's cluster.
    Newcomer,
    /// The clusters merge.
    Merge,
    /// The members are in one cluster already.
    Fellow {
        /// Time for which this member has been in the other's cluster.
        joined_for: Duration,
        /// Time for which the parts of the cluster to which the two belong have been one.
        linked_for: Duration,
    },
}

impl Relation {
    /// Converts the other member's reading into one of this member. `known_for` is the time for which the membership
    /// table has listed the other member as active.
    ///
    /// The news of a clock takes seconds to reach all members, and longer if they are switched off. So this member has
    /// not joined just now, but when it was first in one cluster with a member that had the clock.
    pub(super) fn own_reading(self, theirs: ClockReading, known_for: Duration) -> ClockReading {
        let met = theirs.time.minus(known_for).max(theirs.joined);
        let accuracy =
            if theirs.accuracy == Accuracy::Running { Accuracy::Running } else { Accuracy::Borrowed };
        let reading = ClockReading { joined: met, accuracy, ..theirs };
        match self {
            Relation::Newcomer => reading,
            Relation::Merge => ClockReading { linked: met, ..reading },
            Relation::Fellow { joined_for, linked_for } => ClockReading {
                joined: theirs.time.minus(joined_for).max(theirs.linked).min(met),
                linked: theirs.time.minus(linked_for).max(theirs.linked),
                ..reading
            },
        }
    }
}

/// Returns the relation to a member with these readings, if one of them is of a clock in `own`. The durations are lower
/// bounds unless such a clock is running.
pub(super) fn find_fellowship(own: &[Clock], readings: &[ClockReading], now: Moment) -> Option<Relation> {
    let longest = |own_mark: fn(&ClockReading) -> ClusterTime| {
        let common = readings.iter().filter_map(|theirs| {
            let mine = own.iter().find(|clock| clock.id() == theirs.cluster)?.reading(now);
            // The marks of a borrowed clock move when it catches up, which the other member has yet to do.
            let mut theirs = Clock::new(*theirs, Joiner::AnyProcess, now);
            theirs.advance_to(mine.time, now);
            Some(mine.time.since(own_mark(&mine).max(theirs.reading(now).linked)))
        });
        common.max()
    };
    Some(Relation::Fellow {
        joined_for: longest(|mine| mine.joined)?,
        linked_for: longest(|mine| mine.linked)?,
    })
}
