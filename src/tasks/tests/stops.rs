//! Tests of a `start` or `stop` that fails, and of a `stop` that has to wait for another program.

use super::*;
use crate::election::{AddressObstacle, Readiness};
use crate::model::Network;
use crate::tasks::floating::{AddressConfig, AddressStep};

fn is_reported(bench: &Bench) -> bool {
    bench.scripts.failed_stops() == ["vip"]
}

/// Ends the leader's term, and lets its `stop` script exit with `status`.
fn end_term(bench: &mut Bench, status: u8) {
    bench.election_result.lease_until = Moment::ZERO;
    assert_eq!(bench.tick(), "stop");
    bench.exit(status);
}

/// Begins a new term, and lets the `start` script exit with `status`. Returns the resulting actions.
fn begin_term(bench: &mut Bench, status: u8) -> String {
    bench.election_result.term += 1;
    bench.election_result.lease_until = bench.now + S(60);
    assert_eq!(bench.tick(), "start");
    bench.exit(status)
}

#[test]
fn stop_with_nothing_to_undo_is_reported_only_if_its_program_is_missing() {
    for (status, expected) in [(0, false), (1, false), (5, false), (126, true), (127, true)] {
        let mut bench = Bench::new(|config| config.elections.push(election_with_scripts()));
        assert_eq!(bench.tick(), "stop");
        bench.exit(status);
        assert_eq!(is_reported(&bench), expected, "{status}");
        assert!(
            bench.scripts.stuck_elections().is_empty(),
            "a restart with a corrected script ends the concern"
        );
    }
}

/// Returns a candidate whose first `stop` has ended with this status, before its check has passed.
fn booting_candidate(status: u8, if_check_fails: IfCheckFails) -> Bench {
    let mut bench = Bench::new(|config| {
        add_check(config);
        config.checks[0].interval = S(3600);
        config.checks[0].failures = 1;
        config.elections.push(ElectionConfig {
            check: Some("web".into()),
            if_check_fails,
            ..election_with_scripts()
        });
    });
    assert_eq!(bench.tick(), "stop,check");
    bench.exit(status);
    assert_eq!(bench.finish(Critical), "");
    bench
}

#[test]
fn first_stop_is_repeated_if_it_has_failed() {
    for (status, expected) in [(0, ""), (1, "stop"), (127, "stop")] {
        let mut bench = booting_candidate(status, IfCheckFails::Withdraw);
        bench.now += S(5);
        assert_eq!(bench.tick(), expected, "{status}");
    }
}

#[test]
fn failed_first_stop_is_not_repeated_after_a_start() {
    let mut bench = booting_candidate(1, IfCheckFails::LeadAsLastResort);
    assert_eq!(bench.scripts.candidacies()[0].readiness, Readiness::LastResort);
    bench.election_result.held_until = bench.now + S(61);
    begin_term(&mut bench, 0);
    assert_eq!((bench.wait(), bench.exit(0)), ("start".into(), String::new()));
    assert!(bench.tags().contains("vip=active"));
}

#[test]
fn repetition_follows_an_edit_of_stop_and_outlasts_a_failed_launch() {
    type Edit = fn(&mut ElectionConfig);
    let edits: [(Edit, &str); 2] = [
        (|election| election.stop = "corrected".into(), "corrected"),
        (|election| (election.is_witness, election.stop) = (true, Text::default()), "stop"),
    ];
    for (edit, expected) in edits {
        let mut bench = Bench::leader();
        end_term(&mut bench, 1);
        bench.reload(|config| edit(&mut config.elections[0]));
        assert_eq!(bench.wait(), expected);
        bench.fail_start(StartErrorKind::Temporary);
        assert_eq!((bench.wait(), bench.now), (expected.into(), Moment::ZERO + S(10)));
        bench.exit(0);
        assert!(!is_reported(&bench));
    }
}

#[test]
fn stop_that_fails_after_start_is_reported_until_a_script_succeeds_or_the_agent_reloads() {
    let mut bench = Bench::leader();
    bench.scripts.handle_input(ScriptInput::Reloaded, bench.now);
    end_term(&mut bench, 1);
    assert!(is_reported(&bench));
    begin_term(&mut bench, 0);
    assert!(!is_reported(&bench));

    end_term(&mut bench, 1);
    assert_eq!(begin_term(&mut bench, 1), "stop");
    assert!(is_reported(&bench));
    bench.exit(0);
    assert!(!is_reported(&bench));

    let mut bench = Bench::leader();
    end_term(&mut bench, 1);
    bench.scripts.handle_input(ScriptInput::Reloaded, bench.now);
    assert!(!is_reported(&bench));
}

#[test]
fn failed_start_is_reported_until_it_succeeds_or_the_agent_reloads() {
    let repairs: [fn(&mut Bench); 2] = [
        |bench| drop(begin_term(bench, 0)),
        |bench| bench.scripts.handle_input(ScriptInput::Reloaded, bench.now),
    ];
    for repair in repairs {
        let mut bench = Bench::leader();
        end_term(&mut bench, 0);
        assert_eq!(begin_term(&mut bench, 1), "stop");
        bench.exit(0);
        bench.now += S(40);
        bench.tick();
        assert_eq!(bench.scripts.failed_starts(), ["vip"]);
        repair(&mut bench);
        assert!(bench.scripts.failed_starts().is_empty());
    }
}

#[test]
fn priority_that_a_failed_start_has_turned_off_is_reported_beyond_a_reload() {
    for priority in [0, 7] {
        let mut bench = Bench::leader();
        bench.reload(|config| config.elections[0].rules.priority = priority);
        end_term(&mut bench, 0);
        assert!(bench.scripts.lowered_priorities().is_empty());
        begin_term(&mut bench, 1);
        bench.scripts.handle_input(ScriptInput::Reloaded, bench.now);
        assert_eq!(bench.scripts.lowered_priorities() == ["vip"], priority > 0);
    }
}

#[test]
fn repeated_start_is_tried_every_second_for_ten_seconds_and_keeps_the_priority() {
    let mut bench = Bench::leader();
    bench.reload(|config| config.elections[0].rules.priority = 7);
    for second in 5..=15 {
        assert_eq!((bench.wait(), bench.now), ("start".into(), Moment::ZERO + S(second)));
        bench.fail_start(StartErrorKind::Temporary);
    }
    assert_eq!(bench.tick(), "stop");
    assert!(bench.scripts.lowered_priorities().is_empty());
}

#[test]
fn first_start_and_permanent_error_end_the_term_at_once() {
    let mut repeated = Bench::leader();
    assert_eq!(repeated.wait(), "start");
    repeated.fail_start(StartErrorKind::Permanent);
    assert_eq!(repeated.tick(), "stop");

    let mut first = Bench::leader();
    end_term(&mut first, 0);
    first.election_result.term += 1;
    first.election_result.lease_until = first.now + S(60);
    assert_eq!(first.tick(), "start");
    first.fail_start(StartErrorKind::Temporary);
    assert_eq!(first.tick(), "stop");
}

#[test]
fn stop_that_cannot_be_launched_is_reported_until_it_runs() {
    let mut bench = Bench::leader();
    bench.election_result.lease_until = Moment::ZERO;
    assert_eq!(bench.tick(), "stop");
    bench.fail_start(StartErrorKind::Temporary);
    assert_eq!(bench.scripts.blocked_stops(), ["vip"]);
    bench.now += S(1);
    assert_eq!(bench.tick(), "stop");
    assert_eq!(bench.scripts.blocked_stops(), ["vip"]);
    bench.confirm_launch();
    assert!(bench.scripts.blocked_stops().is_empty());
}

/// Advances the clock by two seconds, and answers each address inspection with `result`. Returns the number of scripts
/// that were started.
fn inspect(bench: &mut Bench, result: AddressResult) -> usize {
    let mut started = 0;
    for _ in 0..20 {
        bench.now += MS(100);
        let Bench { scripts, election_result, now, .. } = bench;
        for action in scripts.tick(std::slice::from_ref(election_result), *now, &mut Rng::with_seed(1)) {
            match action {
                Action::Address(task) if task.step == AddressStep::Inspect => {
                    scripts.finish_address_step(&task, result, *now)
                }
                Action::Address(task) => scripts.finish_address_step(&task, AddressResult::Done, *now),
                Action::Start(_) => started += 1,
                _ => {}
            }
        }
    }
    started
}

fn candidate_with_address() -> Bench {
    let addresses = vec![Network::parse("10.0.0.100/24").unwrap()];
    let address = Some(Arc::new(AddressConfig { addresses, ..AddressConfig::default() }));
    Bench::new(|config| config.elections.push(ElectionConfig { address, ..election_with_scripts() }))
}

#[test]
fn failed_stop_is_not_repeated_while_another_program_holds_the_address() {
    let taken = AddressResult::Unfit(AddressObstacle::TakenByProgram);
    let mut bench = candidate_with_address();
    assert_eq!(inspect(&mut bench, AddressResult::Done), 1);
    bench.running.push(ScriptId::Election("vip".into(), ElectionScript::Stop));
    bench.exit(1);
    bench.election_result.has_other_leader = true;
    assert_eq!((0..5).map(|_| inspect(&mut bench, taken)).sum::<usize>(), 0);
    assert_eq!(inspect(&mut bench, AddressResult::Done), 1);
}

#[test]
fn first_stop_runs_only_when_another_program_has_lost_the_address_to_another_member() {
    let taken = AddressResult::Unfit(AddressObstacle::TakenByProgram);
    let mut bench = candidate_with_address();
    assert_eq!(inspect(&mut bench, taken), 0);
    assert_eq!(inspect(&mut bench, AddressResult::Done), 0, "this member may become the leader itself");
    assert_eq!(inspect(&mut bench, taken), 0);
    bench.election_result.has_other_leader = true;
    assert_eq!(inspect(&mut bench, taken), 0, "the other program still has the address");
    assert_eq!(inspect(&mut bench, AddressResult::Done), 1);
}
