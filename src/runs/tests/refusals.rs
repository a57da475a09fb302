//! Tests of the situations in which a run does not start, or does not go on with its next batch.

use super::*;
use crate::membership::{DatedDeparture, PreviousMembers};
use crate::model::{ClusterAttachment, Incarnation, Versions};
use crate::wire::departures::{Departure, Fate, LastKnown};

/// Returns the reason why a run on these targets does not start, or an empty text.
fn refusal(table: &TestMember, targets: &str, change: impl FnOnce(&mut RunParams)) -> String {
    let rollout = Rollout::new(params_for(targets, change), 8, 1024, &table.members);
    rollout.err().map(|why| why.to_string()).unwrap_or_default()
}

fn one_by_one(params: &mut RunParams) {
    params.batch = Some(BatchSize::Members(1));
}

#[test]
fn text_that_the_targets_would_drop_is_refused_at_the_start() {
    let table = TestMember::with(&["a"]);
    assert_eq!(refusal(&table, "a", |params| params.payload = vec![0; 500]), "");
    let why = refusal(&table, "a", |params| params.payload = vec![0; 1024]);
    assert!(why.ends_with("bytes too long for query_size_limit (1024 bytes)"), "{why}");
}

#[test]
fn run_does_not_start_with_fewer_members_than_expected() {
    let mut table = TestMember::with(&["a", "b"]);
    assert_eq!(refusal(&table, "a b", |params| params.expect = 2), "");
    table.dead("b", 1, "a");
    assert_eq!(
        refusal(&table, "a b", |params| params.expect = 2),
        "only 1 of the 2 expected members are alive"
    );
}

#[test]
fn run_is_resumed_only_in_the_turn_of_the_caller() {
    let table = TestMember::with(&["a"]);
    let wrong_turn = "a run can only be resumed in the turn of this member";
    for (targets, finished, is_dry, expected) in [
        ("a me", "a", false, ""),
        ("a me", "a", true, wrong_turn),
        ("a me", "me", false, wrong_turn),
        ("a", "a", false, wrong_turn),
    ] {
        let why = refusal(&table, targets, |params| {
            params.resume = Some(JobId(8));
            params.finished = vec![name(finished)];
            params.is_dry = is_dry;
        });
        assert_eq!(why, expected, "{targets}, {finished}, {is_dry}");
    }
}

/// A restarted agent lists all members as failed until it has rejoined. A run that resumed earlier would report healthy
/// targets as down.
#[test]
fn run_is_not_resumed_before_the_restarted_agent_has_reached_its_cluster() {
    let mut table = TestMember::alone();
    let known =
        LastKnown { addr: addr("a"), meta: [].into(), versions: Versions::OURS, incarnation: Incarnation(1) };
    let departure = Departure { node: name("a"), ltime: LamportTime(0), fate: Fate::Failed(known) };
    let previous = PreviousMembers {
        departed: vec![DatedDeparture { departure, date: S(1) }],
        date: Some(S(1)),
        ..PreviousMembers::default()
    };
    table.apply_rule(|members, now, effects| {
        members.restore(previous, ClusterAttachment::Resumed, now, effects)
    });
    let resume = |params: &mut RunParams| params.resume = Some(JobId(8));
    assert_eq!(refusal(&table, "a me", resume), "this agent has not reached its cluster since its restart");
    table.alive("a", 2);
    assert_eq!(refusal(&table, "a me", resume), "");
}

#[test]
fn leaving_caller_starts_no_batch() {
    let mut caller = Caller::start("a", one_by_one);
    caller.table.apply_rule(|members, _, effects| members.begin_leave(effects));
    caller.answer("a", true);
    assert_eq!(caller.take_reports(), "a: skipped (the local agent is leaving)");
}

/// During a slow round, the reservation of the target that responded first may expire, and another rollout may reserve
/// that target.
#[test]
fn slow_round_is_repeated_before_the_batch_starts() {
    let mut caller = Caller::start("a b", one_by_one);
    caller.answer("a", true);
    caller.wait(S(6));
    caller.answer("b", true);
    assert_eq!(caller.take_reports(), "");
    caller.answer("a", true);
    caller.answer("b", true);
    assert_eq!(caller.take_reports(), "batch a");
}

/// The caller reboots last. If it is out of service, two hosts would be out of service whenever a healthy host reboots.
#[test]
fn caller_that_is_out_of_service_reboots_no_healthy_host() {
    let why = "this host is out of service, but has to reboot last; run the command on another host";
    for (is_other_passing, expected) in [(true, format!("a me: skipped ({why})")), (false, "batch a".into())]
    {
        let mut caller = Caller::start("a me", |params| {
            one_by_one(params);
            params.check = Some("web".into());
            params.reboot = true;
        });
        caller.answer("me", false);
        caller.answer("a", is_other_passing);
        assert_eq!(caller.take_reports(), expected);
    }
}

#[test]
fn rollout_fails_if_it_is_cancelled_before_the_last_confirmation_of_the_checks() {
    let mut caller = Caller::start("a", |params| {
        one_by_one(params);
        params.check = Some("web".into());
    });
    caller.answer("a", true);
    for subject in [Subject::Script, Subject::Check] {
        caller.respond("a", subject, ready(1, 1));
        caller.respond("a", subject, JobState::ended(JobOutcome::default()));
    }
    caller.step(Rollout::cancel);
    caller.wait(S(3));
    assert_eq!(caller.take_reports(), "batch a; a: ok; interrupted before all checks were confirmed");
}
