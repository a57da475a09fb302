//! Tests of the failure detector after the agent's process was paused or starved of CPU.

use super::probing::nack;
use super::*;

#[test]
fn stall_restarts_the_probe_and_extends_suspicions() {
    let mut b = TestMember::with_many(8);
    b.next_round();
    b.run(MS(600));
    b.suspect("m0", 1, "m1");
    b.clear_effects();
    let suspicion_time = b.suspicion_time("m0");
    let planned = b.prober.schedule_tick(&b.members, b.now);
    let lateness = S(40);
    let start = b.now;
    b.wake_at(planned + lateness);
    assert_eq!(b.take_broadcasts(), Vec::<String>::new(), "missing acks during a stall cause no suspicion");
    assert_eq!(b.health(), 1);
    assert_eq!(b.suspicion_time("m0") + b.now.since(start), suspicion_time + lateness + S(1));
    let sent = b.take_datagrams();
    let probes = sent.iter().filter(|(_, messages)| messages.starts_with("ping")).count();
    assert_eq!(probes, 1, "a new round starts at once: {sent:?}");
}

#[test]
fn suspicion_that_expires_during_a_stall_is_extended() {
    let mut b = TestMember::with(&["a"]);
    b.apply_rule(|m, _, effects| m.begin_leave(effects));
    b.apply_rule(|m, now, effects| m.finish_leave(now, effects));
    b.suspect("a", 1, "x");
    b.run(MS(2400));
    let planned = b.prober.schedule_tick(&b.members, b.now);
    assert_eq!(planned, b.now + b.suspicion_time("a"), "the suspicion timeout is the next deadline");
    b.wake_at(planned + S(3600));
    assert!(b.is_suspect("a"));
    b.run(S(1));
    assert_eq!(b.status("a"), "failed");
}

#[test]
fn long_stall_causes_syncs() {
    for (lateness, syncs) in [(MS(2499), 0), (MS(2500), 2)] {
        let mut b = TestMember::with_many(8);
        let planned = b.prober.schedule_tick(&b.members, b.now);
        b.wake_at(planned + lateness);
        let begun =
            b.take_stream_requests().iter().filter(|line| line.starts_with("push/pull with m")).count();
        assert_eq!(begun, syncs, "after {lateness:?}");
    }
}

#[test]
fn departures_are_missed_until_a_request_after_the_stall_has_a_reply() {
    let mut b = TestMember::with_many(8);
    let before = b.now;
    let planned = b.prober.schedule_tick(&b.members, b.now);
    assert!(!b.members.has_missed_departures());
    b.wake_at(planned + MS(2500));
    b.members.record_departures_received(before);
    assert!(b.members.has_missed_departures());
    for requested_at in [b.now, before] {
        b.members.record_departures_received(requested_at);
        assert!(!b.members.has_missed_departures());
    }
}

/// The other members may have stalled as well, so they get more time.
#[test]
fn probe_is_repeated_with_a_longer_timeout_after_a_stall() {
    let mut b = TestMember::with(&["a"]);
    b.next_round();
    let planned = b.prober.schedule_tick(&b.members, b.now);
    b.wake_at(planned + S(3));
    b.run(MS(9999));
    assert!(!b.is_suspect("a"), "the second probe takes ten seconds");
    b.run(MS(1));
    assert!(b.is_suspect("a"));
}

#[test]
fn recent_stall_requires_a_second_probe_before_a_suspicion() {
    let mut b = TestMember::with(&["a"]);
    let planned = b.prober.schedule_tick(&b.members, b.now);
    b.wake_at(planned + S(3));
    // The stall has worsened the local health score, so the first probe takes twice as long. A second probe follows.
    b.run(MS(2000));
    assert!(!b.is_suspect("a"), "the first probe is not sufficient");
    b.run(MS(9999));
    assert!(!b.is_suspect("a"), "the second probe takes ten seconds");
    b.run(MS(1));
    assert!(b.is_suspect("a"));
}

#[test]
fn nacks_of_all_peers_replace_the_second_probe_only_after_a_single_stall() {
    for (stalls, nacks, is_suspected) in [(1, 3, true), (1, 2, false), (2, 3, false)] {
        let mut b = TestMember::with(&["a", "b", "c", "d"]);
        for _ in 0..stalls {
            let planned = b.prober.schedule_tick(&b.members, b.now);
            b.wake_at(planned + S(2));
            let seq_no = b.last_ping();
            ["a", "b", "c", "d"].into_iter().for_each(|sender| drop(b.ack(sender, seq_no)));
        }
        let (probed, seq_no) = b.next_round();
        b.run(MS(900));
        for peer in ["a", "b", "c", "d"].into_iter().filter(|peer| *peer != probed).take(nacks) {
            b.receive(peer, vec![nack(seq_no)]);
        }
        b.run(MS(100));
        assert_eq!(b.is_suspect(&probed), is_suspected, "{stalls} stalls, {nacks} nacks");
    }
}

/// An agent that keeps stalling must still detect failures. On an overloaded host, all other members may be stalling as
/// well.
#[test]
fn silent_member_is_suspected_despite_repeated_stalls() {
    for (awake, held_up) in [(MS(100), S(1)), (S(1), S(1)), (S(3), S(2)), (S(9), S(30))] {
        let mut b = TestMember::with_many(8);
        let (silent, _) = b.next_round();
        let mut ran = S(0);
        while !b.is_suspect(&silent) {
            assert!(ran <= S(82), "{silent} is not suspected, held up for {held_up:?} after each {awake:?}");
            b.run(awake);
            ran += awake;
            let planned = b.prober.schedule_tick(&b.members, b.now);
            b.wake_at(planned + held_up);
        }
    }
}

#[test]
fn old_stall_does_not_require_a_second_probe() {
    let mut b = TestMember::with(&["a"]);
    let planned = b.prober.schedule_tick(&b.members, b.now);
    b.wake_at(planned + S(3));
    let start = b.now;
    let seq_no = b.last_ping();
    b.ack("a", seq_no);
    while b.now.since(start) < S(30) {
        let (_, seq_no) = b.next_round();
        b.ack("a", seq_no);
    }
    b.next_round();
    b.run(S(1));
    assert!(b.is_suspect("a"));
}

#[test]
fn ack_to_the_second_probe_prevents_a_suspicion() {
    let mut b = TestMember::with_many(8);
    let planned = b.prober.schedule_tick(&b.members, b.now);
    b.wake_at(planned + S(3));
    let first = b.take_datagrams()[0].1.clone();
    b.run(MS(1999));
    b.clear_effects();
    let (again, seq_no) = b.next_round();
    assert_eq!(first, format!("ping {again}"), "the same member is probed again immediately");
    b.ack(&again, seq_no);
    let (next, _) = b.next_round();
    assert_ne!(next, again);
    assert!(!b.is_suspect(&again));
}

#[test]
fn short_delay_is_not_a_stall_but_extends_the_time_for_indirect_pings() {
    let mut b = TestMember::configured(Config::for_profile(Profile::Wan));
    for who in ["a", "b", "c"] {
        b.alive(who, 1);
    }
    let (who, _) = b.next_round();
    b.clear_effects();
    // The indirect pings are due after 3 s, and the probe ends after 5 s.
    let planned = b.prober.schedule_tick(&b.members, b.now);
    b.wake_at(planned + MS(2900));
    assert_eq!((b.health(), b.take_datagrams().len()), (0, 2));
    assert!(!b.is_suspect(&who), "the indirect pings were requested late");
    b.run(MS(1999));
    assert!(!b.is_suspect(&who));
    b.run(MS(1));
    assert!(b.is_suspect(&who));
}

#[test]
fn late_ack_is_not_treated_as_a_stall() {
    let mut b = TestMember::with(&["a"]);
    b.members.awareness.apply_delta(3);
    let (_, seq) = b.next_round();
    // With this health score, the probe lasts 4 s, so that the next one is overdue after 2.9 s.
    b.run(MS(2900));
    b.ack("a", seq);
    assert_eq!(b.health(), 2);
    b.clear_effects();
    b.next_round();
    assert_eq!(b.health(), 2, "no stall was detected");
}

#[test]
fn overdue_suspicion_after_a_confirmation_is_not_treated_as_a_stall() {
    let mut b = TestMember::with_many(8);
    b.suspect("m0", 1, "m1");
    b.advance_table(S(10));
    b.suspect("m0", 1, "m2");
    b.suspect("m0", 1, "m3");
    assert_eq!(b.suspicion_time("m0"), S(0));
    let at = b.prober.schedule_tick(&b.members, b.now);
    assert_eq!(at, b.now);
    b.wake_at(at);
    assert_eq!((b.status("m0"), b.health()), ("failed", 0));
}
