//! Upper bounds for the Lamport times and the stamps of all evicted events. An event above these bounds cannot be a
//! duplicate of an evicted event.

use crate::model::{ClusterId, ClusterTime, LamportTime, MAX_MAIN_CLOCKS, UserEvent};

/// Maximum number of cluster clocks for which separate bounds are kept. The limit is needed because a member can send
/// any number of clock ids.
pub(super) const MAX_CLOCKS: usize = 2 * MAX_MAIN_CLOCKS;

/// Upper bounds on the Lamport times and timestamps of evicted events, for a single cluster clock.
#[derive(Clone, Copy, Debug)]
struct ClockLimits {
    cluster: ClusterId,
    /// One more than the highest Lamport time among the evicted events of this clock.
    floor: LamportTime,
    /// Latest cluster time among the stamps of the evicted events of this clock.
    latest: ClusterTime,
}

#[derive(Debug, Default)]
pub(super) struct EvictedEvents {
    /// One more than the highest Lamport time among all evicted events.
    floor: LamportTime,
    /// One more than the highest Lamport time among the evicted events that have no entry in `clocks`, such as events
    /// without a timestamp. Any event with a lower Lamport time may be a duplicate of one of them.
    undated_floor: LamportTime,
    clocks: Vec<ClockLimits>,
}

impl EvictedEvents {
    pub(super) fn add(&mut self, event: &UserEvent) {
        let floor = event.ltime.next();
        self.floor = self.floor.max(floor);
        let Some(stamp) = event.stamp else {
            self.undated_floor = self.undated_floor.max(floor);
            return;
        };
        if let Some(clock) = self.clocks.iter_mut().find(|clock| clock.cluster == stamp.cluster) {
            clock.floor = clock.floor.max(floor);
            clock.latest = clock.latest.max(stamp.time);
            return;
        }
        let limits = ClockLimits { cluster: stamp.cluster, floor, latest: stamp.time };
        if self.clocks.len() < MAX_CLOCKS {
            self.clocks.push(limits);
        } else if let Some(lowest) = self.clocks.iter_mut().min_by_key(|clock| clock.floor) {
            self.undated_floor = self.undated_floor.max(lowest.floor);
            *lowest = limits;
        }
    }

    /// Returns whether the event could be a copy of an evicted one.
    pub(super) fn may_contain(&self, event: &UserEvent) -> bool {
        if event.ltime >= self.floor {
            return false;
        }
        let Some(stamp) = event.stamp else { return true };
        let covers = |clock: &ClockLimits| {
            clock.cluster == stamp.cluster && event.ltime < clock.floor && stamp.time <= clock.latest
        };
        event.ltime < self.undated_floor || self.clocks.iter().any(covers)
    }
}
