//! Tests of one host of a pair. The other host is called `z`, and neither host can send ARP requests.

use super::*;
use crate::election::exchange::Holder;

fn host_of_pair() -> Candidate {
    let mut me = Candidate::with(None, &[("z", "standby")]);
    me.candidacy.rules.voters = Voters::Pair;
    me.candidacy.arp_evidence.holder = Holder::Untestable;
    me
}

#[test]
fn host_does_not_lead_alone_while_requests_of_the_other_one_arrive() {
    let mut me = host_of_pair();
    me.connected.clear();
    for _ in 0..20 {
        me.run(MS(900));
        assert_eq!(me.request(0, "z", 1, 3000), Some(false), "this host has voted for itself first");
        assert!(!me.leads());
    }
    me.run(S(3));
    assert!(me.leads());
}

/// A host that is listed as failed may be a second leader, and can respond long before the membership table lists it as
/// alive again.
#[test]
fn host_that_is_listed_as_failed_from_the_start_is_asked_for_its_vote() {
    let mut me = host_of_pair();
    me.member.dead("z", me.incarnation, "x");
    me.run(S(5));
    assert_eq!(me.description(), "active: 2 of 2 voters respond");
}

#[test]
fn missing_host_is_searched_for_once_per_second() {
    let mut me = host_of_pair();
    me.run(S(5));
    assert_eq!(me.searches, 0);
    me.connected.clear();
    me.member.dead("z", me.incarnation, "x");
    me.run(S(10));
    assert_eq!(me.searches, 10);
}

#[test]
fn second_leader_counts_once_when_it_has_given_way() {
    let former_rivals = |me: &Candidate| me.elections.election_results()[0].former_rivals;
    let mut me = host_of_pair();
    me.run(S(5));
    me.connected.clear();
    me.run(S(5));
    me.connected.push("z");
    me.run(S(5));
    assert_eq!(former_rivals(&me), 0, "the other host has only returned");
    me.follow("z", 1);
    assert_eq!(former_rivals(&me), 0, "the other host still leads");
    for _ in 0..3 {
        me.receive("z", 1, BallotKind::Release(Precedence::First));
        me.run(S(1));
    }
    assert_eq!(former_rivals(&me), 1);
    assert_eq!(me.story(), ["me took over from z: it gave way when two leaders met"]);
}
