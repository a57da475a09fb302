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
//! The simulation `event_law::members_run` needs each of these mechanisms: the additional clocks, the clocks borrowed
//! from restarted members, and the clocks that were given up. Some of them matter only in its long run.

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

/// Maximum time on a cluster clock: a thousand years. Only a bogus time from another member can push a clock that far.
/// Such a clock is replaced with a new one, so that it cannot get stuck at the largest representable time.
pub const MAX_AGE: ClusterTime = ClusterTime::from_micros(1000 * 365 * 86_400 * 1_000_000);
/// Minimum forward jump of a cluster clock that triggers a snapshot write. Smaller jumps are routine corrections for
/// network latency, and are not worth a write.
const MIN_RECORDED_JUMP: Duration = Duration::from_millis(100);
/// Assumed upper bound on how far network latency makes this member's copy of a cluster clock lag behind the other
/// copies. It is generous enough for slow networks.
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
    /// The event was sent after the agent joined, and the agent has been running ever since. No earlier process can
    /// have handled the event.
    AfterJoinOfThisProcess,
}

/// Result of comparing this member's cluster clocks with the clocks of another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockComparison {
    pub had_common_clock: bool,
    pub has_new_clock: bool,
    /// Whether this member has moved to another cluster, or has merged with an older cluster. True if the member has
    /// adopted a clock that is older than all the clocks it had before.
    pub has_changed_cluster: bool,
    /// How long this member was down. A restarted member resumes its cluster clock where it stopped, and the first peer
    /// then moves the clock forward by the downtime. Zero if that has not happened since the previous sync.
    pub lag: Duration,
}

/// Clocks of this member's cluster.
#[derive(Debug)]
pub struct ClusterClocks {
    /// Clocks of the cluster; never empty. The first [`MAX_MAIN_CLOCKS`] are the main clocks, which identify the
    /// cluster in the snapshot and in every sync.
    current: Vec<Clock>,
    /// Clocks of clusters that this member has left, kept in case it returns. For example, a restarted member may first
    /// join a group of new hosts, and only then find its own cluster again. It then needs that cluster's clocks to tell
    /// which of the missed events to run.
    given_up: Vec<Clock>,
    attachment: ClusterAttachment,
    /// Whether the clocks have changed since they were last passed to the snapshot.
    has_changed: bool,
    /// How long this member was down, measured by the forward jump of its cluster clock after a restart. The jump can
    /// happen between syncs, so the value is kept here until the next sync returns it as [`ClockComparison::lag`].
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

    /// Moves all current clocks to `given_up`. That list evicts from the front, so the order is reversed to keep the
    /// most important clocks longest.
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
            // Do not store the clock of a member that has never synced. A machine image may be made from such a fresh
            // installation, and all clones would then share the clock and appear to be one cluster.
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

    /// Returns the current cluster time, read from the oldest clock whose time is exact.
    ///
    /// Returns `None` while this member shares no clock with its cluster ([`ClusterAttachment::Undated`]). The other
    /// members would not recognise the clock, and would conclude that the timestamp comes from a different cluster.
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

    /// Returns whether this member knows the exact time of the cluster clock that `stamp` refers to.
    ///
    /// If not, the event must be stored without its timestamp. Stored events are passed on in syncs, and the receiver
    /// can interpret a timestamp only if this member also sends the exact time of its clock.
    pub fn has_running_clock_for(&self, stamp: Stamp) -> bool {
        self.find(stamp.cluster).is_some_and(|clock| clock.accuracy() == Accuracy::Running)
    }

    pub fn date(&self, stamp: Stamp) -> Dating {
        match self.find(stamp.cluster) {
            None => Dating::OtherCluster,
            // Reject a bogus timestamp of `MAX_AGE` or more. It would be later than every future join, so every member
            // that ever joins would run the event.
            Some(_) if stamp.time >= MAX_AGE => Dating::OtherCluster,
            // A `Borrowed` clock was copied from a member whose own copy may have been behind. This member may
            // therefore have joined much later than recorded. To be safe, treat the event as sent long before the join.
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
        // A restarted member resumes its clocks where they stopped, so the size of this jump is its downtime. Measure
        // the downtime only on the oldest clock. Newer clocks may have been copied from a peer that was itself behind.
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
        // A bogus time may have pushed this member's copy of a clock past `MAX_AGE`, so that the copy was retired to
        // `given_up`. If the peer still uses that clock, delete the corrupt copy, so that the peer's copy can be
        // adopted.
        let is_in_use = |clock: &Clock| readings.iter().any(|reading| reading.cluster == clock.id());
        self.given_up.retain(|clock| clock.time(now) <= MAX_AGE || !is_in_use(clock));
        for reading in &readings {
            self.witness(Stamp { cluster: reading.cluster, time: reading.time }, now);
        }
        let before = self.current.clone();
        let shared_relation = relation_from_shared_clock(&self.current, &readings, now);
        // This member may be returning to a cluster that it has left. Check the clocks that it has kept from former
        // clusters, so that it gets its original join time back.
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
                // If this member already has a copy of the clock, use that copy's time instead of the peer's. A peer
                // that has just restarted can report a time that is far behind, which would make the calculated join
                // time too early.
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
            // The peer belongs to a different cluster, so this is a join, and its time has to be recorded on an exact
            // clock. Clocks restored from a snapshot may be behind. If this member has only those, start a new clock.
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

    /// Marks this member's copy of a clock as exact (`Running`). Called after the copy was synchronised with a peer
    /// that knows the exact time.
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
            // A `Borrowed` clock was copied from a member that did not know the exact time, so the join time recorded
            // on it is an estimate. This peer knows the exact time. Recalculate the join time, and keep the earlier
            // value.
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
    /// Two clocks come first: the oldest one, which identifies the cluster, and the one that timestamps new events. The
    /// others follow with the most recently adopted first, because stored events are most likely to refer to recent
    /// clocks.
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
