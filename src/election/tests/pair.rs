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

/// The other host may be a second leader, and answers long before the table lists it as alive.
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
