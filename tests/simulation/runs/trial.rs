//! A cluster whose hosts have the handler `deploy` and a health check, the runs on it, and what their scripts do to
//! the hosts. Each step checks the rules in `laws`.

use super::laws::{Service, Truth};
use crate::agreement::settling_bound;
use crate::daemon::Signal;
use crate::host::{Fact, Host, HostId, exit_with, service_check};
use crate::limits::QUIET_DATAGRAM_RATE;
use crate::network::LinkFault;
use crate::process::Pid;
use crate::setup::lan;
use crate::world::World;
use fastrand::Rng;
use serf::messaging::event_filter::EventFilter;
use serf::model::{JobId, JobOutcome, JobResult, Moment, NodeName};
use serf::node::inputs::{EventInput, EventRequest, RequestId};
use serf::runs::{RunParams, RunProgress};
use serf::tasks::EventScript;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) const MS: fn(u64) -> Duration = Duration::from_millis;
pub(crate) const S: fn(u64) -> Duration = Duration::from_secs;
pub(crate) const STEP: Duration = Duration::from_millis(50);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
pub(crate) const HANDLER: &str = "deploy";

/// Effect of a script on its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Signal(Signal),
    Reboot { is_orderly: bool },
    ServiceStarts,
}

/// Behaviour of the handler in one turn. It stops the service when it starts. For other queries, it has no effects.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    pub takes: Duration,
    pub outcome: JobOutcome,
    /// Effects, each with its time after the start of the script.
    pub effects: Vec<(Duration, Effect)>,
}

impl Script {
    /// Returns a script that succeeds, and starts the service again at its end.
    pub(crate) fn succeeding(takes: Duration) -> Script {
        Script { takes, outcome: exit_with(0), effects: vec![(takes, Effect::ServiceStarts)] }
    }
}

/// One `serf run`, as its client sees it, and what it has really done.
#[derive(Debug)]
pub(crate) struct Run {
    pub caller: HostId,
    pid: Pid,
    request: RequestId,
    pub params: RunParams,
    /// Id of the run, or the reason why it was refused.
    pub id: Result<JobId, String>,
    deadline: Moment,
    pub is_cancelled: bool,
    pub batches: Vec<Vec<NodeName>>,
    pub outputs: BTreeMap<NodeName, Vec<u8>>,
    pub results: BTreeMap<NodeName, JobOutcome>,
    /// Descriptions of what the run has waited for.
    pub waits: Vec<String>,
    /// Content of [`RunProgress::Done`], once it has arrived.
    pub end: Option<Result<(), String>>,
    /// Facts for each host.
    pub truth: Vec<Truth>,
}

impl Run {
    /// Returns the results in the order of the names.
    pub(crate) fn results(&self) -> Vec<JobResult> {
        self.results.values().map(|outcome| outcome.result).collect()
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.end == Some(Ok(())) && self.results().iter().all(|result| *result == JobResult::Ok)
    }
}

type ScriptSource = Box<dyn Fn(&mut Rng, &Host) -> Script>;

pub(crate) struct Trial {
    pub world: World,
    pub runs: Vec<Run>,
    pub services: Vec<Service>,
    /// Effects of scripts that are still to come.
    pub agenda: Vec<(Moment, HostId, Effect)>,
    /// Maximum time until an agent that has ended starts again.
    pub max_downtime: Duration,
    /// Whether the network loses or delays so many datagrams that running hosts can look failed.
    pub has_harsh_network: bool,
    restarts: BTreeMap<HostId, Moment>,
    script: ScriptSource,
    /// Effects of the next script of each host.
    next_effects: Vec<Vec<(Duration, Effect)>>,
}

pub(crate) fn handler(command: &str) -> Option<EventScript> {
    Some(EventScript { filters: vec![EventFilter::Query(Some(HANDLER.into()))], script: command.into() })
}

impl Trial {
    /// Starts `n` hosts after `prepare` has adapted each. `script` chooses the behaviour of each run of the handler.
    pub(crate) fn new(
        n: usize,
        seed: u64,
        prepare: impl FnMut(HostId, &mut Host),
        script: impl Fn(&mut Rng, &Host) -> Script + 'static,
    ) -> Trial {
        Trial::in_world(World::new(seed, lan()), n, prepare, script)
    }

    /// Works like [`Trial::new`], in an empty world with any settings and sites.
    pub(crate) fn in_world(
        mut world: World,
        n: usize,
        mut prepare: impl FnMut(HostId, &mut Host),
        script: impl Fn(&mut Rng, &Host) -> Script + 'static,
    ) -> Trial {
        world.expects_false_failures = true;
        world.journal = Some(Vec::new());
        world.limits.datagrams_per_second = QUIET_DATAGRAM_RATE;
        for at in 0..n {
            world.add_host(&format!("m{at}"), |host| {
                host.handler = handler("first");
                host.check = Some(service_check(S(5)));
                host.has_snapshot = true;
                prepare(at, host);
            });
            world.run_for(MS(20));
        }
        world.settle_within(settling_bound(&world.config, n));
        let pause = MS(world.rng.u64(500..2500));
        world.run_for(pause);
        let mut trial = Trial {
            world,
            runs: Vec::new(),
            services: vec![Service::default(); n],
            agenda: Vec::new(),
            max_downtime: S(8),
            has_harsh_network: false,
            restarts: BTreeMap::new(),
            script: Box::new(script),
            next_effects: vec![Vec::new(); n],
        };
        (0..n).for_each(|at| trial.choose_script(at));
        trial.observe();
        trial
    }

    /// Returns the parameters of a run on all hosts, without options.
    pub(crate) fn params(&self) -> RunParams {
        let targets = self.world.hosts.iter().map(|host| host.name.clone()).collect();
        RunParams { name: HANDLER.into(), targets, timeout: TIMEOUT, ..RunParams::default() }
    }

    pub(crate) fn host_of(&self, name: &NodeName) -> HostId {
        self.world.hosts.iter().position(|host| host.name == *name).expect("a host")
    }

    // ---- operations ----

    fn send_request(&mut self, caller: HostId, params: RunParams) -> (Pid, RequestId, Result<JobId, String>) {
        self.world.trace(|| format!("m{caller} starts {params:?}"));
        let pid = self.world.hosts[caller].pid;
        let request = self.world.processes[pid].next_request_id();
        let input = EventInput::Request(request, EventRequest::StartRun(Box::new(params)));
        self.world.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
        // After a pause, the agent holds requests back until it has the clocks of another member.
        let deadline = self.world.now + TIMEOUT;
        let started = loop {
            let reports = &mut self.world.processes[pid].run_progress;
            match reports.iter().position(|(id, _)| *id == request).map(|at| reports.remove(at)) {
                Some((_, RunProgress::Started(started))) => break started,
                None if self.world.now < deadline => self.world.run_for(Duration::from_millis(1)),
                _ => panic!("the first report is missing"),
            }
        };
        (pid, request, started.map(|(id, _)| id).map_err(|why| why.to_string()))
    }

    /// Starts a run, and returns its index in `runs`.
    pub(crate) fn start_run(&mut self, caller: HostId, params: RunParams) -> usize {
        let (pid, request, id) = self.send_request(caller, params.clone());
        let n = self.world.hosts.len();
        let end = id.clone().err().map(Err);
        let truth = vec![Truth::default(); n];
        let deadline = self.world.now + 2 * TIMEOUT * n as u32;
        self.runs.push(Run {
            caller,
            pid,
            request,
            params,
            id,
            deadline,
            is_cancelled: false,
            batches: Vec::new(),
            outputs: BTreeMap::new(),
            results: BTreeMap::new(),
            waits: Vec::new(),
            end,
            truth,
        });
        self.runs.len() - 1
    }

    /// Asks a new agent for the result of its own host, as the client does if only that result is missing.
    fn resume_runs(&mut self, at: HostId) {
        let name = self.world.hosts[at].name.clone();
        for index in 0..self.runs.len() {
            let run = &mut self.runs[index];
            let is_last =
                run.results.len() + 1 == run.params.targets.len() && !run.results.contains_key(&name);
            if run.caller == at && run.end.is_none() && is_last && run.truth[at].turn_began.is_some() {
                run.outputs.remove(&name);
                let params = RunParams {
                    targets: vec![name.clone()],
                    resume: run.id.clone().ok(),
                    ..run.params.clone()
                };
                let (pid, request, id) = self.send_request(at, params);
                assert_eq!(id, self.runs[index].id);
                self.runs[index].pid = pid;
                self.runs[index].request = request;
                self.world.tally.count("resumed runs");
            }
        }
    }

    pub(crate) fn cancel(&mut self, index: usize) {
        let Run { caller, pid, id: Ok(id), .. } = self.runs[index] else { return };
        if self.is_open(index) && self.world.is_running(caller) {
            self.world.trace(|| format!("{id:?} is cancelled"));
            self.world.tally.count("cancelled runs");
            self.runs[index].is_cancelled = true;
            self.world.note(caller, || Fact::Withdrawn(id));
            self.world.with_node(pid, |node, now, out| {
                node.handle_event_input(EventInput::CancelRun(id), now, out)
            });
        }
    }

    /// Disconnects some hosts from the others.
    pub(crate) fn split(&mut self, some: &[HostId], length: Duration) {
        let some: BTreeSet<_> = some.iter().map(|at| self.world.hosts[*at].addr).collect();
        let others: BTreeSet<_> =
            self.world.hosts.iter().map(|host| host.addr).filter(|addr| !some.contains(addr)).collect();
        self.world.cut(LinkFault { from: some.clone(), to: others.clone(), loss: 1.0 }, length);
        self.world.cut(LinkFault { from: others, to: some, loss: 1.0 }, length);
    }

    pub(crate) fn apply(&mut self, at: HostId, effect: Effect) {
        self.world.trace(|| format!("m{at}: {effect:?}"));
        match effect {
            Effect::Signal(signal) => self.world.signal(at, signal),
            Effect::ServiceStarts => self.world.hosts[at].is_service_down = false,
            Effect::Reboot { is_orderly } => {
                self.world.switch_off(at, is_orderly);
                // A waiting script can start during the shutdown. Its effects end with the boot as well.
                self.observe();
                self.agenda.retain(|(_, host, effect)| *host != at || *effect == Effect::ServiceStarts);
            }
        }
        self.observe();
    }

    fn choose_script(&mut self, at: HostId) {
        let host = &mut self.world.hosts[at];
        let Script { takes, outcome, effects } = (self.script)(&mut self.world.rng, host);
        host.handler_takes = takes;
        host.handler_outcome = outcome;
        self.next_effects[at] = effects;
    }

    /// Stops the service and schedules the effects of a script that has started.
    pub(crate) fn begin_effects(&mut self, at: HostId, started: Moment) {
        self.world.hosts[at].is_service_down = true;
        self.agenda
            .extend(self.next_effects[at].iter().map(|(after, effect)| (started + *after, at, *effect)));
        self.choose_script(at);
    }

    // ---- time ----

    /// Returns whether the client of a run waits for its agent.
    pub(crate) fn is_open(&self, index: usize) -> bool {
        self.runs[index].end.is_none() && self.world.processes[self.runs[index].pid].node.is_some()
    }

    /// Allows a run more time before it counts as endless.
    pub(crate) fn extend_deadline(&mut self, index: usize, time: Duration) {
        self.runs[index].deadline += time;
    }

    pub(crate) fn step(&mut self) {
        self.observe();
        self.world.run_for(STEP);
        self.observe();
        let now = self.world.now;
        for (_, at, effect) in self.agenda.extract_if(.., |(due, ..)| *due <= now).collect::<Vec<_>>() {
            self.apply(at, effect);
        }
        for at in 0..self.world.hosts.len() {
            let is_down = !self.world.has_agent(at);
            let rng = &mut self.world.rng;
            if is_down
                && now
                    >= *self.restarts.entry(at).or_insert_with(|| now + self.max_downtime.mul_f64(rng.f64()))
            {
                self.restarts.remove(&at);
                self.world.start_agent(at);
                self.resume_runs(at);
            }
        }
        for index in 0..self.runs.len() {
            let run = &mut self.runs[index];
            if !self.world.is_running(run.caller) {
                run.deadline += STEP;
            }
            assert!(now < run.deadline || !self.is_open(index), "the run does not end");
        }
    }

    pub(crate) fn run_for(&mut self, length: Duration) {
        (0..length.as_millis() / STEP.as_millis()).for_each(|_| self.step());
    }

    /// Advances the time until the run has ended or has lost its agent.
    pub(crate) fn finish(&mut self, index: usize) -> &Run {
        while self.is_open(index) {
            self.step();
        }
        &self.runs[index]
    }

    /// Checks what has happened on the hosts, and what the callers have reported, since the last call.
    pub(crate) fn observe(&mut self) {
        let mut reports = Vec::new();
        for (index, run) in self.runs.iter().enumerate() {
            let own = self.world.processes[run.pid].run_progress.extract_if(.., |(id, _)| *id == run.request);
            reports.extend(own.map(|(_, progress)| (index, progress)));
        }
        for (index, progress) in &reports {
            let (RunProgress::Batch(names) | RunProgress::Result(names, _)) = progress else { continue };
            for at in names.iter().map(|name| self.host_of(name)).collect::<Vec<_>>() {
                let Run { truth, params, .. } = &mut self.runs[*index];
                if let RunProgress::Result(_, outcome) = progress {
                    truth[at].is_tolerated = outcome.result == JobResult::Failed
                        && truth.iter().filter(|it| it.is_tolerated).count() < params.max_failures;
                } else {
                    truth[at].turn_began.get_or_insert(self.world.now);
                }
            }
        }
        self.record_recoveries();
        for (time, at, fact) in self.world.journal.replace(Vec::new()).unwrap_or_default() {
            self.check_fact(time, at, fact);
        }
        for (index, progress) in reports {
            self.check_progress(index, progress);
        }
    }
}
