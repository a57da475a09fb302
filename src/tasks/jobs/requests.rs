//! Handles the query `_serf_run` on a target: issues tickets, responds to status queries, and accepts or refuses jobs.
//! `runs.rs` describes the protocol.

use super::Jobs;
use super::job::{Job, JobOrigin, ScriptLimit, Stage, WaitingJob};
use crate::model::{
    CheckFacts, CheckState, JobId, JobOptions, JobOutcome, JobResult, Moment, QueryEvent, RunLabel, Text,
};
use crate::runs::payload::{
    Answer, JobKind, JobRequest, JobState, Purpose, Question, RunMessage, TargetFacts,
};
use crate::runs::{
    JobNote, JobQuery, JobReport, JobResponse, MAX_TIMEOUT, Needs, Subject, describe_conflict,
};
use crate::tasks::checks::CheckSchedule;
use crate::tasks::elections::ElectionSchedule;
use crate::tasks::execution::Action;
use crate::tasks::handlers::HandlerQueues;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of recorded jobs. At the limit, a new job evicts the oldest finished job.
const MAX_JOBS: usize = 256;
/// Timeout after which a job that has not started is withdrawn, if its caller stops repeating the request.
const MAX_SILENCE: Duration = Duration::from_secs(3);

/// The other scripts of this host, on which the responses depend, with the current time and the output.
pub(in crate::tasks) struct RequestContext<'a> {
    pub(in crate::tasks) handlers: &'a mut HandlerQueues,
    pub(in crate::tasks) checks: &'a mut BTreeMap<Text, CheckSchedule>,
    pub(in crate::tasks) elections: &'a BTreeMap<Text, ElectionSchedule>,
    pub(in crate::tasks) maintenance: &'a BTreeSet<Text>,
    pub(in crate::tasks) now: Moment,
    pub(in crate::tasks) actions: &'a mut Vec<Action>,
}

impl RequestContext<'_> {
    fn has_handler(&self, name: &Text) -> bool {
        !self.handlers.commands_of_job(name).is_empty()
    }

    fn check(&self, name: &Text) -> Option<&CheckSchedule> {
        self.checks.get(name).filter(|check| check.is_configured())
    }
}

impl Jobs {
    /// Handles the query `_serf_run`. An invalid request gets no response. If the table of jobs or reservations is
    /// full, the request gets no response either, so that the caller retries.
    pub(in crate::tasks) fn handle_query(&mut self, job_query: &JobQuery, ctx: &mut RequestContext) {
        let JobQuery { query, received } = job_query;
        let Some(message) = RunMessage::decode(&query.payload) else { return };
        let state = match message {
            RunMessage::DrainNotice => return self.drains.record_notice(&query.source.node, ctx.now),
            // A member that is leaving or stopping does not respond, so that the caller does not count it as healthy or
            // as rebooted.
            RunMessage::TicketRequest if self.is_stopping => None,
            RunMessage::Question(question) if self.is_stopping && question.purpose != Purpose::Release => {
                None
            }
            // A stopping agent no longer runs health checks, so do not respond. The caller retries, and gets the result
            // from the restarted agent.
            RunMessage::Job(JobRequest { kind: JobKind::Check(_), .. }) if self.is_stopping => None,
            // The caller is waiting for this host to reboot, and asks which agent process is running. The shutdown is
            // scheduled, but has not happened yet. If the agent has restarted meanwhile, a response could be mistaken
            // for a completed reboot, so send none.
            RunMessage::TicketRequest
                if self.is_shutdown_scheduled && Subject::from_query_id(query.id) == Subject::Reboot =>
            {
                None
            }
            RunMessage::TicketRequest => {
                Some(JobState::Ready { process: self.process, now: ctx.now, host: self.host })
            }
            RunMessage::Question(question) => {
                let run = JobId(query.id).run_id();
                self.answer(run, Text::from(&query.source.node), question, *received, ctx)
                    .map(JobState::Answer)
            }
            RunMessage::Job(request) => self.handle_job_request(job_query, request, ctx),
        };
        ctx.actions.extend(state.map(|it| Action::Report(JobReport::Response(JobResponse::new(query, &it)))));
    }

    /// Returns the name of the caller of another run that conflicts with `run`, if there is such a run.
    fn find_conflicting_caller(&self, run: JobId, needs: &Needs, now: Moment) -> Option<Text> {
        let job = self.jobs.iter().find(|job| job.id != run && job.claims_handler(&needs.handler, now));
        self.claims.find_conflicting_caller(run, needs, now).or(job.map(|job| &job.caller)).cloned()
    }

    /// Renews or releases the reservation of `run`, and returns the response to its status query.
    fn answer(
        &mut self,
        run: JobId,
        caller: Text,
        Question { purpose, sent, name, check, drains }: Question,
        received: Moment,
        ctx: &mut RequestContext,
    ) -> Option<Answer> {
        let has_handler = ctx.has_handler(&name);
        let needs = Needs { handler: name, drained: check.clone().filter(|_| drains) };
        let rival = self.find_conflicting_caller(run, &needs, received);
        let has_room = match purpose {
            Purpose::Claim | Purpose::Watch if has_handler && rival.is_none() => {
                self.claims.renew(run, &needs, caller, received)
            }
            Purpose::Release if has_handler => self.claims.release(run, &needs, caller, received),
            Purpose::Look | Purpose::Claim | Purpose::Watch | Purpose::Release => true,
        };
        if !has_room {
            return None;
        }
        if purpose == Purpose::Watch
            && let Some(watched) = check.as_ref().and_then(|name| ctx.checks.get_mut(name))
        {
            watched.run_more_often(ctx.now);
        }
        let facts = Some(TargetFacts {
            process: self.process,
            uptime: ctx.now.since(self.started),
            keeps_jobs: self.host.keeps_jobs,
            check_lapses: check.as_ref().and_then(|name| ctx.check(name)).map_or(0, CheckSchedule::lapses),
            voter_states: ctx.elections.values().filter_map(ElectionSchedule::voter_state).collect(),
        });
        let check = check.and_then(|name| self.check_facts(&name, ctx));
        let is_released = purpose == Purpose::Release || self.claims.is_released(run);
        Some(Answer { sent, has_handler, check, rival, is_released, facts })
    }

    fn check_facts(&self, name: &Text, ctx: &RequestContext) -> Option<CheckFacts> {
        Some(CheckFacts {
            is_passing: ctx.check(name)?.state().map(|state| state == CheckState::Passing),
            is_out: ctx.maintenance.contains(name) || self.drains().contains_key(name),
        })
    }

    /// Handles a request to start a job. A job that is known or accepted sends its own responses. Returns the response
    /// to a request whose ticket is not valid.
    fn handle_job_request(
        &mut self,
        job_query @ JobQuery { query, received }: &JobQuery,
        request: JobRequest,
        ctx: &mut RequestContext,
    ) -> Option<JobState> {
        if let Some(at) = self.jobs.iter().position(|job| job.id == JobId(query.id)) {
            let job = &mut self.jobs[at];
            job.request = Some((query.key(), query.source.clone()));
            match &mut job.stage {
                // A job whose handlers are being launched is not withdrawn, because their scripts may already be
                // running.
                Stage::Waiting(_) if request.is_withdrawal => {
                    self.end_waiting_job(at, super::withdrawn(), ctx.now, ctx.actions);
                    return None;
                }
                Stage::Waiting(waiting) => waiting.abandoned_at = *received + MAX_SILENCE,
                Stage::Running(_) | Stage::Checking { .. } | Stage::Ended { .. } => {}
            }
            job.respond(ctx.now, ctx.actions);
            return None;
        }
        let ticket = request.ticket;
        if ticket.process != self.process {
            return Some(JobState::Restarted);
        }
        let is_in_time = (ticket.issued..ticket.deadline).contains(received) || request.is_withdrawal;
        if !is_in_time || Some(ticket.issued) <= self.forgotten {
            return Some(JobState::Expired);
        }
        if self.jobs.len() >= MAX_JOBS {
            let oldest = self.jobs.iter().position(Job::has_ended)?;
            self.forgotten = self.forgotten.max(Some(self.jobs.remove(oldest).issued));
        }
        self.accept_job(job_query, request, ctx);
        None
    }

    /// Records a new job. A job that is refused ends at once.
    fn accept_job(&mut self, job_query: &JobQuery, request: JobRequest, ctx: &mut RequestContext) {
        let mut job = build_job(job_query, &request, ctx.handlers.next_position());
        let user =
            request.user.as_ref().map(|user| format!(" for the user '{user:.64}'")).unwrap_or_default();
        // The payload can be a secret, and more people can read the log than the records of runs.
        log::info!(
            target: "agent",
            "{} ({}) begins{user}, with a payload of {} bytes",
            job.label(),
            job_query.query.source.addr,
            request.payload.len()
        );
        ctx.actions.push(Action::Report(JobReport::Note(build_acceptance_note(&job, &request))));
        match (self.find_refusal(job.id, &request, job_query.received, ctx), &request.kind) {
            (Some(outcome), _) => job.end(outcome, ctx.now, ctx.actions),
            (None, JobKind::Script(name)) => self.claims.mark_others_as_overtaken(
                job.id,
                &Needs::of_job(name, &request.options),
                &job.caller,
            ),
            (None, JobKind::Check(check)) => self.await_check(&mut job, check, &request, ctx),
        }
        self.jobs.push(job);
    }

    /// Returns the outcome with which a new job is refused, or `None` if the job may start.
    fn find_refusal(
        &self,
        id: JobId,
        request: &JobRequest,
        received: Moment,
        ctx: &RequestContext,
    ) -> Option<JobOutcome> {
        // A withdrawal can arrive before the request that it withdraws. Record the job as skipped, so that the delayed
        // request does not start it.
        if request.is_withdrawal {
            return Some(JobResult::Skipped.with_message(""));
        }
        if self.is_stopping {
            return Some(JobResult::Down.with_message("the agent is stopping"));
        }
        let options = &request.options;
        match &request.kind {
            JobKind::Check(check) if ctx.check(check).is_some() => None,
            JobKind::Check(check) => {
                Some(JobResult::Failed.with_message(format!("there is no check '{check}'")))
            }
            JobKind::Script(name) if !ctx.has_handler(name) => Some(JobResult::NoHandler.with_message("")),
            JobKind::Script(name) => {
                if let Some(check) = options.check.as_ref().filter(|check| ctx.check(check).is_none()) {
                    let why = format!("there is no check '{check}'; the script has not run");
                    return Some(JobResult::Failed.with_message(why));
                }
                let needs = Needs::of_job(name, options);
                // A plain run may queue behind a script whose rollout has ended, because it can be the rollback.
                let rival = if options.is_rollout {
                    self.find_conflicting_caller(id, &needs, received)?
                } else {
                    self.claims.find_conflicting_caller(id, &needs, received)?.clone()
                };
                Some(JobResult::Skipped.with_message(describe_conflict(&rival)))
            }
        }
    }

    /// Begins the wait of a new job for its check. The default timeout is extended if the check has to pass several
    /// times in a row.
    fn await_check(&mut self, job: &mut Job, check: &Text, request: &JobRequest, ctx: &mut RequestContext) {
        let extension = ctx.check(check).map_or(Duration::ZERO, CheckSchedule::time_for_successes);
        if request.has_default_timeout && !extension.is_zero() {
            job.has_started = true;
            job.extend_deadline(job.deadline + extension.min(MAX_TIMEOUT), ctx.now, ctx.actions);
        }
        // The caller asks for the health check only after it has accepted the script and any reboot as successful, so
        // record the success. This member may not know of it yet. For example, it may have lost its record of the job,
        // or may still expect a reboot although the caller has settled for a restart of the agent.
        let run = job.id.run_id();
        self.drains.record_success(run, ctx.now);
        self.drains.set_check_timeout(run, job.deadline.since(ctx.now));
        // When the check passes, this job succeeds and the host returns to service. Both decisions must count the
        // check's results from the same start time. If they did not, the host could return to service while the job is
        // reported as failed.
        job.stage = Stage::Checking { since: self.drains.time_of_success(check, run).unwrap_or(ctx.now) };
    }
}

/// Returns the job for a request. `position` is the job's place among the events in the handlers' queues.
fn build_job(JobQuery { query, received }: &JobQuery, request: &JobRequest, position: u64) -> Job {
    let JobRequest { ticket, kind, options, .. } = request;
    let time = ticket.deadline.since(ticket.issued).min(MAX_TIMEOUT);
    let deadline = ticket.issued + time;
    let stage = match kind {
        JobKind::Check(_) => Stage::Checking { since: *received },
        JobKind::Script(name) => Stage::Waiting(Box::new(WaitingJob {
            query: QueryEvent {
                key: query.key(),
                sender: query.source.node.clone(),
                name: name.clone(),
                payload: request.payload.clone(),
                deadline,
            },
            options: JobOptions { drain: options.drain.min(MAX_TIMEOUT), ..options.clone() },
            time,
            script_limit: if request.has_default_timeout {
                ScriptLimit::Default
            } else {
                ScriptLimit::Timeout
            },
            position,
            abandoned_at: *received + MAX_SILENCE,
        })),
    };
    Job {
        id: JobId(query.id),
        kind: kind.clone(),
        caller: Text::from(&query.source.node),
        origin: JobOrigin::ThisProcess,
        stage,
        request: Some((query.key(), query.source.clone())),
        issued: ticket.issued.min(*received),
        deadline,
        has_started: false,
        claims_until: if options.is_rollout { Moment::NEVER } else { Moment::ZERO },
        busy_member: None,
    }
}

fn build_acceptance_note(job: &Job, request: &JobRequest) -> JobNote {
    let JobKind::Script(handler) = &request.kind else { return JobNote::CheckAccepted(job.id) };
    let label = RunLabel {
        id: job.id,
        handler: handler.clone(),
        payload: request.payload.as_slice().into(),
        caller: job.caller.clone(),
        user: request.user.clone(),
        ..RunLabel::default()
    };
    JobNote::ScriptAccepted { label, options: request.options.clone() }
}
