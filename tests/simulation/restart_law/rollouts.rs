//! The law of restarts for rollouts: whichever target restarts at whichever step, `serf run` reports the same batches,
//! results and outputs, and leaves the same hosts in service.
//!
//! There are two exceptions (`serf help rollout results`). The caller may restart only in its own turn, after its
//! script has started. And a script whose request is under way at the moment of the exit counts as lost, because it
//! must not run twice.

use crate::chaos::run;
use crate::daemon::Signal;
use crate::host::{CHECK, Host, HostId, exit_with};
use crate::runs::trial::{Effect, S, STEP, Script, Trial};
use crate::runs::turns::{election, set_successes};
use crate::seeds::runs;
use crate::setup::by_effort;
use fastrand::Rng;
use serf::model::{JobResult, Moment, NodeName, Text};
use serf::runs::{BatchSize, RunParams};
use std::collections::BTreeMap;
use std::time::Duration;

const HOSTS: usize = 4;
const CALLER: HostId = 3;
/// The only host that is no voter. Its agent exits at once, because it has no `stop` script.
const NON_VOTER: HostId = 2;
/// Host whose script fails in some scenarios.
const BROKEN: HostId = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Plain,
    Batch,
    Pause,
    Drain,
    Reboot,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    kind: Kind,
    has_failure: bool,
}

#[derive(Clone, Copy, Debug)]
struct Restart {
    host: HostId,
    /// Number of the step of the run after which the agent restarts.
    step: usize,
    delay: Duration,
    signal: Signal,
    forgets_jobs: bool,
}

/// All that a user can see after a run.
#[derive(Debug, PartialEq)]
struct Visible {
    batches: Vec<Vec<NodeName>>,
    results: Vec<JobResult>,
    outputs: BTreeMap<NodeName, Vec<u8>>,
    end: Option<Result<(), String>>,
    has_run: Vec<bool>,
    check_tags: Vec<Option<Text>>,
    leaders: usize,
}

struct Observation {
    trial: Trial,
    visible: Visible,
    /// Number of steps that the run has had.
    steps: usize,
}

impl Scenario {
    fn start(self, seed: u64) -> Trial {
        let prepare = |at, host: &mut Host| {
            host.election = (at != NON_VOTER).then(election);
            set_successes(host, 2);
        };
        let script = move |rng: &mut Rng, host: &Host| {
            let mut script = Script::succeeding(S(1));
            if self.has_failure && host.name.to_string() == format!("m{BROKEN}") {
                script.outcome = exit_with(1);
            } else if self.kind == Kind::Reboot {
                script.effects.push((script.takes, Effect::Reboot { is_orderly: rng.bool() }));
            }
            script.outcome.output = host.name.as_bytes().to_vec();
            script
        };
        let mut trial = Trial::new(HOSTS, seed, prepare, script);
        trial.run_for(S(4));
        let plain = RunParams { timeout: S(40), ..trial.params() };
        let batch = RunParams { batch: Some(BatchSize::Members(1)), ..plain.clone() };
        let checked = RunParams { check: Some(CHECK.into()), ..batch.clone() };
        let params = match self.kind {
            Kind::Plain => plain,
            Kind::Batch => batch,
            Kind::Pause => RunParams { pause: S(2), ..checked },
            Kind::Drain => RunParams { drain: S(1), ..checked },
            // The run would end with the reboot of its own host.
            Kind::Reboot => RunParams { reboot: true, targets: plain.targets[..CALLER].to_vec(), ..checked },
        };
        trial.start_run(CALLER, params);
        trial
    }

    fn observe(self, seed: u64, mut restart: Option<Restart>) -> Observation {
        let mut trial = self.start(seed);
        let forgetful = restart.filter(|restart| restart.forgets_jobs).map(|restart| restart.host);
        let give_up = trial.world.now + S(200);
        let mut steps = 0;
        let mut progress = 0;
        let mut due = Moment::NEVER;
        while trial.runs[0].end.is_none() && trial.world.now < give_up {
            trial.step();
            if count_progress(&trial) != progress {
                progress = count_progress(&trial);
                if let Some(restart) = restart.filter(|restart| restart.step == steps) {
                    due = trial.world.now + restart.delay;
                }
                steps += 1;
            }
            if let Some(restart) =
                restart.take_if(|it| trial.world.now >= due && may_restart(&trial, it.host))
            {
                trial.world.tally.count(if restart.host == CALLER { "callers" } else { "targets" });
                trial.apply(restart.host, Effect::Signal(restart.signal));
            }
            if let Some(at) = forgetful.filter(|at| !trial.world.has_agent(*at)) {
                trial.world.hosts[at].runs.iter_mut().for_each(|run| run.record = None);
            }
        }
        // In this time, the restarted agent returns, and its check passes.
        trial.run_for(trial.max_downtime + S(8));
        Observation { visible: Visible::read(&trial), trial, steps }
    }
}

/// Returns a number that grows with each step of the run, on the caller or on a target.
fn count_progress(trial: &Trial) -> usize {
    let run = &trial.runs[0];
    let scripts = run.truth.iter().filter_map(|truth| truth.script.as_ref());
    let on_targets: usize = scripts.map(|script| 1 + usize::from(script.has_ended)).sum();
    run.batches.len() + run.results.len() + run.waits.len() + on_targets
}

/// Returns whether the law covers a restart of this host now.
fn may_restart(trial: &Trial, at: HostId) -> bool {
    let run = &trial.runs[0];
    let truth = &run.truth[at];
    let is_covered = if at == CALLER {
        let has_own_batch = run.params.batch.is_some();
        has_own_batch && truth.script.is_some() && !run.results.contains_key(&trial.world.hosts[at].name)
    } else {
        truth.turn_began.is_none() || truth.queued > Moment::ZERO
    };
    is_covered && trial.world.has_agent(at)
}

impl Visible {
    fn read(trial: &Trial) -> Visible {
        let run = &trial.runs[0];
        let hosts = &trial.world.hosts;
        let members = trial.world.node(hosts[CALLER].pid).members();
        let check_tag = |host: &Host| members.row(&host.name)?.meta.tags().value(CHECK).cloned();
        Visible {
            batches: run.batches.clone(),
            results: run.results(),
            outputs: run.outputs.clone(),
            end: run.end.clone(),
            has_run: run.truth.iter().map(|truth| truth.script.is_some()).collect(),
            check_tags: hosts.iter().map(check_tag).collect(),
            leaders: hosts.iter().filter(|host| host.has_effect).count(),
        }
    }
}

#[test]
fn restart_at_any_step_changes_nothing_but_time() {
    let successes = [Kind::Plain, Kind::Batch, Kind::Pause, Kind::Drain, Kind::Reboot];
    let successes = successes.map(|kind| Scenario { kind, has_failure: false });
    let failures = [Kind::Plain, Kind::Drain, Kind::Reboot].map(|kind| Scenario { kind, has_failure: true });
    let baselines: Vec<_> =
        successes.into_iter().chain(failures).map(|it| (it, it.observe(0, None))).collect();
    let mut cases = Vec::new();
    for (scenario, baseline) in &baselines {
        assert_eq!(baseline.trial.runs[0].has_succeeded(), !scenario.has_failure, "{:?}", baseline.visible);
        for step in 0..baseline.steps {
            cases.extend((0..HOSTS).map(|host| (*scenario, &baseline.visible, host, step)));
        }
    }
    // A few hundred seeds cover all cases. Fewer seeds get a mix of them.
    Rng::with_seed(0).shuffle(&mut cases);
    run("restart_law::rollouts", 0..runs(by_effort(40, 600)), &["callers", "targets"], |seed| {
        let (scenario, expected, host, step) = cases[seed as usize % cases.len()];
        let mut rng = Rng::with_seed(seed);
        let delay = if rng.bool() { Duration::ZERO } else { STEP * rng.u32(..30) };
        let signal = if rng.bool() { Signal::Terminate } else { Signal::Interrupt };
        let restart = Restart { host, step, delay, signal, forgets_jobs: false };
        let Observation { trial, visible, .. } = scenario.observe(seed, Some(restart));
        assert_eq!(visible, *expected, "{scenario:?}, {restart:?}: {:?}", trial.runs[0].results);
        let took = trial.world.now.since_start();
        (trial.world.tally, took)
    });
}

#[test]
fn law_fails_if_a_host_forgets_its_jobs() {
    let scenario = Scenario { kind: Kind::Batch, has_failure: false };
    let expected = scenario.observe(0, None).visible;
    for forgets_jobs in [false, true] {
        let restart = Restart { host: 0, step: 0, delay: STEP * 4, signal: Signal::Terminate, forgets_jobs };
        assert_eq!(scenario.observe(0, Some(restart)).visible != expected, forgets_jobs);
    }
}
