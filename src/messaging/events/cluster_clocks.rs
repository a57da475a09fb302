//! The clocks of a cluster, which give each user event a timestamp. A member compares that timestamp with the time of
//! its own join, and runs only the later events.
//!
//! An agent that belongs to no cluster starts a new clock at zero, with a random id. Members advance the
//! clock with their monotonic clocks, and adopt a later time from each other.
//!
//! **Only a running clock dates events.** A restarted member does not know for how long it was stopped, so the time from
//! its snapshot is only a lower bound. Usually another member corrects it within milliseconds. If the member has to
//! record the time of an event or a join before that, it starts a further clock for its cluster.
//!
//! **Members with a common clock belong to one cluster**, and exchange their other clocks. A member calculates its own
//! join time on each clock that it adopts.
//!
//! **Members without a common clock** merge their clusters if both have met others since their start. Otherwise the
//! member with the weaker [`ClusterAttachment`] gives up its clocks, and joins the cluster of the other member.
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
    Accuracy, ClockReading, ClusterAttachment, ClusterId, ClusterTime, ClusterView, MAX_CLUSTER_CLOCKS,
    MAX_MAIN_CLOCKS, Moment, Stamp,
};
use clock::{Clock, Joiner};
use fastrand::Rng;
use relation::{Relation, relation_from_shared_clock};
use std::cmp::Ordering;
use std::time::Duration;

/// Maximum age of a clock: a thousand years. Only a false time from another member can advance a clock that far. The
/// members then replace the clock, so that it never gets stuck at the largest representable time.
pub const MAX_AGE: ClusterTime = ClusterTime::from_micros(1000 * 365 * 86_400 * 1_000_000);
/// Minimum forward jump of a clock that is written to the snapshot. Smaller jumps only correct for network latency.
const MIN_RECORDED_JUMP: Duration = Duration::from_millis(100);
/// Maximum time by which a running clock is assumed to be behind because of the latency of syncs, even on a slow
/// network.
const MAX_LAG: Duration = Duration::from_secs(1);
/// Maximum number of clocks of former clusters that are kept in `ClusterClocks::given_up`.
const MAX_GIVEN_UP: usize = 8;

/// Time at which an event was sent, relative to the time at which this member joined the event's cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dating {
    /// The stamp is from a cluster to which this member has no record of having belonged.
    OtherCluster,
    /// The event was sent this long before this member joined.
    BeforeJoin(Duration),
    AfterJoin,
    /// The event was sent after the current process joined, so no earlier process of this agent can have received it.
    AfterJoinOfThisProcess,
}

/// Result of comparing this member's cluster clocks with the clocks of another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockComparison {
    pub had_common_clock: bool,
    pub has_new_clock: bool,
    /// Whether this member has received a clock that is older than all of its own.
    pub has_changed_cluster: bool,
    /// Time for which the cluster has run while this member was stopped, if that has become known since the last
    /// sync. Otherwise zero.
    pub lag: Duration,
}

/// Clocks of this member's cluster.
#[derive(Debug)]
pub struct ClusterClocks {
    /// Clocks of the cluster; never empty. The first [`MAX_MAIN_CLOCKS`] are the main clocks, which identify the
    /// cluster in the snapshot and in every sync.
    current: Vec<Clock>,
    /// Clocks that this process has stopped using, usually because it changed to another cluster. A restarted member
    /// may meet a group of new hosts before it reaches its own cluster. When it returns, it needs the old clocks to run
    /// the events that it has missed.
    given_up: Vec<Clock>,
    attachment: ClusterAttachment,
    /// Whether the clocks have changed since they were last passed to the snapshot.
    has_changed: bool,
    /// Value of [`ClockComparison::lag`] for the next sync. A datagram can correct a clock before the next sync does.
    lag: Duration,
    started_at: Moment,
    rng: Rng,
}

impl ClusterClocks {
    /// Restores the clocks from the snapshot. If the snapshot has none, starts the clock of a new cluster.
    pub fn new(belonging: &Belonging, now: Moment, rng: Rng) -> ClusterClocks {
        let mut current = Vec::new();
        let attachment = match belonging {
            Belonging::Alone => ClusterAttachment::Alone,
            Belonging::Undated => ClusterAttachment::Undated,
            Belonging::Dated(readings) => {
                current
                    .extend(readings.iter().take(MAX_MAIN_CLOCKS).map(|stored| Clock::resume(*stored, now)));
                ClusterAttachment::Resumed
            }
        };
        let mut clocks = ClusterClocks {
            current,
            given_up: Vec::new(),
            attachment,
            has_changed: false,
            lag: Duration::ZERO,
            started_at: now,
            rng,
        };
        clocks.ensure_usable_clock(now);
        clocks
    }

    pub fn cluster_attachment(&self) -> ClusterAttachment {
        self.attachment
    }

    /// Resets this member to [`ClusterAttachment::Alone`] with a new clock, because its host may have moved to another cluster.
    /// If the member meets its former cluster after all, it restores the old clocks and their join times.
    pub fn give_up_all(&mut self, now: Moment) {
        self.give_up_current();
        self.attachment = ClusterAttachment::Alone;
        self.ensure_usable_clock(now);
    }

    /// Moves all current clocks to `given_up`. The main clocks are added last, so that they are evicted last.
    fn give_up_current(&mut self) {
        self.given_up.extend(self.current.drain(..).rev());
    }

    /// Returns whether the result of [`ClusterClocks::belonging`] has changed since the last call, other than by the
    /// passing of time.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the cluster membership and the main clocks, as the snapshot stores them.
    pub fn belonging(&self, now: Moment) -> Belonging {
        match self.attachment {
            // The clock is not stored, so that hosts that are cloned from an installed but unused image do not share a
            // clock.
            ClusterAttachment::Alone => Belonging::Alone,
            ClusterAttachment::Undated => Belonging::Undated,
            ClusterAttachment::Resumed | ClusterAttachment::Connected => {
                Belonging::Dated(self.main_readings(now))
            }
        }
    }

    /// Returns the clocks to send in a sync: the main clocks, and each other clock that one of `stamps` refers to.
    /// `stamps` are the stamps of the stored events.
    pub fn view(&mut self, stamps: impl Iterator<Item = Stamp>, now: Moment) -> ClusterView {
        self.ensure_usable_clock(now);
        let mut clocks = self.main_readings(now);
        let others = &self.current[clocks.len()..];
        if !others.is_empty() {
            let in_use = stamps.map(|stamp| stamp.cluster.number()).collect_set();
            let needed = others.iter().filter(|clock| in_use.contains(&clock.id().number()));
            clocks.extend(needed.map(|clock| clock.reading(now)));
        }
        ClusterView { attachment: self.attachment, clocks }
    }

    fn main_readings(&self, now: Moment) -> Vec<ClockReading> {
        self.current.iter().take(MAX_MAIN_CLOCKS).map(|clock| clock.reading(now)).collect()
    }

    /// Returns the stamp for an event that is sent now.
    pub fn stamp_event(&mut self, now: Moment) -> Option<Stamp> {
        self.ensure_running_clock(now);
        self.present(now)
    }

    /// Returns the current time on the oldest running clock. Returns `None` if this member is [`ClusterAttachment::Undated`],
    /// because the other members do not share its clock and would attribute the stamp to another cluster.
    pub fn present(&self, now: Moment) -> Option<Stamp> {
        let clock = self.oldest_running(now).filter(|_| self.attachment != ClusterAttachment::Undated)?;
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

    /// Returns whether this member has the clock that `stamp` refers to, and that clock is running. Only then may the
    /// member store the event, so that each sync that forwards the event also carries the clock's exact time.
    pub fn has_running_clock_for(&self, stamp: Stamp) -> bool {
        self.find(stamp.cluster).is_some_and(|clock| clock.accuracy() == Accuracy::Running)
    }

    pub fn date(&self, stamp: Stamp) -> Dating {
        match self.find(stamp.cluster) {
            None => Dating::OtherCluster,
            // No clock advances past `MAX_AGE`, so every future member would treat this event as sent after its join,
            // and run it.
            Some(_) if stamp.time >= MAX_AGE => Dating::OtherCluster,
            // The join time on a borrowed clock is only a lower bound, so the event may precede the join by any amount.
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
        let Some(clock) = self.find_mut(stamp.cluster).filter(|_| stamp.time <= MAX_AGE) else { return };
        let jump = clock.advance_to(stamp.time, now);
        if jump < MIN_RECORDED_JUMP {
            return;
        }
        self.has_changed = true;
        // Only the oldest clock measures this member's absence. Another clock can be behind because this member has
        // copied it from a host that had just restarted.
        let is_outdated =
            |oldest: &Clock| oldest.id() == stamp.cluster && oldest.accuracy() != Accuracy::Running;
        if self.oldest(now).is_some_and(is_outdated) {
            // Take the largest jump instead of the sum, because several clocks can jump for the same absence.
            self.lag = self.lag.max(jump);
        }
    }

    /// Records a sync with a member that has sent no cluster clocks, such as an agent of HashiCorp's Serf.
    pub fn record_undated_peer(&mut self) {
        if self.attachment == ClusterAttachment::Alone {
            self.attachment = ClusterAttachment::Undated;
            self.has_changed = true;
        }
    }

    /// Compares this member's clocks with the clocks that another member has sent in a sync, and adopts later times and
    /// missing clocks. `known_for` is the time for which the membership table has listed the other member as active.
    pub fn merge_cluster_clocks(
        &mut self,
        theirs: &ClusterView,
        known_for: Duration,
        now: Moment,
    ) -> ClockComparison {
        self.ensure_usable_clock(now);
        let readings: Vec<ClockReading> =
            theirs.clocks.iter().filter(|reading| reading.time <= MAX_AGE).copied().collect();
        let Some(their_age) = readings.iter().map(|reading| reading.time).max() else {
            return ClockComparison::default();
        };
        // If a clock has exceeded `MAX_AGE` here but the other member still uses it, this member's copy was advanced by
        // a false time. Forget that copy.
        let is_in_use = |clock: &Clock| readings.iter().any(|reading| reading.cluster == clock.id());
        self.given_up.retain(|clock| clock.time(now) <= MAX_AGE || !is_in_use(clock));
        for reading in &readings {
            self.witness(Stamp { cluster: reading.cluster, time: reading.time }, now);
        }
        let before = self.current.clone();
        let shared_relation = relation_from_shared_clock(&self.current, &readings, now);
        // If this member returns to a cluster whose clocks it had given up, it keeps its original join time.
        let former_relation = relation_from_shared_clock(&self.given_up, &readings, now);
        let relation = shared_relation.or_else(|| self.compare_ties(theirs.attachment, their_age, now));
        for reading in readings.iter().filter(|reading| reading.accuracy == Accuracy::Running) {
            self.confirm_clock(*reading, shared_relation, known_for);
        }
        if let Some(relation) = relation {
            if let Relation::Newcomer = relation {
                self.give_up_current();
            }
            for mut theirs in readings {
                // This member may still have a copy of the clock that is far ahead of the estimate of a restarted peer.
                // The clock continues from that copy, so `joined` and `linked` have to be calculated from its time.
                theirs.time = self.find(theirs.cluster).map_or(theirs.time, |clock| clock.time(now));
                let mut reading = relation.own_reading(theirs, known_for);
                if let Some(former) = former_relation {
                    reading.joined = reading.joined.min(former.own_reading(theirs, known_for).joined);
                }
                self.add_clock(reading, known_for, now);
            }
        }
        let is_new = |clock: &Clock| before.iter().all(|old| old.id() != clock.id());
        let has_changed_cluster = self.oldest(now).is_some_and(is_new);
        if shared_relation.is_none() {
            // Only a running clock records the time of this join exactly.
            self.ensure_running_clock(now);
        }
        self.enforce_limits(now);
        let has_new_clock = self.current.iter().any(is_new);
        self.has_changed |= has_new_clock || self.attachment < ClusterAttachment::Resumed;
        self.attachment = ClusterAttachment::Connected;
        let lag = std::mem::take(&mut self.lag);
        ClockComparison {
            had_common_clock: shared_relation.is_some(),
            has_new_clock,
            has_changed_cluster,
            lag,
        }
    }

    /// Marks this member's copy of a clock as running, after another member has reported the clock as running.
    fn confirm_clock(
        &mut self,
        theirs: ClockReading,
        shared_relation: Option<Relation>,
        known_for: Duration,
    ) {
        let Some(clock) = self.find_mut(theirs.cluster) else { return };
        if clock.accuracy() == Accuracy::Borrowed
            && let Some(relation) = shared_relation
        {
            // Each jump of a borrowed clock also advances its join time, possibly too far. Correct the join time from
            // the other clocks that both members share.
            clock.keep_earlier_join_and_link_times(relation.own_reading(theirs, known_for));
        }
        if clock.confirm() {
            self.has_changed = true;
        }
    }

    /// Decides what happens when this member meets a member of another cluster: the clusters merge, or this member
    /// changes to the other cluster. Returns `None` if the other member has to change instead.
    fn compare_ties(
        &self,
        theirs: ClusterAttachment,
        their_age: ClusterTime,
        now: Moment,
    ) -> Option<Relation> {
        if self.attachment == ClusterAttachment::Connected && theirs == ClusterAttachment::Connected {
            return Some(Relation::Merge);
        }
        let age = self.oldest(now).map(|oldest| oldest.time(now)).unwrap_or_default();
        match self.attachment.cmp(&theirs).then(age.cmp(&their_age)) {
            Ordering::Less => Some(Relation::Newcomer),
            Ordering::Equal => Some(Relation::Merge),
            Ordering::Greater => None,
        }
    }

    /// Adopts a clock that another member has reported, unless this member already has that clock.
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

    /// Sorts the clocks so that the main clocks come first, and drops the clocks that exceed the limits.
    ///
    /// The oldest clock, which identifies the cluster, and the clock that stamps new events come first. Clocks that the
    /// cluster adopted longest ago come last, because stored events are least likely to refer to them.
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

    /// Stops using the clocks that have exceeded [`MAX_AGE`], and starts a new clock if none is left.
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
        self.current.push(Clock::start_new(ClusterId::random(&mut self.rng), now));
        self.has_changed = true;
        self.enforce_limits(now);
    }
}
