//! `serf run` with random options, scripts, releases and faults. `laws` lists what has to hold.
//!
//! `SERF_SIM_RUNS=2000` runs 2,000 seeds.

mod failures;
mod laws;
mod listing;
mod reserve;
mod selection;
mod situations;
mod timeouts;
pub(crate) mod trial;
pub(crate) mod turns;

use crate::chaos::run;
use crate::daemon::Signal;
use crate::host::{CHECK, Host, exit_with, killed_by};
use crate::network::NetworkFaults;
use crate::releases::Release;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::shortage::{Resources, Shortage};
use crate::sites::Sites;
use crate::tally::Tally;
use crate::world::World;
use fastrand::Rng;
use serf::messaging::QueryParams;
use serf::runs::{BatchSize, RunParams};
use std::time::Duration;
use trial::{Effect, HANDLER, MS, S, Script, Trial, handler};

const N: usize = 7;
const CALLER: usize = 2;
/// Duration of faults that last until the end of a test.
const LONG: Duration = Duration::from_hours(1);
const SIGNALS: [Signal; 3] = [Signal::Interrupt, Signal::Terminate, Signal::Kill];

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

/// Returns an empty world with up to three sites.
fn random_world(seed: u64) -> World {
    let mut world = World::new(seed, lan());
    world.set_sites(Sites::from_seed(seed, &lan()));
    world
}

/// Returns random options of a run.
fn random_options(rng: &mut Rng) -> RunParams {
    let check = (rng.u8(..3) > 0).then(|| CHECK.into());
    let drain = if check.is_some() && rng.u8(..3) > 0 { S(rng.u64(1..5)) } else { Duration::ZERO };
    let reboot = rng.u8(..3) == 0;
    let all_at_once = (check.is_some() || reboot).then_some(BatchSize::Percent(100));
    let batch = (rng.u8(..4) > 0).then(|| BatchSize::Members(pick(rng, &[1, 1, 2, 3]))).or(all_at_once);
    let max_failures = if batch.is_some() { pick(rng, &[0, 1, 2]) } else { 0 };
    let has_default_timeout = rng.u8(..3) == 0;
    RunParams { batch, check, drain, max_failures, reboot, has_default_timeout, ..RunParams::default() }
}

fn with_options(trial: &Trial, options: &RunParams) -> RunParams {
    let RunParams { batch, check, drain, max_failures, reboot, has_default_timeout, .. } = options.clone();
    RunParams { batch, check, drain, max_failures, reboot, has_default_timeout, ..trial.params() }
}

/// Returns a script that succeeds, with no, a small or a large output.
fn good_script(rng: &mut Rng, host: &Host) -> Script {
    let mut script = Script::succeeding(MS(rng.u64(100..3000)));
    script.outcome.output = host.name.as_bytes().repeat(pick(rng, &[0, 1, 5000]));
    script
}

/// Returns a script that fails in one of the possible ways with the probability `failure_rate`. It restarts its agent or
/// reboots its host with the probability `restart_rate`, before or after its end.
fn random_script(rng: &mut Rng, host: &Host, failure_rate: f64, restart_rate: f64) -> Script {
    let mut script = good_script(rng, host);
    if rng.f64() < failure_rate {
        match rng.u8(..7) {
            0 | 1 => script.outcome = exit_with(1),
            2 | 3 => {
                script.effects.push((script.takes / 2, Effect::Signal(pick(rng, &SIGNALS))));
                return Script { outcome: exit_with(1), ..script };
            }
            4 => script.outcome = killed_by(pick(rng, &[11, 15])),
            5 => script = Script::succeeding(S(pick(rng, &[15, 25]))),
            _ => script.effects.clear(),
        }
    }
    if rng.f64() < restart_rate {
        let reboot = Effect::Reboot { is_orderly: rng.bool() };
        let effect = if rng.bool() { reboot } else { Effect::Signal(pick(rng, &SIGNALS)) };
        script.effects.push((script.takes.mul_f64(2.0 * rng.f64()), effect));
    }
    script
}

#[test]
fn every_result_arrives_despite_lost_repeated_and_late_datagrams() {
    run("runs::every_result", 0..runs(by_effort(10, 40)), &["drains", "ok"], |seed| {
        let mut rng = Rng::with_seed(seed);
        let options = random_options(&mut rng);
        let reboot = options.reboot;
        let script = move |rng: &mut Rng, host: &Host| {
            let mut script = good_script(rng, host);
            if reboot {
                script.effects.push((script.takes + MS(500), Effect::Reboot { is_orderly: rng.bool() }));
            } else if host.has_snapshot && rng.bool() {
                script.effects.push((script.takes / 4, Effect::Signal(Signal::Terminate)));
            }
            script
        };
        let mut trial = Trial::in_world(
            random_world(seed),
            N,
            |at, host| host.has_snapshot = at != CALLER && rng.bool(),
            script,
        );
        let faults = NetworkFaults {
            loss: 0.1,
            duplicate: 0.2,
            late: 0.1,
            delay: MS(300),
            ..NetworkFaults::default()
        };
        trial.world.inject_faults(faults, LONG);
        // A host without a snapshot returns only when another member contacts it, which losses can delay.
        let mut params = RunParams { timeout: S(60), ..with_options(&trial, &options) };
        let began = trial.world.now;
        params.targets.retain(|name| !reboot || *name != trial.world.hosts[CALLER].name);
        trial.start_run(CALLER, params);
        let run = trial.finish(0);
        assert!(run.has_succeeded(), "{:?}: {:?}", run.end, run.results);
        (trial.world.tally, trial.world.now.since(began))
    });
}

/// Does one thing that an operator or a failure does.
fn disturb(trial: &mut Trial, rng: &mut Rng) {
    let n = trial.world.hosts.len();
    // Most faults hit hosts that are having their turn.
    let busy = (0..n).filter(|at| trial.services[*at].is_drained || trial.world.hosts[*at].is_service_down);
    let at = rng.choice(busy.collect::<Vec<_>>()).filter(|_| rng.bool()).unwrap_or_else(|| rng.usize(..n));
    if !trial.world.is_running(at) {
        return;
    }
    let length = MS(rng.u64(100..30_000));
    let pid = trial.world.hosts[at].pid;
    let faults =
        ["signal", "signal", "reboot", "pause", "split", "reload", "reload", "query", "maintenance", "tag"];
    let fault = pick(rng, &faults);
    trial.world.trace(|| format!("FAULT {fault} at m{at}"));
    trial.world.tally.count(fault);
    match fault {
        "signal" => trial.apply(at, Effect::Signal(pick(rng, &SIGNALS))),
        "reboot" => trial.apply(at, Effect::Reboot { is_orderly: rng.bool() }),
        "pause" => trial.world.pause(pid, length),
        "split" => {
            trial.split(&(0..n).filter(|other| *other == at || rng.u8(..3) == 0).collect::<Vec<_>>(), length)
        }
        "reload" => {
            let new = handler(pick(rng, &["first", "second", "third"])).filter(|_| rng.u8(..5) > 0);
            trial.services[at].has_lacked_handler |= new.is_none();
            trial.world.reload(at, |host| host.handler = new);
        }
        "query" => keep_handler_busy(trial, at),
        "maintenance" => trial.world.reload(at, |host| host.maintenance = Some(CHECK)),
        _ => trial.world.delete_check_tag(at),
    }
}

/// Runs the handler of a host for an ordinary query, so that a job has to wait.
fn keep_handler_busy(trial: &mut Trial, at: usize) {
    let host = &trial.world.hosts[at];
    let name = HANDLER.into();
    let nodes = Some(vec![host.name.clone()]);
    trial
        .world
        .start_query(host.pid, QueryParams { name, nodes, timeout: Some(S(15)), ..QueryParams::default() });
}

fn run_with_faults(seed: u64, resources: Resources) -> (Tally, Duration) {
    let mut rng = Rng::with_seed(seed);
    let mut options = random_options(&mut rng);
    let is_mixed = rng.u8(..4) == 0;
    let n = pick(&mut rng, &[4, 4, 4, N]);
    let failure_rate = pick(&mut rng, &[0.0, 0.15, 0.5]);
    let restart_rate = if options.reboot { 0.95 } else { pick(&mut rng, &[0.0, 0.3]) };
    // A run with a check or a reboot is refused if a target has no jobs.
    if is_mixed && rng.u8(..4) > 0 {
        options = RunParams { batch: options.batch, ..RunParams::default() };
    }
    let prepare = |at, host: &mut Host| {
        host.has_snapshot = rng.u8(..3) > 0;
        if is_mixed && rng.u8(..3) == 0 && at != CALLER {
            host.release = Release::Hashicorp;
        }
    };
    let mut trial = Trial::in_world(random_world(seed), n, prepare, move |rng, host| {
        random_script(rng, host, failure_rate, restart_rate)
    });
    trial.max_downtime = S(pick(&mut rng, &[1, 8]));
    let loss = pick(&mut rng, &[0.1, 0.5]) * rng.f64();
    let delay = MS(pick(&mut rng, &[300, 5000]));
    let faults = NetworkFaults { loss, duplicate: 0.3, late: 0.2, delay, damage: 0.01, refusal: 0.01 };
    trial.world.inject_faults(faults, LONG);
    trial.has_harsh_network = loss > 0.1 || delay > S(1);
    (0..n).filter(|_| rng.u8(..4) == 0).for_each(|at| keep_handler_busy(&mut trial, at));

    // Number of the step at which the second run starts.
    let second = rng.usize(..600) / pick(&mut rng, &[1, 10, 60]);
    let has_second = rng.bool();
    let is_cancelled = rng.u8(..3) == 0;
    let steps_per_fault = pick(&mut rng, &[40, 150, 1000]);
    let began = trial.world.now;
    let start = |trial: &mut Trial, caller: usize| {
        let params = with_options(trial, &options);
        if trial.world.is_running(caller) && trial.world.hosts[caller].release == Release::Current {
            trial.start_run(caller, params);
        }
    };
    start(&mut trial, CALLER);
    let mut step = 0;
    while step <= second && has_second || (0..trial.runs.len()).any(|index| trial.is_open(index)) {
        if step == second && has_second {
            start(&mut trial, (CALLER + rng.usize(1..n)) % n);
        }
        if is_cancelled && rng.usize(..if trial.has_waiting_job(0) { 20 } else { 200 }) == 0 {
            trial.cancel(0);
        }
        if rng.usize(..steps_per_fault) == 0 {
            trial.observe();
            disturb(&mut trial, &mut rng);
        }
        if resources == Resources::Scarce && rng.usize(..100) == 0 {
            // HashiCorp's agent has no launches that it could abandon.
            let at = rng.usize(..n);
            if trial.world.hosts[at].release == Release::Current {
                trial.world.cause_shortage(at, MS(rng.u64(100..30_000)), &mut rng);
            }
        }
        trial.step();
        step += 1;
    }
    // In this time, callers return, delayed copies of the queries arrive, and waiting jobs get their turn.
    trial.run_for(S(12));
    (0..trial.runs.len()).for_each(|index| _ = trial.finish(index));
    if let Some(at) =
        (0..n).find(|at| trial.world.is_running(*at) && trial.world.hosts[*at].release == Release::Current)
    {
        trial.check_listing(at);
    }
    (trial.world.tally, trial.world.now.since(began))
}

#[test]
fn laws_hold_under_all_faults() {
    let results = ["ok", "skipped", "timeout", "failed", "lost", "down"];
    let events = [
        "batches after a failure",
        "drains",
        "listed results of callers",
        "successes that only the target has recorded",
        "ordinary queries",
        "rollouts that met another",
        "scripts that waited",
        "setups with several sites",
        "withdrawals of waiting jobs",
    ];
    let faults = ["cancelled runs", "maintenance", "pause", "reboot", "reload", "signal", "split"];
    let expected = [&results[..], &events, &faults].concat();
    run("runs::laws_hold_under", 0..runs(by_effort(80, 500)), &expected, |seed| {
        run_with_faults(seed, Resources::Plenty)
    });
}

#[test]
fn laws_hold_on_hosts_with_shortages() {
    let expected = [&Shortage::NAMES[..], &["scripts that could not be launched"]].concat();
    run("runs::laws_hold_on", 0..runs(by_effort(30, 500)), &expected, |seed| {
        run_with_faults(seed, Resources::Scarce)
    });
}
