//! Tests of the failure detector: probes, indirect pings and local health.

use super::*;
use crate::wire::message::{Ack, Nack};
use std::collections::BTreeSet;

impl TestMember {
    /// Runs ticks until a probe starts. Returns the probed member and the sequence number.
    pub(crate) fn next_round(&mut self) -> (String, u32) {
        for _ in 0..20 {
            let at = self.prober.schedule_tick(&self.members, self.now);
            let before = self.effects.transmits.len();
            self.wake_at(at);
            if let Some(t) = self.effects.transmits[before..].iter().rfind(|t| t.probe_seq_no.is_some())
                && let Some(Message::Probe(ProbeMessage::Ping(ping))) = t.messages.first()
            {
                return (ping.node.to_string(), ping.seq_no);
            }
        }
        panic!("no round was started");
    }

    pub(crate) fn ack(&mut self, from: &str, seq_no: u32) -> Vec<ProbeOutcome> {
        self.receive(from, vec![ack(seq_no, None)])
    }

    pub(super) fn health(&self) -> u32 {
        self.members.awareness().score()
    }
}

pub(crate) fn ack(seq_no: u32, digest: Option<u64>) -> Message {
    Message::from(Ack { seq_no, digest, payload: vec![] })
}

pub(super) fn nack(seq_no: u32) -> Message {
    Message::from(Nack { seq_no })
}

// ---- one probe -------------------------------------------------------------------------

#[test]
fn probe_uses_udp_then_tcp_then_indirect_pings_before_a_suspicion() {
    let mut b = TestMember::with(&["a", "b", "c", "d", "e"]);
    let (who, _) = b.next_round();
    assert_eq!(b.take_datagrams(), [(addr(&who), format!("ping {who}"))]);
    b.run(MS(99));
    b.assert_no_effects();
    b.run(MS(1));
    assert_eq!(b.take_stream_requests(), [format!("ping {who}")]);
    b.run(MS(399));
    b.assert_no_effects();
    b.run(MS(1));
    let asked = b.take_datagrams();
    assert_eq!(asked.len(), 3);
    assert!(asked.iter().all(|(to, what)| *to != addr(&who) && *what == format!("indirect ping {who}")));
    assert!(!b.is_suspect(&who));
    b.run(MS(500));
    assert_eq!(b.take_broadcasts(), [format!("suspect {who} 1 by me")]);
    let record = b.members.row(&who).unwrap().probes;
    assert_eq!(record, ProbeRecord { udp_misses: 1, udp_failed: 1, tcp_failed: 1, ..Default::default() });
}

/// An unhealthy agent delays the TCP ping, because it may itself be the reason why acks are late.
#[test]
fn tcp_ping_waits_for_the_probe_timeout_if_health_is_bad_or_crash_patience_is_zero() {
    let mut ill = TestMember::with(&["a", "b"]);
    ill.members.awareness.apply_delta(1);
    let mut off =
        TestMember::configured(Config { crash_patience: S(0), ..Config::for_profile(Profile::Lan) });
    off.alive("a", 1);
    for mut b in [ill, off] {
        let (who, _) = b.next_round();
        b.run(MS(499));
        assert_eq!(b.take_stream_requests(), [""; 0]);
        b.run(MS(1));
        assert_eq!(b.take_stream_requests(), [format!("ping {who}")]);
    }
}

#[test]
fn ack_ends_the_probe_and_returns_the_round_trip_time() {
    let mut b = TestMember::with(&["a"]);
    b.members.awareness.apply_delta(1);
    let (_, seq) = b.next_round();
    b.run(MS(20));
    assert_eq!(b.ack("a", seq.wrapping_add(7)), [], "the sequence number is unknown");
    let outcome = ProbeOutcome { node: name("a"), round_trip: MS(20), payload: vec![] };
    assert_eq!(b.ack("a", seq), [outcome]);
    assert_eq!(b.ack("a", seq), []);
    b.clear_effects();
    b.run(MS(970));
    b.assert_no_effects();
    assert_eq!((b.health(), b.members.row("a").unwrap().probes.udp_ok), (0, 1));
}

#[test]
fn indirect_ack_prevents_a_suspicion_without_a_round_trip_time() {
    let mut b = TestMember::with(&["a", "b"]);
    let (who, seq) = b.next_round();
    b.run(MS(700));
    assert_eq!(b.ack("b", seq), []);
    b.run(MS(250));
    assert_eq!(b.take_broadcasts(), Vec::<String>::new());
    assert!(!b.is_suspect(&who));
}

#[test]
fn member_that_responds_only_over_tcp_is_not_suspected() {
    let mut b = TestMember::with(&["a"]);
    b.members.awareness.apply_delta(2);
    let (_, seq) = b.next_round();
    b.run(MS(600));
    b.finish_tcp_ping(seq.wrapping_add(1), TcpPingResult::Acked);
    b.finish_tcp_ping(seq, TcpPingResult::Acked);
    b.run(MS(2400));
    assert_eq!((b.take_broadcasts(), b.health()), (vec![], 1));
    let record = b.members.row("a").unwrap().probes;
    assert_eq!((record.udp_ok, record.udp_failed, record.tcp_ok, record.tcp_failed), (0, 1, 1, 0));
}

#[test]
fn member_that_fails_over_udp_and_tcp_is_suspected() {
    let mut b = TestMember::with(&["a"]);
    let (_, seq) = b.next_round();
    b.run(MS(600));
    b.finish_tcp_ping(seq, TcpPingResult::Failed);
    b.run(MS(400));
    assert!(b.is_suspect("a"));
}

#[test]
fn ping_that_cannot_be_sent_fails_immediately() {
    let mut b = TestMember::with(&["a", "b"]);
    let (who, seq) = b.next_round();
    b.clear_effects();
    b.prober.handle_send_error(seq.wrapping_add(1), b.now);
    b.run(MS(1));
    b.assert_no_effects();
    b.prober.handle_send_error(seq, b.now);
    b.run(MS(1));
    assert_eq!(b.take_stream_requests(), [format!("ping {who}")]);
    b.prober.handle_send_error(seq, b.now);
    b.run(MS(10));
    assert_eq!(b.take_stream_requests(), Vec::<String>::new(), "indirect pings are requested only once");
    assert_eq!(b.members.row(&who).unwrap().probes.udp_failed, 1);
    b.run(MS(988));
    assert!(b.is_suspect(&who));
}

#[test]
fn ping_to_a_suspect_contains_the_suspicion() {
    let mut b = TestMember::with(&["a"]);
    b.suspect("a", 1, "x");
    b.clear_effects();
    b.next_round();
    assert_eq!(b.take_datagrams(), [(addr("a"), "ping a + suspect a 1 by me".into())]);
}

#[test]
fn refutation_during_a_probe_prevents_a_suspicion() {
    let mut b = TestMember::with(&["a"]);
    b.next_round();
    b.run(MS(600));
    b.alive("a", 2);
    b.clear_effects();
    b.run(MS(400));
    assert_eq!(b.take_broadcasts(), Vec::<String>::new());
}

#[test]
fn leave_during_a_probe_ends_it_without_a_failure() {
    let mut b = TestMember::with(&["a"]);
    b.next_round();
    b.dead("a", 1, "a");
    b.clear_effects();
    b.run(MS(1900));
    b.assert_no_effects();
    assert_eq!(b.health(), 0);
}

#[test]
fn each_round_probes_all_members_once_and_new_ones_within_two_rounds() {
    let mut b = TestMember::without_tree_broadcast(20);
    let mut probed = Vec::new();
    for i in 0..80 {
        let (who, seq) = b.next_round();
        b.ack(&who, seq);
        probed.push(who);
        if i == 25 {
            b.alive("late", 1);
        }
    }
    for round in probed[..20].chunks(20) {
        let names: BTreeSet<_> = round.iter().collect();
        assert_eq!(names.len(), 20, "{round:?}");
    }
    assert!(probed[26..68].contains(&"late".to_string()));
}

/// Only two of a hundred listed members have responded.
#[test]
fn responsive_members_get_every_other_probe_if_most_are_silent() {
    let mut b = TestMember::with_many(100);
    for of in ["m1", "m2"] {
        b.members.update_probe_record(&name(of), |probes| probes.udp_ok = 1);
    }
    let probed: Vec<_> = (0..40)
        .map(|_| b.members.next_to_probe(&mut b.rng).expect("the cluster has other members").name.clone())
        .collect();
    let turns: BTreeSet<String> = probed.iter().step_by(2).map(NodeName::to_string).collect();
    let two = BTreeSet::from(["m1", "m2"].map(String::from));
    assert_eq!(turns, two, "{probed:?}");
    let helpers = b.members.random_peers(3, &mut b.rng, &|_| true);
    let helpers: BTreeSet<String> = helpers.iter().map(|row| row.name.to_string()).collect();
    assert!(helpers.len() == 3 && helpers.is_superset(&two), "{helpers:?}");
}

#[test]
fn pruned_members_do_not_cause_others_to_be_skipped() {
    let mut b = TestMember::without_tree_broadcast(20);
    let mut probed = BTreeSet::new();
    for _ in 0..5 {
        let (who, seq) = b.next_round();
        b.ack(&who, seq);
        b.dead(&who, 1, "x");
        b.prune(&who, 100);
        probed.insert(who);
    }
    for _ in 0..15 {
        let (who, seq) = b.next_round();
        b.ack(&who, seq);
        probed.insert(who);
    }
    assert_eq!(probed.len(), 20);
}

#[test]
fn member_without_others_wakes_once_per_interval() {
    let mut b = TestMember::alone();
    assert!(b.run(S(60)) <= 61);
    b.assert_no_effects();
    let mut b = TestMember::with(&["a"]);
    b.apply_rule(|m, now, effects| m.finish_leave(now, effects));
    b.clear_effects();
    assert!(b.run(S(60)) <= 61);
    b.assert_no_effects();
}

#[test]
fn silent_cluster_does_not_cause_a_busy_loop() {
    for profile in [Profile::Lan, Profile::Wan, Profile::Local] {
        let mut b = TestMember::configured(Config::for_profile(profile));
        for i in 0..30 {
            b.alive(&format!("m{i}"), 1);
        }
        let wakes = b.run(S(3600));
        assert!(wakes < 2 * 3600, "{profile:?}: {wakes}");
        assert_eq!(b.members.num_active(), 1, "{profile:?}: everyone has failed");
    }
}

#[test]
fn each_round_probes_all_members_once_despite_changes() {
    for seed in 0..40 {
        let mut b = TestMember::alone();
        b.rng = Rng::with_seed(seed);
        b.now += S(1);
        let mut unprobed: Vec<String> = (0..12).map(|i| format!("m{i}")).collect();
        unprobed.iter().for_each(|who| b.alive(who, 1));
        let mut probed = Vec::new();
        let mut was_disputed = false;
        for step in 0..100 {
            match b.rng.u8(0..6) {
                0 => {
                    let who = format!("new{step}");
                    b.alive(&who, 1);
                    unprobed.push(who);
                }
                1 if unprobed.len() + probed.len() > 3 => {
                    // Remove a random member from the probe round by letting it fail or leave.
                    let at = b.rng.usize(0..unprobed.len() + probed.len());
                    let who = if at < unprobed.len() {
                        unprobed.swap_remove(at)
                    } else {
                        probed.swap_remove(at - unprobed.len())
                    };
                    let by = if b.rng.bool() { "x" } else { &who };
                    b.dead(&who, 1, by);
                }
                2 if !unprobed.is_empty() && !was_disputed => {
                    was_disputed = true;
                    let who = unprobed[b.rng.usize(0..unprobed.len())].clone();
                    b.members.rows.schedule_next_probe(&name(&who));
                    let TestMember { members, rng, .. } = &mut b;
                    assert_eq!(members.next_to_probe(rng).unwrap().name, name(&who), "seed {seed}");
                    unprobed.retain(|other| *other != who);
                    probed.push(who);
                }
                _ => {
                    was_disputed = false;
                    if unprobed.is_empty() {
                        std::mem::swap(&mut unprobed, &mut probed);
                    }
                    let TestMember { members, rng, .. } = &mut b;
                    let who = members.next_to_probe(rng).unwrap().name.to_string();
                    assert!(unprobed.contains(&who), "{who} once more, before {unprobed:?} (seed {seed})");
                    unprobed.retain(|other| *other != who);
                    probed.push(who);
                }
            }
            b.members.check_invariants();
        }
    }
}

#[test]
fn many_simultaneous_failures_are_spread_over_several_ticks() {
    let mut b = TestMember::alone();
    for i in 0..1000 {
        let who = format!("m{i}");
        b.alive(&who, 1);
        b.suspect(&who, 1, "x");
    }
    b.clear_effects();
    b.now += S(600);
    let mut pieces = Vec::new();
    while b.members.next_deadline() <= b.now {
        let before = b.members.num_failed();
        b.apply_rule(|members, now, effects| members.tick(now, effects));
        pieces.push(b.members.num_failed() - before);
    }
    assert_eq!(pieces, [256, 256, 256, 232]);
}

#[test]
fn acks_from_other_members_are_ignored() {
    let mut b = TestMember::with(&["a", "b"]);
    let (target, seq) = b.next_round();
    let other = if target == "a" { "b" } else { "a" };
    assert_eq!(b.ack(other, seq), [], "the ack comes from another member");
    let outcome = b.ack("another address of the host", seq);
    assert_eq!(outcome.len(), 1, "a host may respond from another address");
    // A forged member at the same address must not prevent the real one from responding.
    b.alive_at("!z", 1, addr(&target));
    let (again, seq) = loop {
        match b.next_round() {
            (who, seq) if who == target => break (who, seq),
            (who, seq) => drop(b.ack(&who, seq)),
        }
    };
    assert_eq!(b.ack(&again, seq).len(), 1, "the ack comes from the probed member");
    // Sequence numbers are not predictable.
    let mut numbers = Vec::new();
    for _ in 0..8 {
        let (who, seq) = b.next_round();
        b.ack(&who, seq);
        numbers.push(seq);
    }
    numbers.dedup_by(|later, earlier| later.wrapping_sub(*earlier) < 1 << 16);
    assert!(numbers.len() > 6, "{numbers:?}");
}

// ---- local health ------------------------------------------------------------------------

#[test]
fn only_missing_nacks_lower_the_health_after_indirect_pings() {
    for (nacks, health) in [(0, 3), (1, 1), (2, 0), (9, 0)] {
        let mut b = TestMember::with(&["a", "b", "c", "d"]);
        let (probed, seq) = b.next_round();
        let helpers: Vec<&str> = ["a", "b", "c", "d"].into_iter().filter(|other| *other != probed).collect();
        b.receive(helpers[2], vec![nack(seq)]);
        b.run(MS(600));
        for helper in helpers.iter().take(nacks) {
            b.receive(helper, vec![nack(seq), nack(seq), nack(seq.wrapping_add(1))]);
        }
        b.run(MS(400));
        assert_eq!(b.health(), health, "{nacks} nacks; one before the request does not count");
    }
}

#[test]
fn failed_probe_lowers_the_health_without_other_members() {
    let mut b = TestMember::with(&["a"]);
    b.next_round();
    b.run(S(1));
    assert_eq!(b.health(), 1);
}

#[test]
fn bad_health_extends_the_probe_interval() {
    let mut b = TestMember::with(&["a"]);
    b.members.awareness.apply_delta(2);
    b.next_round();
    b.run(MS(2999));
    assert!(!b.is_suspect("a"));
    b.run(MS(1));
    assert!(b.is_suspect("a"));
}
