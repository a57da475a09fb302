//! A simulated host, which outlives its agents: its configuration, its files and the processes of its scripts. `daemon`
//! contains the agent's side.

use crate::daemon::{Daemon, Signal};
use crate::pool::Pool;
use crate::process::{Pid, ProcessClock};
use crate::releases::Release;
use crate::shortage::Shortage;
use crate::switch::Port;
use crate::world::{Event, World};
use serf::election::{ADDRESS_EXPIRY_DELAY, AddressObstacle};
use serf::membership::Config;
use serf::model::{self, JobId, JobOutcome, JobRecord, JobResult, Moment, NodeName, Problem, Tags};
use serf::tasks::floating::{AddressResult, AddressStep, address_lifetime};
use serf::tasks::{
    Check, DrainMap, ElectionConfig, ElectionScript, EventScript, IfUnstored, Launch, ScriptId,
};
use std::net::SocketAddr;
use std::time::Duration;

/// Name of the health check of a host.
pub(crate) const CHECK: &str = "web";
/// Run time of a health check.
const CHECK_TIME: Duration = Duration::from_millis(10);

/// Index of a host in `World::hosts`.
pub(crate) type HostId = usize;

/// Process of a script.
#[derive(Clone, Debug)]
pub(crate) struct Execution {
    pub id: ScriptId,
    /// Id of the query or job that the script handles.
    pub query: Option<JobId>,
    /// Record in the job's file. `None` unless the script belongs to a job, and the host keeps jobs.
    pub record: Option<JobRecord>,
    /// Agent that waits for the outcome, if any.
    pub owner: Option<Pid>,
    /// Boot of the host in which the script has started.
    pub boot: u64,
    pub started: Moment,
    pub deadline: Moment,
    pub ends: Moment,
    pub outcome: JobOutcome,
    pub has_ended: bool,
    /// Whether the files of the job mark its result as logged.
    pub is_logged: bool,
}

impl Execution {
    pub(crate) fn is_job(&self) -> bool {
        matches!(self.id, ScriptId::Job(..))
    }

    pub(crate) fn is_stop(&self) -> bool {
        matches!(self.id, ScriptId::Election(_, ElectionScript::Stop))
    }

    /// Returns whether this is a `start` script that is still running, and will exit with an error.
    pub(crate) fn is_failing_start(&self) -> bool {
        let is_start = matches!(self.id, ScriptId::Election(_, ElectionScript::Start));
        is_start && !self.has_ended && self.outcome == exit_with(1)
    }

    /// Returns whether this is a `stop` script that takes longer than its time limit.
    pub(crate) fn is_hanging_stop(&self) -> bool {
        self.is_stop() && self.outcome.result == JobResult::Timeout
    }
}

/// Entry in the journal, from which the laws of `serf run` learn what has really happened on a host.
#[derive(Debug)]
pub(crate) enum Fact {
    Queued(JobId),
    /// A withdrawal of this job has reached the agent.
    Withdrawn(JobId),
    Draining(JobId),
    /// The scripts have reported the end of this job.
    Closed(JobId),
    AwaitsCheck(JobId),
    /// The launch of a script of this job has begun.
    Launching(JobId),
    Started(Execution),
    Ended(Execution),
    Announced(Tags),
    /// An operator has deleted the tag of the check.
    TagDeleted,
}

#[derive(Debug)]
pub(crate) struct Host {
    pub name: NodeName,
    pub addr: SocketAddr,
    /// Latest process of the agent.
    pub pid: Pid,
    /// State of the agent's scripts. `None` without an agent, and while [`World::advance_scripts`] uses it.
    pub daemon: Option<Box<Daemon>>,
    pub release: Release,
    pub settings: Config,
    /// Relative error of the clock.
    pub drift: f64,
    pub boot: u64,

    // Files. [`World::reload`] applies the configuration and the maintenance.
    pub handler: Option<EventScript>,
    /// Pool of a balancer, which has event handlers of its own.
    pub pool: Option<Pool>,
    pub check: Option<Check>,
    pub election: Option<ElectionConfig>,
    /// Tag that an operator has set to `maintenance`.
    pub maintenance: Option<&'static str>,
    pub has_snapshot: bool,
    /// The setting `retry_join`. Without it, the agent joins any other member.
    pub seeds: Vec<SocketAddr>,
    pub rejoins_after_leave: bool,
    /// Time of the latest signal that has ended an agent of this host.
    pub last_signal: Option<Moment>,
    /// Whether an agent of this host has ever been paused.
    pub has_been_paused: bool,
    pub drains: DrainMap,
    pub history_file: Option<Vec<u8>>,
    /// Whether the disk has no room for new drains, or for the records of jobs.
    pub is_disk_full: bool,
    /// Jobs whose results the agents have logged.
    pub logged_jobs: Vec<JobId>,

    // Behaviour of the scripts.
    pub handler_takes: Duration,
    pub handler_outcome: JobOutcome,
    pub is_service_down: bool,
    pub start_fails: bool,
    pub start_takes: Duration,
    pub stop_fails: bool,
    pub stop_takes: Duration,
    pub shortage: Option<Shortage>,
    pub has_had_shortage: bool,
    /// Whether a shortage also hits the check. Otherwise the check stands for one by HTTP or TCP.
    pub check_needs_process: bool,
    /// Whether the interface of the floating address has a link.
    pub has_link: bool,
    pub port: Port,

    /// Whether the election's `start` has begun, and its `stop` has failed or has not ended.
    pub has_effect: bool,
    /// Time of the world at which the effect of the last `start` expires.
    pub effect_limit: Moment,
    /// Whether the agent was killed or paused since the last `start`. The effect then ends by itself at `effect_limit`,
    /// which is a condition of the guarantee.
    pub is_unattended: bool,
    /// Time until which an injected fault may keep the election's `stop` from running.
    pub stop_is_late_until: Moment,
    /// Time of the world at which the kernel removes the floating address.
    pub address_until: Moment,
    /// Number of times that the floating address has been announced.
    pub announcements: u32,
    /// Time of the world at which the floating address was last announced.
    pub announced: Moment,
    /// Scripts that are running, or whose outcomes an agent may still read.
    pub runs: Vec<Execution>,
}

impl Host {
    /// Creates a host without an agent and without scripts.
    pub(crate) fn new(name: NodeName, addr: SocketAddr, settings: Config) -> Host {
        Host {
            name,
            addr,
            pid: Pid::MAX,
            daemon: None,
            release: Release::Current,
            settings,
            drift: 0.0,
            boot: 0,
            handler: None,
            pool: None,
            check: None,
            election: None,
            maintenance: None,
            has_snapshot: false,
            seeds: Vec::new(),
            drains: DrainMap::new(),
            history_file: None,
            is_disk_full: false,
            logged_jobs: Vec::new(),
            rejoins_after_leave: false,
            last_signal: None,
            has_been_paused: false,
            handler_takes: Duration::ZERO,
            handler_outcome: exit_with(0),
            is_service_down: false,
            start_fails: false,
            start_takes: Duration::from_millis(50),
            stop_fails: false,
            stop_takes: Duration::from_millis(50),
            shortage: None,
            has_had_shortage: false,
            check_needs_process: false,
            has_link: true,
            port: Port::default(),
            address_until: Moment::ZERO,
            announcements: 0,
            announced: Moment::ZERO,
            has_effect: false,
            effect_limit: Moment::ZERO,
            is_unattended: false,
            stop_is_late_until: Moment::ZERO,
            runs: Vec::new(),
        }
    }

    /// Returns whether the next agent reports the jobs of the current one.
    pub(crate) fn keeps_jobs(&self) -> bool {
        self.has_snapshot && self.release == Release::Current
    }

    /// Stores the drains. As on a real disk, removing the file or leaving it as it is needs no room.
    pub(crate) fn write_drains(&mut self, drains: &DrainMap) -> Result<(), Problem> {
        if self.is_disk_full && !drains.is_empty() && *drains != self.drains {
            return Err("the disk is full".into());
        }
        self.drains = drains.clone();
        Ok(())
    }

    /// Returns whether the keeper of a job refuses to start this script.
    pub(crate) fn refuses(&self, launch: &Launch) -> bool {
        let needs_record = launch.job.as_ref().is_some_and(|job| job.if_unstored == IfUnstored::Refuse);
        needs_record && self.keeps_jobs() && self.is_disk_full
    }

    /// Returns whether the election's `stop` runs, and takes longer than its time limit.
    pub(crate) fn has_hanging_stop(&self) -> bool {
        self.runs.iter().any(Execution::is_hanging_stop)
    }

    /// Acts as the kernel does, and lets an address expire as late as the kernel may.
    pub(crate) fn execute_address_step(
        &mut self,
        step: AddressStep,
        clock: ProcessClock,
        now: Moment,
    ) -> AddressResult {
        match step {
            AddressStep::Remove => self.address_until = Moment::ZERO,
            AddressStep::Disconnect => {}
            _ if !self.has_link => return AddressResult::Unfit(AddressObstacle::NoLink),
            AddressStep::Inspect => {}
            AddressStep::Hold { renews: false, announces, .. } if now < self.address_until => {
                self.announcements += u32::from(announces);
            }
            AddressStep::Hold { gone_by, announces, .. } => {
                let lifetime = address_lifetime(gone_by, clock.local(now));
                let was_missing = self.address_until <= now;
                assert!(!lifetime.is_zero(), "the kernel refuses an address without a lifetime");
                self.address_until = clock.global(clock.local(now) + lifetime + ADDRESS_EXPIRY_DELAY);
                self.announcements += u32::from(announces || was_missing);
                return AddressResult::Held { lifetime, was_missing };
            }
        }
        AddressResult::Done
    }

    /// Records the end of the agent. Only the scripts of jobs and of a pool, and the `stop` script, go on.
    pub(crate) fn end_agent(&mut self) {
        self.daemon = None;
        self.is_unattended = true;
        let has_pool = self.pool.is_some();
        let goes_on = |run: &Execution| has_pool || run.is_job() || run.is_stop();
        self.runs.retain(|run| run.record.is_some() || goes_on(run) && !run.has_ended);
        self.runs.iter_mut().for_each(|run| run.owner = None);
    }
}

/// Returns the check of the service, which one result is enough to change.
pub(crate) fn service_check(interval: Duration) -> Check {
    let name = CHECK.into();
    let instances = vec![serf::tasks::CheckInstance::from_script("check".into())];
    let timeout = Duration::from_secs(1);
    Check { name, instances, interval, timeout, failures: 1, successes: 1 }
}

pub(crate) fn exit_with(status: u8) -> JobOutcome {
    let result = if status == 0 { JobResult::Ok } else { JobResult::Failed };
    JobOutcome { exit_status: Some(status), ..result.with_message("") }
}

pub(crate) fn killed_by(signal: u8) -> JobOutcome {
    JobOutcome { signal: Some(signal), ..JobResult::Failed.with_message("") }
}

impl World {
    /// Adds a host, and starts its agent after `prepare` has adapted the host.
    pub(crate) fn add_host(&mut self, name: &str, prepare: impl FnOnce(&mut Host)) {
        let name = NodeName::new(name).expect("a short name");
        let mut host = Host::new(name, self.fresh_address(), self.config.clone());
        prepare(&mut host);
        self.hosts.push(host);
        self.start_agent(self.hosts.len() - 1);
    }

    pub(crate) fn has_agent(&self, at: HostId) -> bool {
        self.processes[self.hosts[at].pid].node.is_some()
    }

    /// Returns whether the agent of a host exists, and is not paused.
    pub(crate) fn is_running(&self, at: HostId) -> bool {
        self.has_agent(at) && !self.processes[self.hosts[at].pid].paused
    }

    /// Ends all processes of a host, with SIGTERM if `is_orderly` is set. Its next agent runs in a new boot.
    pub(crate) fn switch_off(&mut self, at: HostId, is_orderly: bool) {
        if is_orderly {
            self.cut_off_jobs(at, killed_by(15));
            self.signal(at, Signal::Terminate);
        }
        self.signal(at, Signal::Kill);
        self.cut_off_jobs(at, JobResult::Lost.with_message(""));
        self.hosts[at].runs.retain(Execution::is_job);
        self.hosts[at].has_effect = false;
        self.hosts[at].address_until = Moment::ZERO;
        self.hosts[at].boot += 1;
    }

    fn cut_off_jobs(&mut self, at: HostId, outcome: JobOutcome) {
        for run in self.hosts[at].runs.iter_mut().filter(|run| run.is_job() && !run.has_ended) {
            run.ends = self.now;
            run.outcome = outcome.clone();
        }
        self.tick_host(at);
    }

    /// Adds a fact to the journal, if it is enabled.
    pub(crate) fn note(&mut self, at: HostId, fact: impl FnOnce() -> Fact) {
        if let Some(journal) = &mut self.journal {
            journal.push((self.now, at, fact()));
        }
    }

    /// Starts the process of a script.
    pub(crate) fn start_script(&mut self, at: HostId, launch: Launch) {
        let now = self.now;
        if let Some(model::Event::User(event)) = launch.event.as_deref() {
            self.tally.count("handlers of user events");
            self.record_run(self.hosts[at].pid, event);
        }
        let host = &mut self.hosts[at];
        if let (Some(pool), Some(model::Event::Members(events))) = (&mut host.pool, launch.event.as_deref()) {
            let node = self.processes[host.pid].node.as_ref().expect("the agent runs");
            pool.start_script(&launch.id, &launch.command, events, node.members());
            host.handler_takes = pool.max_run_time(&launch.command).mul_f64(self.rng.f64());
        }
        let (takes, outcome) = match launch.id {
            ScriptId::Handler(_) | ScriptId::Job(..) => (host.handler_takes, host.handler_outcome.clone()),
            ScriptId::Check(..) => (CHECK_TIME, exit_with(host.is_service_down.into())),
            ScriptId::Election(_, ElectionScript::Stop) => {
                (host.stop_takes, exit_with(host.stop_fails.into()))
            }
            ScriptId::Election(_, ElectionScript::Start) => {
                self.tally.add("terms", u64::from(!host.has_effect));
                host.has_effect = true;
                host.is_unattended = false;
                (host.start_takes, exit_with(host.start_fails.into()))
            }
        };
        let deadline = self.processes[host.pid].clock.global(launch.deadline).max(now);
        let run = Execution {
            id: launch.id,
            query: launch.event.and_then(|event| match &*event {
                model::Event::Query(query) => Some(JobId(query.key.id)),
                _ => None,
            }),
            record: launch.job.map(|job| job.record).filter(|_| host.keeps_jobs() && !host.is_disk_full),
            owner: Some(host.pid),
            boot: host.boot,
            started: now,
            deadline,
            ends: deadline.min(now + takes),
            outcome: if now + takes > deadline { JobResult::Timeout.with_message("") } else { outcome },
            has_ended: false,
            is_logged: false,
        };
        // Without a record, a new agent cannot know that the script of an earlier one is still running.
        let is_copy = |other: &Execution| {
            let is_known = !other.has_ended && (other.owner.is_some() || other.record.is_some());
            let share_handler = run.query.and(other.query).is_some() && (run.is_job() || other.is_job());
            is_known && (other.id == run.id || share_handler)
        };
        assert!(!host.runs.iter().any(is_copy), "at {now}, {:?} overlaps on {}", run.id, host.name);
        self.calendar.enter(run.ends, Event::Host(at));
        self.note(at, || Fact::Started(run.clone()));
        self.hosts[at].runs.push(run);
    }

    /// Ends the scripts whose time is over, and lets the agent do what is due.
    pub(crate) fn tick_host(&mut self, at: HostId) {
        let now = self.now;
        let host = &mut self.hosts[at];
        for run in host.runs.iter_mut().filter(|run| !run.has_ended && run.ends <= now) {
            run.has_ended = true;
            host.pool.iter_mut().for_each(|pool| pool.end_script(&run.id));
            host.has_effect &= !run.is_stop() || run.outcome.result == JobResult::Failed;
            self.journal.iter_mut().for_each(|journal| journal.push((now, at, Fact::Ended(run.clone()))));
        }
        self.advance_scripts(at);
    }
}
