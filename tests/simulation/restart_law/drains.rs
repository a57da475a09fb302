//! The law of restarts for drains and maintenance.
//!
//! An operator deploys to one host, sets its maintenance and deletes its tag, in a random order and with a disk that is
//! sometimes full. The same operations then run again, with clean restarts of the host's agent at their steps. The
//! results, the tag, the starts of the script and the log have to be the same.

use crate::agreement::settling_bound;
use crate::chaos::run;
use crate::daemon::Signal;
use crate::host::{CHECK, Execution, Host, HostId, exit_with, service_check};
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::world::World;
use fastrand::Rng;
use serf::messaging::event_filter::EventFilter;
use serf::model::{JobId, JobResult, Moment, ResultTag};
use serf::node::inputs::{EventInput, EventRequest};
use serf::runs::{BatchSize, RunParams, RunProgress};
use serf::tasks::{EventScript, WRITE_RETRY_INTERVAL};
use std::time::Duration;

const CALLER: HostId = 0;
const TARGET: HostId = 1;
const HANDLER: &str = "deploy";

const TICK: Duration = Duration::from_millis(100);
const DRAIN_TIME: Duration = Duration::from_secs(1);
const MAX_DOWNTIME: Duration = Duration::from_secs(2);
/// Time between the end of a script, or of its reboot, and the start of the service.
const SERVICE_DELAY: Duration = Duration::from_secs(1);
/// Time after which the caller lists the tag that results from an operation.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Time limit of a run, which is enough for a restart at each of its steps.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    Good,
    ScriptFails,
    /// The script succeeds, but the service starts only after the run has failed.
    StartsTooLate,
}

/// State of the disk during a deploy. Afterwards, the operator makes room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disk {
    HasRoom,
    Full,
    FilledByScript,
}

#[derive(Clone, Copy, Debug)]
struct Deploy {
    version: Version,
    disk: Disk,
    drain: Duration,
    reboot: bool,
    script_time: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Deploy(Deploy),
    SetMaintenance,
    DeleteTag,
}

/// Step of an operation at which the agent can restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Drain,
    Script,
    Check,
    /// The command has just ended.
    End,
    /// The host has settled after the command.
    Idle,
}

const STEPS: [Step; 5] = [Step::Drain, Step::Script, Step::Check, Step::End, Step::Idle];

/// Piece of state that the host stores for its next agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Piece {
    Drains,
    JobRecords,
    LoggedMarks,
    Maintenance,
    /// Changes of the drains that did not fit on the disk at first.
    RepeatedWrites,
}

/// Everything that a user can see of one operation, apart from time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct View {
    result: Option<JobResult>,
    script_starts: usize,
    /// Number of log lines with the result of the script.
    logged_results: usize,
    /// Number of times that the tag has changed from `drained` or `maintenance` to `passing`.
    returns: usize,
    has_returned_during_script: bool,
    /// Tag that the caller lists in the end.
    tag: Option<ResultTag>,
}

struct Cluster {
    world: World,
    rng: Rng,
    forgets: Option<Piece>,
    /// Steps of the current operation at which the agent still has to restart.
    restarts: Vec<Step>,
    /// Time at which the next agent starts, while the target has none.
    agent_due: Option<Moment>,
    is_out: bool,
    view: View,
}

impl Cluster {
    fn new(seed: u64, forgets: Option<Piece>) -> Cluster {
        let mut world = World::new(seed, lan());
        world.expects_false_failures = true;
        world.add_host("caller", |_| ());
        world.add_host("target", |host| {
            let filters = vec![EventFilter::Query(Some(HANDLER.into()))];
            host.handler = Some(EventScript { filters, script: HANDLER.into() });
            host.check = Some(service_check(Duration::from_secs(1)));
            host.has_snapshot = true;
        });
        world.settle_within(settling_bound(&lan(), 2));
        let rng = Rng::with_seed(seed);
        let view = View::default();
        let mut cluster =
            Cluster { world, rng, forgets, restarts: Vec::new(), agent_due: None, is_out: false, view };
        cluster.settle();
        cluster
    }

    fn target(&mut self) -> &mut Host {
        &mut self.world.hosts[TARGET]
    }

    /// Returns the target's tag as the agent of a host lists it.
    fn tag_at(&self, at: HostId) -> Option<ResultTag> {
        let node = self.world.processes[self.world.hosts[at].pid].node.as_ref()?;
        let member = node.members().row(&self.world.hosts[TARGET].name)?.to_member();
        member.meta.tags().value(CHECK).and_then(ResultTag::parse)
    }

    fn is_script_running(&self) -> bool {
        self.world.hosts[TARGET].runs.iter().any(|run| run.is_job() && !run.has_ended)
    }

    /// Returns whether the target has an agent that is not stopping.
    fn is_agent_up(&self) -> bool {
        self.world.hosts[TARGET].daemon.as_ref().is_some_and(|daemon| daemon.exit.is_none())
    }

    /// Advances the time, starts the target's agent if it is due, and watches the tag.
    fn tick(&mut self) {
        self.world.run_for(TICK);
        let now = self.world.now;
        if !self.world.has_agent(TARGET) {
            let due = *self.agent_due.get_or_insert_with(|| now + MAX_DOWNTIME.mul_f64(self.rng.f64()));
            if now >= due {
                self.agent_due = None;
                self.forget();
                self.world.start_agent(TARGET);
            }
        }
        match self.tag_at(TARGET) {
            Some(ResultTag::Drained | ResultTag::Maintenance) => self.is_out = true,
            Some(ResultTag::PASSING) if self.is_out => {
                self.is_out = false;
                self.view.returns += 1;
                self.view.has_returned_during_script |= self.is_script_running();
            }
            _ => {}
        }
    }

    fn forget(&mut self) {
        let host = &mut self.world.hosts[TARGET];
        match self.forgets {
            Some(Piece::Drains) => host.drains.clear(),
            Some(Piece::JobRecords) => host.runs.iter_mut().for_each(|run| run.record = None),
            Some(Piece::LoggedMarks) => host.runs.iter_mut().for_each(|run| run.is_logged = false),
            Some(Piece::Maintenance) => host.maintenance = None,
            Some(Piece::RepeatedWrites) | None => {}
        }
    }

    fn settle(&mut self) {
        while !self.is_agent_up() {
            self.tick();
        }
        let end = self.world.now + SETTLE_TIME;
        while self.world.now < end {
            self.tick();
        }
    }

    /// Stops the agent if a restart is planned for this step. [`Cluster::tick`] starts the next one.
    fn reach(&mut self, step: Step) {
        if self.is_agent_up() && self.restarts.contains(&step) {
            self.restarts.retain(|planned| *planned != step);
            self.world.tally.count(match step {
                Step::Drain => "restarts during a drain",
                Step::Script => "restarts during a script",
                Step::Check => "restarts before a check",
                Step::End | Step::Idle => "restarts between commands",
            });
            let signal = if self.rng.bool() { Signal::Interrupt } else { Signal::Terminate };
            self.world.signal(TARGET, signal);
        }
    }

    fn perform(&mut self, operation: Operation, restarts: Vec<Step>) -> View {
        self.world.trace(|| format!("{operation:?} with restarts at {restarts:?}"));
        self.restarts = restarts;
        if matches!(operation, Operation::Deploy(Deploy { disk: Disk::Full, .. })) {
            // A job that could not be stored is lost in a restart before there is room, as its warning says.
            self.restarts.retain(|step| !matches!(step, Step::Script | Step::Check));
        }
        let mut job = None;
        match operation {
            Operation::Deploy(deploy) => job = Some(self.deploy(deploy)),
            Operation::SetMaintenance => self.world.reload(TARGET, |host| host.maintenance = Some(CHECK)),
            Operation::DeleteTag => self.world.delete_check_tag(TARGET),
        }
        self.target().is_service_down = false;
        self.target().is_disk_full &= self.forgets == Some(Piece::RepeatedWrites);
        for step in [Step::End, Step::Idle] {
            self.reach(step);
            self.settle();
            self.target().is_disk_full = false;
        }
        self.view.logged_results = self.target().logged_jobs.iter().filter(|id| Some(**id) == job).count();
        self.view.tag = self.tag_at(CALLER);
        std::mem::take(&mut self.view)
    }

    /// Runs `serf run` to its end, and plays the effects of its script. Returns the id of the job.
    fn deploy(&mut self, deploy: Deploy) -> JobId {
        let host = self.target();
        host.is_disk_full = deploy.disk == Disk::Full;
        host.handler_takes = deploy.script_time;
        host.handler_outcome = exit_with((deploy.version == Version::ScriptFails).into());
        let was_in_service = !self.is_out;
        let job = self.start_run(deploy);
        let drain_middle = self.world.now + DRAIN_TIME / 2;
        let mut script: Option<Execution> = None;
        let mut service_due = None;
        while !self.read_progress() {
            self.tick();
            let now = self.world.now;
            if let Some(started) = self.target().runs.iter().find(|run| run.query == Some(job)).cloned()
                && script.as_ref().is_none_or(|known| known.started != started.started)
            {
                self.view.script_starts += 1;
                // An agent that has stopped before the script has logged that, and has put its host back as it was.
                self.target().logged_jobs.clear();
                if was_in_service {
                    self.view.returns = 0;
                }
                self.target().is_service_down = true;
                self.target().is_disk_full = deploy.disk != Disk::HasRoom;
                script = Some(started);
            }
            match (&script, service_due) {
                (None, _) if now >= drain_middle => self.reach(Step::Drain),
                (None, _) => {}
                (Some(script), _) if now < script.ends => self.reach(Step::Script),
                (Some(_), None) if deploy.reboot => {
                    self.world.switch_off(TARGET, true);
                    service_due = Some(now + MAX_DOWNTIME + SERVICE_DELAY);
                }
                (Some(_), None) => service_due = Some(now + SERVICE_DELAY),
                (Some(_), Some(due)) if now < due => self.reach(Step::Check),
                (Some(_), Some(_)) => self.target().is_service_down = deploy.version != Version::Good,
            }
        }
        job
    }

    fn start_run(&mut self, deploy: Deploy) -> JobId {
        let params = RunParams {
            name: HANDLER.into(),
            targets: vec![self.target().name.clone()],
            timeout: TIMEOUT,
            batch: Some(BatchSize::Members(1)),
            check: Some(CHECK.into()),
            drain: deploy.drain,
            reboot: deploy.reboot,
            ..RunParams::default()
        };
        let pid = self.world.hosts[CALLER].pid;
        let request = self.world.processes[pid].next_request_id();
        let input = EventInput::Request(request, EventRequest::StartRun(Box::new(params)));
        self.world.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
        match self.world.processes[pid].run_progress.pop() {
            Some((_, RunProgress::Started(Ok((job, _))))) => job,
            other => panic!("the run has not started: {other:?}"),
        }
    }

    /// Records the result that the caller has reported. Returns whether the run has ended.
    fn read_progress(&mut self) -> bool {
        let pid = self.world.hosts[CALLER].pid;
        let mut has_ended = false;
        for (_, progress) in std::mem::take(&mut self.world.processes[pid].run_progress) {
            self.world.trace(|| format!("{progress:?}"));
            match progress {
                RunProgress::Result(_, outcome) => self.view.result = Some(outcome.result),
                RunProgress::Done(_) => has_ended = true,
                _ => {}
            }
        }
        has_ended
    }
}

fn random_operation(rng: &mut Rng) -> Operation {
    match rng.u8(..6) {
        0 => Operation::SetMaintenance,
        1 => Operation::DeleteTag,
        _ => Operation::Deploy(Deploy {
            // A late start is the rarest case, because its run lasts until the timeout.
            version: match rng.u8(..6) {
                0 => Version::StartsTooLate,
                1 | 2 => Version::ScriptFails,
                _ => Version::Good,
            },
            disk: [Disk::HasRoom, Disk::HasRoom, Disk::Full, Disk::FilledByScript][rng.usize(..4)],
            drain: if rng.u8(..4) > 0 { DRAIN_TIME } else { Duration::ZERO },
            reboot: rng.u8(..4) == 0,
            script_time: Duration::from_millis(rng.u64(500..6000)),
        }),
    }
}

/// Operation, with the steps at which the agent restarts.
#[derive(Debug)]
struct Planned {
    operation: Operation,
    restarts: Vec<Step>,
}

fn random_plan(rng: &mut Rng) -> [Planned; 2] {
    let restarts_everywhere = rng.bool();
    [(); 2].map(|()| Planned {
        operation: random_operation(rng),
        restarts: STEPS.into_iter().filter(|_| restarts_everywhere || rng.bool()).collect(),
    })
}

fn views_without_restarts(plan: &[Planned], seed: u64) -> Vec<View> {
    let mut cluster = Cluster::new(seed, None);
    plan.iter().map(|planned| cluster.perform(planned.operation, Vec::new())).collect()
}

fn views_with_restarts(plan: &[Planned], cluster: &mut Cluster) -> Vec<View> {
    plan.iter().map(|planned| cluster.perform(planned.operation, planned.restarts.clone())).collect()
}

#[test]
fn restarts_change_nothing_but_time() {
    let expected = [
        "restarts during a drain",
        "restarts during a script",
        "restarts before a check",
        "restarts between commands",
    ];
    run("restart_law::drains::restarts_change", 0..runs(by_effort(20, 200)), &expected, |seed| {
        let plan = random_plan(&mut Rng::with_seed(seed));
        let mut cluster = Cluster::new(seed, None);
        assert_eq!(views_with_restarts(&plan, &mut cluster), views_without_restarts(&plan, seed), "{plan:?}");
        (cluster.world.tally, cluster.world.now.since(Moment::ZERO))
    });
}

#[test]
fn law_fails_if_the_host_forgets_any_piece() {
    let deploy = |version, disk| Operation::Deploy(Deploy { version, disk, ..DRAINED_DEPLOY });
    for (piece, operation, step) in [
        (Piece::Drains, deploy(Version::ScriptFails, Disk::HasRoom), Step::Idle),
        (Piece::JobRecords, deploy(Version::Good, Disk::HasRoom), Step::Script),
        (Piece::LoggedMarks, deploy(Version::Good, Disk::HasRoom), Step::Idle),
        (Piece::Maintenance, Operation::SetMaintenance, Step::Idle),
        (Piece::RepeatedWrites, deploy(Version::StartsTooLate, Disk::FilledByScript), Step::End),
    ] {
        let plan = [Planned { operation, restarts: vec![step] }];
        let expected = views_without_restarts(&plan, 0);
        assert_eq!(views_with_restarts(&plan, &mut Cluster::new(0, None)), expected, "{piece:?}");
        assert_ne!(views_with_restarts(&plan, &mut Cluster::new(0, Some(piece))), expected, "{piece:?}");
    }
}

const DRAINED_DEPLOY: Deploy = Deploy {
    version: Version::Good,
    disk: Disk::HasRoom,
    drain: DRAIN_TIME,
    reboot: false,
    script_time: Duration::from_secs(6),
};

#[test]
fn full_disk_refuses_only_drains_and_reboots_and_leaves_the_host_in_service() {
    let mut cluster = Cluster::new(0, None);
    let drained = Deploy { disk: Disk::Full, ..DRAINED_DEPLOY };
    let plain = Deploy { drain: Duration::ZERO, ..drained };
    for (deploy, result, script_starts) in [
        (drained, JobResult::Failed, 0),
        (Deploy { reboot: true, ..plain }, JobResult::Failed, 0),
        (plain, JobResult::Ok, 1),
    ] {
        let tag = Some(ResultTag::PASSING);
        let expected =
            View { result: Some(result), script_starts, logged_results: 1, tag, ..View::default() };
        assert_eq!(cluster.perform(Operation::Deploy(deploy), Vec::new()), expected, "{deploy:?}");
    }
}

#[test]
fn repeated_write_keeps_a_failed_host_drained_even_after_a_crash() {
    let mut cluster = Cluster::new(0, None);
    cluster.deploy(Deploy { version: Version::StartsTooLate, disk: Disk::FilledByScript, ..DRAINED_DEPLOY });
    cluster.target().is_disk_full = false;
    cluster.target().is_service_down = false;
    cluster.world.run_for(WRITE_RETRY_INTERVAL);
    cluster.world.signal(TARGET, Signal::Kill);
    cluster.settle();
    assert_eq!(cluster.tag_at(CALLER), Some(ResultTag::Drained));
}
