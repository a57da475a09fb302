//! Rollouts with `-max-failures` among the voters of an election.

use super::laws::is_spared;
use super::trial::{Effect, MS, S, Script, Trial};
use super::turns::{
    CALLER, LEADER, draining, election, isolate, make_last_a_witness, restart_agent, rollout, voters,
};
use super::{N, pick, random_world};
use crate::chaos::run;
use crate::daemon::Signal;
use crate::host::{CHECK, Host, HostId, exit_with};
use crate::seeds::runs;
use crate::setup::by_effort;
use fastrand::Rng;
use serf::election::Voters;
use serf::model::JobResult::{self, Down, Failed, Skipped};
use serf::runs::{BatchSize, RunParams};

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
    for (check, drain) in [(None, S(0)), (Some(CHECK), S(0)), (Some(CHECK), S(1))] {
        let mut trial = voters(break_service, make_last_a_witness);
        // The caller goes last.
        let params = RunParams {
            check: check.map(Into::into),
            drain,
            max_failures: 2,
            timeout: S(60),
            ..rollout(&trial, &[LEADER, 1])
        };
        trial.start_run(LEADER, params);
        // The rollout does not spend its timeout on a replacement that cannot come.
        trial.run_for(S(30));
        assert!(!trial.is_open(0));
        assert_eq!(trial.finish(0).results(), [Skipped, Failed], "{drain:?}");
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

#[test]
fn rollout_takes_the_other_hosts_before_it_skips_the_last_candidate() {
    type Situation = (fn(&mut Rng, &Host) -> Script, fn(&mut Trial), [JobResult; 3]);
    let succeed = |_: &mut Rng, _: &Host| Script::succeeding(S(3));
    let situations: [Situation; 4] = [
        (succeed, |_| (), [Skipped, JobResult::Ok, JobResult::Ok]),
        (break_service, |_| (), [Skipped, Failed, Skipped]),
        // A candidate that has broken by itself has nothing left to protect.
        (succeed, |trial| trial.world.hosts[1].is_service_down = true, [Failed, JobResult::Ok, Skipped]),
        (succeed, |trial| trial.apply(1, Effect::Signal(Signal::Kill)), [Down, JobResult::Ok, Skipped]),
    ];
    for (later_script, happen, expected) in situations {
        let prepare = |at, host: &mut Host| {
            let mut election = election();
            election.is_witness = at == 2;
            host.election = (at <= 2).then_some(election);
        };
        let mut trial = Trial::new(5, 0, prepare, move |rng, host| {
            let is_candidate = host.election.as_ref().is_some_and(|it| !it.is_witness);
            if is_candidate { break_service(rng, host) } else { later_script(rng, host) }
        });
        trial.max_downtime = S(1 << 20);
        trial.run_for(S(20));
        let params = RunParams { max_failures: 1, pause: S(10), ..draining(&trial, &[0, 1, 2, 3]) };
        trial.start_run(4, params);
        while trial.runs[0].results.len() < 2 {
            trial.run_for(MS(100));
        }
        happen(&mut trial);
        assert_eq!(trial.finish(0).results(), [&[Failed][..], &expected].concat());
    }
}

/// Returns a cluster in which the first hosts are candidates, and the next one is a witness. Half of the scripts break
/// their service, mostly faster than the check notices it.
fn candidates_with_bad_version(seed: u64, num_candidates: usize) -> Trial {
    let prepare = |at, host: &mut Host| {
        let mut election = election();
        election.rules.voters = Voters::Count(num_candidates + 1);
        election.is_witness = at == num_candidates;
        host.election = (at <= num_candidates).then_some(election);
    };
    Trial::in_world(random_world(seed), N, prepare, |rng, host| {
        let takes = MS(pick(rng, &[50, 500, 8000]));
        if rng.bool() { Script { takes, ..break_service(rng, host) } } else { Script::succeeding(takes) }
    })
}

/// Checks law 9 for a run that has ended, and that the run has not stopped for this law without need.
fn check_last_candidate(trial: &mut Trial, num_candidates: usize, mut healthy: Vec<HostId>) {
    let run = &trial.runs[0];
    let mut has_candidate_failed = false;
    for batch in &run.batches {
        let hosts: Vec<HostId> = batch.iter().map(|name| trial.host_of(name)).collect();
        let takes_all = !healthy.is_empty() && healthy.iter().all(|at| hosts.contains(at));
        assert!(!has_candidate_failed || !takes_all, "law 9: {:?}, {:?}", run.batches, run.results);
        for (name, at) in batch.iter().zip(hosts).filter(|(_, at)| *at < num_candidates) {
            healthy.retain(|other| *other != at);
            if run.results[name].result == Failed {
                has_candidate_failed = true;
            } else {
                healthy.push(at);
            }
        }
    }
    let spared =
        run.results.iter().find(|(_, it)| is_spared(it) && it.message.to_lossy().contains("candidate"));
    if let Some((name, _)) = spared {
        let interrupts_service = !run.params.drain.is_zero() || run.results().contains(&Failed);
        assert!(interrupts_service && healthy == [trial.host_of(name)], "{name} is spared: {healthy:?}");
        trial.world.tally.count("spared candidates");
    }
}

#[test]
fn last_healthy_candidate_is_spared() {
    run("runs::failures::last_healthy", 0..runs(by_effort(24, 200)), &["spared candidates"], |seed| {
        let mut rng = Rng::with_seed(seed);
        let num_candidates = pick(&mut rng, &[2, 2, 3, 4]);
        let mut trial = candidates_with_bad_version(seed, num_candidates);
        let sick = rng.usize(..N);
        trial.world.hosts[sick].is_service_down = true;
        trial.run_for(S(20));
        let began = trial.world.now;
        let left_out = rng.usize(..N);
        let targets: Vec<HostId> = (0..N).filter(|at| *at != left_out).collect();
        let params = RunParams {
            batch: Some(BatchSize::Members(pick(&mut rng, &[1, 1, 2]))),
            drain: S(pick(&mut rng, &[0, 0, 1])),
            max_failures: rng.usize(1..N),
            ..draining(&trial, &targets)
        };
        trial.start_run(rng.usize(..N), params);
        trial.finish(0);
        check_last_candidate(
            &mut trial,
            num_candidates,
            (0..num_candidates).filter(|at| *at != sick).collect(),
        );
        (trial.world.tally, trial.world.now.since(began))
    });
}
