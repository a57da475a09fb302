//! Syncs with a member that uses a clock by which this agent cannot date events yet. Two clusters may have merged, all
//! members may have restarted, or a join of this agent may still be under way.

use crate::membership::{Members, StreamRequest};
use crate::model::Moment;
use fastrand::Rng;
use std::net::SocketAddr;
use std::time::Duration;

/// Minimum time between two syncs. It limits the work that invented stamps can cause.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct ClockLookup {
    /// Address from which the latest unknown clock has arrived.
    source: Option<SocketAddr>,
    /// Earliest time for the next sync.
    next_at: Moment,
}

impl ClockLookup {
    /// Plans a sync with `source`. It takes place even if the clock arrives in the meantime, because it also delivers a
    /// repaired event that this agent has not stored.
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
