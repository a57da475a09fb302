//! Tests of network coordinates in acks.

use super::*;
use crate::model::Coordinate;
use crate::telemetry::counters;
use crate::wire::message::{Ack, Ping, Source};
use crate::wire::{Dialect, coordinate, encode};

fn at(first: f64) -> Coordinate {
    Coordinate::new([first, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0], 0.5, 0.0, 0.001).unwrap()
}

fn saying(seq_no: u32, payload: Vec<u8>) -> Message {
    Message::from(Ack { seq_no, digest: None, payload })
}

impl TestMember {
    /// Runs one probe that is acked with this payload after the time `after`. Returns the probed member.
    fn run_acked_probe(&mut self, after: Duration, payload: Vec<u8>) -> String {
        let (who, seq_no) = self.next_round();
        self.advance_table(after);
        self.receive(&who, vec![saying(seq_no, payload)]);
        who
    }

    fn own(&self) -> Coordinate {
        *self.members.coordinate("me").unwrap()
    }

    fn without_coordinates() -> TestMember {
        TestMember::configured(Config { coordinates: false, ..Config::for_profile(Profile::Lan) })
    }

    /// Returns the payload of the ack to a ping with this source.
    fn payload_for(&mut self, source: Source) -> Vec<u8> {
        self.clear_effects();
        let ping = Message::from(Ping { seq_no: 9, node: name("me"), source });
        self.receive_from(addr("origin"), vec![ping]);
        match self.effects.transmits.iter().flat_map(|t| &t.messages).next() {
            Some(Message::Probe(ProbeMessage::Ack(ack))) => ack.payload.clone(),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn acks_contain_the_coordinate_only_for_known_members() {
    let mut b = TestMember::with(&["a"]);
    b.run_acked_probe(MS(20), coordinate::encode(&at(0.1)));
    let member = Source { node: name("a"), addr: addr("a") };
    let payload = b.payload_for(member.clone());
    assert_eq!(coordinate::decode(&payload), Ok(Some(b.own())));
    let longest = saying(u32::MAX, payload);
    assert!(encode(Dialect::Native, &longest).len() <= 160);
    for (node, at) in [("a", "victim"), ("unknown", "unknown")] {
        assert_eq!(b.payload_for(Source { node: name(node), addr: addr(at) }), [0; 0]);
    }
    let mut without_coordinates = TestMember::without_coordinates();
    without_coordinates.alive("a", 1);
    assert_eq!(without_coordinates.payload_for(member), [0; 0]);
}

#[test]
fn direct_ack_updates_both_coordinates() {
    let mut b = TestMember::with(&["a"]);
    assert_eq!((b.own(), b.members.coordinate("a")), (Coordinate::origin(), None));
    b.run_acked_probe(MS(20), coordinate::encode(&at(0.1)));
    assert_eq!(b.members.coordinate("a"), Some(&at(0.1)));
    assert_ne!(b.own(), Coordinate::origin());
    let first = b.own().distance_to(&at(0.1));
    for _ in 0..50 {
        b.run_acked_probe(MS(20), coordinate::encode(&at(0.1)));
    }
    let last = b.own().distance_to(&at(0.1));
    assert!(first > MS(50) && last.abs_diff(MS(20)) < MS(5), "{first:?} {last:?}");
    assert_eq!((b.members.coordinate("nobody"), b.members.coordinate_resets()), (None, Some(0)));
}

#[test]
fn invalid_coordinates_are_counted_and_ignored() {
    let mut b = TestMember::with(&["a"]);
    b.run_acked_probe(MS(20), coordinate::encode(&at(0.1)));
    let own = b.own();
    let good = coordinate::encode(&at(0.2));
    let infinite = {
        let mut bytes = good.clone();
        let last = bytes.len() - 8;
        bytes[last..].copy_from_slice(&f64::INFINITY.to_be_bytes());
        bytes
    };
    let before = counters::REFUSED_COORDINATE.value();
    let bad = [good[..100].to_vec(), vec![7], vec![0xff; 1000], infinite];
    for payload in bad.clone() {
        b.run_acked_probe(MS(20), payload);
        assert_eq!((b.own(), b.members.coordinate("a")), (own, Some(&at(0.1))));
    }
    assert!(counters::REFUSED_COORDINATE.value() >= before + bad.len() as u64);
    // An empty payload is valid.
    b.run_acked_probe(MS(20), vec![]);
    assert_eq!(b.own(), own);
    b.run_acked_probe(MS(20), good);
    assert_ne!(b.own(), own);
    assert_eq!(b.members.coordinate("a"), Some(&at(0.2)));
}

#[test]
fn late_and_indirect_acks_do_not_update_coordinates() {
    let mut b = TestMember::with(&["a", "b"]);
    // The ack is read after the probe timeout, but before indirect pings were requested.
    b.run_acked_probe(MS(500), coordinate::encode(&at(0.1)));
    assert_eq!(b.own(), Coordinate::origin());
    let (who, seq_no) = b.next_round();
    b.run(MS(600));
    b.receive(&who, vec![saying(seq_no, coordinate::encode(&at(0.1)))]);
    assert_eq!((b.own(), b.members.coordinate(&who)), (Coordinate::origin(), None));
    // The ack arrives just before the probe timeout.
    b.run_acked_probe(MS(499), coordinate::encode(&at(0.1)));
    assert_ne!(b.own(), Coordinate::origin());
}

#[test]
fn coordinate_is_removed_with_its_member() {
    let mut b = TestMember::with(&["a"]);
    b.run_acked_probe(MS(20), coordinate::encode(&at(0.1)));
    b.dead("a", 1, "x");
    assert_eq!(b.members.coordinate("a"), Some(&at(0.1)), "as in Serf");
    let TestMember { members, now, effects, .. } = &mut b;
    members.force_leave(&name("a"), true, *now + S(6), effects);
    assert!(b.members.row("a").is_none());
    assert_eq!(b.members.coordinate("a"), None);
}

#[test]
fn disabled_coordinates_are_not_updated() {
    let mut b = TestMember::without_coordinates();
    b.alive("a", 1);
    b.run_acked_probe(MS(20), coordinate::encode(&at(0.1)));
    assert_eq!((b.members.coordinate("a"), b.members.coordinate("me")), (None, None));
    assert!(b.members.row("a").unwrap().coordinate.is_none());
    assert_eq!(b.members.coordinate_resets(), None);
}
