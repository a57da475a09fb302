//! Tests of push/pulls: all combinations of states, invalid rows, and the schedule.

use super::*;
use std::assert_matches;

/// Returns the status and the incarnation of a member, for example `suspect 5`.
fn state(b: &TestMember, node: &str) -> String {
    match b.status(node) {
        "none" => "none".into(),
        _ if b.is_suspect(node) => format!("suspect {}", b.incarnation(node)),
        status => format!("{status} {}", b.incarnation(node)),
    }
}

/// Creates a member that lists `a` with the state `what` and incarnation 5. The cluster is large enough that a
/// suspicion requires confirmations.
fn with_state_of_a(what: &str) -> TestMember {
    let mut b = TestMember::with_many(5);
    if what != "none" {
        b.alive("a", 5);
    }
    match what {
        "suspect" => b.suspect("a", 5, "m1"),
        "failed" => b.dead("a", 5, "m1"),
        "left" => b.dead("a", 5, "a"),
        _ => {}
    }
    b.clear_effects();
    b
}

#[test]
fn push_pull_merges_every_combination_of_states() {
    use PeerState::{Alive, Dead, Left, Suspect};
    // Columns: the stored state of `a` in incarnation 5, the received state, and the result for the received
    // incarnations 4, 5 and 6.
    let table = [
        ("none", Alive, ["alive 4", "alive 5", "alive 6"]),
        ("none", Suspect, ["suspect 4", "suspect 5", "suspect 6"]),
        ("none", Dead, ["none"; 3]),
        ("none", Left, ["none"; 3]),
        ("alive", Alive, ["alive 5", "alive 5", "alive 6"]),
        ("alive", Suspect, ["alive 5", "suspect 5", "suspect 6"]),
        ("alive", Dead, ["alive 5", "suspect 5", "suspect 6"]),
        ("alive", Left, ["alive 5", "left 5", "left 6"]),
        ("suspect", Alive, ["suspect 5", "suspect 5", "alive 6"]),
        ("suspect", Suspect, ["suspect 5", "suspect 5", "suspect 6"]),
        ("suspect", Dead, ["suspect 5", "suspect 5", "suspect 6"]),
        ("suspect", Left, ["suspect 5", "left 5", "left 6"]),
        ("failed", Alive, ["failed 5", "failed 5", "alive 6"]),
        ("failed", Suspect, ["failed 5", "failed 5", "suspect 6"]),
        ("failed", Dead, ["failed 5", "failed 5", "failed 6"]),
        ("failed", Left, ["failed 5", "left 5", "left 6"]),
        ("left", Alive, ["left 5", "left 5", "alive 6"]),
        ("left", Suspect, ["left 5", "left 5", "suspect 6"]),
        ("left", Dead, ["left 5", "left 5", "left 6"]),
        ("left", Left, ["left 5", "left 5", "left 6"]),
    ];
    for (mine, theirs, expected) in table {
        for (incarnation, expected) in [4, 5, 6].into_iter().zip(expected) {
            let mut b = with_state_of_a(mine);
            b.merge(vec![peer_row("a", incarnation, theirs)]);
            assert_eq!(state(&b, "a"), expected, "{mine} 5 merged with {theirs:?} {incarnation}");
            let joins = b.take_events().iter().filter(|e| e.starts_with("member-join")).count();
            let returned =
                matches!(mine, "none" | "failed" | "left") && b.members.row("a").is_some_and(Row::is_active);
            assert_eq!(joins, usize::from(returned), "{mine} 5 merged with {theirs:?} {incarnation}");
            b.clear_effects();
            b.merge(vec![peer_row("a", incarnation, theirs)]);
            assert_eq!(state(&b, "a"), expected, "the same again");
            b.assert_no_effects();
        }
    }
}

#[test]
fn failed_row_in_push_pull_starts_a_suspicion_that_can_be_refuted() {
    let mut b = TestMember::with_many(5);
    b.merge(vec![peer_row("m0", 1, PeerState::Dead)]);
    assert_eq!(b.take_broadcasts(), ["suspect m0 1 by me"]);
    b.alive("m0", 2);
    assert!(!b.is_suspect("m0"));
}

#[test]
fn leave_from_before_the_last_join_of_a_hashicorp_agent_starts_a_suspicion() {
    let hashicorp = Versions { protocol_max: 5, ..Versions::OURS };
    // Columns: the versions of `a`, which has joined at the time 7 in incarnation 2, whether it is leaving, the time
    // and the incarnation of the received row, and the result. A HashiCorp agent sends the time 0 for a pruned member.
    for (versions, is_leaving, ltime, incarnation, expected) in [
        (hashicorp, false, 0, 2, "suspect 2"),
        (hashicorp, false, 6, 4, "suspect 4"),
        (hashicorp, false, 0, 1, "alive 2"),
        (hashicorp, false, 7, 2, "left 2"),
        (hashicorp, false, 8, 2, "left 2"),
        (hashicorp, true, 0, 2, "left 2"),
        (Versions::OURS, false, 0, 2, "left 2"),
    ] {
        let mut b = TestMember::with_many(5);
        b.receive_message(Message::from(Alive { versions, ..alive("a", 2) }));
        b.join("a", 7);
        if is_leaving {
            b.leave("a", 8);
        }
        b.clear_effects();
        let row = PeerRow {
            versions,
            status_ltime: LamportTime(ltime),
            ..peer_row("a", incarnation, PeerState::Left)
        };
        b.merge(vec![row.clone()]);
        assert_eq!(state(&b, "a"), expected, "{row:?}, is leaving: {is_leaving}");
        if b.is_suspect("a") {
            assert_eq!(b.take_broadcasts(), [format!("suspect a {incarnation} by me")]);
            b.receive_message(Message::from(Alive { versions, ..alive("a", incarnation + 1) }));
            b.merge(vec![row]);
            assert_eq!(state(&b, "a"), format!("alive {}", incarnation + 1));
            assert_eq!(b.take_events(), [""; 0]);
        }
    }
}

#[test]
fn invalid_rows_do_not_block_a_join() {
    let mut b = TestMember::alone();
    let good = || peer_row("good", 1, PeerState::Alive);
    let at = |at: &str, node| PeerRow { addr: at.parse().unwrap(), ..peer_row(node, 1, PeerState::Alive) };
    let bad = vec![
        at("10.0.0.1:0", "no-port"),
        at("0.0.0.0:7946", "no-address"),
        at("[::]:7946", "no-address-either"),
        PeerRow { meta: vec![0; 513], ..peer_row("oversized", 1, PeerState::Alive) },
        PeerRow {
            versions: Versions { protocol_min: 0, ..Versions::OURS },
            ..peer_row("old", 1, PeerState::Suspect)
        },
        PeerRow {
            versions: Versions { delegate_min: 99, delegate_max: 99, ..Versions::OURS },
            ..peer_row("new", 1, PeerState::Alive)
        },
        PeerRow { status_ltime: LamportTime(u64::MAX), ..peer_row("late", 1, PeerState::Alive) },
        PeerRow { meta: vec![255, 0xc1], ..peer_row("odd-tags", 1, PeerState::Alive) },
        good(),
    ];
    b.merge(bad);
    let known: Vec<String> = b.members.rows().map(|r| r.name.to_string()).collect();
    assert_eq!(known, ["good", "late", "me", "odd-tags"]);
    assert_eq!(b.members.row("late").unwrap().status_ltime, LamportTime::ZERO);
}

/// HashiCorp agents delete the row of a failed member before they delete its intent, so their push/pulls can contain an
/// intent without a row.
#[test]
fn intents_without_a_row_are_applied() {
    let mut b = TestMember::with(&["a", "b"]);
    b.dead("a", 1, "b");
    b.clear_effects();
    let intent = |node: &str, ltime, left| PeerIntent { node: name(node), ltime: LamportTime(ltime), left };
    let intents = vec![intent("a", 20, true), intent("b", 21, false), intent("c", 22, true)];
    b.merge_all(&PushPull { intents, ..push_pull(vec![]) });
    assert_eq!(b.take_events(), ["member-leave a left"]);
    assert_eq!(b.members.row("b").unwrap().status_ltime, LamportTime(21));
    b.alive("c", 1);
    assert_eq!(b.status("c"), "leaving", "the stored intent is applied");
    assert!(b.take_broadcasts().iter().all(|said| said.starts_with("alive")), "none of this is broadcast");
}

#[test]
fn new_member_does_not_broadcast_the_members_that_it_receives() {
    let rows = || (0..10).map(|i| peer_row(&format!("m{i}"), 1, PeerState::Alive)).collect::<Vec<_>>();
    let mut newcomer = TestMember::alone();
    newcomer.merge(rows());
    assert_eq!((newcomer.take_broadcasts(), newcomer.take_events().len()), (vec![], 10));
    let mut resident = TestMember::with(&["a"]);
    resident.merge(rows());
    assert_eq!(resident.take_broadcasts().len(), 10, "merging clusters broadcast their members");
}

#[test]
fn push_pull_merges_clock_and_intents_without_broadcasts() {
    let mut b = TestMember::with(&["a", "b", "c"]);
    b.leave("c", 30);
    b.clear_effects();
    let intent = |node: &str, leaving, ltime| PeerRow {
        leaving,
        status_ltime: LamportTime(ltime),
        ..peer_row(node, 1, PeerState::Alive)
    };
    let rows = vec![intent("a", true, 20), intent("b", false, 21), intent("c", false, 30)];
    b.merge_all(&PushPull {
        join: false,
        ltime: LamportTime(50),
        rows,
        intents: vec![],
        event_history: Default::default(),
        ..PushPull::default()
    });
    b.assert_no_effects();
    assert_eq!(
        (b.status("a"), b.status("c"), b.members.lamport_time()),
        ("leaving", "alive", LamportTime(50))
    );
    assert_eq!(b.members.row("b").unwrap().status_ltime, LamportTime(21));
}

/// HashiCorp's dialect presents a row as a leave intent only if the flag is set.
#[test]
fn row_of_a_member_that_has_left_is_flagged_only_if_its_latest_intent_is_a_leave() {
    fn left_row(ltime: u64, leaving: bool) -> Vec<PeerRow> {
        vec![PeerRow { status_ltime: LamportTime(ltime), leaving, ..peer_row("a", 5, PeerState::Left) }]
    }
    type Input = fn(&mut TestMember);
    // Each case begins with a join intent at the time 8.
    let cases: [(&str, &str, Input, bool); 9] = [
        ("leaving", "dead message", |b| b.dead("a", 5, "a"), true),
        ("alive", "dead message", |b| b.dead("a", 5, "a"), false),
        ("alive", "newer leave in a sync", |b| b.merge(left_row(20, true)), true),
        ("alive", "older leave in a sync", |b| b.merge(left_row(2, true)), false),
        ("failed", "force-leave", |b| b.leave("a", 20), true),
        ("failed", "force-leave in a sync", |b| b.merge(left_row(20, true)), true),
        ("failed", "return in a sync", |b| b.merge(left_row(20, false)), false),
        ("left", "join intent", |b| b.join("a", 20), false),
        ("left", "return in a sync", |b| b.merge(left_row(20, false)), false),
    ];
    let sent = |b: &TestMember| b.members.row("a").map(Row::to_peer_row).map(|row| (row.state, row.leaving));
    for (before, what, input, is_flagged) in cases {
        let mut b = with_state_of_a(if before == "failed" { "failed" } else { "alive" });
        b.join("a", 8);
        if matches!(before, "leaving" | "left") {
            b.leave("a", 9);
        }
        if before == "left" {
            b.dead("a", 5, "a");
        }
        assert_eq!(b.status("a"), before);
        input(&mut b);
        assert_eq!(sent(&b), Some((PeerState::Left, is_flagged)), "{before}, {what}");
        b.merge(left_row(30, true));
        assert_eq!(sent(&b), Some((PeerState::Left, true)), "{before}, {what}, and another leave");
    }
}

#[test]
fn missed_force_leave_arrives_by_push_pull_and_causes_one_event() {
    let mut b = with_state_of_a("failed");
    let left = PeerRow { status_ltime: LamportTime(9), ..peer_row("a", 5, PeerState::Left) };
    b.merge(vec![left.clone(), left]);
    assert_eq!((b.take_events(), b.take_broadcasts()), (vec!["member-leave a left".into()], vec![]));
}

#[test]
fn push_pull_transfers_all_states_except_unknown_failed_members() {
    let mut b = TestMember::with(&["alive", "suspect", "failed", "left", "leaving"]);
    b.suspect("suspect", 1, "x");
    b.dead("failed", 1, "x");
    b.dead("left", 1, "left");
    b.leave("leaving", 9);
    let said = b.members.build_push_pull(true, Default::default());
    let mut c = TestMember::with(&["left"]);
    c.merge_all(&said);
    let seen: Vec<_> =
        c.members.rows().map(|r| format!("{} {}", r.name, state(&c, &r.name.to_lossy()))).collect();
    let expected = ["alive alive 1", "leaving leaving 1", "left left 1", "me alive 1", "suspect suspect 1"];
    assert_eq!(seen, expected, "unknown failed members are not added");
    assert_eq!((said.join, c.members.lamport_time()), (true, b.members.lamport_time()));
}

// ---- schedule --------------------------------------------------------------------------

#[test]
fn push_pulls_are_periodic_with_an_additional_one_after_a_join() {
    let mut b = TestMember::with(&["a", "b"]);
    let mut schedule = PushPullSchedule::new(&b.members, b.now, &mut b.rng);
    let start = b.now;
    assert!(schedule.next_deadline() <= start + S(30));
    schedule.schedule_after_join(b.now, &mut b.rng);
    let mut at = Vec::new();
    while b.now.since(start) < S(300) {
        let next = schedule.next_deadline();
        assert!(next >= b.now);
        b.now = next;
        at.push(next.since(start));
        assert!(schedule.tick(&b.members, b.now, &mut b.rng).is_some());
        assert!(schedule.next_deadline() > b.now, "the deadline has not advanced");
        assert_eq!(schedule.tick(&b.members, b.now, &mut b.rng), None);
    }
    assert!((11..=12).contains(&at.len()), "{at:?}");
    assert!(at.iter().any(|at| (S(1)..=S(3)).contains(at)), "{at:?}");
}

/// Creates a native member in a cluster of `hashicorp` HashiCorp agents and `ours` native agents, just after a
/// HashiCorp agent has joined.
fn round_among(hashicorp: usize, ours: usize) -> (TestMember, PushPullSchedule) {
    let mut b = TestMember::with_many(ours - 1);
    let versions = Versions { protocol_max: 5, ..Versions::OURS };
    for i in 0..hashicorp {
        b.receive_message(Message::from(Alive { versions, ..alive(&format!("h{i}"), 1) }));
    }
    let mut schedule = PushPullSchedule::new(&b.members, b.now, &mut b.rng);
    schedule.schedule_hashicorp_syncs(&b.members, b.now, &mut b.rng);
    (b, schedule)
}

#[test]
fn native_members_share_the_push_pulls_with_hashicorp_agents() {
    for (hashicorp, ours, expected) in [(9, 1, 9), (3, 3, 1), (5, 3, 2), (1, 9, 1), (0, 5, 0), (30, 3, 0)] {
        let (mut b, mut schedule) = round_among(hashicorp, ours);
        let start = b.now;
        let mut with = Vec::new();
        while schedule.next_deadline() < start + S(10) {
            b.now = schedule.next_deadline();
            let request = schedule.tick(&b.members, b.now, &mut b.rng);
            assert!(schedule.next_deadline() > b.now, "the deadline has not advanced");
            if let Some(StreamRequest::PushPull { node, .. }) = request {
                with.push(node.to_string());
            }
        }
        with.retain(|node| node.starts_with('h'));
        let different: std::collections::BTreeSet<&String> = with.iter().collect();
        // A periodic push/pull may take place in between.
        assert!((expected..=expected + 1).contains(&with.len()), "{hashicorp} and {ours}: {with:?}");
        assert!(different.len() >= expected, "{hashicorp} and {ours}: {with:?}");
    }
}

#[test]
fn push_pulls_need_an_alive_peer_and_stop_after_a_leave() {
    let mut b = TestMember::with(&["alive", "suspect", "failed", "left"]);
    b.suspect("suspect", 1, "x");
    b.dead("failed", 1, "x");
    b.dead("left", 1, "left");
    for _ in 0..50 {
        let partner = b.members.random_push_pull_request(&mut b.rng).unwrap();
        assert_matches!(partner, StreamRequest::PushPull { node, .. } if node == name("alive"));
    }
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    let mut schedule = PushPullSchedule::new(&b.members, b.now, &mut b.rng);
    for _ in 0..10 {
        b.now = schedule.next_deadline();
        assert_eq!(schedule.tick(&b.members, b.now, &mut b.rng), None);
        assert!(schedule.next_deadline() > b.now);
    }
}
