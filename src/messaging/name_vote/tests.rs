//! Tests of the vote on a name: its schedule, the voters, and the result for various responses.

use super::*;
use crate::membership::tests::{S, TestMember, addr, name};
use crate::membership::{Config, MAX_TOMBSTONES, Profile};
use crate::messaging::internal_queries::conflict_response;
use crate::model::{LamportTime, Member};
use crate::wire::payload::write_conflict_response;

/// Returns the key of the query to a voter.
fn key(of: &str) -> QueryKey {
    QueryKey { ltime: LamportTime(3), id: u32::from(of.as_bytes()[0]) }
}

/// Creates a cluster whose members have responded to a probe.
fn probed_members(names: &[&str]) -> TestMember {
    let mut bench = TestMember::with(names);
    for of in names {
        bench.members.update_probe_record(&name(of), |probes| probes.udp_ok = 1);
    }
    bench
}

/// Starts the vote if it is due. Returns the names of the members that are asked.
fn start_vote(vote: &mut NameVote, bench: &mut TestMember, at: Moment) -> Option<Vec<String>> {
    let (voters, params) = vote.tick(&bench.members, at)?;
    assert_eq!((&*params.name.to_lossy(), params.payload.as_slice()), ("_serf_conflict", &b"me"[..]));
    assert!(!params.request_ack && params.relay_factor == 0 && params.timeout.is_none());
    vote.record_queries(
        voters.iter().map(|voter| (key(&voter.to_string()), voter.clone())).collect(),
        &bench.members,
        bench.now,
    );
    let mut voters: Vec<String> = voters.iter().map(NodeName::to_string).collect();
    voters.sort();
    Some(voters)
}

fn claimant() -> SocketAddr {
    addr("claimant")
}

const VOTERS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Creates a cluster with `count` voters besides `me`, and starts a vote.
fn start_with_voters(count: usize) -> (TestMember, NameVote) {
    let mut bench = probed_members(&VOTERS[..count]);
    let mut vote = NameVote::new(true);
    vote.handle_conflict(claimant(), &bench.members, bench.now);
    let at = vote.next_deadline();
    assert_eq!(start_vote(&mut vote, &mut bench, at).expect("the vote is due"), VOTERS[..count]);
    (bench, vote)
}

fn end_queries(vote: &mut NameVote, bench: &TestMember) {
    for of in ["a", "b"] {
        assert_eq!(vote.handle_query_end(key(of), &bench.members, bench.now), None);
    }
}

fn names(at: SocketAddr, status: Status) -> Vec<u8> {
    let bench = TestMember::with(&[]);
    let member = Member { addr: at, status, ..bench.members.local_row().to_member() };
    write_conflict_response(Some(&member))
}

fn ours() -> Vec<u8> {
    names(addr("me"), Status::Alive)
}

fn theirs() -> Vec<u8> {
    names(claimant(), Status::Alive)
}

/// Returns the result of a vote with these responses from `a`, `b` and so on.
fn outcome(responses: &[Vec<u8>]) -> Option<NameLost> {
    outcome_among(responses.len().max(1), responses)
}

/// Returns the result of a vote with `count` voters, of which some may not respond.
fn outcome_among(count: usize, responses: &[Vec<u8>]) -> Option<NameLost> {
    let (bench, mut vote) = start_with_voters(count);
    for (from, payload) in VOTERS.iter().zip(responses) {
        vote.handle_response(key(from), &name(from), payload);
    }
    let lost = decide(&mut vote, &bench, count);
    assert!(!matches!(vote.stage, VoteStage::Collecting { .. }), "the vote has not ended");
    lost
}

/// Ends all queries and returns the result.
fn decide(vote: &mut NameVote, bench: &TestMember, count: usize) -> Option<NameLost> {
    let decided: Vec<_> =
        VOTERS[..count].iter().map(|of| vote.handle_query_end(key(of), &bench.members, bench.now)).collect();
    let (last, others) = decided.split_last().unwrap();
    assert!(others.iter().all(Option::is_none), "the vote was decided before the last query ended");
    last.clone()
}

#[test]
fn majority_decides() {
    for (responses, stays) in [
        (vec![ours()], true),
        (vec![theirs()], false),
        (vec![ours(), theirs(), ours()], true),
        (vec![theirs(), theirs(), ours()], false),
        (vec![ours(), names(addr("third"), Status::Alive), theirs()], false),
        (vec![ours(), ours(), ours(), theirs(), theirs()], true),
    ] {
        let lost = outcome(&responses);
        assert_eq!(lost.is_none(), stays, "{responses:?}: {lost:?}");
    }
}

#[test]
fn agent_continues_if_no_response_is_a_vote() {
    let unknown_name = || write_conflict_response(None);
    for responses in [
        vec![],
        vec![unknown_name(), unknown_name()],
        vec![b"".to_vec(), b"\x07".to_vec(), b"\x06\x81".to_vec()],
        // The voters list an earlier process of this agent, which has failed or left.
        vec![names(claimant(), Status::Failed), names(claimant(), Status::Left)],
    ] {
        assert_eq!(outcome(&responses), None, "{responses:?}");
    }
}

/// While `me` is unreachable for a moment, another process claims its name at an address where nothing responds.
#[test]
fn claimant_that_has_never_responded_to_a_ping_gets_no_votes() {
    let mut voter = TestMember::named("voter", Config::for_profile(Profile::Lan));
    voter.alive("me", 1);
    voter
        .members
        .update_probe_record(&name("me"), |probes| (probes.udp_ok, probes.last_ping_acked) = (1, true));
    voter.dead("me", 1, "me");
    voter.alive_at("me", 2, claimant());
    voter.run(S(3));
    assert_eq!((voter.members.row("me").unwrap().addr, voter.status("me")), (claimant(), "alive"));

    assert_eq!(outcome(&[vote(&voter), vote(&voter)]), None);
    voter
        .members
        .update_probe_record(&name("me"), |probes| (probes.udp_ok, probes.last_ping_acked) = (1, true));
    assert!(outcome(&[vote(&voter), vote(&voter)]).is_some(), "the other process holds the name");
}

fn vote(voter: &TestMember) -> Vec<u8> {
    conflict_response(&"me".into(), &voter.members).expect("the voter knows the name")
}

/// An attacker reports `me` and thousands of invented members as failed, so that `me` is evicted from the table. Then
/// it claims the name at an address that responds to pings.
#[test]
fn claimant_that_was_added_after_evictions_gets_no_votes() {
    for (later, ends) in [(S(1), false), (S(61), true)] {
        let mut voter = TestMember::named("voter", Config::for_profile(Profile::Lan));
        voter.alive("me", 1);
        voter.dead("me", 1, "liar");
        voter.now += S(1);
        voter.add_and_remove(MAX_TOMBSTONES, |_| false);
        assert_eq!(voter.status("me"), "none");
        voter.now += later;
        voter.alive_at("me", 2, claimant());
        voter
            .members
            .update_probe_record(&name("me"), |probes| (probes.udp_ok, probes.last_ping_acked) = (1, true));
        assert_eq!(outcome(&[vote(&voter), vote(&voter)]).is_some(), ends, "after {later:?}");
    }
}

/// An attacker reports the holder of the name as failed, which makes the other voters undecided. The attacker then
/// votes against the holder.
#[test]
fn single_vote_among_undecided_voters_does_not_decide() {
    let unknown_name = || write_conflict_response(None);
    assert_eq!(outcome(&[theirs(), unknown_name()]), None);
    assert_eq!(outcome(&[theirs(), theirs(), ours(), unknown_name()]), None);
    assert!(outcome(&[theirs(), theirs(), theirs(), unknown_name(), unknown_name()]).is_some());
}

/// An attacker reports all other voters as failed, so that only its own response is expected.
#[test]
fn single_response_of_many_voters_does_not_decide() {
    assert_eq!(outcome_among(2, &[theirs()]), None);
    assert_eq!(outcome_among(5, &[theirs(), theirs()]), None);
    assert!(outcome_among(5, &[theirs(), theirs(), theirs()]).is_some());
    let mut bench = probed_members(&VOTERS);
    for of in &VOTERS[1..] {
        bench.dead(of, 1, of);
    }
    assert_eq!(
        select_voters(&bench.members, bench.now).0.len(),
        5,
        "voters that have just left are not asked"
    );
}

#[test]
fn lower_address_wins_a_tie() {
    let lower = addr("me").min(claimant()) == addr("me");
    assert_eq!(outcome(&[ours(), theirs(), theirs(), ours()]).is_none(), lower);
    assert_eq!(outcome(&[ours(), theirs()]), None, "a tie of one vote each has a result");
    // Of the two agents in a tie, exactly one loses.
    let tally = VoteTally { votes: [(addr("me"), 2), (claimant(), 2)].into(), voters: 4 };
    assert_ne!(tally.is_lost_by(addr("me")), tally.is_lost_by(claimant()), "both agents stay or both exit");
}

#[test]
fn only_the_receiver_of_a_query_can_respond_to_it() {
    let (bench, mut vote) = start_with_voters(5);
    for from in ["me", "unknown", "b", "c", "d", "e"] {
        vote.handle_response(key("a"), &name(from), &theirs());
    }
    let unknown = QueryKey { id: 7, ..key("a") };
    vote.handle_response(unknown, &name("a"), &theirs());
    assert_eq!(decide(&mut vote, &bench, 5), None);
}

#[test]
fn voters_are_the_oldest_members_that_have_responded_to_a_probe_one_per_host() {
    let mut bench = probed_members(&["a", "b", "c"]);
    bench.now += S(600);
    for number in 0..40 {
        let of = format!("x{number}");
        bench.alive_at(&of, 1, SocketAddr::from(([10, 9, 9, 9], 1000 + number)));
        bench.members.update_probe_record(&name(&of), |probes| probes.udp_ok = 1);
    }
    let count = |bench: &TestMember| select_voters(&bench.members, bench.now).1;
    for number in 0..20 {
        assert_eq!(count(&bench), 16.min(4 + number), "four hosts have responded, {number} have not");
        bench.alive(&format!("silent{number}"), 1);
    }
    let asked: Vec<String> =
        select_voters(&bench.members, bench.now).0.iter().map(NodeName::to_string).collect();
    assert_eq!(asked.len(), 4, "{asked:?}");
    assert!(["a", "b", "c"].iter().all(|of| asked.contains(&of.to_string())), "{asked:?}");
}

#[test]
fn error_contains_both_addresses_and_the_votes() {
    let text = outcome(&[theirs(), theirs(), ours()]).unwrap().to_string();
    for part in ["'me'", &addr("me").to_string(), &claimant().to_string(), "[1 / 3]"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn vote_starts_after_failure_detection_and_only_one_at_a_time() {
    let mut bench = probed_members(&["a", "b"]);
    let mut vote = NameVote::new(true);
    let start = bench.now;
    assert_eq!(start_vote(&mut vote, &mut bench, start), None);
    vote.handle_conflict(claimant(), &bench.members, bench.now);
    let at = vote.next_deadline();
    assert_eq!(at.since(bench.now).as_secs(), 12, "three times the minimum suspicion timeout");
    vote.handle_conflict(claimant(), &bench.members, bench.now);
    assert_eq!((vote.next_deadline(), start_vote(&mut vote, &mut bench, start)), (at, None));

    assert!(start_vote(&mut vote, &mut bench, at).is_some());
    vote.handle_conflict(claimant(), &bench.members, at);
    assert_eq!((vote.next_deadline(), start_vote(&mut vote, &mut bench, at)), (Moment::NEVER, None));
    assert_eq!(
        vote.handle_query_end(QueryKey { id: 5, ..key("a") }, &bench.members, bench.now),
        None,
        "the end of another query has an effect"
    );
    end_queries(&mut vote, &bench);
    assert_eq!(vote.next_deadline().since(bench.now).as_secs(), 4, "a vote without responses is repeated");
}

#[test]
fn no_vote_starts_if_disabled_or_while_leaving() {
    let mut bench = TestMember::with(&["a"]);
    let mut disabled = NameVote::new(false);
    disabled.handle_conflict(claimant(), &bench.members, bench.now);
    assert_eq!(disabled.next_deadline(), Moment::NEVER);

    let mut vote = NameVote::new(true);
    vote.handle_conflict(claimant(), &bench.members, bench.now);
    bench.apply_rule(|members, _, effects| members.begin_leave(effects));
    let at = vote.next_deadline();
    assert_eq!((start_vote(&mut vote, &mut bench, at), vote.next_deadline()), (None, Moment::NEVER));
}

/// An attacker tries to become the only voter, either by waiting until all other members are down, or by joining an
/// agent that has started alone.
#[test]
fn single_voter_does_not_decide_if_there_were_others_or_it_joined_later() {
    let asked = |bench: &TestMember| select_voters(&bench.members, bench.now);
    for (known_for, voters) in [(S(61), 2), (S(5), 1)] {
        let mut bench = probed_members(&["a", "b"]);
        bench.now += known_for;
        bench.dead("b", 1, "a");
        assert_eq!(asked(&bench).1, 2, "a member that has just failed is an undecided voter");
        bench.now += S(3600);
        assert_eq!(asked(&bench), (vec![name("a")], voters), "b was known for {known_for:?}");
    }
    assert_eq!(
        asked(&probed_members(&["a"])),
        (vec![name("a")], 1),
        "a single voter decides if it was there before this agent"
    );
    let mut first = TestMember::alone();
    first.now += S(61);
    first.alive("a", 1);
    first.members.update_probe_record(&name("a"), |probes| probes.udp_ok = 1);
    assert_eq!(asked(&first), (vec![name("a")], 2));
}
