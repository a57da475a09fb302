//! Tests of limits: size of the table, retention times and rejected messages.

use super::*;
use crate::model::MAX_META_LEN;
use crate::wire::{WireError, datagram, decode};
use std::assert_matches;

const DAY: Duration = Duration::from_hours(24);

// ---- removal of old entries ------------------------------------------------------------

#[test]
fn failed_and_left_members_are_reaped_after_a_day() {
    let mut b = TestMember::with(&["failed", "left", "forced", "back"]);
    b.dead("failed", 1, "x");
    b.dead("forced", 1, "x");
    b.dead("back", 1, "x");
    b.advance_table(S(3600));
    b.dead("left", 1, "left");
    b.leave("forced", 5);
    b.alive("back", 2);
    b.clear_effects();
    b.advance_table(DAY - S(3601));
    b.assert_no_effects();
    b.advance_table(S(1));
    assert_eq!(b.take_events(), ["member-reap failed failed"]);
    b.advance_table(S(3600));
    assert_eq!(b.take_events(), ["member-reap forced left", "member-reap left left"]);
    assert_eq!(b.status("back"), "alive");
}

#[test]
fn own_old_tombstone_does_not_block_the_removal_of_others() {
    let mut b = TestMember::with(&["a", "b"]);
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    b.apply_rule(|m, now, effects| m.finish_leave(now, effects));
    b.advance_table(S(60));
    b.dead("a", 1, "a");
    b.clear_effects();
    b.advance_table(DAY + S(1));
    assert_eq!(b.take_events(), ["member-reap a left"]);
    assert_eq!((b.status("me"), b.status("a")), ("left", "none"));
    assert_eq!(b.members.next_deadline(), Moment::NEVER);
}

#[test]
fn number_of_tombstones_is_limited_and_the_oldest_are_removed_first() {
    let mut b = TestMember::alone();
    let TestMember { members, now, effects, .. } = &mut b;
    let total = 2 * MAX_TOMBSTONES;
    for i in 0..total {
        let who = format!("churn-{i}");
        members.handle_alive(&alive(&who, 1), *now, effects);
        members.mark_failed_or_left(&dead(&who, 1, if i % 2 == 0 { "x" } else { &who }), *now, effects);
        *now += MS(50);
        if i % 20 == 0 {
            members.tick(*now, effects);
        }
        *effects = Effects::default();
    }
    members.check_invariants();
    assert_eq!(members.len(), MAX_TOMBSTONES + 1);
    let kept = |i: usize| members.row(format!("churn-{i}")).is_some();
    assert!(kept(total - 1) && kept(total - MAX_TOMBSTONES) && !kept(total - MAX_TOMBSTONES - 1));
    let bytes = crate::wire::stream::encode(
        crate::wire::Dialect::Native,
        &crate::wire::stream::StreamMessage::PushPull(members.build_push_pull(false, Default::default())),
    );
    assert!(bytes.len() < crate::wire::stream::MAX_FRAME / 4, "a join still works: {} bytes", bytes.len());
}

/// When forged members fill the table, the tombstones of real members are kept, so that these members can return. This
/// holds even for a real member that fails before it was ever probed.
#[test]
fn invented_members_do_not_displace_tombstones_of_real_ones() {
    for invented_that_left in [0, 1] {
        let mut b = TestMember::alone();
        for i in 0..600 {
            let who = format!("here-{i}");
            b.alive(&who, 1);
            b.members.update_probe_record(&name(&who), |probes| probes.udp_ok = 1);
            b.dead(&who, 1, if i % 2 == 0 { "x" } else { &who });
        }
        b.add_and_remove(MAX_TOMBSTONES + 10, |i| i % 2 < invented_that_left);
        b.alive("new", 1);
        b.dead("new", 1, "x");
        let kept = (0..600).filter(|i| b.status(&format!("here-{i}")) != "none").count();
        assert_eq!((kept, b.status("new")), (600, "failed"));
        assert_eq!(b.members.num_failed() + b.members.num_left(), MAX_TOMBSTONES);
    }
}

#[test]
fn own_leave_respects_the_tombstone_limit() {
    let mut b = TestMember::alone();
    b.add_and_remove(MAX_TOMBSTONES, |_| true);
    b.apply_rule(|m, now, effects| m.finish_leave(now, effects));
    assert_eq!((b.status("me"), b.status("m0"), b.members.num_left()), ("left", "none", MAX_TOMBSTONES));
}

#[test]
fn intents_about_unknown_members_are_limited_and_expire() {
    let mut b = TestMember::with(&["a"]);
    for i in 0..MAX_INTENTS + 10 {
        b.members.handle_join_intent(&join(&format!("n{i}"), 5), b.now, &mut b.effects);
        b.now += MS(1);
    }
    assert_eq!(b.members.num_recent_intents(), MAX_INTENTS);
    b.apply_rule(|m, now, effects| m.handle_alive(&alive("n3", 1), now, effects));
    assert_eq!(
        b.members.row("n3").unwrap().status_ltime,
        LamportTime::ZERO,
        "the oldest intents are removed"
    );
    b.advance_table(S(301));
    // Each tick removes only a limited number of intents, so that other threads can use the table in between.
    for _ in 0..MAX_INTENTS / 256 {
        b.advance_table(S(1));
    }
    assert_eq!(b.members.num_recent_intents(), 0);
}

#[test]
fn tombstones_of_pruned_members_are_limited_and_expire() {
    let mut b = TestMember::alone();
    let who = |i| format!("n{}", MAX_INTENTS + 2 - i);
    for some in [0..100, 100..MAX_INTENTS + 2] {
        for i in some.clone() {
            b.members.handle_alive(&alive(&who(i), 1), b.now, &mut b.effects);
            b.members.mark_failed_or_left(&dead(&who(i), 1, &who(i)), b.now, &mut b.effects);
        }
        b.now += S(6);
        for i in some {
            let intent = LeaveIntent { prune: true, ..leave(&who(i), 5) };
            b.members.handle_leave_intent(&intent, b.now, &mut b.effects);
            b.now += MS(1);
        }
    }
    b.members.check_invariants();
    let [first, last] = [who(0), who(MAX_INTENTS + 1)];
    for member in [&first, &last] {
        b.alive(member, 1);
    }
    assert_eq!((b.status(&first), b.status(&last)), ("alive", "none"));
    b.advance_table(S(301));
    // Each tick removes only a limited number of tombstones, so that other threads can use the table in between.
    for _ in 0..MAX_INTENTS / 256 {
        b.advance_table(S(1));
    }
    assert_eq!((b.members.num_reaped_and_pruned(), b.members.removed.removals.len()), (0, MAX_REMOVALS));
}

// ---- rejected messages -----------------------------------------------------------------

#[test]
fn alive_messages_with_an_invalid_address_or_too_large_tags_are_rejected() {
    let mut b = TestMember::with(&["known"]);
    for who in ["new", "known"] {
        let nowhere = ["10.0.0.1:0", "0.0.0.0:7946", "[::]:7946", "[::ffff:0.0.0.0]:7946"];
        for at in nowhere.into_iter().chain(["224.0.0.1:7946", "255.255.255.255:7946", "[ff02::1]:7946"]) {
            b.alive_at(who, 2, at.parse().unwrap());
        }
        b.receive_message(Message::from(Alive { meta: vec![b'x'; MAX_META_LEN + 1], ..alive(who, 2) }));
    }
    b.assert_no_effects();
    assert_eq!((b.status("new"), b.incarnation("known")), ("none", 1));
    b.receive_message(Message::from(Alive { meta: vec![b'x'; MAX_META_LEN], ..alive("new", 2) }));
    assert_eq!(b.status("new"), "alive");
}

#[test]
fn malformed_tags_are_shown_as_empty_and_broadcast_unchanged() {
    let mut b = TestMember::alone();
    b.receive_message(Message::from(Alive { meta: vec![255, 0xc1], ..alive("a", 1) }));
    assert!(b.members.row("a").unwrap().meta.tags().0.is_empty());
    assert_matches!(&b.effects.broadcasts[..], [Message::Membership(MembershipMessage::Alive(m))] if m.meta == [255, 0xc1]);
}

#[test]
fn empty_datagrams_and_names_are_rejected() {
    assert_eq!(datagram::split_datagram(&[]), Err(WireError::Empty));
    assert_eq!(decode(&[]), Err(WireError::Empty));
    assert_eq!(NodeName::new(""), Err("node name is empty".into()));
    for tag in 0..=255 {
        assert!(decode(&[tag]).is_err(), "a bare message type {tag}");
        // An empty name, followed by zeros.
        assert!(decode(&[tag, 1, 0, 0, 0, 0, 0, 0]).is_err(), "message type {tag}");
    }
    let mut b = TestMember::with(&["a"]);
    assert_eq!(b.receive("a", vec![]), []);
    b.merge(vec![]);
    b.assert_no_effects();
}

// ---- random selection ------------------------------------------------------------------

#[test]
fn random_selection_finds_all_members_of_small_clusters() {
    for others in 1..=7 {
        let mut b = TestMember::with_many(others);
        for k in 1..=others {
            for _ in 0..200 {
                let chosen = b.members.random_rows(k, &mut b.rng, |_| true).len();
                assert_eq!(chosen, k, "{k} of {others}");
            }
        }
        for _ in 0..200 {
            let one = b.members.random_rows(3, &mut b.rng, |r| r.name == name("m0"));
            assert_eq!(one.len(), 1, "the only suitable member of {others}");
        }
    }
}

#[test]
fn random_selection_in_large_clusters_is_uniform() {
    let mut b = TestMember::with_many(1000);
    let mut times = std::collections::BTreeMap::<NodeName, u32>::new();
    for _ in 0..10_000 {
        let chosen = b.members.random_rows(3, &mut b.rng, |_| true);
        assert_eq!(chosen.len(), 3);
        for row in chosen {
            *times.entry(row.name.clone()).or_default() += 1;
        }
    }
    // The average is 30. The limits are about seven standard deviations away from it.
    assert_eq!(times.len(), 1000);
    assert!(times.values().all(|t| (1..70).contains(t)));
    assert_eq!(b.members.random_rows(3, &mut b.rng, |r| r.name == name("m77")).len(), 1);
    assert!(b.members.random_rows(0, &mut b.rng, |_| true).is_empty());
    assert!(b.members.random_rows(3, &mut b.rng, |_| false).is_empty());
}

#[test]
fn test_members_have_unique_addresses() {
    // Each name needs its own address, because other tests identify members by their addresses.
    let all: std::collections::BTreeSet<_> = (0..3000).map(|i| addr(&format!("m{i}"))).collect();
    assert_eq!(all.len(), 3000);
}
