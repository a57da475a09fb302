//! Requests a sync when this agent receives a stamp for which it has no running cluster clock. This happens after two
//! clusters have merged, after all members have restarted, and while a join of this agent is in progress.

use crate::membership::{Members, StreamRequest};
use crate::model::Moment;
use fastrand::Rng;
use std::net::SocketAddr;
use std::time::Duration;

/// Minimum time between two of these syncs. It limits the load that forged stamps can cause.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct ClockLookup {
    /// Address from which the latest stamp with an unknown clock has arrived. `None` if no sync is pending.
    source: Option<SocketAddr>,
    /// Earliest time for the next sync.
    next_at: Moment,
}

impl ClockLookup {
    /// Schedules a sync with `source`. The sync takes place even if the clock arrives in the meantime, because it also
    /// delivers any event that this agent has dropped for lack of the clock.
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
