//! Syncs with a member that uses a clock by which this agent cannot date events yet. Two clusters may have merged, all
//! members may have restarted, or a join of this agent may still be under way.
//!
//! An event with such a stamp cannot be judged, so it is not stored. The sync delivers it again, together with the
//! clock.

use crate::membership::{Members, StreamRequest};
use crate::messaging::events::user_events::UserEvents;
use crate::model::{Moment, Stamp};
use fastrand::Rng;
use std::net::SocketAddr;
use std::time::Duration;

/// Minimum time between two syncs. It limits the work that invented stamps can cause.
const INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of syncs for one stamp. The first one fails if its partner has only relayed the event, and is still
/// looking for the clock itself.
const MAX_ATTEMPTS: u8 = 4;

#[derive(Debug)]
struct Search {
    stamp: Stamp,
    sender: SocketAddr,
    attempts: u8,
}

#[derive(Debug, Default)]
pub(super) struct ClockLookup {
    search: Option<Search>,
    /// Earliest time for the next sync.
    next_at: Moment,
}

impl ClockLookup {
    /// Records a stamp that cannot be dated. One sync follows in any case, even if the clock arrives in the meantime.
    pub(super) fn request(&mut self, stamp: Stamp, sender: SocketAddr) {
        self.search = Some(Search { stamp, sender, attempts: 0 });
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if self.search.is_some() { self.next_at } else { Moment::NEVER }
    }

    /// Returns the sync that is due, if any.
    pub(super) fn tick(
        &mut self,
        members: &Members,
        events: &UserEvents,
        now: Moment,
        rng: &mut Rng,
    ) -> Option<StreamRequest> {
        let mut search = self.search.take_if(|_| now >= self.next_at)?;
        if search.attempts > 0 && events.can_date(search.stamp) {
            return None;
        }
        self.next_at = now + INTERVAL;
        let request = members.clock_sync_request(search.sender, rng);
        search.attempts += 1;
        self.search = (search.attempts < MAX_ATTEMPTS).then_some(search);
        request
    }
}
