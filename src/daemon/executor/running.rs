//! All child processes of `serf-handlers`: the running executions, and the processes that finished ones leave behind.

use super::execution::{Children, Execution, ExecutionProgress};
use super::invocation::Invocation;
use super::kind::AtExit;
use super::late_output::OutputReaders;
use super::orphans::{self, SigchldSignals, register_sigchld};
use super::pipes::PIPES;
use super::start_error::setup_error;
use super::status::ScriptStatus;
use crate::model::{JobId, Moment, Text};
use crate::system::process_groups::is_running_timeout;
use crate::tasks::{Launch, ScriptId, Scripts, StartError};
use mio::{Registry, Token};
use rustix::process::Pid;
use std::io;
use std::process::Child;
use std::time::Duration;

pub(super) const SIGCHLD_TOKEN: Token = Token(PIPES.0 + 1);

/// Interval at which the spared programs of `stop` scripts are checked. No signal reports the exit of a grandchild.
const SPARED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Process of `timeout` that has outlasted the `stop` script of an election.
struct SparedStop {
    election: Text,
    process: Pid,
    poll_at: Moment,
}

/// Execution, with the script that it belongs to.
struct Entry {
    id: ScriptId,
    execution: Execution,
    /// Job of the script, until its start has been confirmed to [`Scripts`].
    unconfirmed_job: Option<JobId>,
}

pub(super) struct RunningScripts {
    running: Vec<Entry>,
    /// Killed scripts of checks and elections whose processes still exist, for example because they hang in the kernel.
    hanging: Vec<Entry>,
    /// Guards of finished `start` scripts, and spared `timeout` processes, until they have been reaped.
    unreaped: Vec<Child>,
    spared_stops: Vec<SparedStop>,
    readers: OutputReaders,
    /// Receiver of SIGCHLD. Unless this process adopts orphans, it is registered only when the first script starts,
    /// because an agent without scripts does not need the file descriptors.
    sigchld: Option<SigchldSignals>,
    /// Whether orphaned processes become children of this process.
    adopts_orphans: bool,
}

impl RunningScripts {
    pub(super) fn new(registry: &Registry) -> io::Result<RunningScripts> {
        let adopts_orphans = orphans::process_adopts_orphans();
        let sigchld = adopts_orphans.then(|| register_sigchld(registry, SIGCHLD_TOKEN)).transpose()?;
        Ok(RunningScripts {
            running: Vec::new(),
            hanging: Vec::new(),
            unreaped: Vec::new(),
            spared_stops: Vec::new(),
            readers: OutputReaders::new(),
            sigchld,
            adopts_orphans,
        })
    }

    /// Starts an execution for the script `id`. If an error is returned, no process is running.
    pub(super) fn start(
        &mut self,
        id: ScriptId,
        invocation: Invocation,
        registry: &Registry,
        now: Moment,
    ) -> Result<(), StartError> {
        if self.sigchld.is_none() {
            self.sigchld = Some(register_sigchld(registry, SIGCHLD_TOKEN).map_err(setup_error)?);
        }
        let execution = Execution::start(invocation, registry, now)?;
        let unconfirmed_job = if let ScriptId::Job(job, _) = id { Some(job) } else { None };
        self.running.push(Entry { id, execution, unconfirmed_job });
        Ok(())
    }

    /// Returns whether an earlier execution of the script that `launch` would start has survived SIGKILL.
    pub(super) fn is_hanging(&mut self, launch: &Launch) -> bool {
        self.hanging.iter_mut().any(|Entry { id, execution, .. }| {
            *id == launch.id && execution.script == launch.command && execution.is_hanging()
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Returns the time at which [`RunningScripts::poll`] has to be called even if no event occurs.
    pub(super) fn deadline(&self) -> Moment {
        let polls = self.spared_stops.iter().map(|stop| stop.poll_at);
        self.running
            .iter()
            .map(|entry| entry.execution.deadline())
            .chain(polls)
            .fold(Moment::NEVER, Moment::min)
    }

    /// Polls all executions, and reports their starts and ends to `scripts` and `status`. Returns whether an execution
    /// has more work to do immediately.
    pub(super) fn poll(
        &mut self,
        scripts: &mut Scripts,
        status: &ScriptStatus,
        registry: &Registry,
        now: Moment,
    ) -> bool {
        let has_sigchld = self.sigchld.as_mut().is_some_and(|signals| signals.pending().count() > 0);
        let children = if has_sigchld { Children::MayHaveEnded } else { Children::Unchanged };
        if has_sigchld {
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
                scripts.confirm_start(job);
            }
            false
        };
        let finished: Vec<Entry> = self.running.extract_if(.., has_finished).collect();
        for mut entry in finished {
            let end = entry.execution.finish(now);
            if let Some(output) = entry.execution.take_open_output(registry) {
                self.readers.discard(&entry.id, output, now);
            }
            status.record_run(&entry.id, &entry.execution.script, !end.lacks_program());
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
        if self.adopts_orphans {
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

    /// Sends SIGTERM to a script, and schedules SIGKILL after `grace`.
    pub(super) fn interrupt(&mut self, id: &ScriptId, now: Moment, grace: Duration) {
        for entry in self.running.iter_mut().filter(|entry| entry.id == *id) {
            entry.execution.interrupt(now, grace);
        }
    }

    /// Interrupts the executions that get no time to finish when the agent stops.
    pub(super) fn begin_exit(&mut self, now: Moment, grace: Duration) {
        for Entry { execution, .. } in &mut self.running {
            if execution.at_exit() == AtExit::Interrupt {
                execution.interrupt(now, grace);
            }
        }
    }

    /// Returns whether a stopping agent has to wait for any execution.
    pub(super) fn delays_exit(&self) -> bool {
        self.running.iter().any(|entry| entry.execution.delays_exit())
    }

    /// Detaches the executions that can continue without the agent, and interrupts all others.
    pub(super) fn detach_or_interrupt(&mut self, registry: &Registry, now: Moment, grace: Duration) {
        for mut entry in self.running.extract_if(.., |entry| entry.execution.try_detach()) {
            if let Some(output) = entry.execution.take_open_output(registry) {
                self.readers.discard(&entry.id, output, now);
            }
        }
        for entry in &mut self.running {
            entry.execution.interrupt(now, grace);
        }
    }
}
