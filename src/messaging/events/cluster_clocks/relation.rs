//! Calculates this member's join time on a cluster clock that it adopts from another member.

use super::clock::{Clock, Joiner};
use crate::model::{Accuracy, ClockReading, ClusterTime, Moment};
use std::time::Duration;

/// Relation between this member and a member whose clocks it adopts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Relation {
    /// This member leaves its own cluster, and joins the cluster of the other member.
    Newcomer,
    /// The clusters merge.
    Merge,
    /// Both members already belong to the same cluster.
    SharedClock {
        /// Time for which this member has been in the same cluster as the other member.
        joined_for: Duration,
        /// Time since this member's cluster merged with the other member's cluster.
        linked_for: Duration,
    },
}

impl Relation {
    /// Converts the other member's reading of a clock into the reading that this member adopts. `known_for` is the time
    /// for which the membership table has listed the other member as active.
    ///
    /// A new clock takes seconds to reach all members, and longer to reach members that are down. The join time is
    /// therefore not the current time, but the time at which this member first shared a cluster with a member that had
    /// the clock.
    pub(super) fn own_reading(self, theirs: ClockReading, known_for: Duration) -> ClockReading {
        let met = theirs.time.minus(known_for).max(theirs.joined);
        let accuracy =
            if theirs.accuracy == Accuracy::Running { Accuracy::Running } else { Accuracy::Borrowed };
        let reading = ClockReading { joined: met, accuracy, ..theirs };
        match self {
            Relation::Newcomer => reading,
            Relation::Merge => ClockReading { linked: met, ..reading },
            Relation::SharedClock { joined_for, linked_for } => ClockReading {
                joined: theirs.time.minus(joined_for).max(theirs.linked).min(met),
                linked: theirs.time.minus(linked_for).max(theirs.linked),
                ..reading
            },
        }
    }
}

/// Returns [`Relation::SharedClock`] if the other member's `readings` include one of the clocks in `own`, and `None` if
/// they do not. The durations in the result are only lower bounds unless the exact time of a shared clock is known.
pub(super) fn relation_from_shared_clock(
    own: &[Clock],
    readings: &[ClockReading],
    now: Moment,
) -> Option<Relation> {
    let longest = |own_mark: fn(&ClockReading) -> ClusterTime| {
        let common = readings.iter().filter_map(|theirs| {
            let mine = own.iter().find(|clock| clock.id() == theirs.cluster)?.reading(now);
            // First advance the other member's copy of the clock to this member's time, as the other member will also
            // do. If that copy is only an estimate (`Borrowed`), this also advances its `joined` and `linked` times.
            let mut theirs = Clock::new(*theirs, Joiner::AnyProcess, now);
            theirs.advance_to(mine.time, now);
            Some(mine.time.since(own_mark(&mine).max(theirs.reading(now).linked)))
        });
        common.max()
    };
    Some(Relation::SharedClock {
        joined_for: longest(|mine| mine.joined)?,
        linked_for: longest(|mine| mine.linked)?,
    })
}
