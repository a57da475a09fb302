//! Tests of the longer timeouts for a member that has refuted a suspicion.

use super::*;

type Step = fn(&mut TestMember);

const REFUTE: Step = |b| {
    b.suspect("m0", 1, "me");
    b.alive("m0", 2);
};

/// Runs the failure detector until it probes `m0`, and returns the sequence number. All other members ack at once.
fn probe_m0(b: &mut TestMember) -> u32 {
    loop {
        let (who, seq_no) = b.next_round();
        if who == "m0" {
            return seq_no;
        }
        b.ack(&who, seq_no);
    }
}

/// Runs the tick after a refutation, and returns the sequence number of its first ping.
fn recheck(b: &mut TestMember) -> u32 {
    b.clear_effects();
    b.wake_at(b.now);
    let Message::Probe(ProbeMessage::Ping(ping)) = &b.effects.transmits[0].messages[0] else {
        panic!("no ping follows the refutation");
    };
    ping.seq_no
}

/// Runs the failure detector until `m0` becomes a suspect, and returns how long that took.
fn time_until_suspected(b: &mut TestMember) -> Duration {
    let start = b.now;
    while !b.is_suspect("m0") {
        b.run(MS(100));
    }
    b.now.since(start)
}

#[test]
fn patience_begins_with_a_refutation_or_a_return_and_ends_with_an_ack_a_refusal_or_time() {
    let fail: Step = |b| b.dead("m0", 1, "me");
    let leave: Step = |b| b.dead("m0", 1, "m0");
    let raise: Step = |b| b.alive("m0", 2);
    let tag: Step = |b| {
        let meta = Tags::from_pairs(["role=new"]).unwrap().encode().unwrap();
        b.receive_message(Alive { meta, ..alive("m0", 2) }.into());
    };
    let restart: Step = |b| {
        b.receive_message(Alive { versions: Versions::STOPPED, ..alive("m0", 2) }.into());
        b.alive("m0", 3);
    };
    let ack: Step = |b| {
        let seq_no = probe_m0(b);
        b.ack("m0", seq_no);
    };
    let late_ack: Step = |b| {
        let seq_no = probe_m0(b);
        b.run(S(3));
        b.ack("m0", seq_no);
    };
    let refuse: Step = |b| {
        let seq_no = probe_m0(b);
        b.finish_tcp_ping(seq_no, TcpPingResult::Refused);
        b.run(MS(600));
        b.ack("m0", seq_no);
    };
    let usual = (S(1), MS(2500));
    let extended = (S(8), MS(7500));
    for (case, steps, expected) in [
        ("no trouble", vec![], usual),
        ("refutation", vec![REFUTE], extended),
        ("refutation of an unknown accusation", vec![raise], extended),
        ("return from a failure", vec![fail, raise], extended),
        ("return from a failure with new tags", vec![fail, tag], extended),
        ("return after a leave", vec![leave, raise], usual),
        ("new tags", vec![tag], usual),
        ("clean restart", vec![restart], usual),
        ("direct ack", vec![REFUTE, ack], usual),
        ("ack after the probe timeout", vec![REFUTE, late_ack], extended),
        ("refused connection", vec![REFUTE, refuse], usual),
        ("45 intervals later", vec![REFUTE, |b| b.now += S(45)], extended),
        ("60 intervals later", vec![REFUTE, |b| b.now += S(60)], usual),
    ] {
        let mut b = TestMember::with_many(1);
        steps.iter().for_each(|step| step(&mut b));
        probe_m0(&mut b);
        let probe_duration = time_until_suspected(&mut b);
        assert_eq!((probe_duration, b.suspicion_time("m0")), expected, "{case}");
    }
}

#[test]
fn patient_probe_holds_up_the_next_one_and_starts_no_roll_call() {
    let trouble_free: Step = |_| ();
    for (step, expected) in [(trouble_free, 6), (REFUTE, 1)] {
        let mut b = TestMember::with_many(6);
        step(&mut b);
        probe_m0(&mut b);
        b.clear_effects();
        time_until_suspected(&mut b);
        let probes = b.effects.transmits.iter().filter(|transmit| transmit.probe_seq_no.is_some()).count();
        assert_eq!(probes.min(6), expected);
    }
}

#[test]
fn ack_for_the_ping_after_a_refutation_ends_the_patience_only_if_it_is_in_time() {
    for (delay, expected) in [(MS(400), S(1)), (MS(600), S(8))] {
        let mut b = TestMember::with_many(1);
        REFUTE(&mut b);
        let seq_no = recheck(&mut b);
        b.now += delay;
        b.ack("m0", seq_no);
        probe_m0(&mut b);
        assert_eq!(time_until_suspected(&mut b), expected, "{delay:?}");
    }
}

#[test]
fn ack_for_the_ping_after_a_refutation_ends_a_patient_probe_from_before() {
    let mut b = TestMember::with_many(1);
    REFUTE(&mut b);
    probe_m0(&mut b);
    b.run(S(2));
    b.alive("m0", 3);
    let seq_no = recheck(&mut b);
    b.ack("m0", seq_no);
    let acked_at = b.now;
    probe_m0(&mut b);
    assert_eq!(b.now, acked_at);
}

#[test]
fn refused_connection_cuts_a_patient_probe_short() {
    let mut b = TestMember::with_many(1);
    REFUTE(&mut b);
    let seq_no = probe_m0(&mut b);
    b.finish_tcp_ping(seq_no, TcpPingResult::Refused);
    assert_eq!((time_until_suspected(&mut b), b.suspicion_time("m0")), (S(1), S(1)));
}

#[test]
fn patience_stays_within_the_maximum_timeout_and_never_shortens_a_timeout() {
    for (crash_patience, expected) in [(S(5), S(15)), (S(10), S(24)), (S(60), S(60))] {
        let mut b = TestMember::configured(Config { crash_patience, ..Config::for_profile(Profile::Lan) });
        b.alive("m0", 1);
        REFUTE(&mut b);
        b.suspect("m0", 2, "me");
        assert_eq!(b.suspicion_time("m0"), expected);
    }
}
