//! The time for which a candidate asks the voters to hold their votes, and the time until which they do.

use super::exchange::{ADDRESS_EXPIRY_DELAY, MIN_ADDRESS_LIFETIME};
use super::voter::MIN_STARTUP_VOTING_DELAY;
use crate::model::Moment;
use std::time::Duration;

/// Minimum time for which the votes have to be held when the leader adds or renews an address.
const ADDRESS_HOLD: Duration = MIN_ADDRESS_LIFETIME.saturating_add(ADDRESS_EXPIRY_DELAY);

#[derive(Debug, Default)]
pub(super) struct Holds {
    /// Vote requests of the last lease period: the time at which each was sent, and the end of its hold time.
    requests: Vec<(Moment, Moment)>,
    /// See [`ElectionResult::held_until`](super::ElectionResult::held_until).
    pub(super) until: Moment,
    /// Send time of the latest requests that a quorum has granted, and the time that the responses took.
    last_quorum: Option<(Moment, Duration)>,
}

impl Holds {
    /// Returns the hold time for the next requests of a member whose address expires at the time `expires`. `usual` is
    /// the hold time without an address.
    ///
    /// An address outlasts a short lease. The leader asks for the longer time only when it has to renew the address,
    /// so that on average its successor waits less.
    pub(super) fn for_address(
        &self,
        usual: Duration,
        lease: Duration,
        expires: Moment,
        now: Moment,
    ) -> Duration {
        if now + lease * 5 / 8 <= expires {
            return usual;
        }
        // The hold time counts from the request, but the address is renewed only after the responses have arrived.
        let round_trip = self.last_quorum.map_or(lease / 8, |(_, round_trip)| round_trip);
        // A longer time than the voting delay would be unsafe, because a voter that restarts forgets the vote.
        usual.max(MIN_STARTUP_VOTING_DELAY.min(ADDRESS_HOLD + lease / 8 + round_trip * 2))
    }

    pub(super) fn record_request(&mut self, hold: Duration, lease: Duration, now: Moment) {
        // After `stop_time` has been lowered, a voter that restarts no longer waits for the old time.
        self.until = self.until.min(now + hold.max(MIN_STARTUP_VOTING_DELAY));
        self.requests.retain(|(sent, _)| now.since(*sent) <= lease);
        self.requests.extend((!hold.is_zero()).then_some((now, now + hold)));
    }

    /// Records the votes that have made this member the leader.
    pub(super) fn begin_term(&mut self, quorum_at: Option<Moment>, now: Moment) {
        self.until = now;
        self.record_quorum(quorum_at, now);
    }

    /// Records that a quorum has granted requests that were sent at or after `quorum_at`. Votes that arrive after the
    /// earlier ones have expired do not count, because another term may have begun in between.
    pub(super) fn record_quorum(&mut self, quorum_at: Option<Moment>, now: Moment) {
        let is_recorded = |at: &Moment| self.requests.first().is_some_and(|(sent, _)| sent <= at);
        let Some(at) = quorum_at.filter(is_recorded).filter(|_| now <= self.until) else { return };
        let granted = self.requests.iter().filter(|(sent, _)| *sent >= at).map(|(_, until)| *until);
        self.until = self.until.max(granted.min().unwrap_or(Moment::ZERO));
        if self.last_quorum.is_none_or(|(last, _)| at > last) {
            self.last_quorum = Some((at, now.since(at)));
        }
    }
}
