//! Rollouts with `-max-failures` among the voters of an election.

use super::trial::{Effect, MS, S, Script, Trial};
use super::turns::{CALLER, LEADER, draining, isolate, make_last_a_witness, restart_agent, rollout, voters};
use crate::daemon::Signal;
use crate::host::{Host, exit_with};
use fastrand::Rng;
use serf::model::JobResult::{Failed, Skipped, Timeout};
use serf::runs::RunParams;

/// Returns a script that fails, and leaves the service down.
fn break_service(_: &mut Rng, _: &Host) -> Script {
    Script { takes: S(8), outcome: exit_with(1), effects: Vec::new() }
}

fn start(trial: &mut Trial, params: RunParams) {
    trial.start_run(CALLER, RunParams { max_failures: 2, ..params });
}

#[test]
fn leader_keeps_its_majority_if_scripts_restart_their_agents_and_then_fail() {
    for params in [rollout, draining] {
        let mut trial =
            voters(|rng, host| Script { outcome: exit_with(1), ..restart_agent(rng, host) }, |_, _| ());
        let params = params(&trial, &[1, 2]);
        start(&mut trial, params);
        let end = trial.world.now + S(40);
        while trial.world.now < end {
            trial.step();
            assert!(trial.world.hosts[LEADER].has_effect, "the leader has stepped down");
        }
        assert_eq!(trial.runs[0].results(), [Failed, Failed]);
    }
}

#[test]
fn leader_is_spared_if_the_script_has_broken_its_only_standby() {
    for drain in [S(0), S(1)] {
        let mut trial = voters(break_service, make_last_a_witness);
        // The caller goes last.
        let params = RunParams { drain, max_failures: 2, ..draining(&trial, &[LEADER, 1]) };
        trial.start_run(LEADER, params);
        assert_eq!(trial.finish(0).results(), [Timeout, Failed], "{drain:?}");
        assert!(trial.world.hosts[LEADER].has_effect);
    }
}

#[test]
fn failed_member_has_to_stay_alive_to_vote_and_to_keep_its_check() {
    type Fault = fn(&mut Trial);
    let faults: [(Fault, &str); 3] = [
        (|trial| trial.apply(1, Effect::Signal(Signal::Kill)), "'m1' has failed after its turn"),
        (|trial| isolate(trial, 1), "'m1' does not vote in election 'vip'"),
        (|trial| trial.world.reload(1, |host| host.check = None), "'m1' has no check 'web'"),
    ];
    for (fault, expected) in faults {
        let mut trial = voters(break_service, |_, _| ());
        trial.max_downtime = S(1 << 20);
        let params = RunParams { pause: S(10), ..draining(&trial, &[1, 2]) };
        start(&mut trial, params);
        while trial.runs[0].results.is_empty() {
            trial.run_for(MS(100));
        }
        fault(&mut trial);
        assert_eq!(trial.finish(0).end, Some(Err(expected.into())));
        assert_eq!(trial.runs[0].results(), [Failed, Skipped]);
    }
}

#[test]
fn missing_check_is_no_tolerated_failure() {
    let mut trial =
        Trial::new(4, 0, |at, host| host.check = host.check.take().filter(|_| at != 1), break_service);
    let params = draining(&trial, &[1, 2]);
    start(&mut trial, params);
    assert_eq!(trial.finish(0).results(), [Failed, Skipped]);
}
