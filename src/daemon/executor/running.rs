//! Tracks all child processes of `serf-handlers`: scripts that are being launched, running scripts, and processes that
//! finished scripts have left behind.

use super::execution::{Children, Execution, ExecutionProgress};
use super::invocation::Invocation;
use super::kind::AtExit;
use super::late_output::OutputReaders;
use super::orphans::{self, SigchldSignals, register_sigchld};
use super::pipes::PIPES;
use super::start_error::{setup_error, thread_error};
use crate::daemon::launcher::{Launcher, Pending};
use crate::model::{JobId, Moment, Text};
use crate::system::process_groups::is_running_timeout;
use crate::tasks::{
    ExecutionEnd, Launch, LaunchReport, Launches, ScriptId, Scripts, StartError, StartErrorKind,
};
use mio::{Registry, Token};
use rustix::process::Pid;
use std::io;
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;

pub(super) const SIGCHLD_TOKEN: Token = Token(PIPES.0 + 1);

/// Interval at which the agent checks whether a leftover `timeout` command has exited. An election's `stop` script can
/// leave such a command running when the script itself is killed. The command may not be a direct child of the agent,
/// so the agent cannot rely on SIGCHLD.
const SPARED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A `timeout` command that an election's `stop` script has left running. If the script runs `timeout 60 ...` and then
/// exceeds its own time limit, the agent kills the script but lets that command finish.
struct SparedStop {
    election: Text,
    process: Pid,
    poll_at: Moment,
}

/// Execution, with the script that it belongs to.
struct Entry {
    id: ScriptId,
    execution: Execution,
    /// Id of the `serf run` job that this script belongs to. It is cleared once the scheduler ([`Scripts`]) has been
    /// notified that the script has started. Always `None` for scripts that are not part of a job.
    unconfirmed_job: Option<JobId>,
}

pub(super) struct RunningScripts {
    launches: Launches<Pending<Result<Execution, StartError>>>,
    running: Vec<Entry>,
    /// Killed scripts of checks and elections whose processes still exist, for example because they hang in the kernel.
    hanging: Vec<Entry>,
    /// Child processes that are no longer tracked but must still be reaped: the watchdogs (guards) of finished `start`
    /// scripts, `timeout` commands that were left running, and scripts whose launch was abandoned.
    unreaped: Vec<Child>,
    spared_stops: Vec<SparedStop>,
    readers: OutputReaders,
    /// Receiver of SIGCHLD. It is created when the first script starts, so that an agent without scripts saves its file
    /// descriptors. An agent that must reap orphans (PID 1 or a subreaper) creates it at startup.
    sigchld: Option<SigchldSignals>,
    /// Clone of the poll's registry, for the threads that launch scripts. Like `sigchld`, it is created only when the
    /// first script starts, because it uses a file descriptor.
    shared_registry: Option<Arc<Registry>>,
    /// Whether the next poll must check all child processes for an exit. Set on SIGCHLD, and also when a child is
    /// added, because a short-lived child can exit before this thread learns that it was launched.
    children: Children,
    /// Whether orphaned processes become children of this process.
    adopts_orphans: bool,
}

impl RunningScripts {
    pub(super) fn new(registry: &Registry) -> io::Result<RunningScripts> {
        let adopts_orphans = orphans::process_adopts_orphans();
        let sigchld = adopts_orphans.then(|| register_sigchld(registry, SIGCHLD_TOKEN)).transpose()?;
        Ok(RunningScripts {
            launches: Launches::default(),
            running: Vec::new(),
            hanging: Vec::new(),
            unreaped: Vec::new(),
            spared_stops: Vec::new(),
            readers: OutputReaders::new(),
            sigchld,
            shared_registry: None,
            children: Children::Unchanged,
            adopts_orphans,
        })
    }

    /// Starts launching a script in the background. On success, [`RunningScripts::poll_launches`] later reports the
    /// result of the launch.
    pub(super) fn launch(
        &mut self,
        launch: &Launch,
        invocation: Invocation,
        launcher: &mut Launcher,
        registry: &Registry,
        now: Moment,
    ) -> Result<(), StartError> {
        // Do not start a script whose previous execution still hangs, because hanging processes would accumulate.
        if self.is_hanging(launch) {
            let message = "its last run hangs and cannot be ended".to_string();
            return Err(StartError { kind: StartErrorKind::Temporary, message });
        }
        let registry = self.prepare_poll(registry).map_err(setup_error)?;
        let start = move || Execution::start(invocation, &registry, now);
        self.launches.begin(launch, now, || launcher.submit_script(start).map_err(thread_error))
    }

    /// Starts a process synchronously. This can block, so call it only before the `serf-handlers` thread has started.
    pub(super) fn launch_and_wait(
        &mut self,
        id: ScriptId,
        invocation: Invocation,
        registry: &Registry,
        now: Moment,
    ) -> Result<(), StartError> {
        self.prepare_poll(registry).map_err(setup_error)?;
        self.add(id, Execution::start(invocation, registry, now)?);
        Ok(())
    }

    /// Registers SIGCHLD with the poll if necessary, and returns a clone of the registry that a launcher thread can
    /// use.
    fn prepare_poll(&mut self, registry: &Registry) -> io::Result<Arc<Registry>> {
        if self.sigchld.is_none() {
            self.sigchld = Some(register_sigchld(registry, SIGCHLD_TOKEN)?);
        }
        let shared = self.shared_registry.take().map_or_else(|| registry.try_clone().map(Arc::new), Ok)?;
        Ok(Arc::clone(self.shared_registry.insert(shared)))
    }

    /// Returns the launches that have completed or failed since the last call. The caller must pass each started
    /// execution to [`RunningScripts::add`] or [`RunningScripts::kill`].
    pub(super) fn poll_launches(&mut self, now: Moment) -> Vec<LaunchReport<Execution>> {
        if self.readers.collect_launches(now) {
            self.children = Children::MayHaveEnded;
        }
        self.launches.poll(now, Pending::take)
    }

    pub(super) fn add(&mut self, id: ScriptId, execution: Execution) {
        let unconfirmed_job = if let ScriptId::Job(job, _) = id { Some(job) } else { None };
        self.running.push(Entry { id, execution, unconfirmed_job });
        self.children = Children::MayHaveEnded;
    }

    pub(super) fn kill(&mut self, execution: Execution) {
        self.unreaped.extend(execution.kill());
    }

    /// Unblocks the elections' `start` scripts. They are launched in a blocked state, and must not proceed until the
    /// caller has confirmed that this member is still the leader.
    pub(super) fn release_guarded_scripts(&mut self) {
        self.running.iter_mut().for_each(|entry| entry.execution.release());
    }

    /// Returns whether an earlier execution of the script that `launch` would start has survived SIGKILL.
    fn is_hanging(&mut self, launch: &Launch) -> bool {
        self.hanging.iter_mut().any(|Entry { id, execution, .. }| {
            *id == launch.id && execution.script == launch.command && execution.is_hanging()
        })
    }

    /// Returns the scripts whose launch is in progress and has not been abandoned.
    pub(super) fn launching(&self) -> impl Iterator<Item = &ScriptId> {
        self.launches.wanted()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.launches.is_empty()
    }

    /// Returns the time at which [`RunningScripts::poll`] has to be called even if no event occurs.
    pub(super) fn deadline(&self) -> Moment {
        let polls = self.spared_stops.iter().map(|stop| stop.poll_at);
        self.running
            .iter()
            .map(|entry| entry.execution.deadline())
            .chain(polls)
            .fold(self.launches.next_deadline(), Moment::min)
    }

    /// Polls all executions, and reports their starts and ends to `scripts`. Returns whether an execution has more
    /// work to do immediately.
    pub(super) fn poll(
        &mut self,
        scripts: &mut Scripts,
        launcher: &mut Launcher,
        registry: &Registry,
        now: Moment,
    ) -> bool {
        if self.sigchld.as_mut().is_some_and(|signals| signals.pending().count() > 0) {
            self.children = Children::MayHaveEnded;
        }
        let children = std::mem::replace(&mut self.children, Children::Unchanged);
        if children == Children::MayHaveEnded {
            self.readers.reap();
        }
        let mut is_busy = false;
        let has_finished = |entry: &mut Entry| {
            match entry.execution.poll(now, children) {
                ExecutionProgress::Finished => return true,
                ExecutionProgress::Busy => is_busy = true,
                ExecutionProgress::Waiting => {}
            }
            if let Some(job) = entry.unconfirmed_job.take_if(|_| entry.execution.has_script_started()) {
                scripts.confirm_start(job, now);
            }
            false
        };
        let finished: Vec<Entry> = self.running.extract_if(.., has_finished).collect();
        for mut entry in finished {
            let end = entry.execution.finish(now);
            if let Some(output) = entry.execution.take_open_output(registry) {
                self.readers.discard(&entry.id, output, launcher, now);
            }
            scripts.finish_execution(&entry.id, end, now);
            self.unreaped.extend(entry.execution.dismiss_guard());
            if let ScriptId::Election(election, _) = &entry.id {
                for &process in &entry.execution.process.spared {
                    self.spared_stops.push(SparedStop { election: election.clone(), process, poll_at: now });
                }
            }
            if entry.execution.process.is_spared() {
                self.unreaped.push(entry.execution.process.into_child());
            } else if entry.execution.may_be_hanging() {
                self.hanging.push(entry);
            }
            self.hanging.retain_mut(|entry| entry.execution.is_hanging());
        }
        self.poll_spared_stops(scripts, now);
        self.unreaped.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        if self.adopts_orphans && self.launches.is_empty() {
            is_busy |=
                orphans::reap_children(self.running.iter_mut().map(|entry| &mut entry.execution.process));
        }
        is_busy
    }

    fn poll_spared_stops(&mut self, scripts: &mut Scripts, now: Moment) {
        let has_ended = |stop: &mut SparedStop| {
            if now < stop.poll_at {
                return false;
            }
            stop.poll_at = now + SPARED_POLL_INTERVAL;
            !is_running_timeout(stop.process)
        };
        for stop in self.spared_stops.extract_if(.., has_ended) {
            scripts.finish_late_stop(&stop.election, now);
        }
    }

    /// Sends SIGTERM to a script and schedules SIGKILL after `grace`. If the script is still being launched, abandons
    /// the launch instead and immediately reports the script to `scripts` as finished.
    pub(super) fn interrupt(&mut self, id: &ScriptId, scripts: &mut Scripts, now: Moment, grace: Duration) {
        if self.launches.abandon(id) {
            scripts.finish_execution(id, ExecutionEnd::abandoned(), now);
        }
        for entry in self.running.iter_mut().filter(|entry| entry.id == *id) {
            entry.execution.interrupt(now, grace);
        }
    }

    /// Interrupts the scripts of checks and elections, which get no time to finish when the agent stops.
    pub(super) fn begin_exit(&mut self, now: Moment, grace: Duration) {
        let ends_at_once = |id: &&ScriptId| matches!(id, ScriptId::Check(..) | ScriptId::Election(..));
        for id in self.launches.wanted().filter(ends_at_once).cloned().collect::<Vec<_>>() {
            self.launches.abandon(&id);
        }
        for Entry { execution, .. } in &mut self.running {
            if execution.at_exit() == AtExit::Interrupt {
                execution.interrupt(now, grace);
            }
        }
    }

    /// Returns whether a stopping agent has to wait for any launch or execution.
    pub(super) fn delays_exit(&self) -> bool {
        self.launching().next().is_some() || self.running.iter().any(|entry| entry.execution.delays_exit())
    }

    /// Detaches the executions that can continue without the agent, and interrupts all others.
    pub(super) fn detach_or_interrupt(
        &mut self,
        launcher: &mut Launcher,
        registry: &Registry,
        now: Moment,
        grace: Duration,
    ) {
        for mut entry in self.running.extract_if(.., |entry| entry.execution.try_detach()) {
            if let Some(output) = entry.execution.take_open_output(registry) {
                self.readers.discard(&entry.id, output, launcher, now);
            }
        }
        for entry in &mut self.running {
            entry.execution.interrupt(now, grace);
        }
    }
}
