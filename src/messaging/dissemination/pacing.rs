//! Schedules and rate limits of tree broadcast and repair.

use super::store::ReceivedVia;
use crate::model::Moment;
use crate::wire::message::BroadcastId;
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Rate limit for tree broadcasts that this agent starts. Messages delayed by the limit are sent together.
const TREE_BROADCAST_LIMIT: BurstLimit = BurstLimit { spacing: Duration::from_millis(50), burst: 4 };
/// Cluster-wide budget for membership messages sent by tree broadcast, in deliveries per second. Each message is
/// delivered to every member, so a cluster of 100 may send 50 messages per second. Above that rate, for example when
/// hundreds of members join at once, the messages are gossiped in large batches instead.
const MAX_MEMBERSHIP_PER_SECOND: usize = 5000;
/// Number of membership messages per second that may always use tree broadcast, however large the cluster is.
const MIN_MEMBERSHIP_PER_SECOND: usize = 10;
/// Time for which the load still counts as heavy after the message rate was last above its limit. Overloaded members
/// send fewer messages, so a falling rate does not prove that the overload is over. The delay keeps tree broadcast and
/// repair from resuming too early.
const HEAVY_LOAD_AFTERMATH: Duration = Duration::from_secs(5);
/// Delay between receiving a broadcast and announcing its id to the neighbours on the repair ring, in milliseconds.
const REPAIR_DELAY_MS: std::ops::Range<u64> = 15..25;
/// Maximum time by which an announcement (IHAVE) may be sent ahead of schedule. If the thread is already awake, sending
/// early avoids a separate wake-up, which costs more than the message itself.
const REPAIR_LEEWAY: Duration = Duration::from_millis(9);
/// Rate limit for announcing broadcast ids (IHAVE) to the neighbours on the repair ring.
const ANNOUNCEMENT_LIMIT: BurstLimit = BurstLimit { spacing: Duration::from_millis(150), burst: 8 };
/// Minimum time between two announcements of broadcast ids while the rate of membership messages is high.
const BUSY_REPAIR_SPACING: Duration = Duration::from_secs(1);
/// Maximum number of bytes per second that are resent on request.
const MAX_RESEND_BYTES: usize = 512 * 1024;

/// Tracks the rate of membership messages, to detect when it is too high for tree broadcast.
#[derive(Debug, Default)]
pub(super) struct MembershipLoad {
    /// Start of the current one-second window. `count` is the number of messages in this window.
    since: Moment,
    count: usize,
    heavy_until: Moment,
}

impl MembershipLoad {
    /// Counts a membership message. `members` is the cluster size, which determines the allowed rate.
    pub(super) fn record_message(&mut self, members: usize, now: Moment) {
        if now.since(self.since) >= Duration::from_secs(1) {
            self.since = now;
            self.count = 0;
        }
        self.count += 1;
        if self.count > (MAX_MEMBERSHIP_PER_SECOND / members.max(1)).max(MIN_MEMBERSHIP_PER_SECOND) {
            self.heavy_until = now + HEAVY_LOAD_AFTERMATH;
        }
    }

    /// Returns whether there are too many membership messages for tree broadcast. Gossip carries them in that case.
    pub(super) fn is_heavy(&self, now: Moment) -> bool {
        now < self.heavy_until
    }
}

/// Rate limit that permits `burst` actions at once after a pause, and then one action per `spacing`.
#[derive(Debug)]
struct BurstLimit {
    spacing: Duration,
    burst: u32,
}

impl BurstLimit {
    /// Records an action at `now`, and returns the earliest time at which the rate limit allows the next one. Pass the
    /// result of the previous call as `free_at`.
    fn next_allowed_at(&self, free_at: Moment, now: Moment) -> Moment {
        let earliest = now.since_start().saturating_sub(self.spacing * (self.burst - 1));
        free_at.max(Moment::from_start(earliest)) + self.spacing
    }
}

/// Batch of broadcasts that this agent has yet to send down the broadcast tree.
#[derive(Debug, Default)]
pub(super) struct PendingTreeBroadcasts {
    ids: Vec<BroadcastId>,
    at: Option<Moment>,
    /// Earliest time at which the rate limit permits the next tree broadcast.
    free_at: Moment,
}

impl PendingTreeBroadcasts {
    pub(super) fn add(&mut self, id: BroadcastId, now: Moment) {
        self.ids.push(id);
        self.at.get_or_insert(now.max(self.free_at));
    }

    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    pub(super) fn next_deadline(&self) -> Moment {
        self.at.unwrap_or(Moment::NEVER)
    }

    /// Removes and returns the waiting broadcasts if the next tree broadcast is due.
    pub(super) fn take_if_due(&mut self, now: Moment) -> Option<Vec<BroadcastId>> {
        self.at.take_if(|at| *at <= now)?;
        self.free_at = TREE_BROADCAST_LIMIT.next_allowed_at(self.free_at, now);
        Some(std::mem::take(&mut self.ids))
    }
}

/// Pending announcements, retries and requests for the repair of lost broadcasts.
#[derive(Debug, Default)]
pub(super) struct RepairSchedule {
    pub(super) unannounced: Vec<BroadcastId>,
    announce_at: Option<Moment>,
    last: Moment,
    /// Earliest time at which the rate limit permits the next announcement.
    free_at: Moment,
    /// Scheduled retries: when each is due, which broadcast to resend, and to which side of the repair ring (0 or 1).
    pub(super) retries: BTreeSet<(Moment, BroadcastId, usize)>,
    pub(super) requested: BTreeMap<BroadcastId, Moment>,
    /// Start of the current second, and the number of bytes resent since then.
    pub(super) resent_bytes: (Moment, usize),
    /// Time of the last comparison of broadcast ids after a digest mismatch.
    pub(super) last_compared: Option<Moment>,
}

impl RepairSchedule {
    /// Schedules the announcement of a broadcast's id to the neighbours. If `can_wait` is set, the announcement is
    /// delayed so that it can be combined with later ones.
    pub(super) fn schedule_announcement(
        &mut self,
        id: BroadcastId,
        received_via: ReceivedVia,
        can_wait: bool,
        now: Moment,
        rng: &mut Rng,
    ) {
        self.unannounced.push(id);
        let soon = now + Duration::from_millis(rng.u64(REPAIR_DELAY_MS));
        let at = match received_via {
            _ if can_wait => soon.max(self.last + BUSY_REPAIR_SPACING),
            ReceivedVia::Repair => now,
            ReceivedVia::Tree | ReceivedVia::OffTree => soon.max(self.free_at),
        };
        self.announce_at = Some(self.announce_at.map_or(at, |scheduled| scheduled.min(at)));
    }

    /// Removes and returns up to `limit` ids if an announcement is due, and counts the announcement against the rate
    /// limit. Any remaining ids are due at once.
    pub(super) fn take_due_announcements(&mut self, limit: usize, now: Moment) -> Option<Vec<BroadcastId>> {
        self.announce_at.take_if(|at| *at <= now + REPAIR_LEEWAY)?;
        let remaining = self.unannounced.split_off(self.unannounced.len().min(limit));
        self.announce_at = (!remaining.is_empty()).then_some(now);
        self.free_at = ANNOUNCEMENT_LIMIT.next_allowed_at(self.free_at, now);
        self.last = now;
        Some(std::mem::replace(&mut self.unannounced, remaining))
    }

    pub(super) fn next_deadline(&self) -> Moment {
        let retry = self.retries.first().map_or(Moment::NEVER, |(at, ..)| *at);
        self.announce_at.unwrap_or(Moment::NEVER).min(retry)
    }

    /// Counts bytes that are about to be resent on request. Returns whether the rate limit permits them.
    pub(super) fn reserve_resend_bytes(&mut self, bytes: usize, now: Moment) -> bool {
        if now.since(self.resent_bytes.0) >= Duration::from_secs(1) {
            self.resent_bytes = (now, 0);
        }
        self.resent_bytes.1 += bytes;
        self.resent_bytes.1 <= MAX_RESEND_BYTES
    }
}
