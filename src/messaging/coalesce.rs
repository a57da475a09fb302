//! Coalescing of events: many events in a short time are combined into a few, so that an event handler that restarts a
//! service runs once instead of fifty times (compare Serf's `coalesce_member.go` and `coalesce_user.go`).
//!
//! A burst ends when no event has arrived for [`QUIESCENT_PERIOD`], and at the latest [`COALESCE_PERIOD`] after its
//! first event. Unlike in Serf, the first member event after a quiet period is delivered at once, and only the
//! following events are delayed. A burst also ends [`DRAIN_PERIOD`] after a rollout has taken a member out of service
//! (drained it). `member_groups` decides how the member events of a burst are combined.

mod member_groups;

use crate::model::compact;
use crate::model::{Footprint, MemberEvent, MemberEvents, Moment, Text, UserEvent};
use member_groups::MemberGroups;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum time for which coalescing delays an event.
pub const COALESCE_PERIOD: Duration = Duration::from_secs(3);
/// Time without events after which a burst ends.
pub const QUIESCENT_PERIOD: Duration = Duration::from_secs(1);
/// Maximum time for which coalescing delays a drain. The drains of one batch of a rollout arrive within this time, so a
/// slow handler runs once for them instead of once for each member.
const DRAIN_PERIOD: Duration = Duration::from_millis(100);
/// Maximum number of member events, or of distinct user event names, in one burst. A larger burst is delivered early.
/// The limit bounds peak memory use, which matters because the process does not release that memory after the burst.
pub const MAX_PENDING: usize = 1_000;
/// Maximum size of the user events in one burst, in bytes. Larger bursts are delivered early.
pub const MAX_PENDING_BYTES: usize = 512 * 1024;

/// Time span of a burst, which determines when it is delivered.
#[derive(Clone, Copy, Debug, Default)]
struct Burst {
    /// Times of the first and the last event.
    span: Option<(Moment, Moment)>,
}

impl Burst {
    fn extend(&mut self, now: Moment) {
        self.span = Some((self.span.map_or(now, |(first, _)| first), now));
    }

    fn deadline(&self) -> Moment {
        self.span
            .map_or(Moment::NEVER, |(first, last)| (first + COALESCE_PERIOD).min(last + QUIESCENT_PERIOD))
    }
}

#[derive(Debug, Default)]
pub struct MemberCoalescer {
    pending: MemberGroups,
    burst: Burst,
    last_event: Option<Moment>,
    /// Time of the first drain in the burst.
    first_drain: Option<Moment>,
}

impl MemberCoalescer {
    /// Adds an event. Returns the events that have to be delivered at once.
    pub fn coalesce(&mut self, event: MemberEvent, now: Moment) -> Vec<MemberEvents> {
        // Never deliver the first event after startup at once. That event is the agent's own join, and the agent has
        // not discovered the other members yet. A handler that builds a server pool from `serf members` would write an
        // empty pool.
        let is_quiet = self.last_event.is_some_and(|last| now.since(last) >= QUIESCENT_PERIOD);
        self.last_event = Some(now);
        let is_due = is_quiet && self.pending.num_events() == 0;
        if event.is_drain() {
            self.first_drain.get_or_insert(now);
        }
        self.pending.add(event);
        self.burst.extend(now);
        if is_due || self.pending.num_events() >= MAX_PENDING { self.flush() } else { Vec::new() }
    }

    /// Returns when [`MemberCoalescer::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        self.burst.deadline().min(self.first_drain.map_or(Moment::NEVER, |at| at + DRAIN_PERIOD))
    }

    /// Returns the events of the burst if it has ended.
    pub fn tick(&mut self, now: Moment) -> Vec<MemberEvents> {
        if now >= self.next_deadline() { self.flush() } else { Vec::new() }
    }

    /// Removes and returns all pending events, in the order of their delivery.
    pub fn flush(&mut self) -> Vec<MemberEvents> {
        self.burst = Burst::default();
        self.first_drain = None;
        std::mem::take(&mut self.pending).into_events()
    }
}

/// Coalesces user events by name. For each name, only the events with the latest Lamport time are delivered.
#[derive(Debug, Default)]
pub struct UserCoalescer {
    pending: BTreeMap<Text, Vec<UserEvent>>,
    bytes: usize,
    burst: Burst,
}

/// Result of adding a user event.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Coalesced {
    /// Events to deliver immediately, such as an event that does not allow coalescing.
    pub due: Vec<UserEvent>,
    /// Events that will never be delivered, because a later event with the same name supersedes them.
    pub replaced: Vec<UserEvent>,
}

impl UserCoalescer {
    pub fn coalesce(&mut self, event: UserEvent, now: Moment) -> Coalesced {
        if !event.coalesce {
            return Coalesced { due: vec![event], replaced: Vec::new() };
        }
        let size = event.memory_size();
        let latest = self.pending.entry(event.name.clone()).or_default();
        let mut replaced = Vec::new();
        match latest.first().map(|e| e.ltime) {
            Some(known) if event.ltime < known => replaced.push(event),
            Some(known) if event.ltime == known => {
                self.bytes += size;
                latest.push(event);
            }
            _ => {
                self.bytes += size;
                self.bytes -= latest.iter().map(Footprint::memory_size).sum::<usize>();
                replaced = std::mem::replace(latest, vec![event]);
            }
        }
        self.burst.extend(now);
        let full = self.pending.len() >= MAX_PENDING || self.bytes > MAX_PENDING_BYTES;
        let due = if full { self.flush() } else { Vec::new() };
        Coalesced { due, replaced }
    }

    /// Returns when [`UserCoalescer::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        self.burst.deadline()
    }

    /// Returns the events of the burst if it has ended.
    pub fn tick(&mut self, now: Moment) -> Vec<UserEvent> {
        if now >= self.next_deadline() { self.flush() } else { Vec::new() }
    }

    /// Returns all pending events in the order of their Lamport times.
    pub fn flush(&mut self) -> Vec<UserEvent> {
        self.burst = Burst::default();
        self.bytes = 0;
        let mut events: Vec<UserEvent> = std::mem::take(&mut self.pending).into_values().flatten().collect();
        compact::sort_by(&mut events, |a, b| (a.ltime, &a.name).cmp(&(b.ltime, &b.name)));
        events
    }
}

#[cfg(test)]
mod tests {
    use super::member_groups::tests::{describe, parse_event};
    use super::*;
    use crate::model::LamportTime;

    fn at(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    impl MemberCoalescer {
        /// Adds an event in the notation of [`parse_event`], and describes the events that are delivered at once.
        fn add(&mut self, event: &str, ms: u64) -> String {
            describe(&self.coalesce(parse_event(event), at(ms)))
        }
    }

    #[test]
    fn own_join_waits_for_the_members_that_the_agent_finds() {
        let mut c = MemberCoalescer::default();
        assert_eq!((c.add("join me@1", 5000), c.add("join a@2", 5020)), (String::new(), String::new()));
        assert_eq!(describe(&c.tick(at(6020))), "join a@2 me@1");
    }

    #[test]
    fn first_event_after_a_quiet_period_is_delivered_at_once_and_the_burst_at_its_end() {
        let mut c = MemberCoalescer::default();
        c.add("join me@9", 0);
        c.tick(at(1000));
        assert_eq!(c.add("join a@1", 1000), "join a@1");
        assert_eq!(c.next_deadline(), Moment::NEVER);
        for (event, ms) in [("failed d@4", 1100), ("join c@3", 1200), ("join b@2", 1300)] {
            assert_eq!(c.add(event, ms), "");
        }
        assert_eq!(c.next_deadline(), at(2300));
        assert!(c.tick(at(2299)).is_empty());
        assert_eq!(describe(&c.tick(at(2300))), "failed d@4, join b@2 c@3");
        assert_eq!(c.next_deadline(), Moment::NEVER);
        assert!(c.flush().is_empty(), "the burst was delivered twice");
    }

    #[test]
    fn drains_of_a_batch_end_the_burst_together() {
        let mut c = MemberCoalescer::default();
        assert_eq!((c.add("join b@2", 10), c.add("update a@1/no", 20)), (String::new(), String::new()));
        assert_eq!(c.add("update a@1/drained", 30) + &c.add("update c@3/drained", 90), "");
        assert_eq!(c.next_deadline(), at(130));
        assert_eq!(describe(&c.tick(at(130))), "join b@2, update a@1/drained c@3/drained");
        assert_eq!(c.next_deadline(), Moment::NEVER);
    }

    #[test]
    fn a_long_burst_is_delivered_every_three_seconds() {
        let mut c = MemberCoalescer::default();
        for ms in (100..3100).step_by(500) {
            assert_eq!(c.add(&format!("join m{ms}@{ms}"), ms), "");
        }
        assert_eq!(c.next_deadline(), at(3100));
    }

    #[test]
    fn large_burst_is_delivered_early_but_a_flapping_member_does_not_fill_it() {
        let mut c = MemberCoalescer::default();
        for _ in 0..MAX_PENDING {
            assert_eq!((c.add("failed a@1", 0), c.add("join a@1", 0)), (String::new(), String::new()));
        }
        let is_delivered = |number: &usize| !c.add(&format!("join m{number}@{number}"), 0).is_empty();
        assert_eq!((3..2 * MAX_PENDING).find(is_delivered), Some(MAX_PENDING));
    }

    #[test]
    fn size_of_a_burst_with_one_name_and_lamport_time_is_limited() {
        let mut c = UserCoalescer::default();
        let event = |i: u32| UserEvent {
            ltime: LamportTime(7),
            name: "same".into(),
            payload: i.to_le_bytes().into(),
            coalesce: true,
            stamp: None,
        };
        let mut delivered = 0;
        let mut max_bytes = 0;
        for i in 0..20_000 {
            delivered += c.coalesce(event(i), at(0)).due.len();
            max_bytes = max_bytes.max(c.bytes);
        }
        assert!(max_bytes <= MAX_PENDING_BYTES, "{max_bytes}");
        assert_eq!(delivered + c.flush().len(), 20_000, "events were lost");
    }

    #[test]
    fn only_latest_user_events_of_each_name_are_delivered() {
        let mut c = UserCoalescer::default();
        let e = |ltime, name: &str, payload: &str, coalesce| UserEvent {
            ltime: LamportTime(ltime),
            name: name.into(),
            payload: payload.into(),
            coalesce,
            stamp: None,
        };
        assert_eq!(c.coalesce(e(1, "now", "", false), at(0)).due.len(), 1);
        for event in [e(5, "deploy", "x", true), e(6, "deploy", "y", true), e(4, "deploy", "w", true)] {
            assert!(c.coalesce(event, at(0)).due.is_empty());
        }
        c.coalesce(e(6, "deploy", "z", true), at(100));
        c.coalesce(e(2, "gc", "", true), at(200));
        assert!(c.tick(at(1199)).is_empty());
        let delivered: Vec<_> =
            c.tick(at(1200)).into_iter().map(|e| (e.ltime.0, e.name, e.payload)).collect();
        let expected = [(2, "gc", ""), (6, "deploy", "y"), (6, "deploy", "z")];
        assert_eq!(delivered, expected.map(|(t, n, p)| (t, n.into(), p.as_bytes().to_vec())));
    }
}
