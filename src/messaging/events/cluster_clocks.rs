//! The clocks of a cluster, which date its user events, and the times at which this member joined.
//!
//! An agent that belongs to no cluster founds one: a clock with a random id, which starts at zero. Members advance the
//! clock with their monotonic clocks, and adopt a later time from each other.
//!
//! **Only a running clock dates events.** A restarted member does not know for how long it was stopped, so the time from
//! its snapshot is only a lower bound. Usually another member corrects it within milliseconds. If the member has to
//! date an event or a join before that, it founds a further clock for its cluster.
//!
//! **Members with a common clock belong to one cluster**, and exchange their other clocks. For each of them, a member
//! works out since when it has been in one cluster with that clock.
//!
//! **Members without a common clock** merge their clusters if both have met others since their start. Otherwise only one
//! host changes sides, which is the one with the weaker [`Standing`]. It gives up its clocks.
//!
//! A member stamps its events with its oldest running clock, so all members soon use the same one. The other clocks
//! are still needed for the events that they have dated, so they travel with these events.
//!
//! The simulation `event_law::members_run` fails without the further clocks, without borrowed ones (seed 29), and
//! without those that were given up (seed 31).

mod clock;
mod relation;
#[cfg(test)]
mod tests;

use super::event_memory::Belonging;
use crate::model::compact::{self, CollectSet};
use crate::model::{
    Accuracy, ClockReading, ClusterId, ClusterTime, ClusterView, MAX_CLUSTER_CLOCKS, MAX_MAIN_CLOCKS, Moment,
    Stamp, Standing,
};
use clock::{Clock, Joiner};
use fastrand::Rng;
use relation::{Relation, find_fellowship};
use std::cmp::Ordering;
use std::time::Duration;

/// Maximum age of a clock: a thousand years. Only false information can advance a clock that far. The members then
/// replace the clock, so that it never stops at its maximum.
pub const MAX_AGE: ClusterTime = ClusterTime::from_micros(1000 * 365 * 86_400 * 1_000_000);
/// Minimum jump of a clock that the snapshot has to record. Smaller jumps only correct the delay of the network.
const MIN_RECORDED_JUMP: Duration = Duration::from_millis(100);
/// Time by which the delay of syncs can leave a running clock behind, even on a slow network.
const MAX_LAG: Duration = Duration::from_secs(1);
/// Maximum number of clocks that are remembered after they were given up.
const MAX_GIVEN_UP: usize = 8;

/// Position of a stamp in the life of this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dating {
    /// The member has never belonged to the cluster, as far as it remembers.
    OtherCluster,
    /// The stamp precedes the join by this time.
    BeforeJoin(Duration),
    AfterJoin,
    /// The stamp is later than a join of this process, so no earlier process can have received the event.
    AfterJoinOfThisProcess,
}

/// Result of comparing the clocks with those of another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Meeting {
    pub had_common_clock: bool,
    pub has_new_clock: bool,
    /// Whether this member has received a clock that is older than all of its own.
    pub has_changed_cluster: bool,
    /// Time by which a common clock was behind. After a restart, the cluster has run that long without this member.
    pub lag: Duration,
}

/// Clocks of this member's cluster.
#[derive(Debug)]
pub struct ClusterClocks {
    /// Clocks of the cluster, beginning with the main ones. There is at least one.
    current: Vec<Clock>,
    /// Clocks that this process has given up. A restarted member may have done so for a group of new hosts, before it
    /// reached its own cluster. It then still has to run the events that it has missed there.
    given_up: Vec<Clock>,
    standing: Standing,
    /// Whether the snapshot lacks a change.
    has_changed: bool,
    started_at: Moment,
    rng: Rng,
}

impl ClusterClocks {
    /// Continues with the clocks from a snapshot, or founds a cluster.
    pub fn new(belonging: &Belonging, now: Moment, rng: Rng) -> ClusterClocks {
        let mut current = Vec::new();
        let standing = match belonging {
            Belonging::Alone => Standing::Alone,
            Belonging::Undated => Standing::Undated,
            Belonging::Dated(readings) => {
                current
                    .extend(readings.iter().take(MAX_MAIN_CLOCKS).map(|stored| Clock::resume(*stored, now)));
                Standing::Resumed
            }
        };
        let mut clocks = ClusterClocks {
            current,
            given_up: Vec::new(),
            standing,
            has_changed: false,
            started_at: now,
            rng,
        };
        clocks.ensure_usable_clock(now);
        clocks
    }

    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// Makes this member one that is alone, because its host may have moved to another cluster. If it meets its former
    /// cluster instead, it takes the clocks back, with their times of the join.
    pub fn give_up_all(&mut self, now: Moment) {
        self.give_up_current();
        self.standing = Standing::Alone;
        self.ensure_usable_clock(now);
    }

    /// Gives up all clocks of the cluster. The main ones go last, so that they are remembered longest.
    fn give_up_current(&mut self) {
        self.given_up.extend(self.current.drain(..).rev());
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
            Standing::Resumed | Standing::Connected => Belonging::Dated(self.main_readings(now)),
        }
    }

    /// Returns the state for a sync. `stamps` are those of the stored events.
    pub fn view(&mut self, stamps: impl Iterator<Item = Stamp>, now: Moment) -> ClusterView {
        self.ensure_usable_clock(now);
        let mut clocks = self.main_readings(now);
        let others = &self.current[clocks.len()..];
        if !others.is_empty() {
            let in_use = stamps.map(|stamp| stamp.cluster.number()).collect_set();
            let needed = others.iter().filter(|clock| in_use.contains(&clock.id().number()));
            clocks.extend(needed.map(|clock| clock.reading(now)));
        }
        ClusterView { standing: self.standing, clocks }
    }

    fn main_readings(&self, now: Moment) -> Vec<ClockReading> {
        self.current.iter().take(MAX_MAIN_CLOCKS).map(|clock| clock.reading(now)).collect()
    }

    /// Returns the stamp for an event that is sent now.
    pub fn stamp_event(&mut self, now: Moment) -> Option<Stamp> {
        self.ensure_running_clock(now);
        self.present(now)
    }

    /// Returns the time on the oldest running clock. An undated member has none: the other members of its cluster would
    /// take its clock for that of another cluster.
    pub fn present(&self, now: Moment) -> Option<Stamp> {
        let clock = self.oldest_running(now).filter(|_| self.standing != Standing::Undated)?;
        Some(clock.stamp(now))
    }

    fn oldest(&self, now: Moment) -> Option<&Clock> {
        self.current.iter().max_by_key(|clock| (clock.time(now), clock.id()))
    }

    fn oldest_running(&self, now: Moment) -> Option<&Clock> {
        let running = self.current.iter().filter(|clock| clock.accuracy() == Accuracy::Running);
        running.max_by_key(|clock| (clock.time(now), clock.id()))
    }

    fn find(&self, id: ClusterId) -> Option<&Clock> {
        self.current.iter().chain(&self.given_up).find(|clock| clock.id() == id)
    }

    fn find_mut(&mut self, id: ClusterId) -> Option<&mut Clock> {
        self.current.iter_mut().chain(&mut self.given_up).find(|clock| clock.id() == id)
    }

    /// Returns whether this member has the clock of a stamp, and the clock is running. Only such a member may store the
    /// event, so that each sync that passes the event on also passes on the exact time.
    pub fn can_date(&self, stamp: Stamp) -> bool {
        self.find(stamp.cluster).is_some_and(|clock| clock.accuracy() == Accuracy::Running)
    }

    pub fn date(&self, stamp: Stamp) -> Dating {
        match self.find(stamp.cluster) {
            None => Dating::OtherCluster,
            // No clock advances past such a stamp, so it would be later than the join of every future member.
            Some(_) if stamp.time >= MAX_AGE => Dating::OtherCluster,
            // The true time of the join can be any later one.
            Some(clock) if clock.accuracy() == Accuracy::Borrowed => Dating::BeforeJoin(Duration::MAX),
            Some(clock) if stamp.time < clock.joined() => {
                Dating::BeforeJoin(clock.joined().since(stamp.time))
            }
            Some(Clock { joiner: Joiner::AnyProcess, .. }) => Dating::AfterJoin,
            Some(Clock { joiner: Joiner::ThisProcess, .. }) => Dating::AfterJoinOfThisProcess,
        }
    }

    /// Returns whether a stamp is certainly later than the start of this process.
    pub fn is_after_start(&self, stamp: Stamp, now: Moment) -> bool {
        let clock = self.find(stamp.cluster).filter(|clock| clock.accuracy() == Accuracy::Running);
        clock.is_some_and(|clock| clock.time(now).since(stamp.time) + MAX_LAG < now.since(self.started_at))
    }

    /// Advances a clock to a time that another member has read from it.
    pub fn witness(&mut self, stamp: Stamp, now: Moment) {
        if let Some(clock) = self.find_mut(stamp.cluster).filter(|_| stamp.time <= MAX_AGE) {
            let jump = clock.advance_to(stamp.time, now);
            self.has_changed |= jump >= MIN_RECORDED_JUMP;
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
        // If the other member still uses a clock that has reached its maximum age here, this member was lied to.
        let is_in_use = |clock: &Clock| readings.iter().any(|reading| reading.cluster == clock.id());
        self.given_up.retain(|clock| clock.time(now) <= MAX_AGE || !is_in_use(clock));
        let mut lag = Duration::ZERO;
        for reading in &readings {
            lag = lag.max(self.find(reading.cluster).map_or(lag, |own| reading.time.since(own.time(now))));
            self.witness(Stamp { cluster: reading.cluster, time: reading.time }, now);
        }
        let before = self.current.clone();
        let fellowship = find_fellowship(&self.current, &readings, now);
        // A member that returns to a cluster which it had given up has belonged to it all the time.
        let former_fellowship = find_fellowship(&self.given_up, &readings, now);
        let relation = fellowship.or_else(|| self.compare_ties(theirs.standing, their_age, now));
        for reading in readings.iter().filter(|reading| reading.accuracy == Accuracy::Running) {
            self.confirm_clock(*reading, fellowship, known_for);
        }
        if let Some(relation) = relation {
            if let Relation::Newcomer = relation {
                self.give_up_current();
            }
            for mut theirs in readings {
                // A clock that this member has given up can be far ahead of the estimate of a restarted member. The
                // marks have to refer to the time with which the clock continues.
                theirs.time = self.find(theirs.cluster).map_or(theirs.time, |clock| clock.time(now));
                let mut reading = relation.own_reading(theirs, known_for);
                if let Some(former) = former_fellowship {
                    reading.joined = reading.joined.min(former.own_reading(theirs, known_for).joined);
                }
                self.add_clock(reading, known_for, now);
            }
        }
        let is_new = |clock: &Clock| before.iter().all(|old| old.id() != clock.id());
        let has_changed_cluster = self.oldest(now).is_some_and(is_new);
        if fellowship.is_none() {
            // Only a running clock records the time of this join exactly.
            self.ensure_running_clock(now);
        }
        self.enforce_limits(now);
        let has_new_clock = self.current.iter().any(is_new);
        self.has_changed |= has_new_clock || self.standing < Standing::Resumed;
        self.standing = Standing::Connected;
        Meeting { had_common_clock: fellowship.is_some(), has_new_clock, has_changed_cluster, lag }
    }

    /// Records that another member has a running clock, if this member has that clock too.
    fn confirm_clock(&mut self, theirs: ClockReading, fellowship: Option<Relation>, known_for: Duration) {
        let Some(clock) = self.find_mut(theirs.cluster) else { return };
        if clock.accuracy() == Accuracy::Borrowed
            && let Some(relation) = fellowship
        {
            // The jumps may have moved the join too far, which the other common clocks can show.
            clock.lower_marks(relation.own_reading(theirs, known_for));
        }
        if clock.confirm() {
            self.has_changed = true;
        }
    }

    /// Returns the relation to a member of another cluster, or `None` if that member has to change sides.
    fn compare_ties(&self, theirs: Standing, their_age: ClusterTime, now: Moment) -> Option<Relation> {
        if self.standing == Standing::Connected && theirs == Standing::Connected {
            return Some(Relation::Merge);
        }
        let age = self.oldest(now).map(|oldest| oldest.time(now)).unwrap_or_default();
        match self.standing.cmp(&theirs).then(age.cmp(&their_age)) {
            Ordering::Less => Some(Relation::Newcomer),
            Ordering::Equal => Some(Relation::Merge),
            Ordering::Greater => None,
        }
    }

    /// Adds a clock of another member, unless this member has it.
    fn add_clock(&mut self, reading: ClockReading, known_for: Duration, now: Moment) {
        if self.current.iter().any(|clock| clock.id() == reading.cluster) {
            return;
        }
        let has_met_here = reading.joined >= reading.time.minus(known_for);
        let joiner = if has_met_here { Joiner::ThisProcess } else { Joiner::AnyProcess };
        let mut clock = Clock::new(reading, joiner, now);
        if let Some(at) = self.given_up.iter().position(|clock| clock.id() == reading.cluster) {
            clock = self.given_up.remove(at);
            clock.set_linked(reading.linked);
        }
        self.current.push(clock);
    }

    /// Chooses the main clocks, and forgets clocks if there are too many. The oldest clock ranks first, because it
    /// identifies the cluster, and so does the clock that is in use. Those that were linked longest ago rank last,
    /// because they are the least likely to date a stored event.
    fn enforce_limits(&mut self, now: Moment) {
        if self.current.len() > MAX_MAIN_CLOCKS {
            let first = [self.oldest(now).map(Clock::id), self.oldest_running(now).map(Clock::id)];
            compact::sort_by_key(&mut self.current, |clock| {
                let ClockReading { cluster, time, linked, .. } = clock.reading(now);
                (!first.contains(&Some(cluster)), time.since(linked), cluster)
            });
            self.current.truncate(MAX_CLUSTER_CLOCKS);
        }
        self.given_up.drain(..self.given_up.len().saturating_sub(MAX_GIVEN_UP));
    }

    /// Gives up the clocks that have reached [`MAX_AGE`], and founds a cluster if no clock is left.
    fn ensure_usable_clock(&mut self, now: Moment) {
        let count = self.current.len();
        self.given_up.extend(self.current.extract_if(.., |clock| clock.time(now) > MAX_AGE));
        if self.current.is_empty() {
            self.found_clock(now);
        } else if self.current.len() < count {
            self.has_changed = true;
            self.enforce_limits(now);
        }
    }

    fn ensure_running_clock(&mut self, now: Moment) {
        self.ensure_usable_clock(now);
        if self.oldest_running(now).is_none() {
            self.found_clock(now);
        }
    }

    fn found_clock(&mut self, now: Moment) {
        self.current.push(Clock::found(ClusterId::random(&mut self.rng), now));
        self.has_changed = true;
        self.enforce_limits(now);
    }
}
