//! Tests of gossip in virtual time: schedule, receivers and number of transmissions.

use super::*;
use crate::membership::tests::{MS, S, TestMember, addr, alive, dead, join, leave};
use crate::model::{Moment, UserEvent};
use crate::wire::EncodedMessage;
use crate::wire::datagram::{self, Packer};
use crate::wire::message::{Alive, Message};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

fn push(g: &mut Gossip, b: &TestMember, message: Message) {
    g.push(EncodedMessage::new(message), None, &b.members, b.now);
}

fn take_piggyback(g: &mut Gossip, b: &TestMember) -> Vec<EncodedMessage> {
    g.select_piggyback_broadcasts(&b.members).unwrap().into_current(&b.members)
}

/// Runs until no timer is left. Checks the size of each datagram, and returns the datagrams with their times.
fn run(g: &mut Gossip, b: &mut TestMember) -> Vec<(Moment, Datagram)> {
    let mut sent = Vec::new();
    for _ in 0..100_000 {
        let at = g.next_deadline();
        if at == Moment::NEVER {
            assert!(g.queue.is_empty(), "a broadcast has no timer");
            return sent;
        }
        b.now = b.now.max(at);
        let due = g.tick(&b.members, b.now, &mut b.rng);
        assert!(g.next_deadline() > b.now, "the deadline has not advanced");
        assert!(due.iter().all(|d| d.bytes.len() <= b.members.config().datagram_budget));
        sent.extend(due.into_iter().map(|d| (b.now, d)));
        g.queue.check_invariants(b.members.num_active());
    }
    panic!("gossip never ends");
}

fn messages(datagram: &Datagram) -> Vec<Message> {
    let mut messages = Vec::new();
    datagram::decode_datagram(&datagram.bytes, None, |message, _| messages.push(message)).unwrap();
    messages
}

#[test]
fn query_is_not_gossiped_after_its_timeout_unless_it_changes_keys() {
    use crate::wire::message::{Query, Source};
    for (name, pause, is_sent) in
        [("deploy", MS(900), true), ("deploy", S(5), false), ("_serf_use-key", S(5), true)]
    {
        let mut b = TestMember::without_tree_broadcast(20);
        let mut g = Gossip::default();
        let query = Query {
            ltime: Default::default(),
            id: 1,
            source: Source { node: b.members.local_name().clone(), addr: addr("me") },
            filters: Vec::new(),
            ack: false,
            no_broadcast: false,
            relay_factor: 0,
            timeout_ms: 1000,
            name: name.into(),
            payload: Vec::new(),
        };
        push(&mut g, &b, query.into());
        assert_eq!(take_piggyback(&mut g, &b).is_empty(), name == "deploy");
        b.now += pause;
        assert_eq!(!run(&mut g, &mut b).is_empty(), is_sent, "{name} after {pause:?}");
    }
}

#[test]
fn broadcast_is_sent_at_once_then_on_ticks_up_to_the_retransmit_limit() {
    let mut b = TestMember::without_tree_broadcast(20);
    let mut g = Gossip::default();
    push(&mut g, &b, Message::from(dead("m0", 1, "me")));
    let start = b.now;
    let sent = run(&mut g, &mut b);
    let after: Vec<u128> = sent.iter().map(|(at, _)| at.since(start).as_millis()).collect();
    assert_eq!(after, [0, 0, 0, 200, 200, 200, 400, 400, 400, 600, 600, 600]);
    let at_once: BTreeSet<_> = sent[..3].iter().map(|(_, d)| d.to.addr).collect();
    assert_eq!(at_once.len(), 3, "the first receivers are not different");
}

/// If the targets were chosen independently at random, 12 transmissions would miss one of 9 members in a quarter of all
/// runs.
#[test]
fn transmissions_of_a_broadcast_go_to_different_members() {
    for n in [3, 9, 12, 40] {
        let mut b = TestMember::without_tree_broadcast(n);
        let mut g = Gossip::default();
        let limit = b.members.config().retransmit_limit(n + 1) as usize;
        for round in 0..20 {
            push(&mut g, &b, Message::from(alive("m0", 100 + round)));
            let reached: BTreeSet<SocketAddr> = run(&mut g, &mut b).iter().map(|(_, d)| d.to.addr).collect();
            assert_eq!(reached.len(), n.min(limit), "of {n}");
        }
    }
}

#[test]
fn broadcasts_in_quick_succession_share_datagrams() {
    let mut b = TestMember::without_tree_broadcast(20);
    let mut g = Gossip::default();
    push(&mut g, &b, Message::from(dead("m0", 1, "me")));
    assert_eq!(g.tick(&b.members, b.now, &mut b.rng).len(), 3);
    for i in 1..10 {
        push(&mut g, &b, Message::from(dead(&format!("m{i}"), 1, "me")));
        assert_eq!(g.tick(&b.members, b.now, &mut b.rng), []);
    }
    b.now += MS(5);
    let burst = g.tick(&b.members, b.now, &mut b.rng);
    assert_eq!(burst.iter().map(|d| messages(d).len()).collect::<Vec<_>>(), [9, 9, 9]);
}

#[test]
fn broadcast_is_dropped_without_timer_if_there_are_no_other_members() {
    let mut b = TestMember::alone();
    let mut g = Gossip::default();
    assert_eq!(g.next_deadline(), Moment::NEVER);
    g.push(EncodedMessage::new(Message::from(join("me", 1))), Some(7), &b.members, b.now);
    assert_eq!(run(&mut g, &mut b), []);
    assert_eq!(g.queue.take_finished(), [7], "the sender is not notified");
}

#[test]
fn gossip_reaches_recently_failed_members_but_not_members_that_left() {
    let mut b = TestMember::with(&["failed", "left"]);
    let mut g = Gossip::default();
    b.dead("failed", 1, "x");
    b.dead("left", 1, "left");
    push(&mut g, &b, Message::from(dead("failed", 1, "x")));
    let sent = run(&mut g, &mut b);
    assert!(!sent.is_empty() && sent.iter().all(|(_, d)| d.to.addr == addr("failed")));
    b.advance_table(S(31));
    push(&mut g, &b, Message::from(dead("failed", 1, "x")));
    assert_eq!(run(&mut g, &mut b), []);
}

#[test]
fn broadcasts_larger_than_a_datagram_leave_no_timer() {
    let mut config = crate::membership::Config::for_profile(Default::default());
    config.datagram_budget = 100;
    let mut b = TestMember::configured(config);
    let mut g = Gossip::default();
    b.alive("a", 1);
    for i in 0..20 {
        push(&mut g, &b, Message::from(dead(&format!("{}{i}", "x".repeat(200)), 1, "me")));
    }
    assert_eq!(run(&mut g, &mut b), []);
}

#[test]
fn events_larger_than_a_datagram_do_not_block_smaller_ones() {
    let mut b = TestMember::without_tree_broadcast(5);
    let mut g = Gossip::default();
    let event = |name: &str, len: usize| {
        let ltime = crate::model::LamportTime(1);
        let name = name.to_string();
        UserEvent { ltime, name: name.into(), payload: vec![0; len], coalesce: false, stamp: None }
    };
    push(&mut g, &b, Message::from(event("small", 10)));
    // Newer broadcasts are sent first.
    for i in 0..20 {
        push(&mut g, &b, Message::from(event(&i.to_string(), 8_000)));
    }
    g.push(EncodedMessage::new(Message::from(event("last", 8_000))), Some(7), &b.members, b.now);
    let messages_sent: Vec<Message> = run(&mut g, &mut b).iter().flat_map(|(_, d)| messages(d)).collect();
    assert_eq!(messages_sent, vec![Message::from(event("small", 10)); 12]);
    assert_eq!(g.queue.take_finished(), [7]);
}

#[test]
fn each_of_many_broadcasts_reaches_the_retransmit_limit() {
    let mut b = TestMember::without_tree_broadcast(30);
    let mut g = Gossip::default();
    for i in 0..3000 {
        push(&mut g, &b, Message::from(dead(&format!("member-{i}"), 1, "me")));
    }
    push(&mut g, &b, Message::from(leave("m1", 5)));
    let sent = run(&mut g, &mut b);
    let mut messages_sent: BTreeMap<String, u32> = BTreeMap::new();
    for message in sent.iter().flat_map(|(_, d)| messages(d)) {
        *messages_sent.entry(format!("{message:?}")).or_default() += 1;
    }
    assert_eq!(messages_sent.len(), 3001);
    assert!(messages_sent.values().all(|times| *times == 12));
}

#[test]
fn piggybacked_broadcasts_count_as_transmissions() {
    let mut b = TestMember::without_tree_broadcast(1);
    let mut g = Gossip::default();
    push(&mut g, &b, Message::from(dead("x", 1, "me")));
    for _ in 0..12 {
        assert_eq!(take_piggyback(&mut g, &b).len(), 1);
    }
    assert_eq!(run(&mut g, &mut b), []);
}

#[test]
fn alive_message_is_piggybacked_only_while_its_member_is_active_at_that_address() {
    type Change = fn(&mut TestMember);
    let changes: [(&str, Change, usize); 6] = [
        ("nothing", |_| {}, 1),
        ("suspicion", |b| b.suspect("x", 1, "y"), 1),
        ("failure", |b| b.dead("x", 1, "y"), 0),
        ("leave", |b| b.dead("x", 1, "x"), 0),
        (
            "prune",
            |b| {
                b.dead("x", 1, "x");
                b.prune("x", 9);
            },
            0,
        ),
        (
            "move",
            |b| {
                b.dead("x", 1, "x");
                b.advance_table(S(60));
                b.alive_at("x", 2, addr("elsewhere"));
                b.advance_table(S(60));
                assert_eq!(b.status("x"), "alive");
            },
            0,
        ),
    ];
    // A HashiCorp agent without `-bind` announces its IPv4 address in the form of IPv6.
    let mapped = format!("[::ffff:{}]:{}", addr("x").ip(), addr("x").port()).parse().unwrap();
    for (what, change, num_sent) in changes {
        for addr in [addr("x"), mapped] {
            let mut b = TestMember::with(&["x", "y"]);
            let mut g = Gossip::default();
            push(&mut g, &b, Alive { addr, ..alive("x", 1) }.into());
            let piggyback = g.select_piggyback_broadcasts(&b.members).unwrap();
            change(&mut b);
            assert_eq!(piggyback.into_current(&b.members).len(), num_sent, "{what}, {addr}");
        }
    }
}

/// Generates membership messages of various sizes about a few members.
fn any_broadcast() -> impl Strategy<Value = Message> {
    ("[a-e]{1,2}", 0usize..220, 0usize..512, 1u32..4, 0u8..5).prop_map(|(n, long, meta, inc, what)| {
        let node = format!("{n}{}", "x".repeat(long));
        match what {
            0 => Message::from(Alive { meta: vec![0; meta], ..alive(&node, inc) }),
            1 => Message::from(dead(&node, inc, "me")),
            2 => Message::from(crate::membership::tests::suspect(&node, inc, "me")),
            3 => Message::from(join(&node, u64::from(inc))),
            _ => Message::from(leave(&node, u64::from(inc))),
        }
    })
}

proptest! {
    #[test]
    fn gossip_ends_and_never_exceeds_the_datagram_size(
        broadcasts in proptest::collection::vec((any_broadcast(), 0u64..300), 1..60),
        members in 0usize..20,
        budget in 30usize..1500,
    ) {
        let mut config = crate::membership::Config::for_profile(Default::default());
        config.datagram_budget = budget;
        let mut b = TestMember::configured(config);
        let mut g = Gossip::default();
        for i in 0..members {
            b.alive(&format!("m{i}"), 1);
        }
        for (message, pause) in broadcasts {
            push(&mut g, &b, message);
            b.now += MS(pause);
            for datagram in g.tick(&b.members, b.now, &mut b.rng) {
                prop_assert!(datagram.bytes.len() <= budget);
            }
        }
        run(&mut g, &mut b);
    }

    #[test]
    fn queue_keeps_its_invariants_and_reports_the_end_of_each_broadcast_once(
        steps in proptest::collection::vec((any_broadcast(), any::<bool>(), 20usize..1500, 1u32..5, 1u32..9), 1..80),
    ) {
        let mut queue = BroadcastQueue::default();
        let mut next_id = 0;
        let mut finished = Vec::new();
        for (message, fill, budget, sent_below, limit) in steps {
            if fill {
                let mut packer = Packer::new(budget);
                queue.fill_datagram(&mut packer, crate::wire::Dialect::Native, sent_below, limit);
                prop_assert!(packer.is_empty() || packer.finish().len() <= budget);
            } else {
                queue.push(EncodedMessage::new(message), Some(next_id), 5, Moment::ZERO);
                next_id += 1;
            }
            queue.check_invariants(5);
            finished.extend(queue.take_finished());
        }
        queue.clear();
        queue.check_invariants(5);
        finished.extend(queue.take_finished());
        finished.sort_unstable();
        prop_assert_eq!(finished, (0..next_id).collect::<Vec<_>>());
    }
}
