//! Jobs of `serf run`. A job runs all handlers with its name at once, after their earlier events and before their later
//! ones. Other jobs wait until a new execution of a health check has passed.

use super::checks::{Check, CheckSchedule};
use super::drains::{Awaits, Drain, DrainMap, Successes};
use super::execution::{Action, Launch, ScriptId};
use super::handlers::{EventScript, HandlerQueues};
use crate::model::{
    Event, HostFacts, Job, JobId, JobOutcome, JobRecord, JobResult, JobUpdate, MAX_JOB_OUTPUT, Moment,
    RebootEvidence, RebootVerdict, Text, judge_reboot,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time by which a script may start after the end of its drain. An agent that wakes up later was frozen, and
/// its caller may have given up without the agent knowing it yet.
const MAX_START_DELAY: Duration = Duration::from_secs(3);

/// Job whose handlers have not started.
#[derive(Debug)]
struct WaitingJob {
    id: JobId,
    job: Job,
    /// Position among the events of the handlers.
    position: u64,
    /// Set once the job has taken its host out of service.
    draining: Option<Draining>,
}

#[derive(Debug)]
struct Draining {
    /// Time at which the handlers start. `None` until the drain has been announced.
    until: Option<Moment>,
    /// Drain of an earlier job, which applies again if this job is withdrawn.
    previous: Option<Drain>,
}

impl WaitingJob {
    /// Returns the check whose tag the job drains.
    fn drained_check(&self) -> Option<&Text> {
        self.job.options.drained_check()
    }

    /// Returns the time at which the job starts or gives up.
    fn deadline(&self) -> Moment {
        self.draining.as_ref().and_then(|draining| draining.until).unwrap_or(self.job.query.deadline)
    }
}

#[derive(Debug)]
struct RunningJob {
    record: JobRecord,
    deadline: Moment,
    /// Outcome of each handler that has ended, in the order of the configuration.
    outcomes: Vec<Option<JobOutcome>>,
}

#[derive(Debug)]
struct CheckJob {
    id: JobId,
    check: Text,
    /// Runs of the check that began before this time do not count.
    since: Moment,
    deadline: Moment,
}

#[derive(Debug, Default)]
pub(super) struct ScriptJobs {
    handler_timeout: Option<Duration>,
    host: HostFacts,
    is_stopping: bool,
    waiting: Vec<WaitingJob>,
    running: Vec<RunningJob>,
    check_jobs: Vec<CheckJob>,
    drains: DrainMap,
    successes: Successes,
}

impl ScriptJobs {
    pub(super) fn new(handler_timeout: Option<Duration>, host: HostFacts) -> ScriptJobs {
        ScriptJobs { handler_timeout, host, ..ScriptJobs::default() }
    }

    pub(super) fn recover(&mut self, drains: DrainMap, jobs: Vec<JobRecord>, actions: &mut Vec<Action>) {
        self.drains = drains;
        for record in jobs {
            actions.push(Action::Report(JobUpdate::Recovered(record.clone())));
            self.running.push(RunningJob {
                outcomes: vec![None; record.parts],
                record,
                deadline: Moment::ZERO,
            });
        }
    }

    pub(super) fn configure(&mut self, checks: &[Check], is_stopping: bool) {
        self.is_stopping = is_stopping;
        self.drains.retain(|name, _| checks.iter().any(|check| check.name == *name));
    }

    pub(super) fn shut_down(&mut self) {
        self.is_stopping = true;
        self.check_jobs.clear();
    }

    pub(super) fn drains(&self) -> &DrainMap {
        &self.drains
    }

    pub(super) fn enqueue(&mut self, job: Job, position: u64) {
        self.waiting.push(WaitingJob { id: JobId(job.query.key.id), job, position, draining: None });
    }

    pub(super) fn await_check(&mut self, id: JobId, check: Text, deadline: Moment, now: Moment) {
        // The caller asks for the check only after it has seen the script and the reboot succeed. This member may not
        // know that yet: it has no record of the job, or its verdict was `AwaitsBoot` because only the agent restarted.
        self.successes.record(&mut self.drains, id.run(), now);
        // The execution of the check that ends a drain also ends this job. Otherwise, a host could be back and yet
        // fail.
        let since = self.successes.time_of(&check, id.run()).unwrap_or(now);
        self.check_jobs.push(CheckJob { id, check, since, deadline });
    }

    pub(super) fn withdraw(&mut self, id: JobId, actions: &mut Vec<Action>) {
        if let Some(at) = self.waiting.iter().position(|job| job.id == id) {
            self.give_up(at, JobResult::Skipped.with_message("withdrawn before the script started"), actions);
        }
    }

    /// Ends a waiting job, and puts its host back as it was.
    fn give_up(&mut self, at: usize, outcome: JobOutcome, actions: &mut Vec<Action>) {
        let job = self.waiting.remove(at);
        if let (Some(check), Some(Draining { previous, .. })) = (job.drained_check(), &job.draining)
            && self.drains.remove(check).is_some()
        {
            self.drains.extend(previous.clone().map(|previous| (check.clone(), previous)));
        }
        actions.push(Action::Report(JobUpdate::Ended(job.id, outcome)));
    }

    pub(super) fn handle_drains_published(&mut self, published: &DrainMap, now: Moment) {
        for WaitingJob { id, job, draining, .. } in &mut self.waiting {
            if let Some(draining) =
                draining.as_mut().filter(|_| published.values().any(|drain| drain.job == *id))
            {
                draining.until.get_or_insert(now + job.options.drain);
            }
        }
    }

    /// Ends a drain for an operator, unless its job is still at work.
    pub(super) fn end_drain(&mut self, check: &Text) {
        if !self.is_drained_by_unfinished_job(check) && self.drains.remove(check).is_some() {
            log::info!(target: "agent", "Check '{check}' is no longer drained, because its tag was deleted");
        }
    }

    fn is_drained_by_unfinished_job(&self, check: &Text) -> bool {
        let mut unfinished =
            self.waiting.iter().map(|job| job.id).chain(self.running.iter().map(|job| job.record.id));
        self.drains.get(check).is_some_and(|drain| unfinished.any(|id| id == drain.job))
    }

    /// Returns the position of the first job for this handler. The handler's later events wait for the job.
    pub(super) fn first_position(&self, script: &EventScript) -> u64 {
        let running = self.running.iter().map(|job| (&job.record.name, 0));
        let mut jobs = running.chain(self.waiting.iter().map(|job| (&job.job.query.name, job.position)));
        jobs.find(|(name, _)| script.has_job(name)).map_or(u64::MAX, |(_, position)| position)
    }

    /// Starts the jobs whose turn has come, and ends those that can no longer start.
    pub(super) fn tick(&mut self, handlers: &HandlerQueues, now: Moment, actions: &mut Vec<Action>) {
        let mut at = 0;
        while let Some(waiting) = self.waiting.get(at) {
            let name = &waiting.job.query.name;
            let commands = handlers.commands_of_job(name);
            let is_free = !self.running.iter().any(|job| job.record.name == *name)
                && handlers.is_free_for_job(name, waiting.position, |script| self.first_position(script));
            let outcome = match (&waiting.draining, waiting.drained_check()) {
                _ if self.is_stopping => JobResult::Down.with_message("the agent is stopping"),
                _ if commands.is_empty() => JobResult::NoHandler.with_message(""),
                (Some(_), Some(check)) if !self.drains.contains_key(check) => JobResult::Failed
                    .with_message(format!("there is no check '{check}'; the script has not run")),
                (Some(Draining { until: Some(until), .. }), _) if now > *until + MAX_START_DELAY => {
                    JobResult::Timeout
                        .with_message("the agent was paused during the drain; the script has not run")
                }
                (Some(Draining { until: Some(until), .. }), _) if now >= *until && is_free => {
                    self.start(at, commands, now, actions);
                    continue;
                }
                (Some(Draining { until: None, .. }), _) if now >= waiting.deadline() => JobResult::Timeout
                    .with_message("the drain could not be announced and stored; the script has not run"),
                _ if now >= waiting.deadline() => JobResult::Timeout
                    .with_message("the handler was busy with an earlier event; the script has not run"),
                (None, None) if is_free => {
                    self.start(at, commands, now, actions);
                    continue;
                }
                (None, Some(check)) if is_free && !self.is_drained_by_unfinished_job(check) => {
                    self.begin_drain(at, check.clone(), now, actions);
                    continue;
                }
                _ => {
                    at += 1;
                    continue;
                }
            };
            self.give_up(at, outcome, actions);
        }
    }

    fn begin_drain(&mut self, at: usize, check: Text, now: Moment, actions: &mut Vec<Action>) {
        let Some(WaitingJob { id, job, draining, .. }) = self.waiting.get_mut(at) else { return };
        log::info!(target: "agent", "Check '{check}' is drained for the run of '{:.128}'", job.query.name);
        let drain = Drain { handler: job.query.name.clone(), job: *id, awaits: Awaits::Job };
        let previous = self.drains.insert(check, drain);
        *draining = Some(Draining { until: None, previous });
        job.query.deadline = now + job.time;
        actions.push(Action::Report(JobUpdate::Draining(*id, now + job.options.drain + job.time)));
    }

    fn start(&mut self, at: usize, commands: Vec<Text>, now: Moment, actions: &mut Vec<Action>) {
        let WaitingJob { id, job: Job { query, time, caller, options }, .. } = self.waiting.remove(at);
        // From now on, this job decides about the drains that earlier runs of its handler or with its check have left.
        for check in self.drains.keys().cloned().collect::<Vec<_>>() {
            if !self.is_drained_by_unfinished_job(&check)
                && let Some(drain) = self.drains.get_mut(&check)
                && (drain.handler == query.name || options.check == Some(check))
            {
                drain.job = id;
                drain.awaits = Awaits::Job;
            }
        }
        let name = query.name.clone();
        let parts = commands.len();
        let boot = self.host.boot;
        let record = JobRecord {
            id,
            name,
            caller,
            parts,
            reboot: options.reboot,
            is_rollout: options.is_rollout,
            boot,
        };
        let event = Arc::new(Event::Query(query));
        let deadline = now + time.min(self.handler_timeout.unwrap_or(time));
        for (part, command) in commands.into_iter().enumerate() {
            let id = ScriptId::Job(id, part);
            let event = Some(Arc::clone(&event));
            let job = Some(record.clone());
            actions.push(Action::Start(Launch { id, command, deadline, event, job, held_until: None }));
        }
        self.running.push(RunningJob { record, deadline: now + time, outcomes: vec![None; parts] });
    }

    pub(super) fn confirm_start(&self, id: JobId, actions: &mut Vec<Action>) {
        let job = self.running.iter().find(|job| job.record.id == id);
        actions.extend(job.map(|job| Action::Report(JobUpdate::Started(id, job.deadline))));
    }

    pub(super) fn finish_execution(
        &mut self,
        id: JobId,
        part: usize,
        outcome: JobOutcome,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let Some((at, job)) = self.running.iter_mut().enumerate().find(|(_, job)| job.record.id == id) else {
            return;
        };
        if let Some(place) = job.outcomes.get_mut(part) {
            *place = Some(outcome);
        }
        if job.outcomes.contains(&None) {
            return;
        }
        let RunningJob { record, outcomes, .. } = self.running.remove(at);
        let Some(outcome) = outcomes.into_iter().flatten().reduce(combine_outcomes) else { return };
        let has_succeeded = if record.reboot {
            judge_reboot(&outcome, RebootEvidence::on_target(record.boot, self.host))
                == RebootVerdict::Succeeded
        } else {
            outcome.result == JobResult::Ok
        };
        if has_succeeded {
            self.successes.record(&mut self.drains, id, now);
        }
        actions.push(Action::Report(JobUpdate::Ended(id, outcome)));
    }

    /// Ends the drains and the jobs whose checks have passed, and schedules the checks of the others. Returns the
    /// reports of the jobs that have ended.
    pub(super) fn poll_checks(
        &mut self,
        checks: &mut BTreeMap<Text, CheckSchedule>,
        now: Moment,
    ) -> Vec<Action> {
        self.successes.end_passing(&mut self.drains, checks);
        let mut reports = Vec::new();
        self.check_jobs.retain(|CheckJob { id, check: name, since, deadline }| {
            let outcome = match checks.get_mut(name).and_then(|check| check.poll_result_since(*since)) {
                Some(Ok(())) => JobResult::Ok.with_message(""),
                _ if now < *deadline => return true,
                Some(Err(why)) => {
                    JobResult::Failed.with_message(format!("check '{name}' does not pass: {why}"))
                }
                None => JobResult::Timeout.with_message(format!("check '{name}' has no result")),
            };
            if outcome.result != JobResult::Ok {
                let drains = self.drains.values_mut().filter(|drain| drain.job == id.run());
                drains.for_each(|drain| drain.awaits = Awaits::Repair);
            }
            reports.push(Action::Report(JobUpdate::Ended(*id, outcome)));
            false
        });
        reports
    }

    pub(super) fn next_deadline(&self) -> Moment {
        let checks = self.check_jobs.iter().map(|job| job.deadline);
        self.waiting.iter().map(WaitingJob::deadline).chain(checks).min().unwrap_or(Moment::NEVER)
    }
}

/// Returns the worse outcome of two handlers, or the first if they are equally bad, with the output of both.
fn combine_outcomes(first: JobOutcome, second: JobOutcome) -> JobOutcome {
    let mut output = [first.output.as_slice(), &second.output].concat();
    let excess = output.drain(..output.len().saturating_sub(MAX_JOB_OUTPUT)).len();
    let is_truncated = first.is_truncated || second.is_truncated || excess > 0;
    let worse = if second.is_worse_than(&first) { second } else { first };
    JobOutcome { output, is_truncated, ..worse }
}
