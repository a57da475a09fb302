//! Tests of join and leave intents, graceful leaves, `force-leave` and prune.

use super::*;
use crate::model::Ceilings;
use std::collections::BTreeSet;

impl TestMember {
    fn force_leave(&mut self, node: &str, prune: bool) {
        self.apply_rule(|m, now, effects| m.force_leave(&name(node), prune, now, effects));
    }

    fn time(&self) -> u64 {
        self.members.lamport_time().0
    }
}

// ---- order of intents ------------------------------------------------------------------

#[test]
fn newer_intent_wins_in_any_order() {
    for (first_join, expected) in [(5, "leaving"), (7, "alive")] {
        let mut b = TestMember::with(&["a"]);
        let mut c = TestMember::with(&["a"]);
        b.join("a", first_join);
        b.leave("a", 6);
        c.leave("a", 6);
        c.join("a", first_join);
        assert_eq!((b.status("a"), c.status("a")), (expected, expected));
    }
}

#[test]
fn join_wins_over_leave_with_equal_time_in_any_order() {
    let mut b = TestMember::with(&["a"]);
    let mut c = TestMember::with(&["a"]);
    b.join("a", 6);
    b.leave("a", 6);
    c.leave("a", 6);
    c.clear_effects();
    c.join("a", 6);
    assert_eq!((b.status("a"), c.status("a")), ("alive", "alive"));
    assert_eq!(b.members.digest(), c.members.digest());
    assert_eq!(c.take_broadcasts(), ["join a 6"]);
    c.join("a", 6);
    c.leave("a", 6);
    c.assert_no_effects();
}

#[test]
fn repeated_intent_has_no_effect() {
    for state in ["alive", "leaving", "failed", "left", "unknown"] {
        let mut b = TestMember::with(&["a", "b"]);
        match state {
            "leaving" => b.leave("a", 3),
            "failed" => b.dead("a", 1, "b"),
            "left" => b.dead("a", 1, "a"),
            _ => {}
        }
        let who = if state == "unknown" { "nobody" } else { "a" };
        for ltime in [10, 11] {
            b.clear_effects();
            b.leave(who, ltime);
            assert_eq!(b.take_broadcasts(), [format!("leave {who} {ltime}")], "{state}");
            b.clear_effects();
            b.leave(who, ltime);
            b.join(who, ltime - 1);
            b.assert_no_effects();
        }
        b.join(who, 12);
        assert_eq!(b.take_broadcasts(), [format!("join {who} 12")], "{state}");
        b.join(who, 12);
        b.leave(who, 12);
        b.assert_no_effects();
    }
}

#[test]
fn two_members_do_not_rebroadcast_intents_forever() {
    let mut a = TestMember::with(&["x", "y"]);
    let mut b = TestMember::with(&["x", "y"]);
    let mut under_way = vec![
        Message::from(leave("x", 5)),
        Message::from(join("x", 5)),
        Message::from(LeaveIntent { prune: true, ..leave("x", 6) }),
        Message::from(join("y", 7)),
        Message::from(leave("y", 7)),
        Message::from(leave("nobody", 8)),
    ];
    for _ in 0..6 {
        a.receive("b", std::mem::take(&mut under_way));
        b.receive("a", std::mem::take(&mut a.effects.broadcasts));
        under_way = std::mem::take(&mut b.effects.broadcasts);
    }
    assert_eq!(under_way, [], "the members still rebroadcast messages");
}

#[test]
fn intent_about_an_unknown_member_is_applied_when_the_member_joins() {
    let mut b = TestMember::alone();
    b.leave("a", 5);
    b.join("b", 5);
    b.leave("b", 4);
    assert_eq!(b.take_broadcasts(), ["leave a 5", "join b 5"]);
    assert_eq!(b.members.num_recent_intents(), 2);
    b.alive("a", 1);
    b.alive("b", 1);
    assert_eq!(b.take_events(), ["member-join a leaving", "member-join b alive"]);
    assert_eq!(b.members.num_recent_intents(), 0);
    b.join("a", 6);
    assert_eq!(b.status("a"), "alive");
}

#[test]
fn leaving_member_whose_suspicion_expires_has_left() {
    let mut b = TestMember::with(&["a", "b"]);
    b.leave("a", 5);
    b.suspect("a", 1, "b");
    b.clear_effects();
    b.advance_table(S(30));
    assert_eq!(b.take_events(), ["member-leave a left"]);
}

#[test]
fn lamport_times_above_the_ceiling_are_rejected() {
    let mut b = TestMember::with(&["a"]);
    let ceiling = Ceilings::default().max_lamport_time(b.now).0;
    for ltime in [u64::MAX, ceiling + 1] {
        b.leave("a", ltime);
        b.join("a", ltime);
        b.leave("nobody", ltime);
        b.merge_all(&PushPull {
            join: true,
            ltime: LamportTime(ltime.saturating_add(1)),
            rows: vec![],
            intents: vec![],
            event_history: Default::default(),
            ..PushPull::default()
        });
        b.merge(vec![PeerRow {
            status_ltime: LamportTime(ltime),
            leaving: true,
            ..peer_row("a", 1, PeerState::Alive)
        }]);
    }
    b.merge_all(&PushPull {
        join: true,
        ltime: LamportTime(u64::MAX),
        rows: vec![],
        intents: vec![],
        event_history: Default::default(),
        ..PushPull::default()
    });
    b.assert_no_effects();
    assert_eq!((b.time(), b.status("a")), (1, "alive"));
    b.leave("a", ceiling);
    assert_eq!((b.time(), b.status("a")), (ceiling + 1, "leaving"));
    // The upper limit for Lamport times rises with time, so later intents are still accepted.
    b.now += S(1);
    b.join("a", ceiling + 1);
    b.force_leave("a", false);
    assert_eq!((b.time(), b.status("a")), (ceiling + 3, "leaving"));
}

// ---- leaving and joining again ---------------------------------------------------------

#[test]
fn leave_intent_is_broadcast_before_the_leave() {
    let mut b = TestMember::with(&["a"]);
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    assert_eq!((b.take_broadcasts(), b.status("me")), (vec!["leave me 1".into()], "leaving"));
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    b.join("me", 1);
    b.alive("me", 4);
    b.suspect("me", 1, "a");
    b.assert_no_effects();
    b.apply_rule(|m, now, effects| m.finish_leave(now, effects));
    assert_eq!(
        (b.take_broadcasts(), b.take_events()),
        (vec!["dead me 1 by me".into()], vec!["member-leave me left".into()])
    );
    b.apply_rule(|m, now, effects| m.finish_leave(now, effects));
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    b.alive("me", 4);
    b.dead("me", 4, "a");
    b.assert_no_effects();
    assert_eq!((b.status("me"), b.members.num_active()), ("left", 1));
}

#[test]
fn retirement_prunes_only_without_active_hashicorp_agents() {
    let hashicorp = Versions { protocol_max: 5, ..Versions::OURS };
    for (versions, has_left, expected) in [
        (Versions::OURS, false, "prune me 1"),
        (hashicorp, false, "leave me 1"),
        (hashicorp, true, "prune me 1"),
    ] {
        let mut b = TestMember::with(&["a"]);
        b.receive_message(Message::from(Alive { versions, ..alive("other", 1) }));
        if has_left {
            b.dead("other", 1, "other");
        }
        b.clear_effects();
        b.members.make_leave_final();
        b.apply_rule(|m, _, effects| m.begin_leave(effects));
        assert_eq!(b.take_broadcasts(), [expected], "{versions:?}, has left: {has_left}");
    }
}

#[test]
fn leave_without_a_leave_intent_is_not_a_failure() {
    for has_intent in [true, false] {
        let mut b = TestMember::with(&["a"]);
        if has_intent {
            b.leave("a", 1);
            assert_eq!(b.status("a"), "leaving");
        }
        b.dead("a", 1, "a");
        assert_eq!(b.take_events(), ["member-leave a left"]);
    }
}

#[test]
fn agent_can_join_again_after_a_leave() {
    let mut b = TestMember::with(&["a"]);
    let mut other = TestMember::with(&["b"]);
    let as_b = |m: Message| match m {
        Message::Membership(MembershipMessage::Alive(m)) => {
            Message::from(Alive { node: name("b"), addr: addr("b"), ..m })
        }
        Message::Membership(MembershipMessage::Dead(m)) => {
            Message::from(Dead { node: name("b"), from: name("b"), ..m })
        }
        Message::Membership(MembershipMessage::JoinIntent(m)) => {
            Message::from(JoinIntent { node: name("b"), ..m })
        }
        Message::Membership(MembershipMessage::LeaveIntent(m)) => {
            Message::from(LeaveIntent { node: name("b"), ..m })
        }
        other => other,
    };
    for _ in 0..2 {
        b.apply_rule(|m, _, effects| m.begin_leave(effects));
        b.apply_rule(|m, now, effects| m.finish_leave(now, effects));
        other.receive("b", b.effects.broadcasts.drain(..).map(as_b).collect());
        assert_eq!((other.status("b"), b.members.local_status()), ("left", LocalStatus::Left));
        b.apply_rule(|m, now, effects| m.set_alive(now, effects));
        b.apply_rule(|m, now, effects| m.announce_join(now, effects));
        other.receive("b", b.effects.broadcasts.drain(..).map(as_b).collect());
        assert_eq!((other.status("b"), b.status("me")), ("alive", "alive"));
        assert_eq!(b.take_events(), ["member-leave me left", "member-join me alive"]);
    }
    b.clear_effects();
    b.apply_rule(|m, now, effects| m.set_alive(now, effects));
    b.assert_no_effects();
}

#[test]
fn cancelled_leave_is_broadcast_without_an_event() {
    let mut b = TestMember::with(&["a"]);
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    b.clear_effects();
    b.apply_rule(|m, now, effects| m.set_alive(now, effects));
    assert_eq!((b.take_broadcasts(), b.take_events()), (vec!["alive me 2".into()], vec![]));
    b.apply_rule(|m, now, effects| m.announce_join(now, effects));
    assert_eq!(
        (b.take_broadcasts(), b.take_events()),
        (vec!["alive me 2".into(), "join me 2".into()], vec![])
    );
}

/// The joining member cannot rely on the contacted member to broadcast its alive message.
#[test]
fn joining_member_broadcasts_its_own_alive_message() {
    let mut b = TestMember::with(&["a"]);
    let mut other = TestMember::named("other", Config::for_profile(Profile::Lan));
    b.apply_rule(|m, now, effects| m.announce_join(now, effects));
    let said = std::mem::take(&mut b.effects.broadcasts);
    for _ in 0..2 {
        other.receive("me", said.clone());
    }
    assert_eq!((other.status("me"), other.take_events()), ("alive", vec!["member-join me alive".into()]));
}

#[test]
fn forged_leave_intent_is_refuted_with_a_newer_join_intent() {
    let mut b = TestMember::with(&["a"]);
    b.leave("me", 9);
    assert_eq!((b.take_broadcasts(), b.status("me")), (vec!["join me 10".into()], "alive"));
    b.leave("me", 9);
    b.assert_no_effects();
    let mine = TestMember::with(&["a"]);
    let theirs = peer_row("me", 1, PeerState::Alive);
    let mut b = mine;
    b.merge(vec![PeerRow { leaving: true, status_ltime: LamportTime(20), ..theirs }]);
    assert_eq!(b.take_broadcasts(), ["join me 21"]);
}

/// A push/pull reveals a newer join intent about this agent. Unless the agent broadcasts a join intent, it would ignore
/// an older leave intent that other members still apply.
#[test]
fn newer_own_intent_from_push_pull_causes_a_broadcast() {
    let mut b = TestMember::with(&["a"]);
    b.merge(vec![PeerRow { status_ltime: LamportTime(20), ..peer_row("me", 1, PeerState::Alive) }]);
    assert_eq!(b.take_broadcasts(), ["join me 21"]);
}

// ---- force-leave -------------------------------------------------------------------------

#[test]
fn force_leave_changes_a_failed_member_to_left() {
    let mut b = TestMember::with(&["a", "b"]);
    b.dead("a", 1, "b");
    b.clear_effects();
    b.force_leave("a", false);
    assert_eq!(
        (b.take_broadcasts(), b.take_events()),
        (vec!["leave a 1".into()], vec!["member-leave a left".into()])
    );
    assert_eq!(b.time(), 2);
}

#[test]
fn force_leave_of_an_alive_member_ends_with_its_refutation() {
    let mut b = TestMember::with(&["a"]);
    b.force_leave("a", false);
    assert_eq!((b.status("a"), b.take_events()), ("leaving", vec![]));
    b.join("a", 2);
    assert_eq!(b.status("a"), "alive");
}

#[test]
fn force_leave_of_an_unknown_member_is_broadcast() {
    let mut b = TestMember::with(&["a"]);
    b.force_leave("nobody", true);
    assert_eq!((b.take_broadcasts(), b.take_events()), (vec!["prune nobody 1".into()], vec![]));
}

#[test]
fn force_leave_of_this_agent_is_refuted() {
    let mut b = TestMember::with(&["a"]);
    b.force_leave("me", true);
    assert_eq!((b.status("me"), b.take_broadcasts()), ("alive", vec!["join me 2".into()]));
    b.advance_table(S(10));
    assert_eq!(b.status("me"), "alive");
}

// ---- prune -------------------------------------------------------------------------------

/// HashiCorp agents increase the time of a leave with each push/pull that contains it.
#[test]
fn prune_is_accepted_by_members_with_a_later_leave_time() {
    let mut b = TestMember::with(&["a", "b"]);
    let mut other = TestMember::with(&["a", "b"]);
    for (bench, ltime) in [(&mut b, 5), (&mut other, 15)] {
        bench.dead("a", 1, "b");
        bench.leave("a", ltime);
        assert_eq!(bench.status("a"), "left");
        bench.advance_table(S(6));
        bench.clear_effects();
    }
    b.force_leave("a", true);
    other.receive("me", std::mem::take(&mut b.effects.broadcasts));
    assert_eq!((b.status("a"), other.status("a")), ("none", "none"));
}

#[test]
fn member_that_was_inactive_for_some_time_is_pruned_at_once() {
    for from in ["b", "a"] {
        let mut b = TestMember::with(&["a", "b"]);
        b.dead("a", 1, from);
        b.advance_table(S(6));
        b.clear_effects();
        b.prune("a", 5);
        assert_eq!(b.status("a"), "none");
        assert_eq!(b.take_broadcasts(), ["prune a 5"]);
        let delivered = b.take_events();
        assert_eq!(delivered.last().unwrap(), "member-reap a left");
        assert_eq!(delivered.len(), if from == "b" { 2 } else { 1 }, "{delivered:?}");
    }
}

#[test]
fn local_prune_removes_a_recently_failed_member_at_once() {
    let mut b = TestMember::with(&["a", "b"]);
    b.dead("a", 1, "b");
    b.clear_effects();
    b.force_leave("a", true);
    assert_eq!((b.status("a"), b.take_broadcasts()), ("none", vec!["prune a 1".into()]));
    b.merge(vec![peer_row("a", 1, PeerState::Left), peer_row("a", 1, PeerState::Alive)]);
    assert_eq!(b.status("a"), "none", "rows from other members do not add it again");
}

/// A prune is delayed so that the member can refute it. Without the delay, a forged message could make two parts of a
/// cluster remove each other, and they would never merge again.
#[test]
fn recently_inactive_member_can_refute_before_a_prune() {
    for (from, objects, status) in [("b", true, "alive"), ("b", false, "none"), ("a", true, "alive")] {
        let mut b = TestMember::with(&["a", "b"]);
        b.dead("a", 1, from);
        b.advance_table(S(2));
        b.prune("a", 5);
        assert_eq!(b.status("a"), "left");
        if objects {
            b.alive("a", 2);
            b.join("a", 6);
        }
        b.advance_table(S(60));
        assert_eq!(b.status("a"), status);
    }
}

#[test]
fn active_member_is_pruned_only_after_it_has_failed() {
    let mut b = TestMember::with(&["a"]);
    b.prune("a", 5);
    assert_eq!((b.status("a"), b.take_broadcasts()), ("leaving", vec!["prune a 5".into()]));
    b.advance_table(S(7));
    b.assert_no_effects();
    assert_eq!(b.status("a"), "leaving", "the member may be unable to refute");
    b.dead("a", 1, "x");
    b.clear_effects();
    b.advance_table(S(6));
    assert_eq!((b.status("a"), b.take_events()), ("none", vec!["member-reap a left".into()]));
    assert_eq!(b.members.next_deadline(), Moment::NEVER);
}

#[test]
fn refutation_cancels_a_prune() {
    let mut b = TestMember::with(&["a"]);
    b.prune("a", 5);
    b.join("a", 6);
    b.clear_effects();
    b.advance_table(S(60));
    b.assert_no_effects();
    assert_eq!(b.status("a"), "alive");
}

#[test]
fn restarted_member_is_not_pruned() {
    let mut b = TestMember::with(&["a"]);
    b.prune("a", 5);
    b.dead("a", 1, "a");
    b.advance_table(S(1));
    b.alive("a", 2);
    b.clear_effects();
    b.advance_table(S(60));
    b.assert_no_effects();
    assert_eq!(b.status("a"), "alive");
}

#[test]
fn leaving_agent_keeps_its_own_row() {
    let mut b = TestMember::with(&["a"]);
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    b.prune("me", 9);
    b.apply_rule(|m, now, effects| m.finish_leave(now, effects));
    b.prune("me", 10);
    b.advance_table(S(60));
    assert_eq!(b.status("me"), "left");
}

#[test]
fn outdated_messages_do_not_add_a_pruned_member() {
    let mut b = TestMember::with(&["a", "b"]);
    b.dead("a", 1, "b");
    b.advance_table(S(6));
    b.prune("a", 5);
    b.clear_effects();
    b.alive("a", 1);
    b.join("a", 4);
    b.leave("a", 5);
    b.suspect("a", 1, "b");
    b.merge(vec![peer_row("a", 1, PeerState::Dead), peer_row("a", 1, PeerState::Alive)]);
    b.assert_no_effects();
    assert_eq!((b.status("a"), b.members.num_recent_intents()), ("none", 0));
    b.alive("a", 2);
    assert_eq!(b.take_events(), ["member-join a alive"], "a new run of the member is accepted");
}

/// Creates a member that has pruned `a` after its seventh incarnation.
fn with_pruned_member() -> TestMember {
    let mut b = TestMember::with(&["a", "b"]);
    b.alive("a", 7);
    b.dead("a", 7, "b");
    b.advance_table(S(6));
    b.prune("a", 5);
    b.clear_effects();
    b
}

#[test]
fn pruned_member_can_join_again_with_its_first_incarnation() {
    let mut b = with_pruned_member();
    b.join("a", 8);
    b.merge(vec![PeerRow { status_ltime: LamportTime(8), ..peer_row("a", 1, PeerState::Alive) }]);
    assert_eq!(b.take_events(), ["member-join a alive"]);
}

/// A restarted HashiCorp agent sends its alive message first and its join intent afterwards.
#[test]
fn pruned_member_can_send_its_alive_message_before_the_join_intent() {
    let mut b = with_pruned_member();
    b.alive("a", 1);
    b.assert_no_effects();
    b.join("a", 8);
    assert_eq!(b.take_events(), ["member-join a alive"]);
}

/// HashiCorp agents that have already removed the member would apply its old leave to its next run.
#[test]
fn push_pull_with_hashicorp_agents_omits_members_with_a_pending_prune() {
    let mut b = TestMember::with(&["a"]);
    let versions = Versions { protocol_max: 5, ..Versions::OURS };
    b.receive_message(Message::from(Alive { versions, ..alive("b", 1) }));
    let mentioned = |b: &TestMember| {
        let rows = b.members.build_push_pull(false, Default::default()).rows;
        let names: BTreeSet<String> = rows.iter().map(|row| row.node.to_string()).collect();
        names.into_iter().collect::<Vec<_>>()
    };
    b.dead("a", 1, "a");
    assert_eq!(mentioned(&b), ["a", "b", "me"]);
    b.prune("a", 5);
    assert_eq!((b.status("a"), mentioned(&b)), ("left", vec!["b".into(), "me".into()]));
}

#[test]
fn repeated_prune_is_broadcast() {
    let mut b = TestMember::with(&["a", "b"]);
    let mut missed = TestMember::with(&["a", "b"]);
    for bench in [&mut b, &mut missed] {
        bench.dead("a", 1, "b");
        bench.advance_table(S(6));
        bench.clear_effects();
    }
    b.force_leave("a", true);
    b.clear_effects();
    b.force_leave("a", true);
    missed.receive("me", std::mem::take(&mut b.effects.broadcasts));
    assert_eq!((b.status("a"), missed.status("a")), ("none", "none"));
    b.prune("a", 2);
    b.assert_no_effects();
}
