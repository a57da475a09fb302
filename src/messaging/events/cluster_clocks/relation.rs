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
    /// Builds this member's copy of a clock that it adopts from a peer, and calculates its own join time on that clock.
    /// `known_for` is how long the peer has been listed as active.
    ///
    /// A new clock takes seconds to spread, and longer to reach a member that is down. If the member used the current
    /// time as its join time, it would skip the events sent in the meantime. The join time is therefore backdated to
    /// when this member first shared a cluster with a member that had the clock.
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

/// Returns [`Relation::SharedClock`] if this member (`own`) and the peer (`readings`) have a clock in common. The
/// result says how long the two have been in the same cluster. That time may be underestimated if both copies of the
/// clock are behind.
pub(super) fn relation_from_shared_clock(
    own: &[Clock],
    readings: &[ClockReading],
    now: Moment,
) -> Option<Relation> {
    let longest = |own_mark: fn(&ClockReading) -> ClusterTime| {
        let common = readings.iter().filter_map(|theirs| {
            let mine = own.iter().find(|clock| clock.id() == theirs.cluster)?.reading(now);
            // The peer's copy of the clock may be behind, and so may its `linked` time (when its cluster adopted the
            // clock). Advance the copy to this member's time first, so that the calculation below uses the corrected
            // `linked` time.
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
