//! The time for which a candidate asks the voters to hold their votes, and the time until which they do.
//!
//! # Why two members never act at the same time
//!
//! 1. **A vote is held for the requested time**, which is called the *hold*. The candidate counts it from the sending
//!    of the request. The voter counts it from the later arrival, and adds a margin for the drift of the clocks. So no
//!    other member gets a majority before [`Holds::until`].
//! 2. **A restart frees no vote early.** A voter that has restarted grants no vote for [`MIN_STARTUP_VOTING_DELAY`], or
//!    for the hold of the next candidate if that is longer. All releases with votes do that. A hold is therefore safe
//!    if it is not longer than this minimum, or if all candidates have it. The lease plus `stop_time` is the same on
//!    all candidates whenever it is longer, as the manual demands. Whatever this module adds to that sum ends at the
//!    minimum, so it is safe beside members that add less or nothing, such as those of release 1.2.0.
//! 3. **Everything ends by [`Holds::until`], even without the agent.** The lifetime of an address ends
//!    [`ADDRESS_EXPIRY_DELAY`] earlier (`tasks/floating/addresses.rs`), and `start` receives the time as `SERF_LEASE_MS`. This
//!    covers an agent that is killed or frozen. For IPv6, the kernel alone can be later, so a second process helps it
//!    (`daemon/floating/sweeper.rs`). In a pair, which promises no single leader, the address can stay a second longer,
//!    because the other host waits while the address answers its ARP requests.
//! 4. **A running leader stops in time.** With a `stop` script, its term ends with the lease, which is `stop_time`
//!    before the end of the hold. With only an address to remove, it ends [`ADDRESS_EXPIRY_DELAY`] before the end of
//!    the hold, or with the lease if that is later.
//! 5. **A term has no gaps.** Votes extend a term only if they arrive before its end. Up to then, no other term can
//!    have begun.
//!
//! # Which pauses of the other voters an address outlasts
//!
//! The address can stay until [`ADDRESS_EXPIRY_DELAY`] before the end of the hold. A pause can begin when the votes are
//! one [`renewal_interval`] old, and after a loss of packets the next request follows within a sixteenth of the lease.
//! With the default hold of 2.9 s, that leaves 1.5 s. A takeover needs the hold and its margin, less the age of the
//! votes. So frequent renewals buy the same calm at half the price of a longer hold.

use super::exchange::{ADDRESS_EXPIRY_DELAY, Candidacy, MIN_ADDRESS_LIFETIME, VotingRules};
use super::voter::MIN_STARTUP_VOTING_DELAY;
use crate::model::Moment;
use std::time::Duration;

/// Minimum time for which the votes have to be held when the leader adds or renews an address.
const ADDRESS_HOLD: Duration = MIN_ADDRESS_LIFETIME.saturating_add(ADDRESS_EXPIRY_DELAY);

/// Preferred interval at which a leader with an address renews its votes.
const ADDRESS_VOTE_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the time for which a candidate asks the voters to hold their votes, according to the settings of the
/// election.
pub(super) fn configured_hold_time(rules: &VotingRules, lease: Duration) -> Duration {
    (lease + rules.stop_time).max(MIN_STARTUP_VOTING_DELAY.min(lease + rules.spare_time))
}

/// Returns the interval at which a leader renews its votes.
pub(super) fn renewal_interval(candidacy: &Candidacy, lease: Duration) -> Duration {
    if candidacy.address_expires.is_some() { address_vote_interval(lease) } else { lease / 4 }
}

fn address_vote_interval(lease: Duration) -> Duration {
    ADDRESS_VOTE_INTERVAL.clamp(lease / 8, lease / 4)
}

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
    pub(super) fn hold_time_for_address(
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
        let time_to_renew = address_vote_interval(lease) / 2 + round_trip * 2;
        // A longer time than the voting delay would be unsafe, because a voter that restarts forgets the vote.
        usual.max(MIN_STARTUP_VOTING_DELAY.min(ADDRESS_HOLD + time_to_renew))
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
