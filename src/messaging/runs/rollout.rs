//! Coordination of `serf run` in the calling agent: divides the targets into batches, and tracks the steps of each
//! target.

use super::params::{BatchSize, OUTPUT_GRACE, RUN_QUERY, RunParams, RunProgress};
use crate::membership::{Members, Row};
use crate::model::{JobKind, JobOutcome, JobResult, LamportTime, Moment, NodeName, QueryKey, Status, Text};
use crate::wire::datagram::max_broadcast_size;
use crate::wire::message::{Query, QueryFilter, QueryResponse, ResponseKind, Source};
use crate::wire::payload::job::{JobRequest, JobState, Ticket};
use crate::wire::serf_encoded_size;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Initial interval at which the targets of a batch are polled. It doubles after each poll, up to [`MAX_INTERVAL`].
const FIRST_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_millis(400);
/// Time added to the polling interval for each unfinished job. This limits a run to 5,000 polls per second.
const INTERVAL_PER_JOB: Duration = Duration::from_micros(200);
/// Grace period after the deadline, so that a member can stop its script (SIGTERM, then SIGKILL) and report the result.
const RESULT_GRACE: Duration = Duration::from_secs(4);
/// A member that does not support jobs gets an ordinary query instead. The query is sent at most this many times.
const PLAIN_COPIES: u8 = 4;
/// Time within which all repetitions of an ordinary query are sent. It is short because a target that restarted in
/// between would run the script a second time.
const PLAIN_COPY_TIME: Duration = Duration::from_secs(1);
/// Exit status of a shell whose command was ended by SIGTERM.
const EXIT_TERMINATED: u8 = 143;

const NO_STATUS: &str = "an agent of HashiCorp or of an earlier release, which cannot report a status";

/// Queries to send and progress to report.
#[derive(Debug, Default)]
pub struct RolloutOutput {
    pub queries: Vec<(NodeName, Query)>,
    pub progress: Vec<RunProgress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The member does not support jobs, and gets an ordinary query. The field is how many more times it may be sent.
    Plain(u8),
    Script,
    /// The script has ended, and the run is waiting for the target's agent to restart.
    Reboot,
    Check,
}

/// Target in the current batch that has no result yet.
#[derive(Debug)]
struct OpenJob {
    step: Step,
    ticket: Option<Ticket>,
    /// Time at which the member last reported that the job is running.
    running_at: Moment,
    /// Outcome of the script, stored until its output arrives over TCP.
    outcome: Option<JobOutcome>,
    /// Notes about earlier steps, for example that the script's output was lost. They are added to the final result.
    notes: Vec<Text>,
}

impl OpenJob {
    fn new(step: Step) -> OpenJob {
        OpenJob { step, ticket: None, running_at: Moment::ZERO, outcome: None, notes: Vec::new() }
    }

    /// Puts the remarks on earlier steps before the message of the final outcome.
    fn add_notes(&self, outcome: JobOutcome) -> JobOutcome {
        let notes = self.notes.iter().chain([&outcome.message]).map(Text::as_bytes);
        let notes: Vec<&[u8]> = notes.filter(|note| !note.is_empty()).collect();
        JobOutcome { message: notes.join(&b"; "[..]).into(), ..outcome }
    }
}

#[derive(Debug)]
pub struct Rollout {
    params: RunParams,
    /// Id of the queries that start scripts, always an even number. Queries for checks use `id + 1`.
    id: u32,
    /// Lamport time of the queries of the current batch.
    ltime: LamportTime,
    batch_size: usize,
    waiting: VecDeque<NodeName>,
    open: BTreeMap<NodeName, OpenJob>,
    has_failure: bool,
    /// Members whose result is `ok`.
    succeeded: Vec<NodeName>,
    /// Time at which the current batch times out.
    deadline: Moment,
    interval: Duration,
    next_poll: Moment,
}

impl Rollout {
    /// Creates a run, whose first batch starts with [`Rollout::tick`]. `size_limit` is the maximum size of a query.
    pub fn new(
        mut params: RunParams,
        id: u32,
        size_limit: usize,
        members: &Members,
    ) -> Result<Rollout, String> {
        let mut targets = std::mem::take(&mut params.targets);
        targets.sort_by_key(|name| name == members.local_name());
        let is_old = |name: &&NodeName| members.row(*name).is_some_and(|row| !row.versions.supports_jobs());
        if let Some(old) = targets.iter().find(is_old).filter(|_| params.reboot || params.check.is_some()) {
            return Err(format!("cannot wait for a check or a reboot: '{old}' runs {NO_STATUS}"));
        }
        let batch_size = match params.batch {
            None => usize::MAX,
            Some(BatchSize::Members(count)) => count.max(1),
            Some(BatchSize::Percent(percent)) => (targets.len() * percent / 100).max(1),
        };
        let rollout = Rollout {
            params,
            id: id & !1,
            ltime: LamportTime(u64::MAX),
            batch_size,
            waiting: targets.into(),
            open: BTreeMap::new(),
            has_failure: false,
            succeeded: Vec::new(),
            deadline: Moment::NEVER,
            interval: FIRST_INTERVAL,
            next_poll: Moment::ZERO,
        };
        let ticket = Some(Ticket { process: u64::MAX, issued: Moment::NEVER, deadline: Moment::NEVER });
        let job = OpenJob { ticket, ..OpenJob::new(Step::Script) };
        let longest =
            rollout.waiting.iter().max_by_key(|name| name.as_bytes().len()).ok_or("no member matches")?;
        let size = serf_encoded_size(&rollout.build_query(longest, &job, members, Moment::ZERO).into());
        let is_local = rollout.waiting.iter().all(|name| name == members.local_name());
        let room = if is_local { usize::MAX } else { max_broadcast_size(members.config().datagram_budget) };
        for (limit, what) in [(size_limit, "query_size_limit"), (room, "a datagram")] {
            if size > limit {
                return Err(format!(
                    "the text is {} bytes too long for {what} ({limit} bytes)",
                    size - limit
                ));
            }
        }
        Ok(rollout)
    }

    /// Returns the targets that have no result yet: first those of the current batch, then the waiting ones in order.
    pub fn unfinished_targets(&self) -> impl Iterator<Item = &NodeName> {
        self.open.keys().chain(&self.waiting)
    }

    pub fn is_done(&self) -> bool {
        self.open.is_empty() && self.waiting.is_empty()
    }

    /// Returns whether a response with this key may belong to this run.
    pub fn owns_query(&self, key: QueryKey) -> bool {
        key.id & !1 == self.id && key.ltime <= self.ltime
    }

    /// Returns when [`Rollout::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        if self.open.is_empty() { Moment::ZERO } else { self.next_poll }
    }

    /// Repeats queries, ends the jobs that have timed out, and starts the next batch. `ltime` is the Lamport time for
    /// new queries.
    pub fn tick(&mut self, ltime: LamportTime, members: &Members, now: Moment, out: &mut RolloutOutput) {
        if now < self.next_deadline() {
            return;
        }
        if self.params.client.strong_count() == 0 {
            return self.cancel(out);
        }
        if self.open.is_empty() {
            self.start_batch(ltime, members, now, out);
        }
        for name in self.open.keys().cloned().collect::<Vec<_>>() {
            self.poll_target(&name, members, now, out);
        }
        self.next_poll = now + self.interval + INTERVAL_PER_JOB * self.open.len() as u32;
        if now < self.deadline {
            self.next_poll = self.next_poll.min(self.deadline);
        }
        self.interval = (self.interval * 2).min(MAX_INTERVAL);
    }

    fn start_batch(&mut self, ltime: LamportTime, members: &Members, now: Moment, out: &mut RolloutOutput) {
        let is_up = |name: &NodeName| members.row(name).is_some_and(Row::is_active);
        let (up, down): (Vec<_>, Vec<_>) = self.waiting.drain(..).partition(is_up);
        self.waiting = up.into();
        self.report_result(down, JobResult::Down.with_message(""), out);
        // A failure cancels the remaining batches. A run without batches has a second batch only if this member is a
        // target and has to reboot after all the others. A failure cancels that batch too.
        if self.has_failure && (self.params.batch.is_some() || self.deadline != Moment::NEVER) {
            return self.cancel(out);
        }
        // Stop if a member that succeeded in an earlier batch is down by now. A deployment that crashes hosts or shuts
        // them down after a delay must not spread to all hosts.
        if let Some(name) = self.succeeded.iter().find(|name| !is_up(name)) {
            let has_failed = members.row(name).is_some_and(|row| row.status() == Status::Failed);
            let what = if has_failed { "failed" } else { "left" };
            let outcome = JobResult::Skipped.with_message(format!("'{name}' has {what} after its turn"));
            let skipped = self.waiting.drain(..).collect();
            return self.report_result(skipped, outcome, out);
        }
        let mut count = self.batch_size.min(self.waiting.len());
        // Give this member its own final batch. It coordinates the run, so its reboot would lose the pending results of
        // the other members in the batch.
        if self.params.reboot && count > 1 && self.waiting.get(count - 1) == Some(members.local_name()) {
            count -= 1;
        }
        let batch: Vec<NodeName> = self.waiting.drain(..count).collect();
        for name in &batch {
            let is_plain = members.row(name).is_some_and(|row| !row.versions.supports_jobs())
                && !self.params.reboot
                && self.params.check.is_none();
            let step = if is_plain { Step::Plain(PLAIN_COPIES) } else { Step::Script };
            self.open.insert(name.clone(), OpenJob::new(step));
        }
        (self.ltime, self.deadline, self.interval) = (ltime, now + self.params.timeout, FIRST_INTERVAL);
        out.progress.extend((!batch.is_empty()).then_some(RunProgress::Batch(batch)));
    }

    /// Cancels the run. Scripts that have already started keep running.
    fn cancel(&mut self, out: &mut RolloutOutput) {
        let mut skipped = Vec::new();
        for (name, job) in std::mem::take(&mut self.open) {
            let what = match job.step {
                Step::Script if job.ticket.is_none() => {
                    skipped.push(name);
                    continue;
                }
                Step::Script | Step::Plain(_) => "the script is still running",
                Step::Reboot => "the agent has not restarted yet",
                Step::Check => "the check has not passed yet",
            };
            let outcome = job.add_notes(JobResult::Lost.with_message(format!("interrupted: {what}")));
            self.report_result(vec![name], outcome, out);
        }
        skipped.extend(self.waiting.drain(..));
        self.report_result(skipped, JobResult::Skipped.with_message(""), out);
    }

    fn report_result(&mut self, names: Vec<NodeName>, outcome: JobOutcome, out: &mut RolloutOutput) {
        if !names.is_empty() {
            self.has_failure |= outcome.result != JobResult::Ok;
            out.progress.push(RunProgress::Result(names, outcome));
        }
    }

    fn finish_job(&mut self, name: &NodeName, mut outcome: JobOutcome, out: &mut RolloutOutput) {
        if let Some(job) = self.open.remove(name) {
            outcome = job.add_notes(outcome);
        }
        self.succeeded.extend((outcome.result == JobResult::Ok).then(|| name.clone()));
        self.report_result(vec![name.clone()], outcome, out);
    }

    /// Sends a target the query for its current step. Ends the target's job instead if the job has timed out or the
    /// target is down.
    fn poll_target(&mut self, name: &NodeName, members: &Members, now: Moment, out: &mut RolloutOutput) {
        let Some(job) = self.open.get(name) else { return };
        let is_up = members.row(name).is_some_and(Row::is_active);
        if job.outcome.is_some() && (!is_up || now >= self.deadline + OUTPUT_GRACE) {
            return self.stop_waiting_for_output(name, members, now, out);
        }
        if let Some(outcome) = self.outcome_if_abandoned(job, is_up, now) {
            return self.finish_job(name, outcome, out);
        }
        let query = self.build_query(name, job, members, now);
        if let Some(OpenJob { step: Step::Plain(copies), .. }) = self.open.get_mut(name) {
            if *copies == 0 || now + self.params.timeout >= self.deadline + PLAIN_COPY_TIME {
                return;
            }
            *copies -= 1;
        }
        out.queries.push((name.clone(), query));
    }

    fn outcome_if_abandoned(&self, job: &OpenJob, is_up: bool, now: Moment) -> Option<JobOutcome> {
        use JobResult::{Down, Lost, Timeout};
        let (is_late, is_over) = (now >= self.deadline, now >= self.deadline + RESULT_GRACE);
        let (has_ticket, reboot) = (job.ticket.is_some(), self.params.reboot);
        Some(match job.step {
            Step::Plain(_) if is_late || !is_up => Lost.with_message(format!("no response from {NO_STATUS}")),
            Step::Script if job.outcome.is_some() => return None,
            Step::Script if !has_ticket && !is_up => Down.with_message(""),
            Step::Script if !has_ticket && is_late => Lost.with_message("the agent does not respond"),
            Step::Script | Step::Check if !is_up && !reboot => {
                Lost.with_message("the member has failed or left")
            }
            Step::Script if is_over && job.running_at >= self.deadline => {
                Timeout.with_message("the script waits for an earlier event, or cannot be ended")
            }
            Step::Script if is_over && !reboot => Lost.with_message("the agent no longer responds"),
            Step::Script if is_over => Timeout.with_message("the agent has not returned"),
            Step::Reboot if is_late && is_up => Timeout.with_message("the agent has not restarted"),
            Step::Reboot if is_late => Timeout.with_message("the agent has not returned"),
            Step::Check if is_over || is_late && !has_ticket => {
                Timeout.with_message("the check has no result")
            }
            _ => return None,
        })
    }

    fn query_key(&self, step: Step) -> QueryKey {
        QueryKey { ltime: self.ltime, id: self.id + u32::from(step == Step::Check) }
    }

    fn build_query(&self, to: &NodeName, job: &OpenJob, members: &Members, now: Moment) -> Query {
        let RunParams { name, payload, check, .. } = &self.params;
        let request = |ticket| match check.clone() {
            Some(name) if job.step == Step::Check => {
                JobRequest { ticket, kind: JobKind::Check, name, payload: Vec::new() }
            }
            check => JobRequest {
                ticket,
                kind: JobKind::Script { check },
                name: name.clone(),
                payload: payload.clone(),
            },
        };
        let (name, payload) = match job.step {
            Step::Plain(_) => (name.clone(), payload.clone()),
            _ => (RUN_QUERY.into(), job.ticket.map(|ticket| request(ticket).encode()).unwrap_or_default()),
        };
        let QueryKey { ltime, id } = self.query_key(job.step);
        Query {
            ltime,
            id,
            source: Source { node: members.local_name().clone(), addr: members.local_row().addr },
            filters: vec![QueryFilter::Nodes(vec![to.clone()])],
            ack: matches!(job.step, Step::Plain(_)),
            no_broadcast: true,
            relay_factor: 0,
            timeout_ms: self.deadline.since(now).as_millis().max(1) as u64,
            name,
            payload,
        }
    }

    pub fn handle_response(
        &mut self,
        response: QueryResponse,
        members: &Members,
        now: Moment,
        out: &mut RolloutOutput,
    ) {
        let (key, name) = (response.key(), response.from);
        let Some(step) = self.open.get(&name).map(|job| job.step).filter(|step| self.query_key(*step) == key)
        else {
            return;
        };
        match (step, response.kind) {
            (Step::Plain(_), ResponseKind::Ack) => drop(self.open.insert(name, OpenJob::new(Step::Plain(0)))),
            (Step::Plain(_), ResponseKind::AckOnly | ResponseKind::Declined) => {
                self.finish_job(
                    &name,
                    JobResult::Lost.with_message(format!("no response from {NO_STATUS}")),
                    out,
                );
            }
            (Step::Plain(_), ResponseKind::Payload) => {
                let outcome = JobResult::Ok.with_message(format!("a response from {NO_STATUS}"));
                self.handle_script_end(
                    &name,
                    JobOutcome { output: response.payload, ..outcome },
                    members,
                    now,
                    out,
                );
            }
            _ => {
                if let Some(state) = JobState::decode(&response.payload) {
                    self.handle_job_state(&name, state, members, now, out);
                }
            }
        }
    }

    fn handle_job_state(
        &mut self,
        name: &NodeName,
        state: JobState,
        members: &Members,
        now: Moment,
        out: &mut RolloutOutput,
    ) {
        let Some(job) = self.open.get_mut(name) else { return };
        let is_alive = members.row(name).is_some_and(|row| row.is_alive() && row.status() == Status::Alive);
        match (state, job.step) {
            (JobState::Ready { process, now: issued }, _) => {
                if job.ticket.is_none() && now < self.deadline && self.params.client.strong_count() > 0 {
                    job.ticket =
                        Some(Ticket { process, issued, deadline: issued + self.deadline.since(now) });
                    self.poll_target(name, members, now, out);
                }
            }
            (JobState::Running, _) => job.running_at = now,
            (JobState::Ended { outcome, output_follows: true }, Step::Script) => job.outcome = Some(outcome),
            (JobState::Ended { outcome, .. }, Step::Script) => {
                self.handle_script_end(name, outcome, members, now, out)
            }
            (JobState::Ended { outcome, .. }, Step::Check) => {
                let exit_status = Some(0).filter(|_| !self.params.reboot);
                self.finish_job(name, JobOutcome { exit_status, output: Vec::new(), ..outcome }, out);
            }
            // The target restarted while this agent was waiting for its health check. Waiting has no side effects, so
            // get a new ticket and repeat the request.
            (JobState::Restarted, Step::Check) => job.ticket = None,
            (JobState::Restarted, Step::Script) if job.outcome.is_some() => {
                self.stop_waiting_for_output(name, members, now, out)
            }
            (JobState::Restarted, _) if self.params.reboot => {
                if is_alive {
                    // A script that reboots its host immediately has no chance to report a result.
                    let note = if job.step == Step::Script {
                        "restarted before the script reported a result"
                    } else {
                        ""
                    };
                    self.start_check(name, JobResult::Ok.with_message(note), members, now, out);
                }
            }
            (JobState::Restarted, _) => {
                self.finish_job(name, JobResult::Lost.with_message("the agent has restarted"), out)
            }
            (JobState::Expired, Step::Script) => {
                self.finish_job(name, JobResult::Lost.with_message("the request has expired"), out);
            }
            (JobState::Ended { .. } | JobState::Expired, _) => {}
        }
    }

    /// Stops waiting for the output of a finished script, and continues with its stored outcome.
    fn stop_waiting_for_output(
        &mut self,
        name: &NodeName,
        members: &Members,
        now: Moment,
        out: &mut RolloutOutput,
    ) {
        if let Some(outcome) = self.open.get_mut(name).and_then(|job| job.outcome.take()) {
            let outcome = JobOutcome { message: "the output has not arrived".into(), ..outcome };
            self.handle_script_end(name, outcome, members, now, out);
        }
    }

    /// Reports the output of a target's script, and moves the target on to its next step.
    fn handle_script_end(
        &mut self,
        name: &NodeName,
        mut outcome: JobOutcome,
        members: &Members,
        now: Moment,
        out: &mut RolloutOutput,
    ) {
        let (output, is_truncated) = (std::mem::take(&mut outcome.output), outcome.is_truncated);
        if !output.is_empty() {
            out.progress.push(RunProgress::Output { from: name.clone(), output, is_truncated });
        }
        // When a host shuts down for the reboot, it may kill the script before the agent. That is not a failure.
        let was_terminated = outcome.signal.is_some() || outcome.exit_status == Some(EXIT_TERMINATED);
        if self.params.reboot && (outcome.result == JobResult::Ok || was_terminated) {
            if let Some(job) = self.open.get_mut(name) {
                (job.step, job.outcome) = (Step::Reboot, None);
                job.notes.push(outcome.message);
            }
        } else if outcome.result == JobResult::Ok {
            self.start_check(name, outcome, members, now, out);
        } else {
            self.finish_job(name, outcome, out);
        }
    }

    /// Starts waiting for a target's health check. If the run has no health check, finishes the target's job with
    /// `outcome`.
    fn start_check(
        &mut self,
        name: &NodeName,
        outcome: JobOutcome,
        members: &Members,
        now: Moment,
        out: &mut RolloutOutput,
    ) {
        if self.params.check.is_none() {
            return self.finish_job(name, outcome, out);
        }
        if let Some(job) = self.open.get_mut(name) {
            job.notes.push(outcome.message);
            *job = OpenJob { notes: std::mem::take(&mut job.notes), ..OpenJob::new(Step::Check) };
        }
        self.poll_target(name, members, now, out);
    }
}
