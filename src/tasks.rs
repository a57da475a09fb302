//! State machine that decides when scripts run, and which responses, outcomes and tags result from them. It does no
//! I/O.
//!
//! | file | content |
//! | --- | --- |
//! | `handlers`, `event_script` | an [`EventScript`] runs for each matching event, in the order of the events; handlers take turns |
//! | `overdue_timer` | when a script without a timeout becomes a concern |
//! | `launches` | a slow launch is abandoned, or extends the time limit of its script |
//! | `progress` | reports tell the snapshot which events still wait for handlers |
//! | `event_names`, `drop_log` | the log names the events that are dropped, kept or restored |
//! | `responses` | the output of the first handler that succeeds is the response to a query |
//! | `jobs` | a job of `serf run` runs the handlers with its name, or waits for a check; the responses to its caller |
//! | `drains` | a job can take its host out of the tag of a check, and waits for the handlers of other members |
//! | `storage` | a drain is stored before it takes effect, and a write that has failed is repeated |
//! | `checks` | a [`Check`] runs at an interval, once for each instance; the results are tags |
//! | `endpoint` | instead of running a script, a check can test an [`Endpoint`] by HTTP or TCP |
//! | `elections` | an [`ElectionConfig`] runs `start` while this member has the lease, and `stop` afterwards; the role is a tag |
//! | `floating` | the leader holds the floating addresses of an election, and the candidates test them with ARP |
//! | `tags` | [`OwnTags`] merges these tags with those of the configuration and of the operator |
//!
//! The code that drives this state machine (the *owner*) executes the [`Action`]s of [`Scripts::tick`], and then passes
//! [`Scripts::take_progress`] to the snapshot. The owner calls [`Scripts::confirm_launch`] or [`Scripts::fail_start`]
//! when it has tried to create a process, and [`Scripts::finish_execution`] when a script has ended. Each handler,
//! instance of a check, and election runs at most one script at a time, even if a reload changes its configuration.

mod checks;
mod drains;
mod drop_log;
mod elections;
mod endpoint;
mod event_names;
mod event_script;
mod execution;
pub mod floating;
mod handlers;
mod jobs;
mod launches;
mod overdue_timer;
mod progress;
mod responses;
mod storage;
mod tags;

use crate::election::{Candidacy, ElectionResult};
use crate::model::compact::CollectMap;
use crate::model::{
    CheckState, Event, EventProgress, HostFacts, JobId, Moment, NodeName, Protection, RecoveredJob,
    ResultTag, StoredEvents, Tags, Text, port_tag_name,
};
use crate::runs::{JobQuery, JobReport};
use checks::CheckSchedule;
pub use checks::{Check, CheckInstance, CheckMethod};
pub use drains::DrainMap;
use drop_log::DropReason;
pub use elections::{ElectionConfig, IfCheckFails};
use elections::{ElectionSchedule, HostState, RequiredCheck, ServiceState};
pub use endpoint::Endpoint;
pub(crate) use endpoint::{PORT_FIELD, PORT_VARIABLE, Protocol};
pub use event_names::EventSummary;
pub use event_script::EventScript;
pub use execution::{
    Action, ElectionScript, EndedJob, ExecutionEnd, IfUnstored, Lack, Launch, NetworkAttempt, ScriptId,
    StartError, StartErrorKind,
};
#[cfg(feature = "programs")]
pub(crate) use execution::{EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND};
use fastrand::Rng;
use floating::{AddressResult, AddressTask, ArpBudget, ArpResult, ArpTask, next_arp_tasks};
use handlers::HandlerQueues;
#[cfg(any(test, feature = "internals"))]
pub use handlers::MAX_QUEUED_BYTES;
pub use handlers::{HandlerTrouble, MAX_QUEUED_EVENTS, TroubledHandler};
use jobs::Jobs;
use jobs::requests::RequestContext;
pub use launches::{LaunchOutcome, LaunchReport, Launches};
#[cfg(test)]
pub(crate) use responses::RESPONSE_MARGIN;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
pub use storage::{DrainFile, DrainWrite, WRITE_RETRY_INTERVAL, WriteRetry};
pub use tags::OwnTags;

/// All scripts of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptConfig {
    pub handlers: Vec<EventScript>,
    pub checks: Vec<Check>,
    pub elections: Vec<ElectionConfig>,
    /// Names of the checks and elections whose tags an operator has set to `maintenance`.
    pub maintenance: BTreeSet<Text>,
    /// Whether the agent is leaving or stopping. A stopping agent withdraws from its elections and starts no new jobs,
    /// even after a reload.
    pub is_stopping: bool,
    /// Whether the agent is protected against events from hosts outside the cluster. Scripts may use `serf as-root`
    /// only if it is. Once the protection has been off, it stays off until the agent restarts.
    pub protection: Protection,
}

impl ScriptConfig {
    /// Returns whether the agent may have to spawn processes with this configuration. Every election is assumed to need
    /// processes, whether or not it has scripts.
    pub fn needs_processes(&self) -> bool {
        !self.handlers.is_empty() || self.checks.iter().any(Check::runs_script) || !self.elections.is_empty()
    }
}

/// Input for [`Scripts`]. These inputs must be delivered in the order in which they occurred.
#[derive(Debug)]
pub enum ScriptInput {
    Event(Arc<Event>),
    JobQuery(Box<JobQuery>),
    /// Result of writing [`Scripts::drains`] to disk. This input arrives after the resulting tags have been announced
    /// to the cluster.
    DrainsWritten(DrainWrite),
    /// An operator has deleted the tag of this check, which ends a drain of the check.
    EndDrain(Text),
    /// An operator has reloaded the configuration. This input is sent even if nothing has changed.
    Reloaded,
}

/// State of all scripts.
#[derive(Debug)]
pub struct Scripts {
    handlers: HandlerQueues,
    jobs: Jobs,
    checks: BTreeMap<Text, CheckSchedule>,
    elections: BTreeMap<Text, ElectionSchedule>,
    /// Elections whose `stop` script has failed, and which are missing from `elections`. This happens when a reload
    /// removes such an election, and after a restart until the election is configured. See
    /// [`Scripts::stuck_elections`].
    stuck_without_schedule: BTreeSet<Text>,
    arp_budget: ArpBudget,
    maintenance: BTreeSet<Text>,
    /// See [`ScriptConfig::is_stopping`].
    is_stopping: bool,
    /// Actions for the next call of [`Scripts::tick`].
    actions: Vec<Action>,
}

impl Scripts {
    /// Creates the state with no scripts configured. `handler_timeout` is the maximum run time of event handlers. If it
    /// is `None`, they have no limit. `process` identifies this process in the tickets of `serf run`. It must not be 0,
    /// and has to change with each restart, or a job could run twice.
    pub fn new(handler_timeout: Option<Duration>, host: HostFacts, process: u64, now: Moment) -> Scripts {
        Scripts {
            handlers: HandlerQueues::new(handler_timeout),
            jobs: Jobs::new(handler_timeout, host, process, now),
            checks: BTreeMap::new(),
            elections: BTreeMap::new(),
            stuck_without_schedule: BTreeSet::new(),
            arp_budget: ArpBudget::default(),
            maintenance: BTreeSet::new(),
            is_stopping: false,
            actions: vec![Action::Report(JobReport::Host(host))],
        }
    }

    /// Restores the drains and the jobs that earlier agent processes left on this host. The caller must then call
    /// [`Scripts::finish_execution`] for each handler of these jobs: immediately if the handler has already ended, and
    /// otherwise when it ends.
    pub fn recover(&mut self, drains: DrainMap, jobs: Vec<RecoveredJob>) {
        self.jobs.recover(drains, jobs, &mut self.actions);
    }

    /// Restores the list of elections whose `stop` script failed in the previous agent process (see
    /// [`Scripts::stuck_elections`]). Call this before any election is configured.
    pub fn recover_stuck_elections(&mut self, names: Vec<Text>) {
        self.stuck_without_schedule.extend(names);
    }

    /// Applies a configuration. Checks and elections keep their state if their names stay the same.
    pub fn configure(&mut self, config: &ScriptConfig, now: Moment) {
        self.handlers.configure(&config.handlers, &mut self.actions);
        if config.protection == Protection::Unprotected {
            self.handlers.last_unprotected = u64::MAX;
        }
        self.jobs.configure(&config.checks, config.is_stopping);
        self.maintenance = config.maintenance.clone();
        self.is_stopping = config.is_stopping;
        let elections = if config.is_stopping { &[] } else { config.elections.as_slice() };
        for new in &config.checks {
            self.checks.entry(new.name.clone()).or_default();
        }
        for (name, check) in &mut self.checks {
            check.configure(config.checks.iter().find(|new| new.name == *name));
        }
        for (name, election) in &mut self.elections {
            election.configure(elections.iter().find(|new| new.name == *name), now);
        }
        for new in elections {
            let election =
                self.elections.entry(new.name.clone()).or_insert_with(|| ElectionSchedule::new(new.clone()));
            if self.stuck_without_schedule.remove(&new.name) {
                election.mark_stuck();
            }
        }
    }

    /// Records that the agent is stopping. Soon after the first call, handlers no longer wait for each other.
    pub fn begin_exit(&mut self, now: Moment) {
        self.handlers.turns.begin_exit(now);
    }

    /// Returns whether an event handler is waiting for another handler or for a job of `serf run`. Every such wait has
    /// a timeout. A stopping agent must not exit before the wait ends, because the waiting handler would never run.
    pub fn has_handler_waiting_for_turn(&self) -> bool {
        self.handlers.turns.next_release() < Moment::NEVER
    }

    /// Removes all checks and elections when the agent shuts down. Event handlers keep running, but no job starts.
    pub fn shut_down(&mut self) {
        self.checks.clear();
        self.elections.clear();
        self.jobs.shut_down();
    }

    /// Queues the user events that were still waiting for a handler when the previous agent process exited. If the local
    /// member `owner` has a snapshot, call this after [`Scripts::configure`], and before the first new event.
    pub fn restore_events(&mut self, owner: NodeName, stored: StoredEvents, now: Moment) {
        self.handlers.restore_events(owner, stored, now);
    }

    /// Returns whether the script of an [`Action::Start`] may use `serf as-root`.
    pub fn protection(&self, id: &ScriptId) -> Protection {
        self.handlers.protection(id)
    }

    /// Returns whether a handler has yet to start for a user event, or for a departure that the snapshot stores.
    pub fn has_stored_events(&self) -> bool {
        self.handlers.has_stored_events()
    }

    /// Removes the user events and the departures of other members from the queues when the agent stops, so that they
    /// stay in the snapshot for the next process.
    pub fn postpone_stored_events(&mut self) {
        self.handlers.postpone_stored_events(&mut self.actions);
    }

    /// Drops all events that are waiting for a handler, and adds them to the count of dropped events. Dropped queries
    /// get no response.
    pub fn drop_queued_events(&mut self) {
        self.handlers.drop_queued_events(&mut self.actions);
    }

    pub fn handle_input(&mut self, input: ScriptInput, now: Moment) {
        match input {
            ScriptInput::Event(event) => self.handlers.enqueue_event(&event, now, &mut self.actions),
            ScriptInput::JobQuery(query) => {
                let Scripts { jobs, handlers, checks, elections, maintenance, actions, .. } = self;
                let mut ctx = RequestContext { handlers, checks, elections, maintenance, now, actions };
                jobs.handle_query(&query, &mut ctx);
            }
            ScriptInput::DrainsWritten(write) => self.jobs.handle_drain_write(&write, now, &mut self.actions),
            ScriptInput::EndDrain(check) => self.jobs.end_drain(&check),
            ScriptInput::Reloaded => {
                self.handlers.forget_failures();
                self.stuck_without_schedule.clear();
                self.elections.values_mut().for_each(ElectionSchedule::handle_reload);
            }
        }
    }

    /// Records whether a shutdown of the host is scheduled. While it is, `serf run -reboot` gets no response that it
    /// could mistake for the end of the reboot.
    pub fn set_shutdown_scheduled(&mut self, is_scheduled: bool) {
        self.jobs.is_shutdown_scheduled = is_scheduled;
    }

    /// Returns the number of events that were dropped from the handlers' queues since the last call.
    pub fn take_dropped_count(&mut self) -> usize {
        std::mem::take(&mut self.handlers.dropped)
    }

    /// Logs the names of events that were dropped because the channel to the handler thread was full.
    pub fn record_refused_events(&mut self, events: EventSummary) {
        self.handlers.drop_log.add_all(DropReason::ChannelFull, events);
    }

    /// Returns a report for each stored event that has entered or left a handler's queue since the last call.
    pub fn take_progress(&mut self, now: Moment) -> Vec<EventProgress> {
        self.handlers.take_progress(now)
    }

    /// Records that the process for an [`Action::Start`] has been created. `extension` is the time that was added to
    /// the script's deadline to make up for the launch.
    pub fn confirm_launch(&mut self, id: &ScriptId, extension: Duration) {
        match id {
            ScriptId::Handler(queue) => self.handlers.confirm_launch(*queue),
            ScriptId::Election(name, _) => {
                if let Some(election) = self.elections.get_mut(name) {
                    election.confirm_launch(extension);
                }
            }
            ScriptId::Job(job, _) => self.jobs.confirm_launch(*job, extension),
            ScriptId::Check(..) => {}
        }
    }

    /// Records that the process for an [`Action::Start`] could not be created.
    ///
    /// After a temporary error, a user event or member event goes back to the front of its handler's queue, and the
    /// periodic `start` script of an active leader is retried. An election's `stop` script is retried after any error.
    /// In all other cases, the execution is recorded as failed.
    pub fn fail_start(&mut self, id: &ScriptId, error: StartError, now: Moment) {
        match id {
            ScriptId::Handler(queue) => self.handlers.fail_start(*queue, &error, now, &mut self.actions),
            ScriptId::Election(name, script) => {
                if let Some(election) = self.elections.get_mut(name) {
                    election.fail_launch(*script, error, now);
                }
            }
            ScriptId::Job(job, part) => {
                if let Some(record) =
                    self.jobs.record_of(*job).filter(|_| error.kind == StartErrorKind::Permanent)
                {
                    self.handlers.record_unstartable_job(&record.name, *part);
                }
                self.finish_execution(id, ExecutionEnd::not_started(error.message), now)
            }
            ScriptId::Check(..) => self.finish_execution(id, ExecutionEnd::not_started(error.message), now),
        }
    }

    /// Records that the script of a job has started. This can be later than the creation of the process, because a
    /// helper process (the *keeper*) may store the job's record first and then start the script.
    pub fn confirm_start(&mut self, id: JobId, now: Moment) {
        self.jobs.confirm_start(id, now, &mut self.actions);
    }

    /// Records that a script has ended.
    pub fn finish_execution(&mut self, id: &ScriptId, end: ExecutionEnd, now: Moment) {
        match id {
            ScriptId::Handler(queue) => self.handlers.finish_execution(*queue, end, now, &mut self.actions),
            ScriptId::Job(job, part) => {
                if let Some(record) = self.jobs.record_of(*job) {
                    self.handlers.finish_job_script(&record.name, *part, &end, now);
                    if record.is_rollout {
                        self.elections.values_mut().for_each(|election| election.retest_from = now);
                    }
                }
                self.jobs.finish_execution(*job, *part, end, now, &mut self.actions)
            }
            ScriptId::Check(name, port) => {
                if let Some(check) = self.checks.get_mut(name) {
                    check.finish_execution(*port, end, now);
                }
            }
            ScriptId::Election(name, script) => {
                if let Some(election) = self.elections.get_mut(name) {
                    election.finish_execution(*script, end, now);
                }
            }
        }
    }

    /// Records that a background process of an election's `stop` script has exited, after the script itself. This
    /// member may have become the leader again by now, and the process may have undone the work of `start`. A leader
    /// therefore runs `start` again.
    pub fn finish_late_stop(&mut self, election: &Text, now: Moment) {
        if let Some(election) = self.elections.get_mut(election) {
            election.repeat_start(now);
        }
    }

    /// Records the result of an [`Action::Address`].
    pub fn finish_address_step(&mut self, task: &AddressTask, result: AddressResult, now: Moment) {
        if let Some(election) = self.elections.get_mut(&task.election) {
            election.finish_address_step(task, result, now);
        }
    }

    /// Records the result of an [`Action::Arp`].
    pub fn finish_arp_step(&mut self, task: &ArpTask, result: ArpResult, now: Moment) {
        if let Some(election) = self.elections.get_mut(&task.election) {
            election.finish_arp_step(task, result, now);
        }
    }

    /// Returns what has to be done now, given the current election results. Afterwards, pass the result of
    /// [`Scripts::candidacies`] to `Elections::set_candidacies`.
    pub fn tick(&mut self, election_results: &[ElectionResult], now: Moment, rng: &mut Rng) -> Vec<Action> {
        let mut actions = std::mem::take(&mut self.actions);
        self.handlers.pass_replaced_scripts(now);
        // Tick the jobs before the handlers, because a job that ends can unblock events.
        let is_handing_over = |check: &Text| {
            self.elections
                .values()
                .any(|election| election.is_handing_over() && election.required_check() == Some(check))
        };
        self.jobs.tick(&self.handlers, &is_handing_over, now, &mut actions);
        self.jobs.poll_checks(&mut self.checks, now, &mut actions);
        self.jobs.note_drains(&mut actions);
        self.elections.retain(|name, election| {
            let election_result =
                election_results.iter().find(|election_result| election_result.name == *name);
            let result_of = |check| self.checks.get(check).and_then(CheckSchedule::state);
            let check = match election.required_check() {
                None => RequiredCheck::NotConfigured,
                Some(check) if self.maintenance.contains(check) => RequiredCheck::InMaintenance,
                Some(check) if self.jobs.is_drained(check) => RequiredCheck::Drained,
                Some(check) => match result_of(check) {
                    None => RequiredCheck::NoResultYet,
                    Some(CheckState::Passing) => RequiredCheck::Passing,
                    Some(state) => RequiredCheck::Failing(state),
                },
            };
            let service = match election.required_check() {
                Some(check) if result_of(check) != Some(CheckState::Passing) => ServiceState::Down,
                Some(_) | None => ServiceState::PresumedUp,
            };
            let host = HostState {
                check,
                service,
                in_maintenance: self.maintenance.contains(name),
                is_stopping: self.is_stopping,
            };
            actions.extend(election.tick(election_result, host, &self.arp_budget, now));
            if election.has_ended() && election.is_stuck() {
                self.stuck_without_schedule.insert(name.clone());
            }
            !election.has_ended()
        });
        let mut questions: Vec<_> = self
            .elections
            .values_mut()
            .filter_map(|it| it.update_arp_requests(&self.arp_budget, now))
            .collect();
        actions
            .extend(next_arp_tasks(&mut questions, &mut self.arp_budget, now).into_iter().map(Action::Arp));
        self.checks.retain(|_, check| {
            check.tick(now, rng, &mut actions);
            !check.has_ended()
        });
        self.handlers.tick(|script| self.jobs.first_position(script), now, &mut actions);
        self.handlers.tick_drain_notices(self.jobs.has_draining_job(), now, &mut actions);
        self.handlers.drop_log.tick(now);
        actions
    }

    /// Returns the time at which [`Scripts::tick`] has to be called, even without another input.
    pub fn next_deadline(&self) -> Moment {
        let checks = self.checks.values().map(CheckSchedule::next_deadline);
        checks
            .chain([self.jobs.next_deadline(), self.handlers.next_deadline()])
            .chain(self.elections.values().map(|election| election.next_deadline(&self.arp_budget)))
            .fold(if self.actions.is_empty() { Moment::NEVER } else { Moment::ZERO }, Moment::min)
    }

    /// Returns the elections in which this member takes part. An election that was removed from the configuration is
    /// included until its `stop` script has ended.
    pub fn candidacies(&self) -> Vec<Candidacy> {
        self.elections.values().map(ElectionSchedule::candidacy).collect()
    }

    /// Returns the tags that publish the state of each health check and this member's role in each election.
    pub fn tags(&self) -> BTreeMap<Text, ResultTag> {
        let checks =
            self.checks.iter().filter_map(|(name, check)| Some((name, ResultTag::Check(check.state()?))));
        let drains = self.drains().keys().filter(|name| self.jobs.is_drained(name));
        let drains = drains.map(|name| (name, ResultTag::Drained));
        let roles = self.elections.iter().map(|(name, election)| (name, election.published_role().into()));
        checks.chain(drains).chain(roles).map(|(name, value)| (name.clone(), value)).collect_map()
    }

    /// Returns the tags `NAME_port` of the checks with `ports`. Announce them together with [`Scripts::tags`].
    pub fn port_tags(&self) -> Tags {
        let tag = |(name, check): (&Text, &CheckSchedule)| {
            Some((port_tag_name(name), check.published_instances()?.to_string().into()))
        };
        Tags(self.checks.iter().filter_map(tag).collect_map())
    }

    /// Returns the checks that `serf run -drain` has taken out of service, which must survive a restart. When
    /// [`DrainFile`] asks for a write, the caller must store them, announce the tags, and then send
    /// [`ScriptInput::DrainsWritten`].
    pub fn drains(&self) -> &DrainMap {
        self.jobs.drains()
    }

    /// Returns the jobs that have begun to drain this host, and have not started their scripts.
    #[cfg(feature = "internals")]
    pub fn jobs_in_drain(&self) -> Vec<JobId> {
        self.jobs.jobs_in_drain()
    }

    /// Returns the event handlers that need the operator's attention, in the order of the configuration.
    pub fn troubled_handlers(&self) -> Vec<TroubledHandler> {
        self.handlers.troubled_handlers()
    }

    /// Returns the elections in which a failed `stop` script needs the operator's attention.
    pub fn failed_stops(&self) -> Vec<Text> {
        let failed = self.elections.iter().filter(|(_, election)| election.has_failed_stop());
        failed.map(|(name, _)| name).chain(&self.stuck_without_schedule).cloned().collect()
    }

    /// Returns the elections whose `stop` script has failed to undo a `start`. This list is stored across restarts. A
    /// new agent process runs `stop` at startup, and normally ignores a failure because there is nothing to undo. For
    /// the elections in this list, it reports the failure.
    pub fn stuck_elections(&self) -> Vec<Text> {
        let stuck = self.elections.iter().filter(|(_, election)| election.is_stuck());
        stuck.map(|(name, _)| name).chain(&self.stuck_without_schedule).cloned().collect()
    }

    /// Returns the elections whose latest `start` script has failed. A reload clears this state.
    pub fn failed_starts(&self) -> Vec<Text> {
        self.select_elections(|election| election.reports_failed_start)
    }

    /// Returns the elections in which this member's priority is lowered to 0, because it has failed as the leader.
    pub fn lowered_priorities(&self) -> Vec<Text> {
        self.select_elections(ElectionSchedule::has_lowered_priority)
    }

    /// Returns the elections whose `stop` script cannot be launched.
    pub fn blocked_stops(&self) -> Vec<Text> {
        self.select_elections(ElectionSchedule::is_stop_blocked)
    }

    /// Returns the elections whose running script is overdue, each with that script.
    pub fn overdue_scripts(&self) -> Vec<(Text, ElectionScript)> {
        let elections = self.elections.iter();
        elections.filter_map(|(name, election)| Some((name.clone(), election.overdue_script()?))).collect()
    }

    /// Returns the names of the handlers that `serf run` has started over an hour ago, and without a timeout.
    pub fn overdue_runs(&self) -> Vec<Text> {
        self.jobs.overdue_runs()
    }

    fn select_elections(&self, is_wanted: fn(&ElectionSchedule) -> bool) -> Vec<Text> {
        let wanted = self.elections.iter().filter(|(_, election)| is_wanted(election));
        wanted.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the state and the last output of each check, as text.
    pub fn check_descriptions(&self) -> BTreeMap<Text, Text> {
        self.checks
            .iter()
            .filter_map(|(name, check)| Some((name.clone(), check.describe()?.into())))
            .collect_map()
    }
}

/// Returns the election tags with which an agent starts.
pub fn initial_tags(elections: &[ElectionConfig]) -> BTreeMap<Text, ResultTag> {
    let role = |config: &ElectionConfig| ElectionResult::initial(Text::default(), config.is_witness).role;
    elections.iter().map(|config| (config.name.clone(), role(config).into())).collect_map()
}

#[cfg(test)]
mod tests;
