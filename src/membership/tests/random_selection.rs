//! Tests of the selection of random members for indirect pings, gossip and syncs.

use super::*;
use std::assert_matches;
use std::collections::BTreeSet;

/// Any number of forged members can be listed at the address of a real one.
#[test]
fn member_that_has_responded_comes_first_at_a_shared_address() {
    let mut b = TestMember::with(&["z"]);
    for number in 0..100 {
        b.alive_at(&format!("a{number}"), 1, addr("z"));
    }
    let first = |b: &TestMember| b.members.active_row_at(addr("z")).map(|row| row.name.to_string());
    assert_ne!(first(&b).as_deref(), Some("z"));
    b.members.update_probe_record(&name("z"), |probes| probes.udp_ok = 1);
    assert_eq!(first(&b).as_deref(), Some("z"));
    assert_eq!(b.members.rows_at(addr("z")).count(), 16);
}

#[test]
fn responsive_members_are_preferred_if_most_may_be_invented() {
    let mut b = TestMember::with_many(1_000);
    let responsive = BTreeSet::from(["m1", "m2", "m3"].map(name));
    for member in responsive.iter().chain([&name("me")]) {
        b.members.update_probe_record(member, |probes| probes.udp_ok = 1);
    }
    let names = |rows: Vec<&Row>| rows.into_iter().map(|row| row.name.clone()).collect::<BTreeSet<_>>();
    assert!(!b.members.is_sybil_attack_likely(), "few members have been probed yet");
    for silent in ["m4", "m5", "m6", "m7"] {
        b.suspect(silent, 1, "x");
    }
    assert_eq!(names(b.members.gossip_targets(3, b.now, &mut b.rng, |_| true)), responsive);
    assert_eq!(names(b.members.random_peers(3, &mut b.rng, &|_| true)), responsive);
    assert!(names(b.members.random_peers(5, &mut b.rng, &|_| true)).is_superset(&responsive));
}

/// Members on the same host are not independent: one attacker can control them all, and they all fail with the host.
#[test]
fn members_on_one_host_are_selected_like_a_single_member() {
    let mut b = TestMember::with_many(9);
    for port in 1..=100 {
        b.alive_at(&format!("crowd-{port}"), 1, SocketAddr::from(([10, 9, 9, 9], port)));
    }
    let all: Vec<NodeName> = b.members.rows().map(|row| row.name.clone()).collect();
    all.iter().for_each(|member| b.members.update_probe_record(member, |probes| probes.udp_ok = 1));
    let crowd = |row: &&Row| row.name.as_bytes().starts_with(b"crowd");
    let drawn = (0..1000).filter(|_| b.members.random_peers(1, &mut b.rng, &|_| true).iter().any(crowd));
    let drawn = drawn.count();
    assert!((1..600).contains(&drawn), "{drawn} of 1000");
}

/// Anyone can send pings. If that were enough to be chosen for indirect pings, an attacker could take part in every
/// failed probe and forge acks for failed members.
#[test]
fn member_that_only_pings_rarely_gets_indirect_ping_requests() {
    let mut b = TestMember::with_many(100);
    for member in (1..100).map(|number| format!("m{number}")).chain(["me".to_string()]) {
        b.members.update_probe_record(&name(&member), |probes| {
            probes.last_ping_acked = true;
            probes.udp_ok = 1;
        });
    }
    b.members.update_probe_record(&name("m0"), |probes| probes.has_pinged = true);
    let mut asked = 0;
    for _ in 0..300 {
        let helpers = b.members.random_peers(3, &mut b.rng, &|_| true);
        assert!(helpers.len() == 3 && helpers.iter().all(|row| row.name != name("me")));
        asked += usize::from(helpers.iter().any(|row| row.name == name("m0")));
    }
    assert!(asked < 30, "{asked} of 300 times");
    b.members.check_invariants();
}

#[test]
fn failed_push_pull_with_a_silent_member_is_replaced() {
    let mut b = TestMember::with_many(100);
    let instead_of =
        |b: &mut TestMember, of: &str| b.members.fallback_push_pull_request(&name(of), &mut b.rng);
    assert!(instead_of(&mut b, "m1").is_none(), "no member has responded");
    b.members.update_probe_record(&name("m2"), |probes| probes.udp_ok = 1);
    let partner = instead_of(&mut b, "m1").expect("one member responds");
    assert_matches!(partner, StreamRequest::PushPull { node, .. } if node == name("m2"));
    assert!(instead_of(&mut b, "m2").is_none(), "the failed member has responded before");
}
