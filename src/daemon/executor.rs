//! The thread `serf-handlers`, which runs the scripts of event handlers, health checks and elections. A single loop
//! manages all running scripts.
//!
//! The thread polls the pipes of the scripts without blocking, and SIGCHLD reports that a child process has ended.
//! Other threads decide which events occur, and send the responses to queries and to `serf run`.
//!
//! | queue | limit, and what happens if the queue is full |
//! | --- | --- |
//! | events on their way to the thread | [`EVENTS_CAPACITY`] events, `MAX_EVENT_BYTES`; new events are refused and counted, member events only at twice these limits |
//! | queries of `serf run`, in the same channel | the same limits; new queries are dropped and counted, and their senders repeat them |
//! | events that wait for a script | `MAX_QUEUED_EVENTS` events, `MAX_QUEUED_BYTES`; queries are dropped first, and member events last |
//!
//! Architecture invariant: the thread waits only for its poll, and never for a script or a disk. Other threads and
//! processes do the work that can wait for a disk:
//!
//! | work | done by |
//! | --- | --- |
//! | starting scripts, guards, readers of late output and the sweeper | `daemon/launcher.rs` |
//! | closing connections, for which the kernel may load a module | `daemon/launcher.rs` |
//! | reading the files of jobs and drains | the main thread, before `serf-handlers` starts |
//! | writing the files of jobs and drains | keeper processes, `serf-archive` and the main thread |
//! | resolving the names in checks | `serf-check-dns` |
//!
//! The thread itself reads only `/proc` and, under systemd, `/run`. It can nevertheless stall in two cases: when its
//! own code or memory must be paged in from disk, and during a slow `fork` in `serf-launch`, because musl holds its
//! allocator lock during that call. `election/stall.rs` defines how elections react to such a stall.
//!
//! [`ExecutorSender`] sends events to the thread, and [`ExecutorActor`] is the state of the thread. [`Scripts`] decides
//! when each script runs. The thread also manages the floating addresses of elections, through `daemon/floating.rs`.
//!
//! | file | content |
//! | --- | --- |
//! | `sender`, `status` | what other threads send to this one, and the results that they read |
//! | `kind` | the kinds of executions, and the table of their rules |
//! | `invocation`, `script_command`, `environment` | the command, the variables and the input of a script |
//! | `launching` | starts the launch of a script, and handles the result |
//! | `running`, `orphans`, `late_output` | all child processes, and the processes that scripts leave behind |
//! | `execution`, `pipes`, `output`, `guard` | one process, from its start to its outcome |
//! | `network_checks` | the checks `http` and `tcp`, which need no process |
//! | `start_error` | which failures to start a script are temporary |
//! | `report`, `exit_code` | the log lines and the summary about the end of a script |
//! | `keeper`, `job_files` | with a snapshot, the process that lets a script of `serf run` outlive the agent |
//! | `archive` | the thread that completes the files of jobs after their end |
//! | `shutdown` | what happens to scripts and waiting events when the agent stops |

mod archive;
mod environment;
mod execution;
mod exit_code;
mod guard;
mod invocation;
mod job_files;
mod keeper;
mod kind;
mod late_output;
mod launching;
mod network_checks;
mod orphans;
mod output;
mod pipes;
mod report;
mod running;
mod script_command;
mod sender;
mod shutdown;
mod start_error;
mod status;
#[cfg(test)]
mod tests;

use super::floating::{FloatingAddresses, IsMemberAddress};
use super::launcher::Launcher;
use crate::channel::Receiver;
use crate::election::SharedElections;
use crate::model::{
    EventProgress, HostFacts, JobResult, Member, Moment, QueryKey, RecoveredJob, StoredEvents, Text,
};
use crate::runs::{JobNote, JobReport};
use crate::system::clock::Clock;
use crate::system::shell::REAP_TIMEOUT;
use crate::system::thread::{Actor, Service, StopFlag, Thread, wait_for_events};
use crate::system::with_context;
use crate::tasks::{Action, ExecutionEnd, ScriptConfig, ScriptId, ScriptInput, Scripts};
use crate::telemetry::RateLimit;
use archive::Archive;
pub(crate) use environment::{
    EVENT as EVENT_VARIABLE, is_script_variable, is_unprotected_handler, remove_untrusted_tags,
};
use fastrand::Rng;
pub(super) use guard::{KILLER_FLAG, run_killer};
use invocation::Invocation;
use job_files::RecordedJob;
pub(crate) use job_files::{JobFiles, KEEPER_FLAG};
pub(super) use keeper::run_keeper;
use mio::{Events, Poll, Token, Waker};
use network_checks::NetworkChecks;
use running::{RunningScripts, SIGCHLD_TOKEN};
#[cfg(test)]
pub(super) use sender::MAX_EVENT_BYTES;
use sender::{EVENTS_CAPACITY, channel};
pub(crate) use sender::{ExecutorSender, STOP_TIMEOUT};
use status::ScriptResults;
pub(crate) use status::{Diagnosis, ScriptStatus};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Time between SIGTERM and SIGKILL for scripts that still run when the agent stops.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(1);

/// Time between SIGTERM and SIGKILL for a script that is interrupted while the agent keeps running.
const INTERRUPT_GRACE: Duration = Duration::from_millis(100);

/// Minimum interval between two warnings of the same type about a script.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// File (on a tmpfs) that exists while systemd has a shutdown scheduled, for example after `shutdown -r +1`.
const SCHEDULED_SHUTDOWN: &str = "/run/systemd/shutdown/scheduled";

/// Folder that exists only if the host was booted with systemd. The agent watches `/run` for a scheduled shutdown only
/// on such hosts. Elsewhere, `/run` may be on a disk, and reading it could block the thread.
const SYSTEMD_MARK: &str = "/run/systemd/system";

const WAKER: Token = Token(SIGCHLD_TOKEN.0 + 1);
/// Key in the rate limiter for warnings that do not concern a particular script.
const ALL_HANDLERS: usize = 0;

pub(crate) struct ExecutorSettings {
    /// Maximum run time of an event handler, after which its process group is terminated. With `None` or zero,
    /// handlers have no limit.
    pub(crate) timeout: Option<Duration>,
    /// Maximum size of a query response, in bytes. The agent keeps this much of a script's output, or
    /// [`output::MAX_OUTPUT`] bytes if that is more.
    pub(crate) response_limit: usize,
    /// Shared state in which the thread publishes check results and election roles.
    pub(crate) status: ScriptStatus,
    /// Called when [`ScriptStatus::results`] has changed.
    pub(crate) on_results: Box<dyn Fn() + Send>,
    pub(crate) elections: SharedElections,
    /// Callback that wakes the election thread. It is called when this member's status as a candidate has changed.
    pub(crate) on_candidacies: Box<dyn Fn() + Send>,
    pub(crate) is_member_address: IsMemberAddress,
    pub(crate) on_job_report: Box<dyn Fn(JobReport) + Send>,
    /// Boot id of the host: a number that changes with each boot.
    pub(crate) boot: Option<u64>,
    /// Folder in which jobs and drained checks are stored across agent restarts. `None` without a snapshot.
    pub(crate) job_files: Option<JobFiles>,
    /// Elections whose `stop` script failed before the agent was restarted.
    pub(crate) stuck_elections: Vec<Text>,
    /// Store for the user events that wait for handlers. `None` without a snapshot.
    pub(crate) event_store: Option<EventStore>,
    /// Returns the current state of this member. The function is called on `serf-handlers` and must not block for long.
    pub(crate) local_member: Box<dyn Fn() -> Member + Send>,
    /// Callback for query responses. It is called at least once for each query that [`ExecutorSender::send`] has
    /// queued.
    pub(crate) on_response: ResponseFn,
}

/// Interface to the snapshot, which stores the user events that are waiting for a handler, so that they survive a
/// restart.
pub(crate) struct EventStore {
    /// Events that the previous process left in the snapshot. `None` once they have been queued again.
    pub(crate) stored: Option<StoredEvents>,
    /// Callback that saves delivery progress in the snapshot: for each user event, the handlers that still have to run.
    /// It is called after handlers have started, and must not block.
    pub(crate) on_progress: Box<dyn Fn(Vec<EventProgress>) + Send>,
}

/// Callback that receives the output of a successful script as a query response, or `None` if no script will respond.
/// It may be called several times for one query. It runs on `serf-handlers` and must not block.
pub(crate) type ResponseFn = Box<dyn Fn(QueryKey, Option<Vec<u8>>) + Send>;

/// Starts the `serf-handlers` thread with `scripts` as its initial configuration. When the thread is stopped, it first
/// gives the scripts time to finish. It then drops the queued events that the snapshot does not store, and terminates
/// or detaches each script that is still running.
pub(crate) fn spawn(
    scripts: ScriptConfig,
    settings: ExecutorSettings,
    clock: Clock,
) -> io::Result<Service<ExecutorSender>> {
    let poll = Poll::new()?;
    let (sender, events) = channel(Waker::new(poll.registry(), WAKER)?, settings.status.clone());
    sender.configure(scripts);
    let running = RunningScripts::new(poll.registry())?;
    let keeps_jobs = settings.job_files.as_ref().is_some_and(JobFiles::can_keep_jobs);
    let waker = sender.events.clone();
    let launcher = Launcher::new(move || waker.wake(), clock);
    let mut rng = Rng::with_seed(getrandom::u64().map_err(with_context("Failed to read random data"))?);
    let mut actor = ExecutorActor {
        poll,
        sender: sender.clone(),
        events,
        config: Arc::default(),
        scripts: Scripts::new(
            settings.timeout.filter(|timeout| !timeout.is_zero()),
            HostFacts { boot: settings.boot, keeps_jobs },
            rng.u64(1..),
            clock.now(),
        ),
        running,
        launcher,
        network_checks: NetworkChecks::new(sender.events.clone()),
        archive: Archive::default(),
        addresses: FloatingAddresses::new(clock),
        has_elections: false,
        has_systemd: Path::new(SYSTEMD_MARK).exists(),
        stop_deadline: None,
        settings,
        warning_limit: RateLimit::new(1, WARNING_INTERVAL),
        clock,
        rng,
    };
    // Load the stored `serf run` jobs and apply the configuration now, before the thread starts. Both must be in place
    // by the time the first `serf run` request arrives.
    actor.recover_jobs();
    actor.scripts.recover_stuck_elections(std::mem::take(&mut actor.settings.stuck_elections));
    actor.update_config();
    actor.advance_scripts();
    let waker = sender.events.clone();
    waker.wake();
    let thread = Thread::spawn(move || actor, move || waker.wake())?;
    Ok(Service { sender, thread })
}

/// State of the thread `serf-handlers`.
pub(crate) struct ExecutorActor {
    poll: Poll,
    sender: ExecutorSender,
    events: Receiver<ScriptInput>,
    /// Configuration that was last applied to `scripts`.
    config: Arc<ScriptConfig>,
    scripts: Scripts,
    running: RunningScripts,
    launcher: Launcher,
    network_checks: NetworkChecks,
    archive: Archive,
    addresses: FloatingAddresses,
    /// Whether this member took part in any election at the last call of `advance_scripts`. While this is false, that
    /// function does not need to lock the shared election state.
    has_elections: bool,
    has_systemd: bool,
    /// Deadline for running scripts to finish while the agent stops. `None` until the agent begins to stop.
    stop_deadline: Option<Moment>,
    settings: ExecutorSettings,
    /// Rate limiter for warnings. The key is `ALL_HANDLERS` for general warnings, or the index of a handler within its
    /// `serf run` job.
    warning_limit: RateLimit<usize>,
    clock: Clock,
    rng: Rng,
}

impl Actor for ExecutorActor {
    const NAME: &'static str = "serf-handlers";
    /// Maximum time for the thread to stop. It is slightly longer than the time needed to end all scripts and
    /// `serf-archive`.
    const END_TIMEOUT: Duration = STOP_TIMEOUT
        .saturating_add(STOP_GRACE)
        .saturating_add(REAP_TIMEOUT)
        .saturating_add(Duration::from_secs(2));

    /// Runs scripts until the thread is stopped, then ends the running scripts.
    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut polled = Events::with_capacity(64);
        let mut busy = false;
        loop {
            let keep_running = self.wait_for_work(&mut polled, busy, Moment::NEVER) && !stop.is_raised();
            // Take a pending `finish_stored_events` request before reading the event channel. In the opposite order, an
            // event sent just before the request could still be in the channel when the request is handled.
            let finish_request = self.sender.take_finish_request();
            // Collect completed launches before applying a new configuration. Otherwise a reload could cancel the
            // launch of a script that has in fact already started.
            self.finish_launches();
            self.update_config();
            if !keep_running {
                self.enqueue_events();
                return self.stop(&mut polled);
            }
            busy = self.poll_executions();
            // Read the channel right before the scripts advance. After a stall in between, a waiting job would be
            // withdrawn although the repeated requests of its caller have arrived.
            self.enqueue_events();
            busy |= self.advance_scripts();
            self.publish_results();
            if let Some(request) = finish_request {
                self.finish_stored_events(&mut polled);
                drop(request);
                // `finish_stored_events` runs its own poll loop, which may have consumed a wake-up meant for this loop.
                // Do not sleep in the next iteration, so that no work is missed.
                busy = true;
            }
        }
    }
}

impl ExecutorActor {
    /// Waits until a pipe, a signal or the waker is ready, or until the next deadline, but not beyond `limit`. Does not
    /// wait if `busy` is set. Returns `false` if the poll has failed.
    fn wait_for_work(&mut self, polled: &mut Events, busy: bool, limit: Moment) -> bool {
        let deadline = limit
            .min(self.scripts.next_deadline())
            .min(self.running.deadline())
            .min(self.launcher.deadline())
            .min(self.network_checks.deadline());
        let timeout = if busy { Some(Duration::ZERO) } else { self.clock.time_until(deadline) };
        wait_for_events(Self::NAME, &mut self.poll, polled, timeout)
    }

    /// Polls the running scripts and network checks. Returns whether there is more to do immediately.
    fn poll_executions(&mut self) -> bool {
        for (id, end) in self.network_checks.poll(self.poll.registry(), self.clock.now()) {
            self.scripts.finish_execution(&id, end, self.clock.now());
        }
        self.running.poll(&mut self.scripts, &mut self.launcher, self.poll.registry(), self.clock.now())
    }

    /// Restores the drained checks and the jobs that were stored before the agent restarted. For each job that is still
    /// running, starts a process that waits for its outcome.
    fn recover_jobs(&mut self) {
        let Some(files) = &self.settings.job_files else { return };
        let jobs = files.read_jobs();
        let now = self.clock.now();
        self.scripts.recover(files.read_drains(), jobs.iter().map(|it| it.job.clone()).collect());
        for RecordedJob { job: RecoveredJob { record, .. }, outcomes } in jobs {
            for (part, outcome) in outcomes.into_iter().enumerate() {
                let id = ScriptId::Job(record.id, part);
                let outcome = match outcome {
                    Some(outcome) => outcome,
                    None => {
                        let waiter = Invocation::for_waiter(files, &record, part);
                        let Err(why) =
                            self.running.launch_and_wait(id.clone(), waiter, self.poll.registry(), now)
                        else {
                            continue;
                        };
                        JobResult::Lost
                            .with_message(format!("the script cannot be followed: {}", why.message))
                    }
                };
                self.scripts.finish_execution(&id, ExecutionEnd { outcome, ..ExecutionEnd::default() }, now);
            }
        }
    }

    /// Applies the configuration if it has changed.
    fn update_config(&mut self) {
        let config = self.sender.status().config();
        if !Arc::ptr_eq(&config, &self.config) {
            self.scripts.configure(&config, self.clock.now());
            self.network_checks.configure(&config.checks);
            self.has_elections |= !config.elections.is_empty();
            if config.needs_processes() {
                // Start the launcher thread in advance. An error can be ignored here, because every launch retries the
                // start and reports the error.
                let _ = self.launcher.prepare();
            }
            self.config = config;
        }
    }

    fn enqueue_events(&mut self) {
        if let Some(store) = self.settings.event_store.as_mut().filter(|store| store.stored.is_some()) {
            // Events stored in the snapshot must be delivered first, but they cannot be replayed until the local member
            // has started. Until then, leave new events in the channel.
            let has_member_started = self.sender.shared.has_member_started.load(Ordering::Acquire);
            let Some(stored) = store.stored.take_if(|_| has_member_started) else { return };
            self.scripts.restore_events((self.settings.local_member)().name, stored, self.clock.now());
        }
        let refused = self.sender.shared.unreported_drops.swap(0, Ordering::Acquire);
        if refused > 0 {
            self.sender.status().record_drop(self.clock.now());
            self.scripts.record_refused_events(self.sender.take_refused_events());
            if let Some(passed) = self.warning_limit.allow(ALL_HANDLERS, "refused", self.clock.now()) {
                log::warn!(
                    target: "agent", "Too many events at once: {refused} were not delivered to handlers{passed}"
                );
            }
        }
        // Limit the number of events per call, so that a flood cannot stall the thread. No event is forgotten: the
        // limit exceeds the channel's capacity with its reserve, so any event that is left over was sent during this
        // call. Sending it has woken the poll, so this function runs again.
        for _ in 0..3 * EVENTS_CAPACITY {
            let Ok(input) = self.events.try_recv() else { return };
            // Check for a new configuration first, so that an event sent after a reload goes to the new scripts.
            self.update_config();
            self.scripts.handle_input(input, self.clock.now());
        }
    }

    /// Asks the scheduler ([`Scripts`]) which scripts to start or interrupt, and does so. Also passes election results
    /// to the scheduler, and this member's candidate status back to the elections. Returns whether more work is ready.
    fn advance_scripts(&mut self) -> bool {
        let election_results =
            if self.has_elections { self.settings.elections.lock().election_results() } else { Vec::new() };
        let actions = self.scripts.tick(&election_results, self.clock.now(), &mut self.rng);
        if self.has_elections {
            let candidacies = self.scripts.candidacies();
            self.has_elections = !candidacies.is_empty() || !election_results.is_empty();
            if self.settings.elections.lock().set_candidacies(candidacies) {
                (self.settings.on_candidacies)();
            }
        }
        let dropped = self.scripts.take_dropped_count();
        if dropped > 0 {
            self.sender.count_dropped(dropped);
            self.sender.status().record_drop(self.clock.now());
        }
        let is_busy = !actions.is_empty();
        for action in actions {
            match action {
                Action::Start(launch) => self.begin_launch(&launch),
                Action::Connect(attempt) => self.network_checks.start(attempt, self.clock.now()),
                Action::Respond(query, response) => (self.settings.on_response)(query, response),
                Action::Report(report) => {
                    // A script may have scheduled a shutdown, also one that an earlier process has started.
                    if self.has_systemd
                        && matches!(report, JobReport::Host(_) | JobReport::Note(JobNote::ScriptEnded(..)))
                    {
                        self.scripts.set_shutdown_scheduled(Path::new(SCHEDULED_SHUTDOWN).exists());
                    }
                    (self.settings.on_job_report)(report);
                }
                Action::Archive(job) => {
                    if let Some(files) = &self.settings.job_files {
                        self.archive.add(job, files, self.clock);
                    }
                }
                Action::Address(task) => {
                    let result =
                        self.addresses.execute(&task, &self.settings.is_member_address, &mut self.launcher);
                    self.scripts.finish_address_step(&task, result, self.clock.now());
                }
                Action::Arp(task) => {
                    let result = self.addresses.run_arp_step(&task);
                    self.scripts.finish_arp_step(&task, result, self.clock.now());
                }
                Action::Interrupt(id) => {
                    self.running.interrupt(&id, &mut self.scripts, self.clock.now(), INTERRUPT_GRACE);
                    self.network_checks.interrupt(&id);
                }
            }
        }
        if !is_busy {
            // An election's `start` script is launched in a blocked state, and may proceed only if this member is still
            // the leader. If leadership had been lost, `tick` would have returned an action to interrupt the script. It
            // has returned no actions, so the script can be unblocked.
            self.running.release_guarded_scripts();
        }
        let reports = self.scripts.take_progress(self.clock.now());
        if let Some(store) = self.settings.event_store.as_ref().filter(|_| !reports.is_empty()) {
            (store.on_progress)(reports);
        }
        is_busy
    }

    fn publish_results(&self) {
        let tags = self.scripts.tags();
        let drains = self.scripts.drains().clone();
        let stuck_elections = self.scripts.stuck_elections();
        let overdue_scripts = self.scripts.overdue_scripts();
        let results = ScriptResults {
            tags,
            port_tags: self.scripts.port_tags(),
            drains,
            stuck_elections,
            has_elections: self.has_elections,
            has_overdue_script: !overdue_scripts.is_empty(),
        };
        let diagnosis = Diagnosis {
            handlers: self.scripts.troubled_handlers(),
            checks: self.scripts.check_descriptions(),
            drained_checks: results.drains.keys().cloned().collect(),
            failed_starts: self.scripts.failed_starts(),
            failed_stops: self.scripts.failed_stops(),
            blocked_stops: self.scripts.blocked_stops(),
            overdue_scripts,
            overdue_runs: self.scripts.overdue_runs(),
            lowered_priorities: self.scripts.lowered_priorities(),
        };
        if self.sender.status().publish_results(&self.config, results, diagnosis) {
            (self.settings.on_results)();
        }
    }
}
