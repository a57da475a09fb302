//! The law of `serf run`, under loss, splits, pauses and restarts: the script runs at most once on each member, and
//! each target gets exactly one result, which is true.

use crate::network::{LinkFault, NetworkFaults};
use crate::process::Pid;
use crate::restarts::restart;
use crate::setup::{by_effort, cluster, lan};
use crate::world::World;
use serf::messaging::event_filter::EventFilter;
use serf::messaging::runs::{BatchSize, RunParams, RunProgress};
use serf::model::{JobKind, JobOutcome, JobResult, Moment, NodeName, QueryEvent};
use serf::node::inputs::{EventInput, EventRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const N: usize = 7;
const CALLER: Pid = 2;
const STEP: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(20);

/// What has really happened on a member.
#[derive(Debug, Default)]
struct Truth {
    /// Process that has started the script.
    runner: Option<Pid>,
    script: Option<JobOutcome>,
    /// Whether the script has ended after its deadline.
    is_late: bool,
    has_passed_check: bool,
}

/// A cluster with one run, and the scripts of its members.
struct Trial {
    world: World,
    params: RunParams,
    truth: BTreeMap<NodeName, Truth>,
    /// Jobs that have started, each with the time of its end.
    running: Vec<(Moment, Pid, QueryEvent)>,
    /// Crashed processes, each with the time of its restart.
    restarts: Vec<(Moment, Pid)>,
    failure_rate: f64,
}

impl Trial {
    fn new(seed: u64, failure_rate: f64) -> Trial {
        let mut world = cluster(N, seed, lan());
        world.expects_false_failures = true;
        let targets: Vec<NodeName> = world.processes.iter().map(|process| process.name.clone()).collect();
        let reboot = world.rng.usize(..3) == 0;
        let params = RunParams {
            name: "deploy".into(),
            targets: targets.iter().filter(|name| !reboot || **name != targets[CALLER]).cloned().collect(),
            batch: world.rng.bool().then(|| BatchSize::Members(world.rng.usize(1..4))),
            check: world.rng.bool().then(|| "web".into()),
            reboot,
            timeout: TIMEOUT,
            ..RunParams::default()
        };
        let truth = targets.into_iter().map(|name| (name, Truth::default())).collect();
        let mut trial =
            Trial { world, params, truth, running: Vec::new(), restarts: Vec::new(), failure_rate };
        (0..N).for_each(|pid| trial.add_handler(pid));
        trial
    }

    fn add_handler(&mut self, pid: Pid) {
        let filters = vec![EventFilter::Query(Some("deploy".into()))];
        self.world.with_node(pid, |node, _, _| node.event_protocol.set_handler_filters(filters));
    }

    fn crash(&mut self, pid: Pid) {
        self.world.crash(pid);
        self.restarts.push((self.world.now + Duration::from_millis(self.world.rng.u64(..8000)), pid));
    }

    /// Starts the jobs that members have received, ends those that are due, and restarts crashed members.
    fn run_scripts(&mut self) {
        let now = self.world.now;
        for pid in 0..self.world.processes.len() {
            for job in std::mem::take(&mut self.world.processes[pid].jobs) {
                let (kind, name) = (job.job.as_ref().unwrap(), &self.world.processes[pid].name);
                let truth = self.truth.get_mut(name).unwrap();
                if *kind == JobKind::Check {
                    let is_after_script = truth.script.is_some() || self.params.reboot;
                    assert!(is_after_script, "{name} checks before the end of its script");
                    assert!(
                        !self.params.reboot || truth.runner != Some(pid),
                        "{name} checks before its reboot"
                    );
                } else {
                    assert_eq!(truth.runner.replace(pid), None, "the script runs twice on {name}");
                }
                self.running.push((now + Duration::from_millis(self.world.rng.u64(..3000)), pid, job));
            }
        }
        let processes = &self.world.processes;
        let due = self.running.extract_if(.., |(at, pid, ..)| *at <= now && !processes[*pid].paused);
        for (_, pid, job) in due.collect::<Vec<_>>() {
            if self.world.processes[pid].node.is_some() {
                self.end_job(pid, &job);
            }
        }
        for (_, pid) in self.restarts.extract_if(.., |(at, _)| *at <= now).collect::<Vec<_>>() {
            let again = restart(&mut self.world, pid);
            self.add_handler(again);
        }
    }

    fn end_job(&mut self, pid: Pid, job: &QueryEvent) {
        let is_check = job.job == Some(JobKind::Check);
        let (rng, name) = (&mut self.world.rng, &self.world.processes[pid].name);
        let has_failed = rng.f64() < self.failure_rate;
        let mut outcome = if has_failed { JobResult::Failed } else { JobResult::Ok }.with_message("");
        let truth = self.truth.get_mut(name).unwrap();
        if is_check {
            truth.has_passed_check |= !has_failed;
        } else {
            outcome.exit_status = Some(has_failed.into());
            outcome.output = name.as_bytes().repeat([0, 1, 5000][rng.usize(..3)]);
            (truth.script, truth.is_late) = (Some(outcome.clone()), self.world.now >= job.deadline);
        }
        let input = EventInput::JobFinished(job.key, Box::new(outcome));
        self.world.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
        if self.params.reboot && !is_check && !has_failed {
            self.crash(pid);
        }
    }

    /// Executes the run and checks the law. `disturb` is called before each step. Returns the results.
    fn run(mut self, mut disturb: impl FnMut(&mut Trial)) -> Vec<JobResult> {
        let client = Arc::new(());
        let params = RunParams { client: Arc::downgrade(&client), ..self.params.clone() };
        let id = self.world.processes[CALLER].next_request_id();
        let input = EventInput::Request(id, EventRequest::StartRun(Box::new(params)));
        self.world.with_node(CALLER, |node, now, out| node.handle_event_input(input, now, out));
        let end = self.world.now + 2 * TIMEOUT * N as u32;
        let (mut results, mut outputs) = (BTreeMap::new(), BTreeMap::new());
        let mut is_done = false;
        while !is_done {
            assert!(self.world.now < end, "the run does not end");
            disturb(&mut self);
            self.world.run_for(STEP);
            self.run_scripts();
            for progress in std::mem::take(&mut self.world.processes[CALLER].run_progress) {
                match progress {
                    RunProgress::Started(targets) => assert!(targets.is_ok()),
                    RunProgress::Batch(_) => {
                        let all_ok = results.values().all(|result| *result == JobResult::Ok);
                        assert!(all_ok || self.params.batch.is_none(), "a batch starts after {results:?}");
                    }
                    RunProgress::Output { from, output, .. } => {
                        assert!(outputs.insert(from, output).is_none())
                    }
                    RunProgress::Result(names, outcome) => {
                        for name in names {
                            self.check_result(&name, &outcome, outputs.get(&name));
                            assert_eq!(results.insert(name, outcome.result), None, "a second result");
                        }
                    }
                    RunProgress::Done => is_done = true,
                }
            }
        }
        assert!(results.keys().eq(&self.params.targets), "{results:?}");
        // Delayed copies of the queries arrive in this time.
        self.world.run_for(Duration::from_secs(6));
        self.run_scripts();
        for (name, _) in
            results.iter().filter(|(_, result)| matches!(result, JobResult::Skipped | JobResult::Down))
        {
            assert_eq!(self.truth[name].runner, None, "{name} has run the script");
        }
        results.into_values().collect()
    }

    fn check_result(&self, name: &NodeName, outcome: &JobOutcome, output: Option<&Vec<u8>>) {
        let truth = &self.truth[name];
        let script = truth.script.as_ref();
        assert!(output.is_none_or(|output| script.is_some_and(|script| script.output == *output)), "{name}");
        let has_restarted = self.world.pick(|process| process.name == *name).len() > 1;
        // The report has to say so if the result or the output of the script has not arrived.
        let is_complete = script.is_some_and(|script| script.output.is_empty() || output.is_some());
        let is_true = match outcome.result {
            JobResult::Ok if self.params.check.is_some() && !truth.has_passed_check => false,
            JobResult::Ok if !is_complete && outcome.message.is_empty() => false,
            JobResult::Ok if self.params.reboot => has_restarted,
            JobResult::Ok => script.is_some_and(|script| script.result == JobResult::Ok),
            JobResult::Failed if outcome.exit_status == Some(1) => {
                script.is_some_and(|s| s.result == JobResult::Failed)
            }
            JobResult::Failed => self.params.check.is_some(),
            JobResult::Timeout => {
                self.params.reboot || self.params.check.is_some() || script.is_none() || truth.is_late
            }
            JobResult::NoHandler => false,
            JobResult::Lost | JobResult::Down | JobResult::Skipped => true,
        };
        let (result, has_passed_check) = (script.map(|script| script.result), truth.has_passed_check);
        assert!(
            is_true,
            "{name} is reported as {outcome}, but: script {result:?}, complete: {is_complete}, check: {has_passed_check}"
        );
    }
}

fn seeds(count: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    number("SERF_SIM_SEED").map_or(0..number("SERF_SIM_RUNS").unwrap_or(count), |seed| seed..seed + 1)
}

#[test]
fn every_result_arrives_despite_lost_repeated_and_late_datagrams() {
    for seed in seeds(by_effort(10, 20)) {
        println!("SERF_SIM_SEED={seed}");
        let mut trial = Trial::new(seed, 0.0);
        let delay = Duration::from_millis(300);
        let faults =
            NetworkFaults { loss: 0.1, duplicate: 0.2, late: 0.1, delay, ..NetworkFaults::default() };
        trial.world.inject_faults(faults, Duration::from_secs(3600));
        let results = trial.run(|_| ());
        assert!(results.iter().all(|result| *result == JobResult::Ok), "{results:?}");
    }
}

#[test]
fn script_runs_at_most_once_and_each_target_gets_one_true_result() {
    let mut seen = BTreeSet::new();
    for seed in seeds(by_effort(40, 80)) {
        println!("SERF_SIM_SEED={seed}");
        let mut trial = Trial::new(seed, 0.05);
        let (loss, delay) = (trial.world.rng.f64() * 0.5, Duration::from_secs(5));
        let faults = NetworkFaults { loss, duplicate: 0.3, late: 0.2, delay, ..NetworkFaults::default() };
        trial.world.inject_faults(faults, Duration::from_secs(3600));
        seen.extend(trial.run(|trial| {
            let world = &mut trial.world;
            let others =
                world.pick(|p| p.node.is_some() && !p.paused && p.name != world.processes[CALLER].name);
            let Some(pid) = world.rng.choice(others) else { return };
            let length = Duration::from_millis(world.rng.u64(100..30_000));
            match world.rng.usize(..300) {
                0 | 1 => trial.crash(pid),
                2 => world.pause(pid, length),
                3 => {
                    let (one, other): (BTreeSet<_>, _) = world.processes[..N]
                        .iter()
                        .map(|process| process.addr)
                        .partition(|_| world.rng.bool());
                    world.cut(LinkFault { from: one.clone(), to: other.clone(), loss: 1.0 }, length);
                    world.cut(LinkFault { from: other, to: one, loss: 1.0 }, length);
                }
                _ => {}
            }
        }));
    }
    use JobResult::{Down, Failed, Lost, Ok, Skipped, Timeout};
    assert!(seeds(40).count() < 40 || seen == [Ok, Skipped, Timeout, Failed, Lost, Down].into(), "{seen:?}");
}
