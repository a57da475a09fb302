//! Bounds on memory and push/pull size while 100,000 short-lived members join and leave.

use crate::setup::lan;
use fastrand::Rng;
use serf::membership::{Config, Effects, MAX_INTENTS, MAX_TOMBSTONES, Members, SelfDescription};
use serf::messaging::{BroadcastKind, BroadcastQueue};
use serf::model::{Incarnation, LamportTime, Moment, NodeName, Tags, Versions};
use serf::wire::message::{Alive, Dead, JoinIntent, LeaveIntent};
use serf::wire::stream::{self, MAX_FRAME, StreamMessage};
use serf::wire::{Dialect, EncodedMessage};
use std::time::Duration;

const NAMES: u32 = 100_000;

fn member(config: Config, now: Moment) -> Members {
    let name = NodeName::new("me").expect("a short name");
    let me =
        SelfDescription { name, addr: "10.255.0.1:7946".parse().expect("an address"), tags: Tags::default() };
    Members::new(config, me, now, &mut Effects::default()).expect("no tags")
}

/// Runs all timers of the table that have expired. One tick handles only a part of them.
fn settle(members: &mut Members, now: Moment) {
    for _ in 0..100 {
        members.tick(now, &mut Effects::default());
    }
}

/// A new member joins every 100 ms. After 2 s, half of the members leave and the other half fail.
#[test]
fn table_size_is_limited_with_100_000_short_lived_members() {
    let mut now = Moment::ZERO + Duration::from_secs(1);
    let mut members = member(lan(), now);
    let mut queue = BroadcastQueue::default();
    let meta = Tags::from_pairs(["role=batch", "zone=a"]).and_then(|t| t.encode()).expect("small tags");
    let name = |i: u32| NodeName::new(format!("batch-{i:06}")).expect("a short name");
    let mut most_rows = 0;
    let mut most_bytes = 0;
    let mut events = 0;
    for i in 0..NAMES {
        now += Duration::from_millis(100);
        let mut effects = Effects::default();
        let [a, b, c] = [(i >> 16) as u8, (i >> 8) as u8, i as u8];
        let addr = std::net::SocketAddr::from(([10, a, b, c], 7946));
        let incarnation = Incarnation(1);
        let versions = Versions::OURS;
        let alive = Alive { incarnation, node: name(i), addr, meta: meta.clone(), versions };
        let ltime = LamportTime(u64::from(2 * i + 10));
        members.handle_alive(&alive, now, &mut effects);
        members.handle_join_intent(&JoinIntent { ltime, node: name(i) }, now, &mut effects);
        if let Some(gone) = i.checked_sub(20) {
            let leaves = gone % 2 == 0;
            if leaves {
                let intent = LeaveIntent { ltime: ltime.next(), node: name(gone), prune: false };
                members.handle_leave_intent(&intent, now, &mut effects);
            }
            let from = name(if leaves { gone } else { i });
            members.mark_failed_or_left(&Dead { incarnation, node: name(gone), from }, now, &mut effects);
        }
        members.tick(now, &mut effects);
        events += effects.events.len();
        for message in effects.broadcasts {
            queue.push(EncodedMessage::new(message), None, members.num_active(), Moment::ZERO);
        }
        most_rows = most_rows.max(members.len());
        if i % 5000 == 0 {
            members.check_invariants();
            queue.check_invariants(members.num_active());
            let state = StreamMessage::PushPull(members.build_push_pull(false, Default::default()));
            most_bytes = most_bytes.max(stream::encode(Dialect::Native, &state).len());
        }
    }
    let queued = queue.len(BroadcastKind::Membership) + queue.len(BroadcastKind::Intent);
    println!(
        "{NAMES} names: {events} events; at most {most_rows} rows and {most_bytes} bytes in a push/pull"
    );
    println!("{NAMES} names: {queued} broadcasts queued, {} early intents", members.num_recent_intents());
    // 20 live members, the local member, and one that is added before the oldest tombstone is removed.
    assert!(most_rows <= MAX_TOMBSTONES + 22, "{most_rows}");
    assert!(most_bytes < MAX_FRAME / 8, "{most_bytes}");
    assert_eq!(members.num_failed() + members.num_left(), MAX_TOMBSTONES);
    assert!(events > 2 * NAMES as usize);
}

/// When tombstones expire, the memory does not grow with the number of earlier members. After the last tombstone has
/// expired, the table is as small as at the start.
#[test]
fn memory_and_push_pull_size_stay_constant_when_tombstones_expire() {
    let timeout = Duration::from_secs(100);
    let config = Config { reconnect_timeout: timeout, tombstone_timeout: timeout * 2, ..lan() };
    let mut rng = Rng::with_seed(2);
    let mut now = Moment::ZERO + Duration::from_secs(1);
    let mut members = member(config.clone(), now);
    let bytes = |members: &Members| {
        let state = StreamMessage::PushPull(members.build_push_pull(false, Default::default()));
        stream::encode(Dialect::Native, &state).len()
    };
    let entries = members.num_stored_entries();
    let size = bytes(&members);
    let meta = Tags::from_pairs(["role=batch", "zone=a"]).and_then(|t| t.encode()).expect("small tags");
    let name = |i: u32| NodeName::new(format!("batch-{i:06}")).expect("a short name");
    let mut figures = Vec::new();
    let mut effects = Effects::default();
    for i in 0..NAMES {
        now += Duration::from_millis(100);
        effects = Effects::default();
        let [a, b, c] = [(i >> 16) as u8, (i >> 8) as u8, i as u8];
        let addr = std::net::SocketAddr::from(([10, a, b, c], 7946));
        let incarnation = Incarnation(1);
        let versions = Versions::OURS;
        let ltime = LamportTime(u64::from(2 * i + 10));
        // A join intent can arrive before the alive message of the member, and some intents name members that never
        // join.
        members.handle_join_intent(&JoinIntent { ltime, node: name(i) }, now, &mut effects);
        let alive = Alive { incarnation, node: name(i), addr, meta: meta.clone(), versions };
        members.handle_alive(&alive, now, &mut effects);
        if i % 10 == 0 {
            members.handle_join_intent(&JoinIntent { ltime, node: name(NAMES + i) }, now, &mut effects);
        }
        if let Some(gone) = i.checked_sub(20) {
            let leaves = gone % 2 == 0;
            if leaves {
                let prune = gone % 20 == 0;
                let intent = LeaveIntent { ltime: ltime.next(), node: name(gone), prune };
                members.handle_leave_intent(&intent, now, &mut effects);
            }
            let from = name(if leaves { gone } else { i });
            members.mark_failed_or_left(&Dead { incarnation, node: name(gone), from }, now, &mut effects);
            // A member with an outdated table reports a removed member as alive. Pruned members are excluded, because
            // the table ignores such reports about them only for a short time.
            if let Some(ghost) = gone.checked_sub(1500).filter(|ghost| ghost % 20 != 0) {
                let addr = members.local_row().addr;
                let alive = Alive { incarnation, node: name(ghost), addr, meta: meta.clone(), versions };
                let present = members.num_active();
                members.handle_alive(&alive, now, &mut effects);
                assert_eq!(members.num_active(), present, "{ghost} haunts");
            }
        }
        if i % 10 == 0 {
            members.next_to_probe(&mut rng);
        }
        members.tick(now, &mut effects);
        if i % 10_000 == 9_999 {
            members.check_invariants();
            figures.push((members.num_stored_entries(), bytes(&members)));
        }
    }
    println!("{NAMES} names, forgotten after {timeout:?}: (entries, push/pull bytes) {figures:?}");
    let least = figures.iter().min().expect("figures");
    let most = figures.iter().max().expect("figures");
    assert!(most.0 < least.0 + least.0 / 10, "entries grow: {figures:?}");
    let least = figures.iter().map(|f| f.1).min();
    let most = figures.iter().map(|f| f.1).max();
    assert!(most < least.map(|least| least + least / 10), "push/pull grows: {figures:?}");

    // After the last members have failed and expired, no entries remain.
    for gone in NAMES - 20..NAMES {
        let incarnation = Incarnation(1);
        let node = name(gone);
        members.mark_failed_or_left(&Dead { incarnation, from: node.clone(), node }, now, &mut effects);
    }
    now += timeout * 2;
    settle(&mut members, now);
    assert_eq!(members.len(), 1);
    now += config.reaped_retention(1).max(config.recent_intent_timeout) + Duration::from_secs(1);
    settle(&mut members, now);
    assert_eq!(members.num_stored_entries(), entries);
    // The encoded Lamport time is a few bytes longer than at the start.
    assert!((size..size + 8).contains(&bytes(&members)));
}

/// The table stores intents for unknown members, but only a limited number.
#[test]
fn number_of_intents_for_unknown_members_is_limited() {
    let now = Moment::ZERO + Duration::from_secs(1);
    let mut members = member(lan(), now);
    for i in 0..NAMES / 5 {
        let node = NodeName::new(format!("nobody-{i}")).expect("a short name");
        let intent = JoinIntent { ltime: LamportTime(u64::from(i)), node };
        members.handle_join_intent(&intent, now, &mut Effects::default());
    }
    assert_eq!(members.num_recent_intents(), MAX_INTENTS);
    members.check_invariants();
    settle(&mut members, now + lan().recent_intent_timeout * 2);
    assert_eq!(members.num_recent_intents(), 0);
}
