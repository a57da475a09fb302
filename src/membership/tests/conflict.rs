//! Tests of name conflicts: two processes with the same name, and names that move to another address.

use super::*;
use crate::membership::name_reclaims::MAX_CLAIMS;
use crate::wire::message::Source;

fn claimant() -> SocketAddr {
    addr("claimant")
}

fn source(node: &str, at: SocketAddr) -> Source {
    Source { node: name(node), addr: at }
}

#[test]
fn first_holder_keeps_its_name_and_is_notified_once_per_minute() {
    let mut b = TestMember::with(&["x", "a"]);
    for _ in 0..100 {
        b.alive_at("x", 1, claimant());
        b.alive_at("x", 7, claimant());
    }
    assert_eq!(b.members.row("x").unwrap().addr, addr("x"));
    assert_eq!(b.incarnation("x"), 1, "the claim does not change the row");
    assert_eq!(b.take_datagrams(), [(addr("x"), "alive x 1".to_string())]);
    assert_eq!((b.take_broadcasts(), b.take_events()), (vec![], vec![]), "none of this is broadcast");
    b.now += S(61);
    b.alive_at("x", 1, claimant());
    assert_eq!(b.take_datagrams().len(), 1);
    b.assert_no_effects();
}

fn merge_leave_at_other_address(b: &mut TestMember) {
    let left = PeerRow { leaving: true, status_ltime: LamportTime(9), ..peer_row("x", 1, PeerState::Left) };
    b.merge(vec![PeerRow { addr: claimant(), ..left }]);
}

#[test]
fn leave_of_a_claimant_in_a_sync_only_makes_the_holder_a_suspect() {
    let mut b = TestMember::with(&["x", "a"]);
    b.alive_at("x", 1, claimant());
    merge_leave_at_other_address(&mut b);
    assert!(b.is_suspect("x"));
    b.alive("x", 2);
    assert_eq!((b.status("x"), b.take_events()), ("alive", vec![]));
}

#[test]
fn member_that_has_moved_unnoticed_leaves_by_a_sync() {
    let mut b = TestMember::with(&["x", "a"]);
    merge_leave_at_other_address(&mut b);
    assert_eq!(b.status("x"), "left");
}

#[test]
fn hashicorp_agent_is_not_notified_about_a_name_conflict() {
    let mut b = TestMember::alone();
    let versions = Versions { protocol_max: 5, ..Versions::OURS };
    b.receive_message(Message::from(Alive { versions, ..alive("h", 1) }));
    b.clear_effects();
    b.alive_at("h", 1, claimant());
    b.assert_no_effects();
    assert!(
        b.members.claimant_versions(&source("h", claimant())).is_some(),
        "the claim is stored nevertheless"
    );
}

#[test]
fn holder_of_a_claimed_name_is_probed_next() {
    let mut b = TestMember::with_many(20);
    b.alive("x", 1);
    b.alive_at("x", 1, claimant());
    let TestMember { members, rng, .. } = &mut b;
    assert_eq!(members.next_to_probe(rng).unwrap().name, name("x"));
}

#[test]
fn own_name_is_reasserted_with_a_higher_incarnation() {
    let mut b = TestMember::with(&["a"]);
    for _ in 0..100 {
        b.alive_at("me", 9, claimant());
    }
    assert_eq!(b.effects.claimant, Some(claimant()));
    assert_eq!((b.take_broadcasts(), b.incarnation("me")), (vec!["alive me 10".to_string()], 10));
    assert_eq!(b.members.local_row().addr, addr("me"));
    b.clear_effects();
    // If the other process raises its incarnation too, this agent outbids it at most once per minute.
    b.alive_at("me", 11, claimant());
    b.assert_no_effects();
    b.now += S(61);
    b.alive_at("me", 11, claimant());
    assert_eq!(
        (b.take_broadcasts(), b.effects.claimant),
        (vec!["alive me 12".to_string()], Some(claimant()))
    );
}

#[test]
fn claim_above_the_ceiling_does_not_raise_the_own_incarnation() {
    let mut b = TestMember::with(&["a"]);
    b.alive_at("me", u32::MAX, claimant());
    assert_eq!((b.effects.claimant, b.incarnation("me")), (Some(claimant()), 1));
}

#[test]
fn outdated_address_is_not_a_name_conflict() {
    let mut b = TestMember::with(&["x"]);
    b.alive("x", 5);
    b.clear_effects();
    b.alive_at("x", 4, claimant());
    b.alive_at("me", 0, claimant());
    b.assert_no_effects();
}

#[test]
fn name_moves_after_its_holder_has_failed_or_left() {
    let mut b = TestMember::with(&["left", "failed"]);
    b.dead("left", 1, "left");
    b.dead("failed", 1, "me");
    for name in ["left", "failed"] {
        b.alive_at(name, 2, claimant());
    }
    b.run(SILENCE);
    for name in ["left", "failed"] {
        assert_eq!((b.members.row(name).unwrap().addr, b.status(name)), (claimant(), "alive"));
    }
}

#[test]
fn refused_claims_are_remembered_for_a_limited_time() {
    let mut b = TestMember::with(&["x"]);
    // A claim with an outdated incarnation is stored as well, because the claiming process cannot know the current
    // incarnation.
    b.alive_at("x", 0, claimant());
    assert!(b.members.claimant_versions(&source("x", claimant())).is_some());
    assert!(b.members.member_versions(&source("x", claimant())).is_none());
    assert!(b.members.claimant_versions(&source("x", addr("third"))).is_none());
    assert!(b.members.claimant_versions(&source("y", claimant())).is_none());
    assert!(b.members.member_versions(&source("x", addr("x"))).is_some());

    for port in 1..=1000 {
        b.now += MS(1);
        b.alive_at("x", 0, SocketAddr::from(([10, 9, 9, 9], port)));
    }
    assert_eq!(b.members.name_reclaims.len(), MAX_CLAIMS);
    assert!(
        b.members.claimant_versions(&source("x", claimant())).is_none(),
        "the oldest claim is removed first"
    );
    b.now += S(301);
    b.alive_at("x", 0, claimant());
    assert_eq!(b.members.name_reclaims.len(), 1, "old claims are removed");
}

/// Returns the address and the status of a member.
fn place(b: &TestMember, who: &str) -> (SocketAddr, &'static str) {
    (b.members.row(who).expect("the member is known").addr, b.status(who))
}

/// An attacker forges a leave of `a`, and claims the name in the next datagram.
#[test]
fn active_holder_refutes_a_forged_leave_and_keeps_its_name() {
    let mut b = TestMember::with(&["a", "b"]);
    for round in 1..80 {
        b.dead("a", 10 * round, "a");
        b.alive_at("a", 10 * round + 5, claimant());
        b.clear_effects();
        b.run(MS(30));
        if round == 1 {
            assert_eq!(b.take_datagrams(), [(addr("a"), "suspect a 10 by me".to_string())]);
        }
        b.alive("a", 10 * round + 1);
    }
    b.run(S(3));
    assert_eq!(place(&b, "a").0, addr("a"));
}

#[test]
fn claim_is_granted_only_if_the_holder_becomes_a_suspect_in_time() {
    let mut b = TestMember::with(&["a", "b"]);
    b.alive_at("a", 2, claimant());
    b.run(S(4));
    assert!(b.is_suspect("a"), "the holder is probed next");
    b.run(S(6));
    assert_eq!(place(&b, "a"), (claimant(), "alive"));

    let mut b = TestMember::with(&["a", "b"]);
    b.alive_at("a", 2, claimant());
    b.advance_table(S(4));
    b.dead("a", 1, "b");
    b.advance_table(S(10));
    assert_eq!(place(&b, "a"), (addr("a"), "failed"));
}

/// The broadcasts of the moving agent are delivered to the other member in the order in which they were sent.
#[test]
fn address_change_causes_a_leave_and_a_join() {
    let mut mover = TestMember::with(&["a"]);
    let mut other = TestMember::named("a", Config::for_profile(Profile::Lan));
    other.alive("me", 1);
    mover.apply_rule(|members, now, effects| members.change_advertise_addr(claimant(), now, effects));
    for message in mover.effects.broadcasts.drain(..) {
        other.receive_message(message);
    }
    assert_eq!(other.status("me"), "left");
    assert!(mover.members.next_deadline() <= mover.now + S(1));
    mover.advance_table(S(1));
    assert_eq!(mover.status("me"), "alive");
    for message in mover.effects.broadcasts.drain(..) {
        other.receive_message(message);
    }
    other.run(S(2));
    assert_eq!(place(&other, "me"), (claimant(), "alive"));
}

#[test]
fn leave_cancels_the_join_after_an_address_change() {
    let mut b = TestMember::with(&["a"]);
    b.apply_rule(|members, now, effects| members.change_advertise_addr(claimant(), now, effects));
    b.apply_rule(|members, _, effects| members.begin_leave(effects));
    b.advance_table(S(10));
    assert_eq!(b.status("me"), "left");
}

// ---- names and addresses -----------------------------------------------------------------

#[test]
fn name_of_a_left_member_can_move_to_another_address() {
    let mut b = TestMember::with(&["a"]);
    b.dead("a", 1, "a");
    b.alive_at("a", 2, addr("elsewhere"));
    b.run(SILENCE);
    assert_eq!((b.status("a"), b.members.row("a").unwrap().addr), ("alive", addr("elsewhere")));
}

#[test]
fn name_of_a_failed_member_can_move_to_another_address() {
    let mut b = TestMember::with(&["a", "b"]);
    b.dead("a", 1, "b");
    b.advance_table(S(29));
    b.alive_at("a", 2, addr("elsewhere"));
    assert_eq!(b.status("a"), "failed");
    b.alive("a", 2);
    assert_eq!(b.status("a"), "alive", "the member can return at its own address");
    b.dead("a", 2, "b");
    b.advance_table(S(30));
    b.alive_at("a", 3, addr("elsewhere"));
    b.run(SILENCE);
    assert_eq!((b.status("a"), b.members.row("a").unwrap().addr), ("alive", addr("elsewhere")));
}

#[test]
fn name_of_an_active_member_does_not_move() {
    let mut b = TestMember::with(&["a", "b"]);
    b.alive_at("a", 2, addr("elsewhere"));
    b.suspect("b", 1, "a");
    b.clear_effects();
    b.alive_at("b", 2, addr("elsewhere"));
    b.take_datagrams();
    b.assert_no_effects();
    assert!(b.is_suspect("b"));
    assert_eq!((b.incarnation("a"), b.members.row("a").unwrap().addr), (1, addr("a")));
}

/// HashiCorp agents compare the bytes of addresses, so each address is broadcast in the notation that the member itself
/// uses.
#[test]
fn ipv4_mapped_address_is_equal_but_keeps_its_notation() {
    let mut b = TestMember::with(&["a"]);
    let mapped = |node: &str| match addr(node).ip() {
        std::net::IpAddr::V4(ip) => SocketAddr::from((ip.to_ipv6_mapped(), 7946)),
        other => panic!("{other}"),
    };
    let is_said = |b: &mut TestMember, node: &str, incarnation, addr| {
        let message = Message::from(Alive { addr, ..alive(node, incarnation) });
        assert_eq!(std::mem::take(&mut b.effects.broadcasts), [message]);
        assert_eq!(b.members.row(node).unwrap().to_peer_row().addr, addr);
        b.assert_no_effects();
    };
    b.alive_at("a", 2, mapped("a"));
    is_said(&mut b, "a", 2, mapped("a"));
    assert_eq!(b.members.row("a").unwrap().addr, addr("a"));
    b.alive("a", 2);
    b.assert_no_effects();
    // The member is first announced with a plain IPv4 address, as by an agent that does not keep the IPv4-mapped
    // notation.
    b.alive("b", 1);
    b.clear_effects();
    b.alive_at("b", 1, mapped("b"));
    is_said(&mut b, "b", 1, mapped("b"));
    // A HashiCorp agent has run at the address of this agent before.
    b.alive_at("me", 2, mapped("me"));
    is_said(&mut b, "me", 3, mapped("me"));
}

#[test]
fn agent_announces_no_leave_until_a_member_has_probed_it_after_a_conflict() {
    for is_probed in [false, true] {
        let mut me = TestMember::with(&["a"]);
        me.receive_message(Message::from(Alive { addr: addr("elsewhere"), ..alive("me", 1) }));
        if is_probed {
            me.members.end_name_conflict();
        }
        me.clear_effects();
        me.apply_rule(|members, _, effects| members.begin_leave(effects));
        me.apply_rule(|members, now, effects| members.finish_leave(now, effects));
        assert_eq!((me.status("me"), me.take_broadcasts().len()), ("left", if is_probed { 2 } else { 0 }));
    }
}
