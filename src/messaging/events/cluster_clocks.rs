//! Cluster clocks, which give each user event a timestamp (*stamp*). A member compares the stamp with the time of its
//! own join, and runs only the events that were sent later.
//!
//! An agent that belongs to no cluster starts a new clock at zero, with a random id. Each member advances its copy of
//! the clock with its monotonic clock, and jumps forward if another member reports a later time.
//!
//! **Only a running clock, whose time is exact, is used for stamps.** A restarted member does not know how long it was
//! stopped, so the time in its snapshot is only a lower bound. Another member usually corrects the time within
//! milliseconds. If the member has to record the time of an event or a join before that, it starts an additional clock
//! for its cluster.
//!
//! **Members that share a clock belong to the same cluster**, and exchange their other clocks. A member calculates its
//! own join time on each clock that it adopts.
//!
//! **Members that share no clock** merge their clusters if each has synced with some other member since it started.
//! Otherwise the member with the weaker [`ClusterAttachment`] gives up its clocks, and joins the cluster of the other
//! member.
//!
//! A member stamps its events with its oldest running clock, so all members soon use the same clock. The other clocks
//! are still needed to interpret the stamps of existing events, so a sync sends them along with those events.
//!
//! The simulation `event_law::members_run` shows that each mechanism is needed. It fails without the additional clocks,
//! without the clocks borrowed from restarted members (seed 29), and without keeping the clocks that were given up
//! (seed 31).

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

/// Maximum age of a cluster clock: a thousand years. A clock gets that far only if another member reports a bogus time.
/// The members then replace the clock, so that it never gets stuck at the largest representable time.
pub const MAX_AGE: ClusterTime = ClusterTime::from_micros(1000 * 365 * 86_400 * 1_000_000);
/// Minimum forward jump of a clock that is written to the snapshot. Smaller jumps only correct for network latency.
const MIN_RECORDED_JUMP: Duration = Duration::from_millis(100);
/// Maximum time by which this member's copy of a running cluster clock is assumed to lag because of network latency,
/// even on a slow network.
const MAX_LAG: Duration = Duration::from_secs(1);
/// Maximum number of clocks of former clusters that are kept in `ClusterClocks::given_up`.
const MAX_GIVEN_UP: usize = 8;

/// Time at which an event was sent, relative to the time at which this member joined the event's cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dating {
    /// The event's timestamp comes from a cluster that this member has no record of ever joining.
    OtherCluster,
    /// The event was sent this long before this member joined.
    BeforeJoin(Duration),
    AfterJoin,
    /// The event was sent after the agent joined, and the agent has not restarted since that join. The event therefore
    /// cannot have been handled before a restart.
    AfterJoinOfThisProcess,
}

/// Result of comparing this member's cluster clocks with the clocks of another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockComparison {
    pub had_common_clock: bool,
    pub has_new_clock: bool,
    /// Whether this member has moved to another cluster or merged with an older one. Detected by the adoption of a
    /// clock that is older than all of the member's own clocks.
    pub has_changed_cluster: bool,
    /// Downtime of this member, measured by how far its cluster clock had to jump forward. Zero if no such jump has
    /// happened since the previous sync.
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
    /// Downtime of this member, measured by how far its cluster clock had to jump forward. A datagram can cause the
    /// jump, so the value is kept until the next sync reports it as [`ClockComparison::lag`].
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

    /// Leaves the current cluster and starts a new clock, for a host that may have been moved to another cluster. The
    /// old clocks and their join times are kept, in case the member meets its former cluster again.
    pub fn give_up_all(&mut self, now: Moment) {
        self.give_up_current();
        self.attachment = ClusterAttachment::Alone;
        self.ensure_usable_clock(now);
    }

    /// Moves all current clocks to `given_up`. The main clocks are added last, so that they are evicted last.
    fn give_up_current(&mut self) {
        self.given_up.extend(self.current.drain(..).rev());
    }

    /// Returns whether the clock state for the snapshot ([`ClusterClocks::belonging`]) has changed since the last call.
    /// The normal advance of the clocks is not a change.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the cluster membership and the main clocks, as the snapshot stores them.
    pub fn belonging(&self, now: Moment) -> Belonging {
        match self.attachment {
            // The clock of a member that has never synced is not stored. If it were, all hosts cloned from a machine
            // image with a fresh installation would share that clock.
            ClusterAttachment::Alone => Belonging::Alone,
            ClusterAttachment::Undated => Belonging::Undated,
            ClusterAttachment::Resumed | ClusterAttachment::Connected => {
                Belonging::Dated(self.main_readings(now))
            }
        }
    }

    /// Returns the clocks to send in a sync. These are the main clocks, which identify the cluster, plus any clock that
    /// the receiver needs to interpret the event timestamps in `stamps`.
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

    /// Returns the current cluster time, read from the oldest clock whose time is exact. Returns `None` if the other
    /// members know none of this member's clocks ([`ClusterAttachment::Undated`]). They would take the timestamp for
    /// that of another cluster.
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

    /// Returns whether this member knows the exact time of the cluster clock that `stamp` refers to. If not, the event
    /// must be stored without its timestamp, because a sync may pass on a timestamp only together with the exact time
    /// of its clock.
    pub fn has_running_clock_for(&self, stamp: Stamp) -> bool {
        self.find(stamp.cluster).is_some_and(|clock| clock.accuracy() == Accuracy::Running)
    }

    pub fn date(&self, stamp: Stamp) -> Dating {
        match self.find(stamp.cluster) {
            None => Dating::OtherCluster,
            // Reject a stamp at or beyond `MAX_AGE`. No clock advances that far, so the event would look new to every
            // member that ever joins, and each of them would run it.
            Some(_) if stamp.time >= MAX_AGE => Dating::OtherCluster,
            // This clock was copied from a member that did not know the exact time, so the real join may be much later
            // than recorded. Assume that the event was sent long before the join.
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

    /// Advances this member's copy of a clock to the time in `stamp`, which comes from another member.
    pub fn witness(&mut self, stamp: Stamp, now: Moment) {
        let Some(clock) = self.find_mut(stamp.cluster).filter(|_| stamp.time <= MAX_AGE) else { return };
        let jump = clock.advance_to(stamp.time, now);
        if jump < MIN_RECORDED_JUMP {
            return;
        }
        self.has_changed = true;
        // After a restart, the oldest clock is behind by this member's downtime, so its jump measures that downtime.
        // Other clocks are unreliable for this: they may have been copied from a peer that was itself behind.
        let is_outdated =
            |oldest: &Clock| oldest.id() == stamp.cluster && oldest.accuracy() != Accuracy::Running;
        if self.oldest(now).is_some_and(is_outdated) {
            // Take the largest jump instead of the sum, because the same downtime can make several clocks jump.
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
        // If a local clock has exceeded `MAX_AGE` but the peer's copy has not, a bogus time has corrupted the local
        // copy. Discard it.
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
                // A peer that has just restarted can report a time that is far behind. If this member has its own copy
                // of the clock, calculate the join time from that copy instead, because that is the copy it keeps
                // using.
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
            // This member has just met another cluster, and must record the exact time of that join. Clocks restored
            // from a snapshot may be behind, so start a new clock if no exact one exists.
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
            // This clock was copied from a member that did not know the exact time, so the recorded join time is an
            // estimate and may be too late. Recalculate it now that the exact time is known.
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

    /// Sorts the clocks by importance, and drops the least important ones if there are too many.
    ///
    /// The oldest clock comes first because it identifies the cluster, together with the clock that timestamps new
    /// events. The rest are sorted by when the cluster adopted them, newest first, because stored events are most
    /// likely to refer to those.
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
