//! The part of a simulated agent that `src/daemon` is in a real one. It connects [`Scripts`] and [`OwnTags`] with the
//! member and with the processes of the host, and handles signals. Processes without scripts have none.

use crate::host::{CHECK, Fact, Host, HostId};
use crate::node::Node;
use crate::pool::Pool;
use crate::process::{Pid, Process};
use crate::shortage::SlowLaunch;
use crate::world::{Event, Start, World};
use serf::messaging::event_filter::EventFilter;
use serf::model::{
    HistoryStorage, HostFacts, JobResult, MemberHistory, Moment, RecoveredJob, Role, Tags, Text,
};
use serf::node::inputs::EventInput;
use serf::runs::history::file::decode_file;
use serf::runs::{JobNote, JobReport};
use serf::tasks::{
    Action, DrainFile, DrainWrite, EventScript, ExecutionEnd, Launch, Launches, OwnTags, ScriptConfig,
    ScriptId, ScriptInput, Scripts, initial_tags,
};
use std::time::Duration;

/// Time that an interrupted script needs to end.
pub(crate) const INTERRUPT_TIME: Duration = Duration::from_millis(100);
/// Maximum number of steps of the scripts at one moment. More of them mean an endless loop.
const MAX_STEPS: usize = 64;

/// Signal that ends an agent. [`World::pause`] stands for SIGSTOP, and [`World::reload`] for SIGHUP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The agent ends its elections, and leaves.
    Interrupt,
    /// The agent ends its elections, and announces its shutdown.
    Terminate,
    Kill,
}

#[derive(Debug)]
pub(crate) struct Daemon {
    pub scripts: Scripts,
    pub launches: Launches<SlowLaunch>,
    /// `start` script that has been launched, and waits until it may begin.
    pub guarded_start: Option<Launch>,
    tags: OwnTags,
    drain_file: DrainFile,
    /// Signal that is stopping the agent.
    pub exit: Option<Signal>,
    wakes_at: Moment,
}

/// Returns the tags for the host's configuration and maintenance.
fn configure_tags(tags: &OwnTags, host: &Host) -> OwnTags {
    let names = host.check.iter().map(|check| &check.name).chain(host.election.iter().map(|e| &e.name));
    let mut tags = tags.with_config(Tags::default(), names, Tags::default(), drop).expect("small tags");
    let set = host.maintenance.map(|name| (name.into(), Role::Maintenance.as_str().into()));
    let delete = tags.tags_to_store().0.into_keys().collect();
    tags.set_and_delete(set.into_iter().collect(), delete).expect("small tags");
    tags
}

fn script_config(host: &Host, daemon: &Daemon) -> ScriptConfig {
    ScriptConfig {
        handlers: host.handler.iter().cloned().chain(host.pool.iter().flat_map(Pool::handlers)).collect(),
        checks: host.check.iter().cloned().collect(),
        elections: host.election.iter().cloned().collect(),
        maintenance: host.maintenance.map(Text::from).into_iter().collect(),
        is_stopping: daemon.exit.is_some(),
        protection: Default::default(),
    }
}

impl World {
    /// Starts the agent of a host, which joins its seeds or any other member.
    pub(crate) fn start_agent(&mut self, at: HostId) {
        let host = &self.hosts[at];
        let rejoins_after_leave = host.rejoins_after_leave;
        let last = self.processes.get(host.pid).filter(|_| host.has_snapshot);
        let snapshot = last.map(|process| process.snapshot.clone()).unwrap_or_default();
        let mut tags = configure_tags(&OwnTags::default(), host);
        tags.update_results(initial_tags(host.election.as_slice()));
        let name = host.name.clone();
        let addr = host.addr;
        let drift = host.drift;
        let usual = std::mem::replace(&mut self.config, host.settings.clone());
        let start = Start { snapshot, tags: tags.effective_tags(), rejoins_after_leave, ..Start::default() };
        let pid = self.start_with(&name, addr, start);
        self.config = usual;
        self.processes[pid].clock.drift = drift;
        self.restore_history(at, pid);
        self.start_daemon(at, pid, tags);
        if self.hosts[at].is_stalled() {
            self.take_first_step(at);
        }
        self.reload(at, |_| ());
        if self.hosts[at].pool.is_some() {
            self.restore_events(at);
        }
        match self.hosts[at].seeds.clone() {
            seeds if seeds.is_empty() => self.join_somewhere(pid),
            seeds => self.start_retry_join(pid, seeds),
        }
    }

    /// Lets the scripts of a new agent report their stored jobs. A real agent does that on its main thread before the
    /// member starts, and without elections. So a stall of the scripts' thread cannot delay it.
    fn take_first_step(&mut self, at: HostId) {
        let host = &mut self.hosts[at];
        let mut daemon = host.daemon.take().expect("the agent has started");
        let config = ScriptConfig { elections: Vec::new(), ..script_config(host, &daemon) };
        daemon.scripts.configure(&config, self.processes[host.pid].clock.local(self.now));
        self.step_scripts(at, &mut daemon);
        self.hosts[at].daemon = Some(daemon);
    }

    /// Passes the history for `serf jobs` to a new agent, if its host has a snapshot.
    fn restore_history(&mut self, at: HostId, pid: Pid) {
        let host = &self.hosts[at];
        let stored = match &host.history_file {
            _ if !host.has_snapshot => return,
            Some(content) => decode_file(content).expect("the file is intact"),
            None => MemberHistory { storage: HistoryStorage::File, ..MemberHistory::default() },
        };
        let input = EventInput::StoredHistory(Box::new(stored));
        self.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
    }

    /// Returns the host of a process. A process that has started without scripts gets one.
    pub(crate) fn ensure_host(&mut self, pid: Pid) -> HostId {
        let process = &self.processes[pid];
        let at = self.hosts.len();
        if process.host.is_none() {
            self.hosts.push(Host::new(process.name.clone(), process.addr, self.config.clone()));
            self.start_daemon(at, pid, OwnTags::default());
        }
        self.processes[pid].host.unwrap_or(at)
    }

    /// Creates the state of the scripts, and takes over the drains and the jobs of earlier agents.
    fn start_daemon(&mut self, at: HostId, pid: Pid, tags: OwnTags) {
        let host = &mut self.hosts[at];
        host.pid = pid;
        self.processes[pid].host = Some(at);
        let facts = HostFacts { boot: Some(host.boot), keeps_jobs: host.keeps_jobs() };
        let mut scripts =
            Scripts::new(None, facts, pid as u64 + 1, self.processes[pid].clock.local(self.now));
        if host.keeps_jobs() {
            let jobs = host.runs.iter().filter_map(|run| {
                Some(RecoveredJob { record: run.record.clone()?, is_logged: run.is_logged })
            });
            scripts.recover(host.drains.clone(), jobs.collect());
            host.runs.iter_mut().filter(|run| run.record.is_some()).for_each(|run| run.owner = Some(pid));
            for run in host.runs.iter_mut().filter(|run| run.has_ended) {
                run.owner = None;
                scripts.finish_execution(
                    &run.id,
                    ExecutionEnd { outcome: run.outcome.clone(), ..ExecutionEnd::default() },
                    self.now,
                );
            }
        }
        let daemon = Daemon {
            scripts,
            launches: Launches::default(),
            guarded_start: None,
            tags,
            drain_file: DrainFile::default(),
            exit: None,
            wakes_at: Moment::NEVER,
        };
        host.daemon = Some(Box::new(daemon));
    }

    /// Gives a process that has just started a handler for all user events, and queues the events that its snapshot
    /// has.
    pub(crate) fn add_user_event_handler(&mut self, pid: Pid, takes: Duration) {
        let at = self.ensure_host(pid);
        self.processes[pid].has_user_event_handler = true;
        self.reload(at, |host| {
            host.handler =
                Some(EventScript { filters: vec![EventFilter::User(None)], script: "deploy".into() });
            host.handler_takes = takes;
        });
        self.restore_events(at);
    }

    /// Lets the scripts of a new agent record events in its snapshot, and queues the user events that the snapshot has.
    fn restore_events(&mut self, at: HostId) {
        let pid = self.hosts[at].pid;
        let stored = self.processes[pid].replay_snapshot().stored_events();
        self.tally.add("events that have waited in a snapshot", stored.events.len() as u64);
        self.tally.add(
            "departures that have waited in a snapshot",
            self.processes[pid].observer.unhandled.len() as u64,
        );
        self.with_node(pid, |node, _, _| node.event_protocol.let_scripts_record_events());
        let Process { name, clock, .. } = &self.processes[pid];
        let scripts = &mut self.hosts[at].daemon.as_mut().expect("the agent runs").scripts;
        scripts.restore_events(name.clone(), stored, clock.local(self.now));
        self.advance_scripts(at);
    }

    /// Completes the snapshot of a process that is about to exit. It keeps the events that wait for a handler.
    pub(crate) fn finish_snapshot(&mut self, pid: Pid) {
        let process = &self.processes[pid];
        if let Some(at) =
            process.host.filter(|at| process.has_user_event_handler || self.hosts[*at].pool.is_some())
            && let Some(mut daemon) = self.hosts[at].daemon.take()
        {
            self.step_scripts(at, &mut daemon);
            self.finish_launches(at, &mut daemon);
            daemon.scripts.postpone_stored_events();
            self.step_scripts(at, &mut daemon);
        }
        let process = &mut self.processes[pid];
        let Some(node) = &mut process.node else { return };
        let lines = node.record_stop(process.clock.local(self.now));
        self.append_to_snapshot(pid, &lines);
    }

    /// Changes a host, and lets its agent apply the configuration and the maintenance.
    pub(crate) fn reload(&mut self, at: HostId, change: impl FnOnce(&mut Host)) {
        change(&mut self.hosts[at]);
        let Some(mut daemon) = self.hosts[at].daemon.take() else { return };
        let host = &self.hosts[at];
        let before = daemon.tags.effective_tags();
        let config = script_config(host, &daemon);
        let process = &mut self.processes[host.pid];
        daemon.tags = configure_tags(&daemon.tags, host);
        daemon.scripts.configure(&config, process.clock.local(self.now));
        let filters = config.handlers.into_iter().flat_map(|handler| handler.filters).collect();
        process.node.as_mut().expect("a daemon has a member").event_protocol.set_handler_filters(filters);
        if daemon.tags.effective_tags() != before {
            self.announce_tags(at, &daemon.tags);
        }
        self.hosts[at].daemon = Some(daemon);
        self.advance_scripts(at);
    }

    /// Deletes the tag of the check as an operator does, which ends maintenance and a drain.
    pub(crate) fn delete_check_tag(&mut self, at: HostId) {
        self.note(at, || Fact::TagDeleted);
        self.processes[self.hosts[at].pid].script_inputs.push(ScriptInput::EndDrain(CHECK.into()));
        self.reload(at, |host| host.maintenance = None);
    }

    /// Sends a signal to the agent of a host, if it has one.
    pub(crate) fn signal(&mut self, at: HostId, signal: Signal) {
        let Some(daemon) = &mut self.hosts[at].daemon else { return };
        daemon.exit = Some(signal);
        daemon.drain_file.retry.make_due_now();
        self.trace(|| format!("{} gets {signal:?}", self.hosts[at].name));
        let host = &mut self.hosts[at];
        host.last_signal = Some(self.now);
        if signal == Signal::Interrupt && host.has_snapshot && host.rejoins_after_leave {
            self.with_node(self.hosts[at].pid, Node::announce_return);
        }
        match signal {
            Signal::Kill => self.crash(self.hosts[at].pid),
            Signal::Interrupt | Signal::Terminate => self.reload(at, |_| ()),
        }
    }

    /// Ends a process as SIGTERM does, once its scripts have ended.
    pub(crate) fn terminate(&mut self, pid: Pid) {
        self.tally.count("announced shutdowns");
        self.with_node(pid, Node::stop_event_delivery);
        self.with_node(pid, Node::announce_shutdown);
        self.finish_snapshot(pid);
        self.crash(pid);
    }

    /// Runs the scripts of an agent until they have nothing more to do at this moment.
    pub(crate) fn advance_scripts(&mut self, at: HostId) {
        let pid = self.hosts[at].pid;
        let Some(mut daemon) = self.hosts[at].daemon.take_if(|_| !self.processes[pid].paused) else { return };
        if self.hosts[at].is_stalled() {
            self.publish_results(at, &mut daemon);
            self.hosts[at].daemon = Some(daemon);
            return;
        }
        let mut steps = 0;
        while self.has_agent(at) && self.step_scripts(at, &mut daemon) {
            steps += 1;
            assert!(steps < MAX_STEPS, "at {}, the scripts of process {pid} are in a loop", self.now);
        }
        let Some(node) = &self.processes[pid].node else { return };
        let has_elections = !daemon.scripts.candidacies().is_empty()
            || !node.datagram_protocol.elections.lock().election_results().is_empty();
        let deadline = daemon
            .scripts
            .next_deadline()
            .min(daemon.drain_file.retry.next_deadline())
            .min(daemon.launches.next_deadline());
        let due = self.processes[pid].clock.global(deadline);
        assert!(due > self.now, "at {}, the scripts of process {pid} are due, but do nothing", self.now);
        if std::mem::replace(&mut daemon.wakes_at, due) != due && due != Moment::NEVER {
            self.calendar.enter(due, Event::Host(at));
        }
        let exit = daemon.exit.filter(|_| !has_elections);
        let launches_job = daemon.launches.wanted().any(|id| matches!(id, ScriptId::Job(..)));
        self.hosts[at].daemon = Some(daemon);
        match exit {
            Some(Signal::Interrupt) if self.processes[pid].is_active() => {
                self.with_node(pid, Node::leave);
            }
            // The agent waits for the launches of its jobs.
            Some(Signal::Terminate) if !launches_job => {
                self.hosts[at].daemon = None;
                self.terminate(pid);
            }
            _ => {}
        }
    }

    /// Passes all inputs to the scripts, and executes their actions. Returns whether there may be more to do.
    fn step_scripts(&mut self, at: HostId, daemon: &mut Daemon) -> bool {
        let pid = self.hosts[at].pid;
        let scripts = &mut daemon.scripts;
        let now = self.processes[pid].clock.local(self.now);
        for input in std::mem::take(&mut self.processes[pid].script_inputs) {
            scripts.handle_input(input, now);
        }
        self.hosts[at].runs.retain_mut(|run| {
            if run.owner.take_if(|_| run.has_ended).is_some() {
                scripts.finish_execution(
                    &run.id,
                    ExecutionEnd { outcome: run.outcome.clone(), ..ExecutionEnd::default() },
                    now,
                );
            }
            !run.has_ended || run.record.is_some()
        });
        let elections = self.node(pid).datagram_protocol.elections.clone();
        let results = elections.lock().election_results();
        let actions = scripts.tick(&results, now, &mut self.rng);
        let draining = scripts.jobs_in_drain();
        let mut is_busy = !actions.is_empty();
        if !is_busy {
            self.release_guarded_start(at, daemon);
        }
        for action in actions {
            self.execute_action(at, action, daemon);
        }
        for id in draining {
            self.note(at, || Fact::Draining(id));
        }
        is_busy |= self.finish_launches(at, daemon);
        let scripts = &mut daemon.scripts;
        for progress in scripts.take_progress(now) {
            if let Some(node) = &mut self.processes[pid].node {
                let lines = node.record_progress(progress, now);
                self.append_to_snapshot(pid, &lines);
            }
        }
        if elections.lock().set_candidacies(scripts.candidacies()) {
            is_busy = true;
            self.with_node(pid, Node::tick);
        }
        is_busy |= self.publish_results(at, daemon);
        is_busy
            || !self.processes[pid].script_inputs.is_empty()
            || elections.lock().election_results() != results
    }

    fn execute_action(&mut self, at: HostId, action: Action, daemon: &mut Daemon) {
        let scripts = &mut daemon.scripts;
        let pid = self.hosts[at].pid;
        let clock = self.processes[self.hosts[at].pid].clock;
        if !matches!(&action, Action::Start(launch) if matches!(launch.id, ScriptId::Check(..))) {
            self.trace(|| format!("{}: {:.300}", self.hosts[at].name, format!("{action:?}")));
        }
        let input = match action {
            Action::Start(launch) => return self.begin_launch(at, launch, daemon),
            Action::Archive(job) => {
                let files = self.hosts[at].runs.iter_mut().filter(|run| run.query == Some(job.record.id));
                return files.for_each(|run| run.is_logged = true);
            }
            Action::Address(task) => {
                let host = &mut self.hosts[at];
                let before = host.announcements;
                let result = host.execute_address_step(task.step, clock, self.now);
                if host.announcements > before {
                    host.announced = self.now;
                    host.port.sent.extend(task.config.addresses.iter().map(|_| self.now));
                }
                return scripts.finish_address_step(&task, result, clock.local(self.now));
            }
            Action::Arp(task) => {
                let result = self.execute_watch_step(at, &task);
                return scripts.finish_arp_step(&task, result, clock.local(self.now));
            }
            Action::Connect(_) => panic!("the checks of simulated hosts are scripts"),
            Action::Interrupt(id) => {
                if daemon.launches.abandon(&id) || daemon.guarded_start.take_if(|it| it.id == id).is_some() {
                    return scripts.finish_execution(&id, ExecutionEnd::abandoned(), clock.local(self.now));
                }
                for run in self.hosts[at].runs.iter_mut().filter(|run| run.id == id) {
                    run.ends = run.ends.min(self.now + INTERRUPT_TIME);
                    run.outcome = JobResult::Lost.with_message("");
                }
                return self.calendar.enter(self.now + INTERRUPT_TIME, Event::Host(at));
            }
            Action::Respond(query, response) => EventInput::HandlerResponse { query, response },
            Action::Report(report) => {
                if let JobReport::Note(note) = &report {
                    self.observe_job(at, note);
                }
                EventInput::JobReport(Box::new(report))
            }
        };
        self.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
    }

    fn observe_job(&mut self, at: HostId, note: &JobNote) {
        match *note {
            JobNote::ScriptAccepted { ref label, .. } => self.note(at, || Fact::Queued(label.id)),
            JobNote::CheckAccepted(id) => self.note(at, || Fact::AwaitsCheck(id.run_id())),
            JobNote::ScriptEnded(id, _) => {
                let host = &mut self.hosts[at];
                // The agent logs the result unless the job's files show that an earlier agent has done so.
                if !host.runs.iter().any(|run| run.query == Some(id) && run.is_logged) {
                    host.logged_jobs.push(id);
                }
                self.note(at, || Fact::Closed(id));
            }
            JobNote::Recovered(_) | JobNote::CheckEnded(..) | JobNote::Drains(_) => {}
        }
    }

    /// Stores the drains, and announces the tags of checks and elections. Returns whether anything has changed.
    fn publish_results(&mut self, at: HostId, daemon: &mut Daemon) -> bool {
        let pid = self.hosts[at].pid;
        let now = self.processes[pid].clock.local(self.now);
        let drains = daemon.scripts.drains();
        if daemon.drain_file.needs_write(drains, now) {
            let write = DrainWrite { drains: drains.clone(), result: self.hosts[at].write_drains(drains) };
            daemon.drain_file.record(&write, now);
            self.processes[pid].script_inputs.push(ScriptInput::DrainsWritten(write));
        }
        let mut results = daemon.scripts.tags();
        daemon.drain_file.add_stored_drains(&mut results);
        if let Some(node) = &self.processes[pid].node {
            node.datagram_protocol.elections.lock().update_role_tags(&mut results);
        }
        let has_new_tags = daemon.tags.update_results(results);
        if has_new_tags {
            self.announce_tags(at, &daemon.tags);
        }
        has_new_tags
    }

    fn announce_tags(&mut self, at: HostId, tags: &OwnTags) {
        let tags = tags.effective_tags();
        self.trace(|| format!("{} announces {tags}", self.hosts[at].name));
        self.note(at, || Fact::Announced(tags.clone()));
        self.with_node(self.hosts[at].pid, |node, now, out| node.set_tags(tags, now, out));
    }
}
