//! Rollouts while some hosts are already out of service. No batch may take the last members that a service needs, and
//! no repair may be blocked.

use super::laws::is_spared;
use super::trial::{Effect, MS, S, Script, Trial};
use super::turns::{CALLER, LEADER, draining, rollout, voters};
use super::{pick, random_world};
use crate::chaos::run;
use crate::daemon::Signal;
use crate::host::{CHECK, Host, HostId};
use crate::seeds::runs;
use crate::setup::by_effort;
use fastrand::Rng;
use serf::model::JobResult::{self, Ok, Skipped};
use serf::runs::{BatchSize, RunParams};

/// State of a host before the rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Before {
    Serving,
    /// The service is down, and the script repairs it.
    Broken,
    Maintenance,
    ShutDown,
    Killed,
}

impl Before {
    fn apply(self, trial: &mut Trial, at: HostId) {
        match self {
            Before::Serving => {}
            Before::Broken => trial.world.hosts[at].is_service_down = true,
            Before::Maintenance => trial.world.reload(at, |host| host.maintenance = Some(CHECK)),
            Before::ShutDown => trial.apply(at, Effect::Signal(Signal::Interrupt)),
            Before::Killed => trial.apply(at, Effect::Signal(Signal::Kill)),
        }
    }

    fn is_running(self) -> bool {
        !matches!(self, Before::ShutDown | Before::Killed)
    }
}

/// The hosts before [`CALLER`] have the check. Law 10 judges each batch, and this test that nothing else is refused.
#[test]
fn drain_skips_only_the_last_host_in_service_and_the_dry_run_foresees_that() {
    use Before::*;
    run("runs::reserve::drain_skips", 0..runs(by_effort(40, 500)), &["last hosts", "repairs"], |seed| {
        let mut rng = Rng::with_seed(seed);
        let prepare = |at, host: &mut Host| {
            host.rejoins_after_leave = true;
            host.check.take_if(|_| at == CALLER);
        };
        let mut trial = Trial::in_world(random_world(seed), 4, prepare, |_, _| Script::succeeding(MS(500)));
        trial.max_downtime = S(1 << 20);
        let began = trial.world.now;
        let states = [Serving, Serving, Broken, Maintenance, Maintenance, ShutDown, Killed];
        let before = [pick(&mut rng, &[Serving, Broken]), pick(&mut rng, &states), pick(&mut rng, &states)];
        before.iter().enumerate().for_each(|(at, state)| state.apply(&mut trial, at));
        trial.run_for(S(40));

        let targets: Vec<HostId> =
            (0..CALLER).filter(|at| *at == 0 || before[*at].is_running() && rng.u8(..4) > 0).collect();
        let batch =
            Some(pick(&mut rng, &[BatchSize::Members(1), BatchSize::Members(3), BatchSize::Percent(100)]));
        let params = RunParams { batch, ..draining(&trial, &targets) };
        let will_serve =
            |at: &HostId| before[*at] == Serving || before[*at] == Broken && targets.contains(at);
        let is_last = before[0] == Serving
            && (0..CALLER).filter(will_serve).count() == 1
            && batch != Some(BatchSize::Percent(100));

        let dry = trial.start_run(CALLER, RunParams { is_dry: true, ..params.clone() });
        let planned = trial.finish(dry).batches.clone();
        assert_eq!(trial.runs[dry].end != Some(Result::Ok(())), is_last, "{before:?}, {params:?}");
        let real = trial.start_run(CALLER, params);
        let run = trial.finish(real);
        assert_eq!(run.batches, planned, "{before:?}");
        for (at, outcome) in run.results.values().enumerate() {
            let is_right = if is_last && at == 0 { is_spared(outcome) } else { outcome.result == Ok };
            assert!(is_right, "{before:?}, {targets:?}: {:?}", run.results);
        }
        if is_last {
            trial.world.tally.count("last hosts");
        } else if before[0] == Broken {
            trial.world.tally.count("repairs");
        }
        (trial.world.tally, trial.world.now.since(began))
    });
}

#[test]
fn last_host_may_go_if_it_is_the_only_one_with_the_check_or_is_not_drained() {
    for (has_others_check, drain) in [(false, S(1)), (true, S(0))] {
        let prepare = |at, host: &mut Host| {
            host.is_service_down = at != 0;
            host.check.take_if(|_| at != 0 && !has_others_check);
        };
        let mut trial = Trial::new(4, 0, prepare, |_, _| Script::succeeding(S(1)));
        trial.run_for(S(10));
        let index = trial.start_run(CALLER, RunParams { drain, ..draining(&trial, &[0]) });
        assert!(trial.finish(index).has_succeeded(), "drain: {drain:?}");
    }
}

fn reboot(_: &mut Rng, _: &Host) -> Script {
    let mut script = Script::succeeding(S(1));
    script.effects.push((MS(1500), Effect::Signal(Signal::Interrupt)));
    script
}

#[test]
fn rolling_reboot_keeps_the_majority_of_the_voters() {
    use Before::*;
    let cases: [([Before; 2], usize, &[JobResult]); 6] = [
        ([Serving, Serving], 1, &[Ok, Ok, Ok]),
        ([Serving, Serving], 3, &[Ok, Ok, Ok]),
        ([Serving, Maintenance], 2, &[Ok, Ok, Ok]),
        ([Serving, ShutDown], 1, &[Skipped, Skipped]),
        ([Serving, Killed], 1, &[Skipped, Skipped]),
        // The majority is already lost.
        ([ShutDown, Killed], 1, &[Ok]),
    ];
    for (before, size, expected) in cases {
        let mut trial = voters(reboot, |_, host| host.rejoins_after_leave = true);
        trial.max_downtime = S(1 << 20);
        (1..).zip(before).for_each(|(at, state)| state.apply(&mut trial, at));
        trial.run_for(S(40));
        trial.max_downtime = S(5);
        let is_running = |at: &HostId| *at == LEADER || before[at - 1].is_running();
        let targets: Vec<HostId> = (0..CALLER).filter(is_running).collect();
        let batch = Some(BatchSize::Members(size));
        let index = trial.start_run(
            CALLER,
            RunParams { batch, reboot: true, timeout: S(40), ..rollout(&trial, &targets) },
        );
        while trial.is_open(index) {
            trial.step();
            let num_running = (0..CALLER).filter(|at| trial.world.has_agent(*at)).count();
            assert!(num_running >= 2 || targets.len() < 2, "{before:?}, batches of {size}");
        }
        assert_eq!(trial.runs[index].results(), expected, "{before:?}: {:?}", trial.runs[index].results);
    }
}

#[test]
fn held_voter_goes_as_soon_as_the_missing_one_has_returned() {
    let mut trial = voters(reboot, |_, host| host.rejoins_after_leave = true);
    trial.max_downtime = S(1 << 20);
    Before::ShutDown.apply(&mut trial, 2);
    trial.run_for(S(20));
    trial.max_downtime = S(1);
    let index = trial.start_run(CALLER, RunParams { reboot: true, timeout: S(40), ..rollout(&trial, &[1]) });
    trial.run_for(S(10));
    assert_eq!(
        trial.runs[index].waits,
        ["waiting for another voter in election 'vip', so that 'm1' can reboot"]
    );
    trial.world.start_agent(2);
    assert!(trial.finish(index).has_succeeded());
}

#[test]
fn own_host_gets_its_turn_after_a_skipped_one_unless_it_would_reboot() {
    for (reboot, expected) in [(false, [Skipped, Ok]), (true, [Skipped, Skipped])] {
        let mut trial = voters(|_, _| Script::succeeding(S(1)), |_, _| ());
        (1..CALLER).for_each(|at| Before::Maintenance.apply(&mut trial, at));
        trial.run_for(S(10));
        let index = trial.start_run(CALLER, RunParams { reboot, ..draining(&trial, &[LEADER, CALLER]) });
        assert_eq!(trial.finish(index).results(), expected);
    }
}
