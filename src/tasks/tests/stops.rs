//! Tests of the failures of `stop` that the operator has to know.

use super::*;

fn is_reported(bench: &Bench) -> bool {
    bench.scripts.failed_stops() == ["vip"]
}

/// Ends the term of a leader, whose `stop` then exits with this status.
fn end_term(bench: &mut Bench, status: u8) {
    bench.election_result.lease_until = Moment::ZERO;
    assert_eq!(bench.tick(), "stop");
    bench.exit(status);
}

/// Begins a new term, whose `start` then exits with this status. Returns the following actions.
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
