//! Computes how long a candidate asks the voters to hold their votes, and tracks when the granted votes expire.
//!
//! # Why two members never act at the same time
//!
//! 1. **A vote is held for the requested time**, which is called the *hold*. The candidate measures the hold from when
//!    it sends the request. The voter measures it from when the request arrives, which is later, and adds a margin for
//!    clock drift. So no other member gets a majority before [`Holds::until`].
//! 2. **A restart does not free a vote early.** A voter that has restarted grants no vote for
//!    [`MIN_STARTUP_VOTING_DELAY`], or for the hold of the next candidate if that is longer. A hold is therefore safe
//!    if it does not exceed this minimum delay, or if all candidates use the same hold. If the lease plus `stop_time`
//!    exceeds the minimum, the manual requires the sum to be the same on all candidates. This module never extends a
//!    hold beyond the minimum, so an extension is safe even if other members extend less or not at all.
//! 3. **Everything expires by [`Holds::until`], even if the agent is killed or frozen.** The lifetime of an address
//!    ends [`ADDRESS_EXPIRY_DELAY`] earlier (`tasks/floating/addresses.rs`), and the `start` script receives the time
//!    as `SERF_LEASE_MS`. The kernel can remove an IPv6 address too late, so a helper process removes it as well
//!    (`daemon/floating/sweeper.rs`). In a pair, which does not guarantee a single leader, the address can stay a
//!    second longer, because the other host waits as long as the address answers its ARP requests.
//! 4. **A running leader stops in time.** If the leader has a `stop` script, its term ends with the lease, which is
//!    `stop_time` before the end of the hold. If it only has an address to remove, its term ends
//!    [`ADDRESS_EXPIRY_DELAY`] before the end of the hold, or with the lease if that is later.
//! 5. **A term has no gaps.** Votes extend a term only if they arrive before the term ends. Until then, no other term
//!    can have begun.
//!
//! # How long the other voters can pause before the leader loses its address
//!
//! The leader can keep the address until [`ADDRESS_EXPIRY_DELAY`] before the end of the hold. In the worst case, the
//! pause begins when the votes are already one [`renewal_interval`] old. After packet loss, up to a sixteenth of the
//! lease also passes before the next request. With the default hold of 2.9 s, the address therefore survives a pause of
//! 1.5 s.
//!
//! A failover takes the hold plus its drift margin, minus the age of the votes. Renewing more often and holding longer
//! both let the address survive longer pauses, but renewing more often adds only half as much to the average failover
//! time.

use super::exchange::{ADDRESS_EXPIRY_DELAY, Candidacy, MIN_ADDRESS_LIFETIME, VotingRules};
use super::voter::MIN_STARTUP_VOTING_DELAY;
use crate::model::Moment;
use std::time::Duration;

/// Minimum time for which the leader's votes must remain valid when it adds or renews a floating address. Linux can
/// keep even an address with the shortest lifetime for this long.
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
    /// Vote requests sent within the last lease period. Each entry has the send time, and the time at which the
    /// requested votes expire.
    requests: Vec<(Moment, Moment)>,
    /// See [`ElectionResult::held_until`](super::ElectionResult::held_until).
    pub(super) until: Moment,
    /// Send time of the latest requests that a quorum has granted, and the time that the responses took.
    last_quorum: Option<(Moment, Duration)>,
}

impl Holds {
    /// Returns how long voters are asked to hold their votes in an election with a floating address. `expires` is the
    /// time at which the address expires, and `usual` is the normal hold time.
    ///
    /// The address must expire before the votes do, and Linux does not accept very short address lifetimes. With a
    /// short lease, the normal hold time is therefore too short for renewing the address. A longer hold time slows down
    /// failover, so it is requested only when the address is about to expire.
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
        // Add time for the responses to arrive. The hold time starts when the request is sent, but the address can be
        // renewed only after the votes are in.
        let round_trip = self.last_quorum.map_or(lease / 8, |(_, round_trip)| round_trip);
        let time_to_renew = address_vote_interval(lease) / 2 + round_trip * 2;
        // Never extend the hold time beyond `MIN_STARTUP_VOTING_DELAY`. A restarted voter has forgotten its vote, and
        // may vote for another candidate after that delay.
        usual.max(MIN_STARTUP_VOTING_DELAY.min(ADDRESS_HOLD + time_to_renew))
    }

    pub(super) fn record_request(&mut self, hold: Duration, lease: Duration, now: Moment) {
        // The operator may have lowered `stop_time`, which shortens the hold time. Earlier votes were granted for
        // longer, but cannot be trusted for that long: a voter that restarts forgets its vote, and votes again after
        // only the new hold time.
        self.until = self.until.min(now + hold.max(MIN_STARTUP_VOTING_DELAY));
        self.requests.retain(|(sent, _)| now.since(*sent) <= lease);
        self.requests.extend((!hold.is_zero()).then_some((now, now + hold)));
    }

    /// Records the votes that have made this member the leader.
    pub(super) fn begin_term(&mut self, quorum_at: Option<Moment>, now: Moment) {
        self.until = now;
        self.record_quorum(quorum_at, now);
    }

    /// Records that a quorum has renewed its votes for this leader, which extends the time until they expire.
    /// `quorum_at` is the time at which the oldest of these votes was requested. Does nothing if the previous votes
    /// have already expired, because another member may have led in the meantime.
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
