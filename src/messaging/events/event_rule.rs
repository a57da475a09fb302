//! Decides whether a user event runs. A member runs each event exactly once if the event was sent in its cluster after
//! the member joined.
//!
//! The timestamp (*stamp*) of an event states when and in which cluster the event was sent, and [`ClusterClocks`] has
//! the time of the join. The store in `event_store` drops the events that this process has received before, and
//! [`HandledEvents`] lists the events that earlier processes have handled.
//!
//! **If the stamp is missing or inconclusive, the rule of HashiCorp's Serf applies**: a member skips the events whose
//! Lamport time is lower than the cluster's Lamport clock was when the member joined. A broadcast whose stamp refers to
//! an unknown clock is treated as having no stamp. A stamp is inconclusive if the event arrives in a datagram and is
//! stamped shortly before the join, because the clocks of two members can differ slightly.

#[cfg(test)]
mod tests;

use super::cluster_clocks::{ClockComparison, ClusterClocks, Dating};
use super::event_memory::{Belonging, ClusterRecord, EventMemory, HandledEvents};
use crate::model::{ClusterAttachment, ClusterView, LamportTime, Moment, Stamp, UserEvent};
use fastrand::Rng;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Time after a join within which a member is expected to have received all stored events of its cluster.
const SETTLING_TIME: Duration = Duration::from_secs(600);
/// Maximum time by which a member's copy of the cluster clock is assumed to lag, for example because its process was
/// paused while it joined. Such a member gives new events timestamps that are too early.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// Way in which an event has reached this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    Datagram,
    Sync,
}

/// Reason why a member does not run an event that it has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SkipReason {
    BeforeJoin,
    OtherCluster,
    BeforeJoinByLamportTime,
    Handled,
    PossiblyHandled,
    /// The event is too old to be checked for duplicates. The event store rejects such events before [`EventRule`] sees
    /// them.
    TooOld,
}

impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SkipReason::BeforeJoin => "sent before this agent joined the cluster",
            SkipReason::OtherCluster => "sent by an agent that was not in this cluster then",
            SkipReason::BeforeJoinByLamportTime => {
                "sent before this agent joined the cluster, judging by the Lamport time"
            }
            SkipReason::TooOld => {
                "too old (this agent cannot tell which events of that age it has already run)"
            }
            SkipReason::Handled => "handled before this agent restarted",
            SkipReason::PossiblyHandled => {
                "not newer than the events that this agent had before it restarted"
            }
        })
    }
}

/// Whether the events from before a join are run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastEvents {
    Skip,
    Replay,
}

impl PastEvents {
    /// Converts the flag `replay` of the settings and of the RPC protocol.
    pub fn from_replay_flag(replay: bool) -> PastEvents {
        if replay { PastEvents::Replay } else { PastEvents::Skip }
    }
}

/// Reason why a sync takes place. This agent skips the events that a cluster sent before the agent joined it. If the
/// cluster clocks do not show whether a sync is such a join, the reason helps to decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncReason {
    /// This agent is joining an unknown address: one that is neither in its membership table nor in its snapshot.
    JoinOfStranger,
    /// A member that lists this agent as suspected or failed is reconnecting to it, and this is the agent's first sync.
    Reconnect,
    Other,
}

/// Facts about a sync with another member.
#[derive(Clone, Copy, Debug)]
pub struct PeerClocks<'a> {
    /// Clocks of the other member, or `None` if it has sent none.
    pub cluster: Option<&'a ClusterView>,
    /// Lamport clock of the other member.
    pub event_ltime: LamportTime,
    /// How long this agent has listed the other member as active. For `SyncReason::Reconnect`, this is the agent's
    /// uptime instead, because the other member has listed this agent the whole time.
    pub known_for: Duration,
    pub sync_reason: SyncReason,
    /// Whether the join that has caused this sync has requested a replay of past events.
    pub past_events: PastEvents,
}

#[derive(Debug)]
pub struct EventRule {
    pub(super) clocks: ClusterClocks,
    /// Events that earlier processes of this agent have handled.
    handled: HandledEvents,
    /// Fallback for events whose timestamp is missing or too close to the join time to be trusted. Such an event runs
    /// only if its Lamport time is at least this value.
    min_time: LamportTime,
    /// Fingerprint of the primary key.
    primary_key: Option<u32>,
    /// Whether the snapshot has the current `min_time` and `primary_key`.
    is_recorded: bool,
    /// Cluster state from the snapshot, kept if the agent was restarted with different encryption keys. New keys
    /// suggest a move to another cluster, but may also be a configuration mistake. This old state is therefore written
    /// back to the snapshot until the agent has reached another member.
    former_record: Option<ClusterRecord>,
    /// End of the period in which this member's recorded join time is not trusted. A member that joined without cluster
    /// clocks ([`ClusterAttachment::Undated`]) records its join only when it first receives a clock, which is too late.
    /// During this period, an event that seems to predate the join is judged by its Lamport time instead.
    undated_until: Moment,
    /// Time until which events from before the join are replayed. The replay stays on for a while, because a large
    /// backlog of events takes several syncs to arrive.
    replay_until: Moment,
    /// The agent's own replay setting, which applies to all joins.
    past_events: PastEvents,
}

impl EventRule {
    /// Creates the rule from the state that the previous process has stored. `keys` has the fingerprints of the
    /// encryption keys, the primary key first.
    pub fn new(
        memory: EventMemory,
        keys: &[u32],
        past_events: PastEvents,
        now: Moment,
        rng: Rng,
    ) -> EventRule {
        let mut clocks = ClusterClocks::new(&memory.cluster.belonging, now, rng);
        // If the previous primary key is no longer on the keyring, the host has probably been moved to another cluster.
        // Stop using the old cluster's clocks, or the new cluster would adopt them. The next host to be moved would
        // then find its own clocks in the new cluster, mistake it for the old one, and run its past events.
        let has_lost_key =
            memory.cluster.primary_key.is_some_and(|former| !keys.is_empty() && !keys.contains(&former));
        let may_have_moved = has_lost_key && matches!(memory.cluster.belonging, Belonging::Dated(_));
        if may_have_moved {
            clocks.give_up_all(now);
        }
        EventRule {
            clocks,
            primary_key: keys.first().copied(),
            former_record: may_have_moved.then(|| memory.cluster.clone()),
            handled: memory.handled,
            min_time: memory.cluster.min_time,
            is_recorded: false,
            undated_until: Moment::ZERO,
            replay_until: Moment::ZERO,
            past_events,
        }
    }

    /// Decides whether to run an event that this process has received for the first time.
    pub fn check_deliverable(
        &self,
        event: &UserEvent,
        arrival: Arrival,
        now: Moment,
    ) -> Result<(), SkipReason> {
        let dating = event.stamp.map(|stamp| self.clocks.date(stamp));
        if dating == Some(Dating::AfterJoinOfThisProcess) {
            return Ok(());
        }
        // An event below the floor may have been handled before the restart, unless its timestamp shows that it was
        // sent after this process started. Such new events can have low Lamport times if their sender was partitioned.
        let is_new = || event.stamp.is_some_and(|stamp| self.clocks.is_after_start(stamp, now));
        if event.ltime < self.handled.floor() && !is_new() {
            return Err(SkipReason::PossiblyHandled);
        }
        // Looking up an event requires hashing it. Nearly all events have a higher Lamport time than every handled
        // event, so check that first.
        if self.handled.keys().next_back().is_some_and(|latest| event.ltime <= latest.ltime)
            && self.handled.contains(&event.key())
        {
            return Err(SkipReason::Handled);
        }
        let is_doubtful =
            |lead| now < self.undated_until || arrival == Arrival::Datagram && lead < CLOCK_TOLERANCE;
        match dating {
            Some(Dating::AfterJoin | Dating::AfterJoinOfThisProcess) => Ok(()),
            Some(Dating::BeforeJoin(_) | Dating::OtherCluster) if now < self.replay_until => Ok(()),
            Some(Dating::OtherCluster) => Err(SkipReason::OtherCluster),
            Some(Dating::BeforeJoin(lead)) if !is_doubtful(lead) => Err(SkipReason::BeforeJoin),
            Some(Dating::BeforeJoin(_)) | None if event.ltime < self.min_time => {
                Err(SkipReason::BeforeJoinByLamportTime)
            }
            Some(Dating::BeforeJoin(_)) | None => Ok(()),
        }
    }

    /// Merges the other member's cluster clocks at the start of a sync. Call this before `check_deliverable` is called
    /// for the events of that sync.
    pub fn merge_cluster_clocks(&mut self, peer_clocks: PeerClocks<'_>, now: Moment) -> ClockComparison {
        let attachment = self.clocks.cluster_attachment();
        let comparison = match peer_clocks.cluster {
            Some(theirs) => self.clocks.merge_cluster_clocks(theirs, peer_clocks.known_for, now),
            None => {
                self.clocks.record_undated_peer();
                ClockComparison::default()
            }
        };
        if attachment == ClusterAttachment::Undated {
            self.undated_until = now + SETTLING_TIME;
        }
        let is_stranger = peer_clocks.sync_reason == SyncReason::JoinOfStranger;
        if [peer_clocks.past_events, self.past_events].contains(&PastEvents::Replay) {
            let has_returned = attachment == ClusterAttachment::Resumed && comparison.had_common_clock;
            if !has_returned
                && (attachment == ClusterAttachment::Alone || is_stranger || comparison.has_changed_cluster)
            {
                self.replay_until = now + SETTLING_TIME;
            }
            return comparison;
        }
        if comparison.has_new_clock
            || is_stranger
            || peer_clocks.cluster.is_some() && !comparison.had_common_clock
        {
            // This agent may just have joined a different cluster. If an earlier join requested a replay of past
            // events, end that replay now, so that this cluster's past events do not run too.
            self.replay_until = Moment::ZERO;
        }
        let has_changed_cluster = if peer_clocks.cluster.is_none() || now < self.undated_until {
            // Cluster clocks cannot reveal a change of cluster here, because the peer has none, or this member got its
            // own only recently. Fall back to a simple rule: the cluster is new if this member was alone before.
            attachment == ClusterAttachment::Alone
        } else {
            comparison.has_changed_cluster
        };
        let has_joined_cluster = has_changed_cluster || is_stranger && !comparison.had_common_clock;
        if has_joined_cluster && peer_clocks.event_ltime > self.min_time {
            self.min_time = peer_clocks.event_ltime;
            self.is_recorded = false;
        }
        comparison
    }

    pub fn set_primary_key(&mut self, fingerprint: Option<u32>) {
        self.is_recorded &= self.primary_key == fingerprint;
        self.primary_key = fingerprint;
    }

    /// Advances the cluster clock to just after an event's timestamp. A new member takes its join time from this clock,
    /// so it will correctly see the event as older than its join.
    pub fn witness(&mut self, stamp: Stamp, now: Moment) {
        self.clocks.witness(Stamp { time: stamp.time.plus(Duration::from_micros(1)), ..stamp }, now);
    }

    /// Returns the cluster clocks to send in a sync together with `events`.
    pub fn view(&mut self, events: &[Arc<UserEvent>], now: Moment) -> ClusterView {
        self.clocks.view(events.iter().filter_map(|event| event.stamp), now)
    }

    /// Returns the state for the snapshot, if it has changed since the last call.
    pub fn take_record(&mut self, now: Moment) -> Option<ClusterRecord> {
        let was_recorded = std::mem::replace(&mut self.is_recorded, true);
        let has_changed = self.clocks.take_change() || !was_recorded;
        has_changed.then(|| match &self.former_record {
            Some(former) if self.clocks.cluster_attachment() == ClusterAttachment::Alone => former.clone(),
            _ => ClusterRecord {
                belonging: self.clocks.belonging(now),
                min_time: self.min_time,
                primary_key: self.primary_key,
            },
        })
    }
}
