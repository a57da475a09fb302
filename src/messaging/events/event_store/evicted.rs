//! Limits of the Lamport times and stamps of all evicted events. An event beyond these limits is certainly not a
//! duplicate of an evicted one.

use crate::model::{ClusterId, ClusterTime, LamportTime, MAX_MAIN_CLOCKS, UserEvent};

/// Maximum number of clocks with limits of their own. A member can invent any number of ids.
pub(super) const MAX_CLOCKS: usize = 2 * MAX_MAIN_CLOCKS;

/// Limits of the evicted events with a stamp of one clock.
#[derive(Clone, Copy, Debug)]
struct ClockLimits {
    cluster: ClusterId,
    /// Lamport time after that of all these events.
    floor: LamportTime,
    /// Time of the latest stamp.
    latest: ClusterTime,
}

#[derive(Debug, Default)]
pub(super) struct EvictedEvents {
    /// Lamport time after that of all evicted events.
    floor: LamportTime,
    /// Lamport time after that of all evicted events that `clocks` does not cover. A copy of such an event can have
    /// any stamp.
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
