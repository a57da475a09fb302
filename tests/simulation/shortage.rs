//! Shortages on a simulated host, and the launches of its scripts.
//!
//! A script begins when its agent learns that the launch has ended, and a launch ends with its agent.

use crate::daemon::Daemon;
use crate::host::{Fact, Host, HostId};
use crate::world::{Event, World};
use fastrand::Rng;
use serf::model::Moment;
use serf::tasks::{
    ElectionScript, ExecutionEnd, Launch, LaunchOutcome, LaunchReport, ScriptId, StartError, StartErrorKind,
};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// Each launch takes this long, as on a busy disk.
    SlowLaunch(Duration),
    /// Each launch fails, as with a full process table.
    NoProcess,
    /// The thread of the scripts stands still, while the rest of the agent runs.
    Stall,
}

impl Shortage {
    /// Names under which the tally counts the shortages.
    pub(crate) const NAMES: [&str; 3] = ["slow launches", "full process tables", "stalls of the scripts"];

    pub(crate) fn choose(rng: &mut Rng) -> Shortage {
        let launch_time = Duration::from_millis([50, 700, 4_000, 7_000, 30_000][rng.usize(..5)]);
        [Shortage::SlowLaunch(launch_time), Shortage::NoProcess, Shortage::Stall][rng.usize(..3)]
    }

    fn name(self) -> &'static str {
        match self {
            Shortage::SlowLaunch(_) => Shortage::NAMES[0],
            Shortage::NoProcess => Shortage::NAMES[1],
            Shortage::Stall => Shortage::NAMES[2],
        }
    }
}

/// Whether the hosts of a random scenario have shortages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resources {
    Plenty,
    Scarce,
}

/// Launch that has not ended.
#[derive(Debug)]
pub(crate) struct SlowLaunch {
    launch: Launch,
    began: Moment,
}

impl Host {
    pub(crate) fn is_stalled(&self) -> bool {
        self.shortage == Some(Shortage::Stall)
    }

    /// Returns the shortage that affects the launch of this script.
    fn shortage_for(&self, id: &ScriptId) -> Option<Shortage> {
        self.shortage.filter(|_| self.check_needs_process || !matches!(id, ScriptId::Check(..)))
    }

    fn launch_time(&self, id: &ScriptId) -> Duration {
        if let Some(Shortage::SlowLaunch(time)) = self.shortage_for(id) { time } else { Duration::ZERO }
    }
}

impl World {
    /// Replaces the shortage of a host.
    pub(crate) fn set_shortage(&mut self, at: HostId, shortage: Option<Shortage>) {
        self.trace(|| format!("{} has the shortage {shortage:?}", self.hosts[at].name));
        if let Some(shortage) = shortage {
            self.tally.count(shortage.name());
            self.hosts[at].has_had_shortage = true;
        }
        self.hosts[at].shortage = shortage;
        self.advance_scripts(at);
    }

    /// Begins a random shortage that ends after `length`, unless the host has one.
    pub(crate) fn cause_shortage(&mut self, at: HostId, length: Duration, rng: &mut Rng) {
        if self.hosts[at].shortage.is_none() {
            self.set_shortage(at, Some(Shortage::choose(rng)));
            self.calendar.enter(self.now + length, Event::ShortageEnds(at));
        }
    }

    pub(crate) fn begin_launch(&mut self, at: HostId, launch: Launch, daemon: &mut Daemon) {
        if let ScriptId::Job(id, _) = launch.id {
            self.note(at, || Fact::Launching(id));
        }
        let host = &self.hosts[at];
        let now = self.processes[host.pid].clock.local(self.now);
        let begun = daemon.launches.begin(&launch, now, || match host.shortage_for(&launch.id) {
            Some(Shortage::NoProcess) => {
                Err(StartError { kind: StartErrorKind::Temporary, message: "no process".into() })
            }
            _ => Ok(SlowLaunch { launch: launch.clone(), began: self.now }),
        });
        let takes = host.launch_time(&launch.id);
        match begun {
            Ok(()) if takes.is_zero() => {}
            Ok(()) => self.calendar.enter(self.now + takes, Event::Host(at)),
            Err(error) => {
                self.tally.count("scripts that could not be launched");
                daemon.scripts.fail_start(&launch.id, error, now);
            }
        }
    }

    /// Handles the launches that have ended or take too long. Returns whether there were any.
    pub(crate) fn finish_launches(&mut self, at: HostId, daemon: &mut Daemon) -> bool {
        let host = &self.hosts[at];
        let now = self.processes[host.pid].clock.local(self.now);
        let reports = daemon.launches.poll(now, |SlowLaunch { launch, began }| {
            (self.now >= *began + host.launch_time(&launch.id)).then(|| Ok(launch.clone()))
        });
        let has_news = !reports.is_empty();
        for LaunchReport { id, outcome, .. } in reports {
            match outcome {
                LaunchOutcome::Started { process, took } => {
                    daemon.scripts.confirm_launch(&id, took);
                    self.run_launched(at, Launch { deadline: process.deadline + took, ..process }, daemon);
                }
                LaunchOutcome::Failed(error) => daemon.scripts.fail_start(&id, error, now),
                LaunchOutcome::Unwanted(_) => self.tally.count("abandoned launches"),
            }
        }
        has_news
    }

    fn run_launched(&mut self, at: HostId, launch: Launch, daemon: &mut Daemon) {
        let now = self.processes[self.hosts[at].pid].clock.local(self.now);
        match launch.id {
            ScriptId::Job(..) if self.hosts[at].refuses(&launch) => {
                let end = ExecutionEnd::not_started("the disk is full".into());
                return daemon.scripts.finish_execution(&launch.id, end, now);
            }
            ScriptId::Job(id, _) => daemon.scripts.confirm_start(id, now),
            ScriptId::Election(_, ElectionScript::Start) => return daemon.guarded_start = Some(launch),
            _ => {}
        }
        self.start_script(at, launch);
    }

    /// Lets a launched `start` script begin. Call this when the rules have had the chance to interrupt it.
    pub(crate) fn release_guarded_start(&mut self, at: HostId, daemon: &mut Daemon) {
        let Some(launch) = daemon.guarded_start.take() else { return };
        let clock = self.processes[self.hosts[at].pid].clock;
        // Maximum time that the manual permits.
        self.hosts[at].effect_limit = launch.held_until.map_or(Moment::ZERO, |at| clock.global(at));
        self.start_script(at, launch);
    }
}
