//! Requests a sync when this agent cannot interpret an event timestamp. Each timestamp refers to a clock that the
//! cluster shares. This agent may lack that clock, or may not have synchronized it since a restart. This happens during
//! a join, after two clusters have merged, and after all members have restarted.

use crate::membership::{Members, StreamRequest};
use crate::model::Moment;
use fastrand::Rng;
use std::net::SocketAddr;
use std::time::Duration;

/// Minimum interval between two syncs that fetch an unknown cluster clock. It limits the load that forged timestamps
/// can cause.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct ClockLookup {
    /// Sender of the latest timestamp that refers to an unknown cluster clock. `None` if no sync is pending.
    source: Option<SocketAddr>,
    /// Earliest time for the next sync.
    next_at: Moment,
}

impl ClockLookup {
    /// Schedules a sync with `source` to fetch an unknown cluster clock. The sync takes place even if the clock arrives
    /// in the meantime, because it also delivers any events that this agent dropped while the clock was missing.
    pub(super) fn request(&mut self, source: SocketAddr) {
        self.source = Some(source);
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if self.source.is_some() { self.next_at } else { Moment::NEVER }
    }

    /// Returns the sync that is due, if any.
    pub(super) fn tick(&mut self, members: &Members, now: Moment, rng: &mut Rng) -> Option<StreamRequest> {
        let source = self.source.take_if(|_| now >= self.next_at)?;
        self.next_at = now + INTERVAL;
        members.clock_sync_request(source, rng)
    }
}
