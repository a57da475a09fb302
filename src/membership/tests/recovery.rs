//! Tests of attempts to contact missing members and seeds, and of reaped members.

use super::*;
use crate::model::MAX_STRICT_NAME_LEN;
use crate::wire::Dialect;

/// Returns the configuration of the profile `lan` with short timeouts for failed and left members.
fn short(seconds: u64) -> Config {
    let timeout = S(seconds);
    Config { reconnect_timeout: timeout, tombstone_timeout: timeout, ..Config::for_profile(Profile::Lan) }
}

fn with_timeouts(seconds: u64, names: &[&str]) -> TestMember {
    let mut b = TestMember::configured(short(seconds));
    for name in names {
        b.alive(name, 1);
    }
    b.clear_effects();
    b
}

// ---- reconnects ------------------------------------------------------------------------

/// Returns the members that are contacted within the time `by`.
fn reached(b: &mut TestMember, schedule: &mut ReconnectSchedule, by: Duration) -> Vec<String> {
    let end = b.now + by;
    let mut reached = Vec::new();
    while schedule.next_deadline() <= end {
        b.now = schedule.next_deadline();
        b.effects.streams.extend(schedule.tick(&b.members, b.now, &mut b.rng));
        reached.extend(b.take_stream_requests());
        assert!(schedule.next_deadline() > b.now, "the deadline has not advanced");
    }
    b.now = end;
    reached
}

#[test]
fn cluster_contacts_each_failed_member_about_once_per_interval() {
    let mut b = TestMember::with_many(20);
    let mut schedule = ReconnectSchedule::new(&b.members, b.now, &mut b.rng);
    assert!(reached(&mut b, &mut schedule, S(3000)).is_empty(), "no member has failed");
    b.dead("m0", 1, "x");
    b.dead("m1", 1, "x");
    b.dead("m2", 1, "m2");
    // With two failed and eighteen active members, this agent attempts a reconnect with a probability of 1/9 per
    // interval. That gives about 100 attempts in 900 intervals.
    let tries = reached(&mut b, &mut schedule, S(30 * 900));
    assert!((60..140).contains(&tries.len()), "{}", tries.len());
    let of = |name: &str| tries.iter().filter(|t| **t == format!("reconnect to {name}")).count();
    assert!(of("m0") > 20 && of("m1") > 20, "each of the failed: {tries:?}");
    assert_eq!(of("m0") + of("m1"), tries.len(), "no other members: {tries:?}");
}

/// A reconnect first verifies the name with a TCP ping, because the address may have been reassigned. This is not
/// possible for members that do not support TCP pings.
#[test]
fn reconnect_checks_the_name_if_the_member_supports_tcp_pings() {
    let mut b = TestMember::with(&["a"]);
    let old = Versions { protocol_max: 2, protocol_cur: 2, ..Versions::OURS };
    b.receive_message(Message::from(Alive { versions: old, ..alive("b", 1) }));
    for name in ["a", "b"] {
        b.dead(name, 1, "x");
    }
    let mut schedule = ReconnectSchedule::new(&b.members, b.now, &mut b.rng);
    let tries = reached(&mut b, &mut schedule, S(900));
    for (wanted, name) in [("reconnect to a", "a"), ("join b", "b")] {
        assert!(tries.iter().any(|t| t == wanted), "{tries:?}");
        assert!(tries.iter().filter(|t| t.ends_with(name)).all(|t| t == wanted), "{tries:?}");
    }
}

#[test]
fn lone_member_contacts_a_failed_member_in_every_interval() {
    let mut b = TestMember::with(&["a"]);
    b.dead("a", 1, "x");
    let mut schedule = ReconnectSchedule::new(&b.members, b.now, &mut b.rng);
    assert_eq!(reached(&mut b, &mut schedule, S(300)).len(), 10);
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    assert!(reached(&mut b, &mut schedule, S(300)).is_empty(), "a leaving member contacts no others");
}

/// Creates a member that knows `c` as alive, and `a` and `b` as left. Only `a` has responded to a ping before.
fn with_two_that_left() -> TestMember {
    let mut b = TestMember::with(&["a", "b", "c"]);
    b.members.update_probe_record(&name("a"), |probes| probes.udp_ok = 1);
    b.dead("a", 1, "a");
    b.dead("b", 1, "b");
    b
}

/// Without these attempts, two parts of a cluster that list each other as left would never merge again.
#[test]
fn left_members_that_have_responded_before_are_contacted_occasionally() {
    let mut b = with_two_that_left();
    let mut schedule = ReconnectSchedule::new(&b.members, b.now, &mut b.rng);
    let tries = reached(&mut b, &mut schedule, S(30_000));
    assert!((20..100).contains(&tries.len()), "{}", tries.len());
    assert!(tries.iter().all(|tried| tried == "reconnect to a"), "{tries:?}");
}

/// An attacker can invent any number of failed members.
#[test]
fn invented_members_do_not_prevent_reconnects_to_real_ones() {
    let mut b = TestMember::with(&["a"]);
    b.members.update_probe_record(&name("a"), |probes| probes.udp_ok = 1);
    b.dead("a", 1, "x");
    for i in 0..500 {
        b.alive(&format!("m{i}"), 1);
        b.dead(&format!("m{i}"), 1, "x");
    }
    b.clear_effects();
    let mut schedule = ReconnectSchedule::new(&b.members, b.now, &mut b.rng);
    let tries = reached(&mut b, &mut schedule, S(300));
    assert_eq!(tries.iter().filter(|tried| *tried == "reconnect to a").count(), 10, "{tries:?}");
}

#[test]
fn failed_member_is_not_contacted_if_another_one_responds_at_its_address() {
    let mut b = TestMember::with(&["a"]);
    b.dead("a", 1, "x");
    b.receive_message(Message::from(Alive { addr: addr("a"), ..alive("renamed", 1) }));
    let mut schedule = ReconnectSchedule::new(&b.members, b.now, &mut b.rng);
    assert!(!reached(&mut b, &mut schedule, S(900)).is_empty(), "the other member may be invented");
    b.members.update_probe_record(&name("renamed"), |probes| probes.last_ping_acked = true);
    assert!(reached(&mut b, &mut schedule, S(900)).is_empty());
}

/// Returns the members whose leave is checked within this time.
fn asked(b: &mut TestMember, time: Duration) -> Vec<String> {
    b.run(time);
    b.take_stream_requests().into_iter().filter(|wanted| wanted.starts_with("reconnect")).collect()
}

#[test]
fn leave_is_checked_after_two_seconds() {
    let mut b = with_two_that_left();
    assert!(asked(&mut b, S(1)).is_empty());
    assert_eq!(asked(&mut b, S(2)), ["reconnect to a", "reconnect to b"]);
    assert!(asked(&mut b, S(20)).is_empty(), "once");
}

#[test]
fn leaves_of_members_that_never_responded_are_checked_one_at_a_time() {
    let mut b = TestMember::with_many(20);
    for i in 0..20 {
        b.dead(&format!("m{i}"), 1, &format!("m{i}"));
    }
    b.clear_effects();
    assert_eq!(asked(&mut b, S(20)).len(), 1);
}

/// An attacker that forges a leave can just as easily forge the member's protocol versions and add fake members.
#[test]
fn forged_information_does_not_prevent_the_check_of_a_leave() {
    let mut b = TestMember::with(&["a"]);
    b.members.update_probe_record(&name("a"), |probes| probes.udp_ok = 1);
    for i in 0..500 {
        b.alive(&format!("m{i}"), 1);
    }
    let versions = Versions { protocol_max: 2, protocol_cur: 2, ..Versions::OURS };
    b.receive_message(Message::from(Alive { versions, ..alive("a", 2) }));
    b.dead("a", 2, "a");
    b.clear_effects();
    b.run(S(2));
    let asks_natively = |request: &StreamRequest| {
        matches!(request, StreamRequest::Reconnect { to, ping, has_left: true }
            if ping.node == name("a") && to.dialect == Dialect::Native)
    };
    assert!(b.effects.streams.iter().any(asks_natively), "{:?}", b.effects.streams);
}

// ---- seeds -------------------------------------------------------------------------------

/// Runs the schedule for the time `by`. Each lookup returns `leads_to`. Returns the number of lookups and the contacted
/// addresses.
fn tried(
    b: &mut TestMember,
    seeds: &mut Seeds,
    by: Duration,
    leads_to: &[SocketAddr],
) -> (usize, Vec<SocketAddr>) {
    let end = b.now + by;
    let mut asked = 0;
    let mut tried = Vec::new();
    while seeds.next_deadline() <= end {
        b.now = seeds.next_deadline();
        if let Some(seed) = seeds.tick(&b.members, b.now, &mut b.rng) {
            asked += 1;
            match seeds.handle_lookup_result(&seed, leads_to.to_vec(), &b.members, &mut b.rng) {
                Some(StreamRequest::JoinAddress { display_name: whom, to }) => {
                    assert_eq!(whom, seed);
                    tried.push(to.addr);
                }
                None => {}
                other => panic!("{other:?}"),
            }
        }
        assert!(seeds.next_deadline() > b.now, "the deadline has not advanced");
    }
    b.now = end;
    (asked, tried)
}

fn with_seed(b: &mut TestMember) -> Seeds {
    let mut seeds = Seeds::new(&b.members, b.now, &mut b.rng);
    assert_eq!(seeds.next_deadline(), Moment::NEVER, "no deadline without seeds");
    seeds.add(["seed.example".to_string()], SeedOrigin::Configured);
    seeds
}

#[test]
fn lone_member_contacts_its_seed_about_once_per_interval() {
    let mut b = TestMember::alone();
    let mut seeds = with_seed(&mut b);
    let (asked, tried) = tried(&mut b, &mut seeds, S(30 * 100), &[addr("s")]);
    assert!((90..=115).contains(&asked), "{asked}");
    assert_eq!(tried.len(), asked);
}

#[test]
fn active_seed_is_resolved_once_and_not_contacted() {
    let mut b = TestMember::with_many(30);
    b.alive("s", 1);
    let mut seeds = with_seed(&mut b);
    assert_eq!(tried(&mut b, &mut seeds, S(30 * 1000), &[addr("s")]), (1, vec![]));
    // A seed that resolves to this agent's own address is not missing, so it is never contacted.
    let mut b = TestMember::with_many(30);
    let mine = addr("me");
    let mut seeds = with_seed(&mut b);
    assert_eq!(tried(&mut b, &mut seeds, S(30 * 1000), &[mine]), (1, vec![]));
}

#[test]
fn missing_seed_is_contacted_without_failed_members() {
    for (others, least, most) in [(1, 40, 65), (4, 12, 30), (9, 4, 18), (500, 4, 18)] {
        let mut b = TestMember::with_many(others);
        let mut seeds = with_seed(&mut b);
        let (_, tried) = tried(&mut b, &mut seeds, S(30 * 100), &[addr("s")]);
        assert!((least..=most).contains(&tried.len()), "{others} others: {}", tried.len());
        assert_eq!(b.members.num_failed(), 0);
    }
}

#[test]
fn only_seed_addresses_without_an_active_member_are_contacted() {
    let mut b = TestMember::with(&["a", "b", "c"]);
    b.dead("b", 1, "x");
    b.dead("c", 1, "c");
    let mut seeds = with_seed(&mut b);
    let all = ["a", "b", "c", "me", "unknown"].map(addr);
    let (_, mut tried) = tried(&mut b, &mut seeds, S(30 * 200), &all);
    tried.sort();
    tried.dedup();
    let mut expected = ["b", "c", "unknown"].map(addr).to_vec();
    expected.sort();
    assert_eq!(tried, expected);
}

#[test]
fn seed_keeps_its_addresses_if_a_lookup_fails() {
    let mut b = TestMember::alone();
    let mut seeds = with_seed(&mut b);
    assert_eq!(tried(&mut b, &mut seeds, S(60), &[]).1, [], "the seed was never resolved");
    let (_, before) = tried(&mut b, &mut seeds, S(60), &[addr("before")]);
    assert_eq!(before.last(), Some(&addr("before")));
    let (asked, meanwhile) = tried(&mut b, &mut seeds, S(300), &[]);
    assert_eq!(meanwhile, vec![addr("before"); asked]);
    let (_, after) = tried(&mut b, &mut seeds, S(60), &[addr("after")]);
    assert_eq!(after.last(), Some(&addr("after")));
}

#[test]
fn missing_lookup_result_blocks_seeds_only_until_the_timeout() {
    let mut b = TestMember::alone();
    let mut seeds = with_seed(&mut b);
    let mut asked = Vec::new();
    while b.now < Moment::ZERO + S(2000) {
        b.now = seeds.next_deadline();
        asked.extend(seeds.tick(&b.members, b.now, &mut b.rng).map(|_| b.now));
    }
    assert!(asked.len() > 3, "{asked:?}");
    assert!(asked.windows(2).all(|w| w[1].since(w[0]) >= S(120)), "{asked:?}");
}

#[test]
fn leaving_member_contacts_no_seeds() {
    let mut b = TestMember::alone();
    let mut seeds = with_seed(&mut b);
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    assert_eq!(tried(&mut b, &mut seeds, S(3000), &[addr("s")]), (0, vec![]));
}

#[test]
fn number_of_seeds_is_limited_and_configured_ones_are_kept() {
    let mut b = TestMember::alone();
    let mut seeds = with_seed(&mut b);
    let many = |kind: &str, n: usize| (0..n).map(|i| format!("{kind}-{i}")).collect::<Vec<_>>();
    seeds.add(many("found", 2 * MAX_SEEDS), SeedOrigin::FromSnapshot);
    assert_eq!(seeds.known.len(), MAX_SEEDS);
    seeds.add(many("configured", 2 * MAX_SEEDS), SeedOrigin::Configured);
    seeds.add(["late".to_string(), "seed.example".to_string()], SeedOrigin::FromSnapshot);
    assert_eq!(seeds.known.len(), MAX_SEEDS);
    let mut asked = std::collections::BTreeSet::new();
    for _ in 0..20_000 {
        b.now = seeds.next_deadline();
        if let Some(seed) = seeds.tick(&b.members, b.now, &mut b.rng) {
            seeds.handle_lookup_result(&seed, Vec::new(), &b.members, &mut b.rng);
            asked.insert(seed);
        }
    }
    assert!(asked.contains("seed.example"), "the first configured seed is kept");
    assert!(asked.iter().all(|seed| !seed.starts_with("found")), "seeds from the snapshot are removed first");
}

// ---- reaping -----------------------------------------------------------------------------

#[test]
fn failed_and_left_members_have_separate_timeouts() {
    let config = Config { reconnect_timeout: S(100), tombstone_timeout: S(40), ..short(0) };
    let mut b = TestMember::configured(config);
    b.alive("failed", 1);
    b.alive("left", 1);
    b.dead("failed", 1, "x");
    b.dead("left", 1, "left");
    b.clear_effects();
    b.advance_table(S(39));
    b.assert_no_effects();
    b.advance_table(S(1));
    assert_eq!(b.take_events(), ["member-reap left left"]);
    b.advance_table(S(59));
    b.assert_no_effects();
    b.advance_table(S(1));
    assert_eq!(b.take_events(), ["member-reap failed failed"]);
    assert_eq!((b.status("failed"), b.status("left"), b.members.len()), ("none", "none", 1));
}

// ---- outdated messages -----------------------------------------------------------------

#[test]
fn outdated_messages_do_not_add_a_reaped_member() {
    for how in ["gossip", "push/pull", "suspected in push/pull"] {
        for (from, status) in [("x", "failed"), ("a", "left")] {
            let mut b = with_timeouts(1, &["a", "b", "c"]);
            b.alive("a", 5);
            b.dead("a", 5, from);
            b.advance_table(S(1));
            assert_eq!(b.take_events().last().unwrap(), &format!("member-reap a {status}"));
            b.clear_effects();
            for incarnation in [1, 4, 5] {
                match how {
                    "gossip" => b.alive("a", incarnation),
                    "push/pull" => b.merge(vec![peer_row("a", incarnation, PeerState::Alive)]),
                    _ => b.merge(vec![peer_row("a", incarnation, PeerState::Suspect)]),
                }
                assert_eq!(b.status("a"), "none", "{how}");
                b.assert_no_effects();
            }
            // A higher incarnation proves that the member is alive.
            b.alive("a", 6);
            assert_eq!(b.take_events(), ["member-join a alive"], "{how}");
            assert_eq!(b.members.num_reaped_and_pruned(), 0);
        }
    }
}

#[test]
fn reaped_member_that_is_alive_returns_after_a_push_pull() {
    let mut b = with_timeouts(1, &["a"]);
    b.dead("a", 1, "x");
    b.advance_table(S(1));
    b.clear_effects();
    // The reaped member itself was suspended meanwhile, and now syncs with this agent.
    let mut a = TestMember::named("a", short(1));
    let theirs = b.members.build_push_pull(false, Default::default());
    a.merge_all(&theirs);
    let mine = a.members.build_push_pull(false, Default::default());
    b.merge_all(&mine);
    assert_eq!((b.status("a"), b.incarnation("a")), ("alive", 2));
    assert_eq!((a.status("me"), a.status("a")), ("alive", "alive"));
}

#[test]
fn reaped_members_are_not_added_by_other_members() {
    let mut b = with_timeouts(1, &["failed", "left", "there"]);
    b.dead("failed", 1, "x");
    b.dead("left", 1, "left");
    b.advance_table(S(1));
    let sent = b.members.build_push_pull(false, Default::default());
    assert_eq!(sent.rows.len(), 4, "reaped members are sent as failed or left");
    let mut c = TestMember::named("c", short(1));
    c.merge_all(&sent);
    let known: Vec<String> = c.members.rows().map(|r| r.name.to_string()).collect();
    assert_eq!(known, ["c", "me", "there"]);
    // A member that still considers the reaped one alive starts a suspicion.
    let mut d = TestMember::named("d", short(1));
    d.alive("failed", 1);
    d.merge_all(&sent);
    assert!(d.is_suspect("failed"));
}

#[test]
fn reaped_members_are_remembered_for_a_limited_time() {
    let mut b = with_timeouts(1, &["a"]);
    b.dead("a", 1, "x");
    b.advance_table(S(1));
    assert_eq!(b.members.num_reaped_and_pruned(), 1);
    let memory = b.members.config().reaped_retention(1);
    b.advance_table(memory - S(2));
    assert_eq!(b.members.num_reaped_and_pruned(), 1);
    b.advance_table(S(1));
    assert_eq!(b.members.num_reaped_and_pruned(), 0);
    assert_eq!(b.members.build_push_pull(false, Default::default()).rows.len(), 1);

    let mut b = TestMember::with(&["a"]);
    b.dead("a", 1, "x");
    b.advance_table(S(24 * 3600 + 1));
    assert_eq!((b.members.len(), b.members.num_reaped_and_pruned()), (1, 0));
}

#[test]
fn intents_of_a_previous_run_are_ignored() {
    let mut b = with_timeouts(1, &["a"]);
    b.leave("a", 10);
    b.dead("a", 1, "a");
    b.advance_table(S(1));
    b.clear_effects();
    b.leave("a", 10);
    b.join("a", 9);
    b.assert_no_effects();
    b.alive("a", 2);
    assert_eq!(b.status("a"), "alive");
    b.leave("a", 10);
    assert_eq!(b.status("a"), "alive", "the intent belongs to the previous run");
    b.leave("a", 11);
    assert_eq!(b.status("a"), "leaving");
}

// ---- names -------------------------------------------------------------------------------

#[test]
fn name_validation_rejects_special_characters_and_long_names() {
    let strict = Config { validate_names: true, ..Config::for_profile(Profile::Lan) };
    let long = "x".repeat(MAX_STRICT_NAME_LEN + 1);
    let longest = "x".repeat(MAX_STRICT_NAME_LEN);
    for (who, admitted) in [
        ("web-1.example", true),
        (longest.as_str(), true),
        ("web_1", false),
        ("a b", false),
        ("café", false),
        (long.as_str(), false),
    ] {
        let mut gossip = TestMember::configured(strict.clone());
        gossip.alive(who, 1);
        let mut merged = TestMember::configured(strict.clone());
        merged.merge(vec![
            peer_row(who, 1, PeerState::Alive),
            peer_row("good", 1, PeerState::Alive),
            peer_row(who, 2, PeerState::Suspect),
        ]);
        for b in [&gossip, &merged] {
            assert_eq!(b.members.row(who).is_some(), admitted, "{who}");
        }
        assert_eq!(merged.status("good"), "alive", "an invalid name does not affect other rows");
        let mut lax = TestMember::alone();
        lax.alive(who, 1);
        assert_eq!(lax.status(who), "alive");
    }
}
