//! The clocks of a cluster, which date its user events, and the times at which this member joined.
//!
//! An agent that belongs to no cluster founds one: a clock with a random id, which starts at zero. Members advance the
//! clock with their monotonic clocks, and adopt a later time from each other. If two members without a common clock
//! meet, there are two cases:
//!
//! * Both have met others since their start. Then two clusters merge, and each member adds the other's clocks. The
//!   clocks stay in use side by side, because members learn of the merge at different times, and some are switched off.
//! * Otherwise only one host changes sides, which is the one with the weaker [`Standing`]. It gives up its clocks.
//!
//! A member stamps its events with its oldest clock, so all members soon use the same one.

#[cfg(test)]
mod tests;

use super::event_memory::Belonging;
use crate::model::{
    ClockReading, ClusterId, ClusterTime, ClusterView, MAX_CLUSTER_CLOCKS, Moment, Stamp, Standing,
};
use fastrand::Rng;
use std::cmp::Ordering;
use std::time::Duration;

/// Time after a join within which a member is expected to have met all parts of its cluster.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(600);
/// Maximum age of a clock: a thousand years. Only false information can advance a clock that far. The members then
/// replace the clock, so that it never stops at its maximum.
const MAX_AGE: ClusterTime = ClusterTime::from_micros(1000 * 365 * 86_400 * 1_000_000);
/// Minimum jump that shows that a clock was behind. Smaller jumps only correct the delay of the network.
const MIN_LAG: Duration = Duration::from_millis(100);
/// Maximum number of clocks that are remembered after they were given up.
const MAX_GIVEN_UP: usize = 8;

/// Source of the time at which this member joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JoinTime {
    /// This process has read the time from another member's clock at this moment. That clock was behind if the member
    /// had restarted while it was cut off.
    Measured(Moment),
    /// The time is the clock's start, comes from the snapshot, or is that of an earlier merge.
    Given,
}

#[derive(Clone, Copy, Debug)]
struct Clock {
    id: ClusterId,
    /// Time that the clock showed at `set_at`.
    set_to: ClusterTime,
    set_at: Moment,
    joined: ClusterTime,
    join_time: JoinTime,
}

impl Clock {
    fn new(reading: ClockReading, join_time: JoinTime, now: Moment) -> Clock {
        let ClockReading { cluster, time, joined } = reading;
        Clock { id: cluster, set_to: time, set_at: now, joined: joined.min(time), join_time }
    }

    fn time(&self, now: Moment) -> ClusterTime {
        self.set_to.plus(now.since(self.set_at))
    }

    fn reading(&self, now: Moment) -> ClockReading {
        ClockReading { cluster: self.id, time: self.time(now), joined: self.joined }
    }

    /// Adopts a later time. Returns the size of the jump.
    fn advance_to(&mut self, time: ClusterTime, now: Moment) -> Duration {
        let jump = time.since(self.time(now));
        if jump.is_zero() {
            return jump;
        }
        self.set_to = time;
        self.set_at = now.max(self.set_at);
        if self.is_join_provisional(now) {
            self.joined = self.joined.plus(jump);
        }
        jump
    }

    /// Returns whether the time of the join moves with a jump of the clock. A jump soon after the join shows that the
    /// clock was already behind then. A later one means that this host was suspended, and has to run the events that it
    /// has missed.
    fn is_join_provisional(&self, now: Moment) -> bool {
        matches!(self.join_time, JoinTime::Measured(at) if now < at + SETTLING_TIME)
    }
}

/// Position of a stamp in the life of this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dating {
    /// The member has never belonged to the cluster, as far as it remembers.
    OtherCluster,
    BeforeJoin,
    AfterJoin,
    /// The stamp is later than a join of this process, so no earlier process can have received the event.
    AfterJoinOfThisProcess,
}

/// Result of comparing the clocks with those of another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Meeting {
    pub had_common_clock: bool,
    /// Whether this member now stamps its events with a clock that it has just received.
    pub has_changed_cluster: bool,
}

/// Clocks of this member's cluster.
#[derive(Debug)]
pub struct ClusterClocks {
    /// Clocks that are reported to other members and stored in the snapshot. There is at least one.
    current: Vec<Clock>,
    /// Clocks that this process has given up. A restarted member may have done so for a group of new hosts, before it
    /// reached its own cluster. It then still has to run the events that it has missed there.
    given_up: Vec<Clock>,
    standing: Standing,
    /// Whether the snapshot lacks a change.
    has_changed: bool,
    rng: Rng,
}

impl ClusterClocks {
    /// Continues with the clocks from a snapshot, or founds a cluster. A stored clock resumes from its stored time.
    pub fn new(belonging: &Belonging, now: Moment, rng: Rng) -> ClusterClocks {
        let mut current = Vec::new();
        let standing = match belonging {
            Belonging::Alone => Standing::Alone,
            Belonging::Undated => Standing::Undated,
            Belonging::Dated(readings) => {
                let readings = readings.iter().take(MAX_CLUSTER_CLOCKS);
                current.extend(readings.map(|reading| Clock::new(*reading, JoinTime::Given, now)));
                Standing::Resumed
            }
        };
        let mut clocks = ClusterClocks { current, given_up: Vec::new(), standing, has_changed: false, rng };
        clocks.ensure_usable_clock(now);
        clocks
    }

    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// Makes this member one that is alone, because its host may have moved to another cluster. If it meets its former
    /// cluster instead, it takes the clocks back, with their times of the join.
    pub fn give_up_all(&mut self, now: Moment) {
        self.given_up.append(&mut self.current);
        self.standing = Standing::Alone;
        self.ensure_usable_clock(now);
    }

    /// Returns whether the result of [`ClusterClocks::belonging`] has changed since the last call, other than by the
    /// passing of time.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the state for the snapshot.
    pub fn belonging(&self, now: Moment) -> Belonging {
        match self.standing {
            // The clock is left out, so that copies of an installed but unused host do not share one.
            Standing::Alone => Belonging::Alone,
            Standing::Undated => Belonging::Undated,
            Standing::Resumed | Standing::Connected => Belonging::Dated(self.readings(now)),
        }
    }

    /// Returns the state for a sync.
    pub fn view(&mut self, now: Moment) -> ClusterView {
        self.ensure_usable_clock(now);
        ClusterView { standing: self.standing, clocks: self.readings(now) }
    }

    fn readings(&self, now: Moment) -> Vec<ClockReading> {
        self.current.iter().map(|clock| clock.reading(now)).collect()
    }

    /// Returns the stamp for the present moment. An undated member has none: the other members of its cluster would
    /// take its clock for that of another cluster.
    pub fn stamp(&mut self, now: Moment) -> Option<Stamp> {
        self.ensure_usable_clock(now);
        self.oldest(now).filter(|_| self.standing != Standing::Undated)
    }

    fn oldest(&self, now: Moment) -> Option<Stamp> {
        let clock = self.current.iter().max_by_key(|clock| (clock.time(now), clock.id))?;
        Some(Stamp { cluster: clock.id, time: clock.time(now) })
    }

    fn find(&self, id: ClusterId) -> Option<&Clock> {
        self.current.iter().chain(&self.given_up).find(|clock| clock.id == id)
    }

    /// Returns whether [`ClusterClocks::date`] is reliable for this stamp without a sync. It is not if the clock is
    /// unknown, or if the stamp shows that the time of the join was read from a clock that was behind.
    pub fn can_date(&self, stamp: Stamp, now: Moment) -> bool {
        self.find(stamp.cluster).is_some_and(|clock| {
            !clock.is_join_provisional(now) || stamp.time.since(clock.time(now)) < MIN_LAG
        })
    }

    pub fn date(&self, stamp: Stamp) -> Dating {
        match self.find(stamp.cluster) {
            None => Dating::OtherCluster,
            Some(clock) if stamp.time < clock.joined => Dating::BeforeJoin,
            Some(Clock { join_time: JoinTime::Given, .. }) => Dating::AfterJoin,
            Some(Clock { join_time: JoinTime::Measured(_), .. }) => Dating::AfterJoinOfThisProcess,
        }
    }

    /// Advances a clock to a time that another member has read from it.
    pub fn witness(&mut self, stamp: Stamp, now: Moment) {
        let mut clocks = self.current.iter_mut().chain(&mut self.given_up);
        if let Some(clock) = clocks.find(|clock| clock.id == stamp.cluster && stamp.time <= MAX_AGE) {
            self.has_changed |= clock.advance_to(stamp.time, now) >= MIN_LAG;
        }
    }

    /// Records a sync with a member that has no clocks.
    pub fn meet_undated_member(&mut self) {
        if self.standing == Standing::Alone {
            self.standing = Standing::Undated;
            self.has_changed = true;
        }
    }

    /// Compares the clocks with those of another member. `known_for` is the time for which the membership table has
    /// listed that member as active.
    pub fn meet(&mut self, theirs: &ClusterView, known_for: Duration, now: Moment) -> Meeting {
        self.ensure_usable_clock(now);
        let readings: Vec<ClockReading> =
            theirs.clocks.iter().filter(|reading| reading.time <= MAX_AGE).copied().collect();
        let Some(their_age) = readings.iter().map(|reading| reading.time).max() else {
            return Meeting::default();
        };
        for reading in &readings {
            self.witness(Stamp { cluster: reading.cluster, time: reading.time }, now);
        }
        let before = self.current.clone();
        let together_for = readings.iter().filter_map(|reading| self.time_together(reading)).max();
        let strength = match together_for {
            Some(_) => Ordering::Equal,
            None => self.compare_ties(theirs.standing, their_age, now),
        };
        if strength == Ordering::Less {
            self.given_up.append(&mut self.current);
        }
        if strength != Ordering::Greater {
            for reading in readings {
                self.add_clock(reading, known_for, together_for.unwrap_or_default(), now);
            }
        }
        self.enforce_limits(now);
        let is_new = |id: ClusterId| before.iter().all(|clock| clock.id != id);
        self.has_changed |= self.standing < Standing::Resumed || self.current.iter().any(|c| is_new(c.id));
        self.standing = Standing::Connected;
        Meeting {
            had_common_clock: together_for.is_some(),
            has_changed_cluster: self.oldest(now).is_some_and(|oldest| is_new(oldest.cluster)),
        }
    }

    /// Returns for how long this member and another one have both had this clock, or `None` if this member lacks it.
    fn time_together(&self, theirs: &ClockReading) -> Option<Duration> {
        let mine = self.current.iter().find(|clock| clock.id == theirs.cluster)?;
        Some(theirs.time.since(mine.joined.max(theirs.joined)))
    }

    /// Returns whether this member's tie to its cluster is weaker or stronger than that of a member of another cluster.
    /// `Equal` means that the clusters merge.
    fn compare_ties(&self, theirs: Standing, their_age: ClusterTime, now: Moment) -> Ordering {
        if self.standing == Standing::Connected && theirs == Standing::Connected {
            return Ordering::Equal;
        }
        let age = self.oldest(now).map(|oldest| oldest.time).unwrap_or_default();
        self.standing.cmp(&theirs).then(age.cmp(&their_age))
    }

    /// Adds a clock of another member, unless this member has it.
    ///
    /// The news of a merge takes seconds to reach all members, and longer if they are switched off. So this member has
    /// not joined just now, but when it was first in one cluster with the other member, and that member had the clock.
    fn add_clock(&mut self, theirs: ClockReading, known_for: Duration, together_for: Duration, now: Moment) {
        if self.current.iter().any(|clock| clock.id == theirs.cluster) {
            return;
        }
        if let Some(at) = self.given_up.iter().position(|clock| clock.id == theirs.cluster) {
            return self.current.push(self.given_up.remove(at));
        }
        let first_seen = theirs.time.minus(known_for);
        let joined = first_seen.min(theirs.time.minus(together_for)).max(theirs.joined);
        let join_time = if joined == first_seen { JoinTime::Measured(now) } else { JoinTime::Given };
        self.current.push(Clock::new(ClockReading { joined, ..theirs }, join_time, now));
    }

    /// Gives up the youngest clocks if there are too many. All members thus keep the same ones.
    fn enforce_limits(&mut self, now: Moment) {
        while self.current.len() > MAX_CLUSTER_CLOCKS {
            let clocks = self.current.iter().enumerate();
            let youngest = clocks.min_by_key(|(_, clock)| (clock.time(now), clock.id));
            let at = youngest.map_or(0, |(at, _)| at);
            self.given_up.push(self.current.remove(at));
        }
        self.given_up.drain(..self.given_up.len().saturating_sub(MAX_GIVEN_UP));
    }

    /// Gives up the clocks that have reached [`MAX_AGE`], and founds a cluster if no clock is left.
    fn ensure_usable_clock(&mut self, now: Moment) {
        let count = self.current.len();
        self.given_up.extend(self.current.extract_if(.., |clock| clock.time(now) > MAX_AGE));
        if count > 0 && self.current.len() == count {
            return;
        }
        if self.current.is_empty() {
            let cluster = ClusterId::random(&mut self.rng);
            let start = ClockReading { cluster, time: ClusterTime::ZERO, joined: ClusterTime::ZERO };
            self.current.push(Clock::new(start, JoinTime::Given, now));
        }
        self.has_changed = true;
        self.enforce_limits(now);
    }
}
