//! Tests of rare orders of messages and timeouts, each with the shortest sequence of steps.

use super::merge;
use crate::membership::*;
use crate::model::{Incarnation, LamportTime, MemberEventKind, Moment, NodeName, Status, Tags, Versions};
use crate::wire::message::{
    Alive, Dead, JoinIntent, LeaveIntent, Message, PeerRow, PeerState, PushPull, Suspect,
};
use fastrand::Rng;
use std::net::SocketAddr;
use std::time::Duration;

const START: Moment = Moment::ZERO;

fn name(s: &str) -> NodeName {
    NodeName::new(s).unwrap()
}

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 7946))
}

fn after(seconds: u64) -> Moment {
    START + Duration::from_secs(seconds)
}

fn alive(node: &str, host: u8, incarnation: u32) -> Alive {
    Alive {
        incarnation: Incarnation(incarnation),
        node: name(node),
        addr: addr(host),
        meta: Tags::default().encode().unwrap(),
        versions: Versions::OURS,
    }
}

fn suspect(node: &str, incarnation: u32, from: &str) -> Suspect {
    Suspect { incarnation: Incarnation(incarnation), node: name(node), from: name(from) }
}

fn join(node: &str, ltime: u64) -> JoinIntent {
    JoinIntent { ltime: LamportTime(ltime), node: name(node) }
}

fn leave(node: &str, ltime: u64) -> LeaveIntent {
    LeaveIntent { ltime: LamportTime(ltime), node: name(node), prune: false }
}

/// Creates the table of `me`, which knows the members `others`. Their addresses end with 2, 3 and so on.
fn table(others: &[&str]) -> (Members, Rng) {
    let me = SelfDescription { name: name("me"), addr: addr(1), tags: Tags::default() };
    let mut effects = Effects::default();
    let rng = Rng::with_seed(1);
    let mut members = Members::new(Config::for_profile(Profile::Lan), me, START, &mut effects).unwrap();
    for (i, other) in others.iter().enumerate() {
        members.handle_alive(&alive(other, 2 + i as u8, 1), START, &mut effects);
    }
    (members, rng)
}

fn status(members: &Members, node: &str) -> Status {
    members.row(node).unwrap().status()
}

/// With heavy packet loss, a refutation can get lost, and only the next suspect message reveals the new incarnation.
/// The timeout of the old suspicion must not apply to the new incarnation.
#[test]
fn newer_accusation_restarts_the_suspicion_timeout() {
    let (mut members, _) = table(&["a", "b", "c", "d"]);
    let mut effects = Effects::default();
    members.handle_suspect(&suspect("a", 1, "b"), after(0), &mut effects);
    let deadline = members.next_deadline();
    members.handle_suspect(&suspect("a", 2, "c"), after(20), &mut effects);
    assert_eq!(members.next_deadline(), deadline + Duration::from_secs(20));
    let State::Suspect(suspicion) = &members.row("a").unwrap().state else { panic!("not suspected") };
    assert_eq!(suspicion.confirmations(), 0, "earlier accusers do not confirm the new suspicion");
    members.tick(deadline, &mut effects);
    assert_eq!(status(&members, "a"), Status::Alive);
}

/// An operator may run `force-leave` on an agent that has not yet seen the member rejoin. The join and the leave intent
/// then have the same Lamport time. All members must reach the same result, whichever intent they receive first.
#[test]
fn join_takes_precedence_over_leave_with_equal_time() {
    let (mut members, _) = table(&["a", "b"]);
    let mut effects = Effects::default();
    members.handle_join_intent(&join("a", 9), START, &mut effects);
    members.handle_leave_intent(&leave("a", 9), START, &mut effects);
    members.handle_leave_intent(&leave("b", 9), START, &mut effects);
    assert_eq!(status(&members, "b"), Status::Leaving);
    members.handle_join_intent(&join("b", 9), START, &mut effects);
    assert_eq!((status(&members, "a"), status(&members, "b")), (Status::Alive, Status::Alive));
    // A repeated intent is not broadcast.
    effects.broadcasts.clear();
    members.handle_join_intent(&join("b", 9), START, &mut effects);
    assert!(effects.broadcasts.is_empty());
    // The same rule applies to push/pulls.
    members.handle_leave_intent(&leave("b", 10), START, &mut effects);
    let row =
        PeerRow { status_ltime: LamportTime(10), leaving: false, ..members.row("b").unwrap().to_peer_row() };
    let theirs = PushPull {
        join: false,
        ltime: LamportTime(11),
        rows: vec![row],
        intents: vec![],
        event_history: Default::default(),
        ..PushPull::default()
    };
    merge(&mut members, &theirs, START, &mut effects);
    assert_eq!(status(&members, "b"), Status::Alive);
}

/// A running member has to refute a leave intent about itself in two cases: the intent has the same Lamport time as its
/// own join, or a push/pull shows that other members have marked it as left with `force-leave`.
#[test]
fn own_leave_intent_is_refuted_from_gossip_and_push_pull() {
    let (mut members, _) = table(&["a"]);
    let mut effects = Effects::default();
    members.handle_join_intent(&join("me", 9), START, &mut effects);
    members.handle_leave_intent(&leave("me", 9), START, &mut effects);
    assert_eq!(members.local_row().status_ltime, LamportTime(10));
    let left = PeerRow {
        state: PeerState::Left,
        leaving: false,
        status_ltime: LamportTime(20),
        ..members.local_row().to_peer_row()
    };
    let theirs = PushPull {
        join: false,
        ltime: LamportTime(21),
        rows: vec![left],
        intents: vec![],
        event_history: Default::default(),
        ..PushPull::default()
    };
    merge(&mut members, &theirs, START, &mut effects);
    assert!(members.local_row().status_ltime > LamportTime(20));
    assert_eq!(status(&members, "me"), Status::Alive);
    members.check_invariants();
}

/// Two runs of a member can have the same incarnation but different tags. The digests have to show the difference.
#[test]
fn digests_differ_if_tags_differ() {
    let (mut one, _) = table(&[]);
    let (mut other, _) = table(&[]);
    let meta = Tags::from_pairs(["version=2"]).unwrap().encode().unwrap();
    let mut effects = Effects::default();
    one.handle_alive(&alive("a", 2, 3), START, &mut effects);
    other.handle_alive(&Alive { meta, ..alive("a", 2, 3) }, START, &mut effects);
    assert_ne!(one.digest(), other.digest());
}

/// If two runs of a member have the same incarnation, all members must keep the same alive message, whichever they
/// receive first.
#[test]
fn all_members_prefer_the_same_of_two_runs_with_equal_incarnation() {
    let meta = |v: u8| Tags::from_pairs([format!("version={v}")]).unwrap().encode().unwrap();
    let run = |v| Alive { meta: meta(v), ..alive("a", 2, 3) };
    for (first, second) in [(1, 2), (2, 1)] {
        let (mut members, _) = table(&["a"]);
        let mut effects = Effects::default();
        members.handle_alive(&run(first), START, &mut effects);
        members.handle_suspect(&suspect("a", 3, "x"), START, &mut effects);
        for _ in 0..2 {
            members.handle_alive(&run(second), START, &mut effects);
        }
        assert_eq!(members.row("a").unwrap().meta.as_bytes(), meta(2));
        assert!(!members.row("a").unwrap().is_alive(), "an equal incarnation is no refutation");
        let updates = effects.events.iter().filter(|e| e.kind == MemberEventKind::Update).count();
        assert_eq!(updates, if first == 1 { 2 } else { 1 });
        // Messages with an equal incarnation neither change the address nor revive a failed member.
        members.handle_alive(&Alive { addr: addr(9), ..run(3) }, START, &mut effects);
        members.mark_failed_or_left(
            &Dead { incarnation: Incarnation(3), node: name("a"), from: name("x") },
            START,
            &mut effects,
        );
        members.handle_alive(&run(3), START, &mut effects);
        assert_eq!(
            (members.row("a").unwrap().meta.as_bytes().to_vec(), status(&members, "a")),
            (meta(2), Status::Failed)
        );
        members.check_invariants();
    }
}

/// Gossip about a suspicion can end during a short network outage. Unless the accuser resends the suspect message
/// directly, the suspect would be declared failed without having received it.
#[test]
fn accuser_notifies_the_suspect_until_the_timeout_expires() {
    let (mut members, _) = table(&["a", "b", "c", "d"]);
    let mut effects = Effects::default();
    members.handle_suspect(&suspect("a", 1, "me"), START, &mut effects);
    members.handle_suspect(&suspect("b", 1, "c"), START, &mut effects);
    effects.transmits.clear();
    let mut reminders = 0;
    while status(&members, "a") == Status::Alive {
        let now = members.next_deadline();
        members.tick(now, &mut effects);
        for transmit in effects.transmits.drain(..) {
            if transmit.to.addr != addr(2) {
                let least = members.suspicion_timeouts().0 / 2;
                assert!(now >= START + least, "before half the minimum timeout, only an accuser reminds");
                continue;
            }
            assert_eq!(transmit.messages, [Message::from(suspect("a", 1, "me"))]);
            reminders += 1;
        }
    }
    // The maximum suspicion timeout with five members is 24 s. One notice is sent per second, and a last one just before
    // the timeout.
    assert_eq!(reminders, 23 + 1);
}

/// A suspect may be able to receive from all members, but to send to only a few. If its broadcast refutation is lost,
/// those few members have to ask for it directly before the suspicion times out.
#[test]
fn member_requests_a_missing_refutation_before_the_shortest_timeout_expires() {
    let (mut members, _) = table(&["a", "b", "c", "d"]);
    let mut effects = Effects::default();
    for accuser in ["b", "c", "d"] {
        members.handle_suspect(&suspect("a", 1, accuser), START, &mut effects);
    }
    effects.transmits.clear();
    let now = members.next_deadline();
    members.tick(now, &mut effects);
    assert_eq!(status(&members, "a"), Status::Alive);
    let requests: Vec<_> = effects.transmits.iter().map(|sent| (sent.to.addr, &sent.messages[..])).collect();
    assert_eq!(requests, [(addr(2), &[Message::from(suspect("a", 1, "me"))][..])]);
}

/// After a member has moved, others may have missed its failure at the old address. In a cluster with hundreds of
/// members, regular probes would take minutes to detect that the old address is dead.
#[test]
fn member_with_a_disputed_address_is_probed_next() {
    let (mut members, mut rng) = table(&["a", "b", "c", "d", "e", "f"]);
    let mut effects = Effects::default();
    for _ in 0..4 {
        members.next_to_probe(&mut rng);
    }
    for moved in ["a", "b", "c", "d", "e", "f"] {
        members.handle_alive(&alive(moved, 99, 2), START, &mut effects);
        let probed = members.next_to_probe(&mut rng).map(|r| r.name.clone());
        assert_eq!(probed, Some(name(moved)));
        // Every other probe is a regular one.
        members.handle_alive(&alive(moved, 99, 3), START, &mut effects);
        members.next_to_probe(&mut rng);
    }
    members.check_invariants();
}

/// The removal of a member that has already been probed changes the positions of the others.
#[test]
fn removing_a_member_does_not_skip_others_in_the_probe_round() {
    for seed in 0..20 {
        let (mut members, _) = table(&["a", "b", "c", "d"]);
        let mut effects = Effects::default();
        let mut rng = Rng::with_seed(seed);
        let mut probe = |members: &mut Members| members.next_to_probe(&mut rng).unwrap().name.clone();
        let first = probe(&mut members);
        let second = probe(&mut members);
        let dead_message = Dead { incarnation: Incarnation(1), node: first.clone(), from: name("x") };
        members.mark_failed_or_left(&dead_message, START, &mut effects);
        members.force_leave(&first, true, after(6), &mut effects);
        assert!(members.row(&first).is_none());
        let mut probed = [first, second, probe(&mut members), probe(&mut members)];
        probed.sort();
        assert_eq!(probed, ["a", "b", "c", "d"].map(name), "seed {seed}");
    }
}

/// An agent that continues to run after its leave stores its own tombstone, which is never removed. When it expires, it
/// must neither cause a busy loop nor block the removal of later tombstones.
#[test]
fn own_tombstone_is_never_reaped() {
    let (mut members, _) = table(&["a"]);
    let mut effects = Effects::default();
    members.begin_leave(&mut effects);
    members.finish_leave(START, &mut effects);
    members.handle_leave_intent(&leave("a", 9), after(60), &mut effects);
    members.mark_failed_or_left(
        &Dead { incarnation: Incarnation(1), node: name("a"), from: name("a") },
        after(60),
        &mut effects,
    );
    let day = members.config().tombstone_timeout;
    assert_eq!(members.next_deadline(), after(60) + day);
    effects.events.clear();
    members.tick(after(60) + day, &mut effects);
    assert_eq!(effects.events.iter().map(|e| e.kind).collect::<Vec<_>>(), [MemberEventKind::Reap]);
    assert_eq!(members.next_deadline(), Moment::NEVER);
}
