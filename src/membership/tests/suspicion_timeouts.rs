//! Tests of the suspicion timeout after nacks and refused connections.

use super::*;
use crate::wire::message::Nack;

impl TestMember {
    /// Runs the next probe so that it fails. The TCP ping ends with `tcp`, and `nacks` nacks arrive. Returns the probed
    /// member.
    fn next_dies(&mut self, tcp: TcpPingResult, nacks: usize) -> String {
        let (who, seq_no) = self.next_round();
        self.run(MS(100));
        self.clear_effects();
        self.finish_tcp_ping(seq_no, tcp);
        self.run(MS(401));
        let asked = self.take_datagrams().into_iter().filter(|(_, what)| what.starts_with("indirect ping"));
        let helpers: Vec<SocketAddr> = asked.map(|(to, _)| to).collect();
        assert_eq!(helpers.len(), 3);
        for helper in &helpers[..nacks] {
            // A duplicate nack has no effect.
            for _ in 0..2 {
                self.receive_from(*helper, vec![Nack { seq_no }.into()]);
            }
        }
        self.receive("x", vec![Nack { seq_no }.into()]);
        self.run(MS(499));
        assert!(self.is_suspect(&who), "the member is a suspect after one interval");
        who
    }
}

#[test]
fn two_nacks_reduce_the_suspicion_timeout_to_its_minimum() {
    for members in [20, 200] {
        for (nacks, left) in [(0, 20_000..150_000), (1, 8_000..60_000), (2, 2_499..2_501), (3, 2_499..2_501)]
        {
            let mut b = TestMember::with_many(members);
            let who = b.next_dies(TcpPingResult::Failed, nacks);
            let time = b.suspicion_time(&who).as_millis();
            assert!(left.contains(&time), "{members} members, {nacks} nacks: {time} ms");
        }
    }
}

#[test]
fn refused_connection_and_two_nacks_shorten_the_timeout_to_crash_patience() {
    let mut b = TestMember::with_many(20);
    let who = b.next_dies(TcpPingResult::Refused, 2);
    assert_eq!(b.suspicion_time(&who), S(1));
    b.clear_effects();
    b.run(S(1));
    assert_eq!(b.take_events(), [format!("member-failed {who} failed")]);
    let mut b = TestMember::with_many(20);
    let who = b.next_dies(TcpPingResult::Refused, 1);
    assert!(b.suspicion_time(&who) > S(5), "too few members confirm the failure");
}

/// If an agent has health problems, its probes take several intervals. A member that has restarted in the meantime
/// needs a chance to refute.
#[test]
fn old_refused_connection_does_not_end_the_suspicion_at_once() {
    let mut b = TestMember::with_many(20);
    b.members.awareness.apply_delta(3);
    let (who, seq_no) = b.next_round();
    b.run(MS(500));
    b.finish_tcp_ping(seq_no, TcpPingResult::Refused);
    for (helper, what) in b.take_datagrams() {
        if what.starts_with("indirect ping") {
            b.receive_from(helper, vec![Nack { seq_no }.into()]);
        }
    }
    b.run(MS(3500));
    assert!(b.is_suspect(&who), "the member is still a suspect after four intervals");
    assert_eq!(b.suspicion_time(&who), S(2));
}

/// `crash_patience` is the minimum even if the TCP ping times out instead of being refused.
#[test]
fn suspicion_timeout_is_never_below_crash_patience() {
    for (tcp, time) in [(TcpPingResult::Refused, S(5)), (TcpPingResult::Failed, S(6))] {
        let mut b =
            TestMember::configured(Config { crash_patience: S(6), ..Config::for_profile(Profile::Lan) });
        (0..20).for_each(|member| b.alive(&format!("m{member}"), 1));
        let who = b.next_dies(tcp, 2);
        assert_eq!(b.suspicion_time(&who), time, "{tcp:?}");
    }
}

/// HashiCorp agents do not count nacks, and need more time for gossip.
#[test]
fn nacks_count_only_for_refused_connections_in_mixed_clusters() {
    for (tcp, time) in [(TcpPingResult::Refused, S(1)), (TcpPingResult::Failed, MS(24_993))] {
        let mut b = TestMember::with_many(9);
        b.receive_message(Message::from(Alive {
            versions: Versions::WITHOUT_NATIVE_DIALECT,
            ..alive("h", 1)
        }));
        let who = b.next_dies(tcp, 2);
        assert_eq!(b.suspicion_time(&who), time, "{tcp:?}");
    }
}

/// An agent that stops without leaving announces the versions of a HashiCorp agent in its last message.
#[test]
fn crash_patience_also_applies_while_an_agent_restarts() {
    let mut b = TestMember::configured(Config { crash_patience: S(15), ..Config::for_profile(Profile::Lan) });
    (0..9).for_each(|member| b.alive(&format!("m{member}"), 1));
    b.receive_message(Message::from(Alive { versions: Versions::WITHOUT_NATIVE_DIALECT, ..alive("m0", 2) }));
    let who = b.next_dies(TcpPingResult::Refused, 2);
    assert_eq!(b.suspicion_time(&who), S(14));
    assert!(b.members.conflict_grace_period() > S(15), "the agent may return at another address");
}

#[test]
fn refused_connection_is_ignored_if_tcp_is_blocked_or_crash_patience_is_zero() {
    let [mut blocked, mut crashed] = [(); 2].map(|()| TestMember::with_many(20));
    for member in 0..20 {
        blocked.members.record_sync_result(&name(format!("m{member}")), false);
        crashed.members.record_sync_result(&name(format!("m{member}")), false);
    }
    // A failed sync alone does not show that TCP is blocked, because the process may have been down. That takes a UDP
    // ack after the failed sync, which only `blocked` receives.
    let who = crashed.next_dies(TcpPingResult::Refused, 2);
    assert_eq!(crashed.suspicion_time(&who), S(1));
    for _ in 0..100 {
        let (who, seq_no) = blocked.next_round();
        blocked.ack(&who, seq_no);
    }
    let mut off =
        TestMember::configured(Config { crash_patience: S(0), ..Config::for_profile(Profile::Lan) });
    (0..20).for_each(|member| off.alive(&format!("m{member}"), 1));
    for mut b in [blocked, off] {
        let who = b.next_dies(TcpPingResult::Refused, 2);
        assert_eq!(b.suspicion_time(&who), MS(2500));
    }
}

#[test]
fn every_other_probe_goes_to_the_neighbour_on_the_repair_ring() {
    for all_take_part in [true, false] {
        let mut b = TestMember::with_many(20);
        if !all_take_part {
            b.receive_message(Message::from(Alive {
                versions: Versions::WITHOUT_NATIVE_DIALECT,
                ..alive("h", 1)
            }));
        }
        let mut probed: Vec<String> = Vec::new();
        for _ in 0..12 {
            let (who, seq_no) = b.next_round();
            b.ack(&who, seq_no);
            probed.push(who);
        }
        let neighbour =
            b.members.ring_successors().next().expect("the cluster has other members").name.to_string();
        let turns = probed.iter().filter(|who| **who == neighbour).count();
        assert_eq!(turns >= 6, all_take_part, "{probed:?}");
    }
}

/// While the cluster has a HashiCorp agent or another member without a detection time, the default timings apply. When
/// that member is gone, the configured detection time applies again.
#[test]
fn members_without_detection_time_restore_the_default_timings() {
    let default = Config::for_profile(Profile::Lan);
    let config = default.clone().with_detection_time(S(1));
    let fast = Versions::OURS.with_detection_time(S(1));
    for (versions, min) in [(Versions::WITHOUT_NATIVE_DIALECT, S(4)), (Versions::OURS, MS(2500))] {
        let mut b = TestMember::configured(config.clone());
        for member in ["a", "b", "c"] {
            b.receive_message(Message::from(Alive { versions: fast, ..alive(member, 1) }));
        }
        b.run(S(1));
        assert_eq!((b.members.config(), b.members.suspicion_timeouts().0), (&config, MS(500)));
        b.receive_message(Message::from(Alive { versions, ..alive("h", 1) }));
        b.run(S(1));
        assert_eq!((b.members.config(), b.members.suspicion_timeouts().0), (&default, min));
        b.receive_message(Message::from(dead("h", 1, "h")));
        b.run(S(2));
        assert_eq!(b.members.config(), &config);
    }
}
