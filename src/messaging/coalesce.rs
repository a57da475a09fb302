//! Coalescing of events: many events in a short time are combined into a few, so that an event handler that restarts a
//! service runs once instead of fifty times (compare Serf's `coalesce_member.go` and `coalesce_user.go`).
//!
//! A burst ends when no event has arrived for [`QUIESCENT_PERIOD`], and at the latest [`COALESCE_PERIOD`] after its
//! first event. Unlike in Serf, the first member event after a quiet period is delivered at once, and only the
//! following ones are delayed. A member that is drained ends the burst at once.

use crate::model::compact;
use crate::model::{
    Footprint, Member, MemberEvent, MemberEventKind, MemberEvents, Moment, NodeName, Status, Text, UserEvent,
};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Maximum time for which coalescing delays an event.
pub const COALESCE_PERIOD: Duration = Duration::from_secs(3);
/// Time without events after which a burst ends.
pub const QUIESCENT_PERIOD: Duration = Duration::from_secs(1);
/// Maximum number of members or event names in one burst. A larger burst is delivered early. This limits peak memory
/// use, which matters because the process would keep that memory after the burst.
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

/// Pending events about one member.
#[derive(Debug)]
struct PendingMemberEvents {
    member: Member,
    /// Kind of the member's latest event, ignoring update events.
    change: Option<MemberEventKind>,
    /// Whether an update event has arrived after the event stored in `change`.
    is_updated: bool,
}

#[derive(Debug, Default)]
pub struct MemberCoalescer {
    pending: BTreeMap<NodeName, PendingMemberEvents>,
    /// For each member, the kind of the last event delivered (ignoring updates), and a hash of the address and tags
    /// last delivered. New events are compared with these values, so a member that fails and comes back unchanged
    /// within one burst causes no event.
    delivered: BTreeMap<NodeName, (MemberEventKind, u64)>,
    hashes: RandomState,
    burst: Burst,
    last_event: Option<Moment>,
}

impl MemberCoalescer {
    /// Adds an event. Returns the events that have to be delivered at once.
    pub fn coalesce(&mut self, event: MemberEvent, now: Moment) -> Vec<MemberEvents> {
        let quiet = self.last_event.is_none_or(|last| now.since(last) >= QUIESCENT_PERIOD);
        self.last_event = Some(now);
        let is_due = quiet && self.pending.is_empty() || event.is_drain();
        self.add_pending(event);
        if is_due {
            return self.flush();
        }
        self.burst.extend(now);
        if self.pending.len() >= MAX_PENDING { self.flush() } else { Vec::new() }
    }

    fn add_pending(&mut self, event: MemberEvent) {
        let MemberEvent { kind, member } = event;
        let pending = self.pending.entry(member.name.clone()).or_insert_with(|| PendingMemberEvents {
            member: member.clone(),
            change: None,
            is_updated: false,
        });
        pending.member = member;
        // Any other kind of event supersedes a pending update: a join event carries the current tags, and after a leave
        // or failure the update no longer matters.
        pending.is_updated = kind == MemberEventKind::Update;
        if !pending.is_updated {
            pending.change = Some(kind);
        }
    }

    /// Returns when [`MemberCoalescer::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        self.burst.deadline()
    }

    /// Returns the events of the burst if it has ended.
    pub fn tick(&mut self, now: Moment) -> Vec<MemberEvents> {
        if now >= self.next_deadline() { self.flush() } else { Vec::new() }
    }

    /// Removes and returns all pending events, grouped by kind. Within each group, the members are sorted by name.
    pub fn flush(&mut self) -> Vec<MemberEvents> {
        self.burst = Burst::default();
        let mut groups: BTreeMap<MemberEventKind, Vec<Member>> = BTreeMap::new();
        for (name, pending) in std::mem::take(&mut self.pending) {
            let PendingMemberEvents { member, change, is_updated } = pending;
            let hash = self.hashes.hash_one((member.addr, member.meta.as_bytes()));
            let before = self.delivered.get(&name).copied();
            let is_repetition = change == before.map(|(kind, _)| kind);
            let has_returned_changed = is_repetition && before.is_some_and(|(_, before)| before != hash);
            let mut deliver = |kind, member| groups.entry(kind).or_default().push(member);
            match change {
                Some(kind) if !is_repetition => deliver(kind, member.clone()),
                // During the burst, the member came back with a new address or new tags, then failed or left again.
                Some(kind) if has_returned_changed && kind.is_departure() => {
                    deliver(MemberEventKind::Join, Member { status: Status::Alive, ..member.clone() });
                    deliver(kind, member.clone());
                }
                _ => {}
            }
            if is_updated || has_returned_changed && change == Some(MemberEventKind::Join) {
                deliver(MemberEventKind::Update, member);
            }
            match change.or(before.map(|(kind, _)| kind)) {
                None | Some(MemberEventKind::Reap) => self.delivered.remove(&name),
                Some(kind) => self.delivered.insert(name, (kind, hash)),
            };
        }
        groups.into_iter().map(|(kind, members)| MemberEvents { kind, members }).collect()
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
    /// Events that are never delivered, because there is a later one with the same name.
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
    use super::*;
    use crate::model::{Incarnation, LamportTime, Tags, Versions};

    fn member(name: &str) -> Member {
        Member {
            name: NodeName::new(name).unwrap(),
            addr: "10.0.0.1:1".parse().unwrap(),
            meta: Tags::default().encode().unwrap().into(),
            status: Status::Alive,
            versions: Versions::OURS,
            incarnation: Incarnation(1),
        }
    }

    fn event(kind: MemberEventKind, name: &str) -> MemberEvent {
        MemberEvent { kind, member: member(name) }
    }

    fn at(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    fn delivered(events: &[MemberEvents]) -> Vec<(MemberEventKind, Vec<String>)> {
        events.iter().map(|e| (e.kind, e.members.iter().map(|m| m.name.to_string()).collect())).collect()
    }

    use MemberEventKind::{Failed, Join, Leave, Reap, Update};

    #[test]
    fn first_event_after_a_quiet_period_is_delivered_at_once_and_the_burst_at_its_end() {
        let mut c = MemberCoalescer::default();
        assert_eq!(delivered(&c.coalesce(event(Join, "a"), at(0))), [(Join, vec!["a".to_string()])]);
        assert!(c.coalesce(event(Join, "c"), at(100)).is_empty());
        assert!(c.coalesce(event(Join, "b"), at(200)).is_empty());
        assert!(c.coalesce(event(Failed, "d"), at(300)).is_empty());
        assert_eq!(c.next_deadline(), at(1300));
        assert!(c.tick(at(1299)).is_empty());
        assert_eq!(
            delivered(&c.tick(at(1300))),
            [(Join, vec!["b".to_string(), "c".to_string()]), (Failed, vec!["d".to_string()])]
        );
        assert_eq!(c.next_deadline(), Moment::NEVER);
        assert!(c.flush().is_empty(), "the burst was delivered twice");
    }

    #[test]
    fn drained_member_ends_the_burst() {
        let tagged = |tag: &str| {
            let meta = Tags::from_pairs([tag]).unwrap().encode().unwrap().into();
            MemberEvent { kind: Update, member: Member { meta, ..member("a") } }
        };
        let mut c = MemberCoalescer::default();
        c.coalesce(event(Join, "a"), at(0));
        assert!(c.coalesce(event(Join, "b"), at(10)).is_empty());
        assert!(c.coalesce(tagged("drained=no"), at(20)).is_empty());
        assert_eq!(
            delivered(&c.coalesce(tagged("web=drained"), at(30))),
            [(Join, vec!["b".to_string()]), (Update, vec!["a".to_string()])]
        );
    }

    #[test]
    fn a_long_burst_is_delivered_every_three_seconds() {
        let mut c = MemberCoalescer::default();
        c.coalesce(event(Join, "x"), at(0));
        for ms in (100..3100).step_by(500) {
            assert!(c.coalesce(event(Join, &format!("m{ms}")), at(ms)).is_empty());
        }
        assert_eq!(c.next_deadline(), at(3100));
    }

    #[test]
    fn flaps_cause_no_events_and_updates_hide_no_joins() {
        let mut c = MemberCoalescer::default();
        c.coalesce(event(Join, "a"), at(0));
        c.coalesce(event(Failed, "a"), at(10));
        c.coalesce(event(Join, "a"), at(20));
        assert!(c.flush().is_empty(), "the member failed and returned within a burst");
        c.coalesce(event(Join, "b"), at(30));
        c.coalesce(event(Update, "b"), at(40));
        assert_eq!(delivered(&c.flush()), [(Join, vec!["b".to_string()]), (Update, vec!["b".to_string()])]);
        assert!(c.flush().is_empty(), "the update was delivered twice");
        c.coalesce(event(Update, "b"), at(50));
        c.coalesce(event(Leave, "b"), at(60));
        assert_eq!(delivered(&c.flush()), [(Leave, vec!["b".to_string()])]);
    }

    #[test]
    fn member_that_returns_changed_within_a_burst_causes_an_event() {
        let moved = |kind, port| {
            let mut event = event(kind, "a");
            event.member.addr.set_port(port);
            event
        };
        let a = || vec!["a".to_string()];
        let mut c = MemberCoalescer::default();
        c.coalesce(moved(Join, 1), at(0));
        for (burst, expected) in [
            (vec![moved(Leave, 1), moved(Join, 2)], vec![(Update, a())]),
            (vec![moved(Failed, 2), moved(Join, 2)], vec![]),
            (vec![moved(Failed, 2)], vec![(Failed, a())]),
            (vec![moved(Join, 2), moved(Failed, 2)], vec![]),
            (vec![moved(Join, 3), moved(Failed, 3)], vec![(Join, a()), (Failed, a())]),
        ] {
            burst.into_iter().for_each(|event| assert!(c.coalesce(event, at(10)).is_empty()));
            assert_eq!(delivered(&c.flush()), expected);
        }
    }

    #[test]
    fn reaped_member_is_removed_from_the_delivered_events() {
        let mut c = MemberCoalescer::default();
        c.coalesce(event(Join, "a"), at(0));
        c.coalesce(event(Reap, "a"), at(10));
        assert_eq!(delivered(&c.flush()), [(Reap, vec!["a".to_string()])]);
        assert!(c.delivered.is_empty());
        c.coalesce(event(Join, "a"), at(20));
        assert_eq!(delivered(&c.flush()), [(Join, vec!["a".to_string()])]);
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
