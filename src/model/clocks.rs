//! Incarnations and Lamport times, and the ceilings that limit them.
//!
//! Any process that can send valid messages can claim any incarnation or Lamport time. Without a limit, a single
//! message could raise a counter to its maximum. Limiting the size of each jump would not help: an attacker can make
//! many small jumps, and a member that returns after a long absence needs a large one. Instead there is a ceiling that
//! rises with the wall clock. It is the same on all members, and far above the values that occur without an attack.
//! Because it rises, a counter at the ceiling can be increased again a second later. The members' wall clocks may
//! differ by up to an hour.

use super::moment::Moment;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// Incarnation number of a member, which orders the messages about its state. Only the member itself increases it, to
/// refute a suspicion or to announce a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub u32);

impl Incarnation {
    /// First incarnation of a process.
    pub const FIRST: Incarnation = Incarnation(1);
    /// Maximum incarnation. It is far above the ceiling (see [`Ceilings`]).
    pub const LAST: Incarnation = Incarnation(u32::MAX);

    /// Returns the next incarnation. Saturates at [`Incarnation::LAST`].
    pub fn next(self) -> Incarnation {
        Incarnation(self.0.saturating_add(1))
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Lamport time of a message. It is later than the times of all messages that the sender had received before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LamportTime(pub u64);

impl LamportTime {
    pub const ZERO: LamportTime = LamportTime(0);

    /// Returns the next time. Saturates at the maximum.
    pub fn next(self) -> LamportTime {
        LamportTime(self.0.saturating_add(1))
    }

    /// Returns the previous time. Saturates at zero.
    pub fn previous(self) -> LamportTime {
        LamportTime(self.0.saturating_sub(1))
    }
}

impl fmt::Display for LamportTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Unix time at which the ceilings on incarnations and Lamport times start to rise: the start of 2026. An earlier wall
/// clock, for example on a host that has not synchronized its clock yet, is treated as this date.
const CEILING_EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// Ceiling of incarnations at [`CEILING_EPOCH`]. It rises by one per second.
const INCARNATION_BASE: u64 = 1 << 31;
/// Number of incarnations that are reserved for refutations. Suspect and dead messages can raise an incarnation only up
/// to this margin below the ceiling, so the accused member can always refute with a higher one. The ceiling rises by
/// one per second, so the margin covers wall clocks that differ by an hour.
const ACCUSATION_MARGIN: u64 = 3600;
/// Ceiling of Lamport times at [`CEILING_EPOCH`]: three quarters of the maximum. It rises by one per nanosecond.
const LAMPORT_TIME_BASE: u64 = 3 << 62;

/// Upper limits for the incarnations and Lamport times in received messages. The limits rise with the wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ceilings {
    /// Time between [`CEILING_EPOCH`] and [`Moment::ZERO`].
    start: Duration,
}

impl Ceilings {
    /// Creates the ceilings. `unix_time` is the wall-clock time at [`Moment::ZERO`].
    pub fn new(unix_time: Duration) -> Ceilings {
        Ceilings { start: unix_time.saturating_sub(CEILING_EPOCH) }
    }

    fn time_since_epoch(self, now: Moment) -> Duration {
        self.start.saturating_add(now.since_start())
    }

    /// Returns the current Unix time. If the system clock was earlier than [`CEILING_EPOCH`] when the agent started,
    /// the agent is assumed to have started at that date.
    pub fn unix_time(self, now: Moment) -> Duration {
        CEILING_EPOCH.saturating_add(self.time_since_epoch(now))
    }

    /// Returns the maximum incarnation that a member may announce for itself.
    pub fn max_incarnation(self, now: Moment) -> Incarnation {
        let ceiling = INCARNATION_BASE.saturating_add(self.time_since_epoch(now).as_secs());
        Incarnation(u32::try_from(ceiling).unwrap_or(u32::MAX))
    }

    /// Returns the maximum incarnation to which suspect and dead messages can raise a member's stored incarnation.
    pub fn max_accused_incarnation(self, now: Moment) -> Incarnation {
        Incarnation(self.max_incarnation(now).0 - ACCUSATION_MARGIN as u32)
    }

    /// Returns the highest Lamport time that is accepted in a message. The limit rises with the wall clock.
    ///
    /// If a message has exactly this time, the receiver's Lamport clock moves just above the limit. That does not block
    /// the receiver's own messages, because the limit rises every nanosecond. Only members with a slower wall clock
    /// reject them for a while.
    pub fn max_lamport_time(self, now: Moment) -> LamportTime {
        let risen = u64::try_from(self.time_since_epoch(now).as_nanos()).unwrap_or(u64::MAX);
        LamportTime(LAMPORT_TIME_BASE.saturating_add(risen))
    }
}

/// A Lamport clock. It starts at 1, as in Serf, and never decreases or wraps.
#[derive(Clone, Copy, Debug)]
pub struct LamportClock {
    time: LamportTime,
    ceilings: Ceilings,
}

impl LamportClock {
    /// Creates a clock that rejects times above the ceilings.
    pub fn new(ceilings: Ceilings) -> LamportClock {
        LamportClock { time: LamportTime(1), ceilings }
    }

    /// Returns the Lamport time for the next message of this member.
    pub fn time(&self) -> LamportTime {
        self.time
    }

    pub fn increment(&mut self) {
        self.time = self.time.next();
    }

    /// Advances the clock past `seen`, the Lamport time of a received message.
    ///
    /// Returns `false` and does not change the clock if `seen` is above the ceiling. The message has to be rejected in
    /// that case.
    #[must_use]
    pub fn witness(&mut self, seen: LamportTime, now: Moment) -> bool {
        if !self.is_within_ceiling(seen, now) {
            return false;
        }
        self.time = self.time.max(seen.next());
        true
    }

    /// Returns whether `seen`, a received Lamport time, is at or below the highest time that is currently accepted.
    pub fn is_within_ceiling(&self, seen: LamportTime, now: Moment) -> bool {
        seen <= self.ceilings.max_lamport_time(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment::ZERO;

    #[test]
    fn ceilings_rise_with_the_wall_clock_and_are_equal_on_all_members() {
        let early = Ceilings::new(CEILING_EPOCH + Duration::from_secs(100));
        let late = Ceilings::new(CEILING_EPOCH + Duration::from_secs(160));
        let minute = Moment::ZERO + Duration::from_secs(60);
        assert_eq!(early.max_incarnation(minute), late.max_incarnation(Moment::ZERO));
        assert_eq!(early.max_incarnation(Moment::ZERO), Incarnation((1 << 31) + 100));
        assert_eq!(early.max_accused_incarnation(Moment::ZERO), Incarnation((1 << 31) + 100 - 3600));
        assert_eq!(early.max_lamport_time(minute), late.max_lamport_time(Moment::ZERO));
        assert!(early.max_lamport_time(minute) > early.max_lamport_time(Moment::ZERO));
        assert_eq!(
            Ceilings::new(Duration::ZERO),
            Ceilings::new(CEILING_EPOCH),
            "a clock that stands at 1970"
        );
    }

    #[test]
    fn ceilings_saturate_at_the_end_of_time() {
        let end = Ceilings::new(Duration::MAX);
        assert_eq!(end.max_incarnation(Moment::NEVER), Incarnation::LAST);
        assert_eq!(end.max_lamport_time(Moment::NEVER), LamportTime(u64::MAX));
    }

    #[test]
    fn maximum_values_do_not_wrap() {
        assert_eq!(Incarnation::FIRST.next(), Incarnation(2));
        assert_eq!(Incarnation::LAST.next(), Incarnation::LAST);
    }

    #[test]
    fn witness_advances_the_clock_beyond_the_received_time() {
        let mut c = LamportClock::new(Ceilings::default());
        c.increment();
        assert_eq!(c.time(), LamportTime(2));
        assert!(c.witness(LamportTime(41), NOW));
        assert_eq!(c.time(), LamportTime(42));
        assert!(c.witness(LamportTime(41), NOW));
        assert_eq!(c.time(), LamportTime(42));
        assert!(c.witness(LamportTime(42), NOW));
        assert_eq!(c.time(), LamportTime(43));
    }

    #[test]
    fn no_message_can_raise_a_clock_to_its_maximum() {
        let mut c = LamportClock::new(Ceilings::default());
        let ceiling = Ceilings::default().max_lamport_time(NOW);
        assert!(!c.witness(LamportTime(u64::MAX), NOW) && !c.witness(ceiling.next(), NOW));
        assert_eq!(c.time(), LamportTime(1));
        assert!(c.witness(ceiling, NOW));
        // The clock is now above the ceiling, but the ceiling has caught up by the time the next message arrives.
        assert!(
            !c.is_within_ceiling(c.time(), NOW)
                && c.is_within_ceiling(c.time(), NOW + Duration::from_nanos(1))
        );
        // A second later, the clock can advance by a billion.
        let later = NOW + Duration::from_secs(1);
        let ticked = LamportTime(c.time().0 + 999_999_999);
        assert!(!c.witness(ticked, NOW) && c.witness(ticked, later));
    }
}
