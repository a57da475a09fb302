//! Tests of the responses to pings and indirect pings, and of the digests in acks.

use super::probing::ack;
use super::*;
use crate::wire::message::{IndirectPing, Ping, Source};

fn source(of: &str) -> Source {
    Source { node: name(of), addr: addr(of) }
}

fn indirect_ping(node: &str, at: SocketAddr, source: Source) -> Message {
    Message::from(IndirectPing { seq_no: 5, target: at, node: name(node), nack: true, source })
}

impl TestMember {
    /// Returns the sequence number of the last ping that this member has sent.
    pub(crate) fn last_ping(&self) -> u32 {
        let pings = self.effects.transmits.iter().flat_map(|t| &t.messages);
        let mut numbers = pings.filter_map(|m| {
            if let Message::Probe(ProbeMessage::Ping(p)) = m { Some(p.seq_no) } else { None }
        });
        numbers.next_back().expect("no ping was sent")
    }

    /// Returns how many acks or nacks for the sequence number 5 were sent to a member since the last call.
    fn sent_to(&mut self, to: &str, what: &str) -> usize {
        let wanted = (addr(to), format!("{what} 5"));
        self.take_datagrams().into_iter().filter(|sent| *sent == wanted).count()
    }
}

#[test]
fn acks_go_to_known_members_or_to_the_source_of_the_ping() {
    let mut b = TestMember::with(&["a"]);
    let ping = |node: &str, source| Message::from(Ping { seq_no: 9, node: name(node), source });
    let victim = addr("victim");
    let origin = addr("origin");
    b.receive_from(origin, vec![ping("me", source("a"))]);
    b.receive_from(origin, vec![ping("me", Source { node: name("a"), addr: victim })]);
    b.receive_from(origin, vec![ping("me", Source { node: name("unknown"), addr: victim })]);
    b.receive_from(origin, vec![ping("other", source("a"))]);
    let to: Vec<_> = b.take_datagrams().into_iter().collect();
    assert_eq!(to, [addr("a"), origin, origin].map(|to| (to, "ack 9".to_string())));
}

/// If the process stopped sending acks after its leave, a member that missed the leave would report it as failed, or as
/// reachable only over TCP.
#[test]
fn member_that_has_left_responds_to_pings_until_its_process_ends() {
    let mut b = TestMember::with(&["a"]);
    b.apply_rule(|members, now, effects| members.finish_leave(now, effects));
    b.clear_effects();
    b.receive("a", vec![Message::from(Ping { seq_no: 9, node: name("me"), source: source("a") })]);
    assert_eq!(b.take_datagrams(), [(addr("a"), "ack 9".to_string())]);
}

#[test]
fn ack_for_an_indirect_ping_is_forwarded() {
    let mut b = TestMember::with(&["a", "t"]);
    b.receive("a", vec![indirect_ping("t", addr("t"), source("a"))]);
    let seq = b.last_ping();
    assert_eq!(b.take_datagrams(), [(addr("t"), "ping t".into())]);
    b.receive("t", vec![ack(seq, None)]);
    assert_eq!(b.take_datagrams(), [(addr("a"), "ack 5".into())]);
    b.receive("t", vec![ack(seq, None)]);
    b.assert_no_effects();
}

#[test]
fn nack_is_sent_in_time_and_a_late_ack_is_still_forwarded() {
    for profile in [Profile::Lan, Profile::Wan, Profile::Local] {
        let config = Config::for_profile(profile);
        let in_time = config.probe_timeout.min(config.probe_interval - config.probe_timeout);
        let mut b = TestMember::configured(config);
        b.alive("a", 1);
        b.alive("t", 1);
        b.clear_effects();
        b.receive("a", vec![indirect_ping("t", addr("t"), source("a"))]);
        let seq = b.last_ping();
        b.clear_effects();
        b.run(in_time - MS(1));
        assert_eq!(b.sent_to("a", "nack"), 1, "{profile:?}");
        b.receive("t", vec![ack(seq, None)]);
        assert_eq!(b.sent_to("a", "ack"), 1, "{profile:?}");
    }
}

#[test]
fn indirect_ping_without_ack_expires_after_one_nack() {
    let mut b = TestMember::with(&["a", "t"]);
    b.receive("a", vec![indirect_ping("t", addr("t"), source("a"))]);
    let seq = b.last_ping();
    b.run(S(1));
    assert_eq!(b.sent_to("a", "nack"), 1);
    b.receive("t", vec![ack(seq, None)]);
    assert_eq!(b.sent_to("a", "ack"), 0);
}

#[test]
fn indirect_pings_require_known_addresses() {
    let mut b = TestMember::with(&["a", "t"]);
    let victim = addr("victim");
    b.receive("a", vec![indirect_ping("t", victim, source("a"))]);
    b.receive("a", vec![indirect_ping("unknown", victim, source("a"))]);
    // The nack shows the sender that its request has arrived.
    let responses = b.take_datagrams();
    assert!(
        responses.len() == 2 && responses.iter().all(|(to, what)| *to == addr("a") && what.contains("nack"))
    );
    b.receive("a", vec![indirect_ping("t", addr("t"), Source { node: name("a"), addr: victim })]);
    b.receive("a", vec![indirect_ping("t", addr("t"), source("unknown"))]);
    b.assert_no_effects();
}

#[test]
fn number_of_indirect_pings_is_limited() {
    let mut b = TestMember::with(&["a", "t"]);
    for _ in 0..MAX_INDIRECT_PINGS + 10 {
        b.receive("a", vec![indirect_ping("t", addr("t"), source("a"))]);
    }
    assert_eq!(b.take_datagrams().len(), MAX_INDIRECT_PINGS);
}

// ---- digests ---------------------------------------------------------------------------

impl TestMember {
    /// Runs one probe and acks it with this digest.
    fn round_with_digest(&mut self, digest: impl FnOnce(u64) -> u64) {
        let (who, seq) = self.next_round();
        let digest = digest(self.members.digest());
        self.receive(&who, vec![ack(seq, Some(digest))]);
    }
}

#[test]
fn only_a_lasting_digest_difference_causes_a_sync() {
    let mut b = TestMember::with(&["a"]);
    b.round_with_digest(|same| same);
    b.round_with_digest(|mine| !mine);
    assert_eq!(b.take_stream_requests(), Vec::<String>::new());
    b.round_with_digest(|same| same);
    b.round_with_digest(|mine| !mine);
    assert_eq!(b.take_stream_requests(), Vec::<String>::new(), "the digests were equal in between");
    b.round_with_digest(|mine| !mine);
    assert_eq!(b.take_stream_requests(), ["push/pull with a"]);
}

#[test]
fn digest_difference_during_changes_does_not_cause_a_sync() {
    let mut b = TestMember::with(&["a"]);
    for incarnation in 2..20 {
        b.round_with_digest(|mine| !mine);
        b.alive("a", incarnation);
    }
    assert_eq!(b.take_stream_requests(), Vec::<String>::new());
}

#[test]
fn acks_without_a_digest_cause_a_limited_number_of_syncs() {
    let mut b = TestMember::with(&["a"]);
    for _ in 0..10 {
        let (_, seq) = b.next_round();
        b.ack("a", seq);
    }
    assert_eq!(b.take_stream_requests(), ["push/pull with a"; 2]);
}

#[test]
fn permanent_digest_difference_causes_syncs_at_increasing_intervals() {
    let mut b = TestMember::with(&["a"]);
    let start = b.now;
    while b.now.since(start) < S(600) {
        b.round_with_digest(|mine| !mine);
    }
    let syncs = b.take_stream_requests().len();
    assert!((15..30).contains(&syncs), "{syncs} in ten minutes");
    b.round_with_digest(|same| same);
    for _ in 0..3 {
        b.round_with_digest(|mine| !mine);
    }
    assert_eq!(b.take_stream_requests().len(), 1, "after equal digests, the delay starts again");
}

#[test]
fn digest_covers_only_active_members_and_their_leaving_flags() {
    let mut b = TestMember::with(&["a", "b"]);
    let mut c = TestMember::with(&["b", "a", "c"]);
    assert_ne!(b.members.digest(), c.members.digest());
    c.suspect("c", 1, "a");
    c.dead("c", 1, "a");
    c.suspect("a", 1, "b");
    assert_eq!(b.members.digest(), c.members.digest(), "suspicions and failed members are not covered");
    b.leave("a", 5);
    assert_ne!(b.members.digest(), c.members.digest());
    c.leave("a", 9);
    assert_eq!(b.members.digest(), c.members.digest());
    b.alive("b", 2);
    assert_ne!(b.members.digest(), c.members.digest());
}
