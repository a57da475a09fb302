//! The jobs that this member has received, and its responses to their callers.

use super::claims::{Claims, Needs, describe_rival};
use super::params::{MAX_TIMEOUT, OUTPUT_GRACE};
use super::turn::Subject;
use crate::messaging::event_filter::EventFilter;
use crate::model::{
    CheckFacts, HostFacts, Job, JobEvent, JobId, JobOutcome, JobRecord, JobResult, JobUpdate, Moment,
    QueryEvent, QueryKey, RebootEvidence, RebootVerdict, Text, decode_utf8_lossy, judge_reboot,
};
use crate::wire::message::{Query, Source};
use crate::wire::payload::job::{Answer, JobRequest, JobState, Purpose, Question, RunMessage};
use fastrand::Rng;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Maximum number of recorded jobs. At the limit, a new job replaces the oldest finished job.
const MAX_JOBS: usize = 256;
/// Maximum size of an encoded job state that is sent in a datagram, in bytes. The rest of the datagram is reserved for
/// the longest possible member name and cluster label.
const MAX_DATAGRAM_STATE: usize = 480;
/// Time without a request from its caller after which a job is withdrawn, unless its script has started.
const MAX_SILENCE: Duration = Duration::from_secs(3);
/// Maximum time for which a host that is about to reboot keeps other rollouts of the handler from starting.
const REBOOT_CLAIM_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
enum JobStage {
    #[default]
    Waiting,
    Started,
    Ended {
        outcome: JobOutcome,
        output_follows: bool,
    },
}

#[derive(Debug, Default)]
struct KnownJob {
    record: JobRecord,
    is_check: bool,
    /// Whether an earlier process has started the job.
    is_recovered: bool,
    /// Key and sender of the latest request. `None` for a recovered job that nobody has asked for.
    request: Option<(QueryKey, Source)>,
    /// Time at which the job is withdrawn unless its caller repeats the request. `None` if it cannot be withdrawn.
    abandoned_at: Option<Moment>,
    issued: Moment,
    deadline: Moment,
    /// Time until which the job keeps other rollouts of its handler from starting.
    claims_until: Moment,
    stage: JobStage,
}

impl KnownJob {
    fn label(&self) -> String {
        let what = if self.is_check { "Wait for check" } else { "Run" };
        format!("{what} '{:.128}' for {}", self.record.name, self.record.caller)
    }

    fn has_ended(&self) -> bool {
        matches!(self.stage, JobStage::Ended { .. })
    }

    /// Sends the state to the caller. A large output is sent once, over TCP, and is then forgotten.
    fn respond(&mut self, process: Option<u64>, now: Moment, out: &mut JobOutput) {
        let Some((key, to)) = self.request.clone() else { return };
        let time_left = self.deadline.since(now);
        let successor = process.filter(|_| self.is_recovered);
        let state = match &self.stage {
            JobStage::Ended { outcome, output_follows } => JobState::Ended {
                outcome: outcome.clone(),
                output_follows: *output_follows,
                time_left,
                successor,
            },
            stage => JobState::Running { has_started: Some(matches!(stage, JobStage::Started)), time_left },
        };
        let payload = state.encode();
        let mut stream_deadline = None;
        if let JobStage::Ended { outcome, output_follows } = &mut self.stage
            && payload.len() > MAX_DATAGRAM_STATE
        {
            outcome.output = Vec::new();
            *output_follows = true;
            stream_deadline = Some(self.deadline.max(now) + OUTPUT_GRACE);
        }
        out.responses.push(JobResponse { key, to, payload, stream_deadline });
    }
}

/// Response to the caller of a run.
#[derive(Debug)]
pub struct JobResponse {
    pub key: QueryKey,
    pub to: Source,
    /// Encoded [`JobState`].
    pub payload: Vec<u8>,
    /// If the payload is too large for a datagram: the time until which it is sent over TCP.
    pub stream_deadline: Option<Moment>,
}

/// Responses to send, and events for the scripts.
#[derive(Debug, Default)]
pub struct JobOutput {
    pub responses: Vec<JobResponse>,
    pub events: Vec<JobEvent>,
}

#[derive(Debug, Default)]
pub struct Jobs {
    /// Random id of this process for job tickets, generated when the first request arrives. It is never 0.
    process: Option<u64>,
    host: HostFacts,
    is_shutdown_scheduled: bool,
    checks: BTreeMap<Text, CheckFacts>,
    jobs: VecDeque<KnownJob>,
    claims: Claims,
    /// Issue time of the newest ticket whose job was evicted from `jobs`. Tickets issued up to this time are refused,
    /// because their jobs may have run already.
    forgotten: Option<Moment>,
}

impl Jobs {
    /// Handles the query `_serf_run`. `handlers` contains the filters of all event handlers. An invalid request gets no
    /// response, and neither does one for which there is no room, so that its caller repeats it.
    pub fn handle_request(
        &mut self,
        query: &Query,
        handlers: &[EventFilter],
        is_leaving: bool,
        now: Moment,
        rng: &mut Rng,
        out: &mut JobOutput,
    ) {
        let process = *self.process.get_or_insert_with(|| rng.u64(1..));
        let has_handler = |name: &Text| handlers.iter().any(|filter| filter.matches_job(name));
        let state = match RunMessage::decode(&query.payload) {
            None => None,
            // A member that is about to end must not count as healthy, or as back from its reboot.
            Some(RunMessage::TicketRequest | RunMessage::Question(_)) if is_leaving => None,
            // Nor is a restart of the agent the reboot, if the real one is still to come.
            Some(RunMessage::TicketRequest)
                if self.is_shutdown_scheduled && Subject::from_query_id(query.id) == Subject::Reboot =>
            {
                None
            }
            Some(RunMessage::TicketRequest) => Some(JobState::Ready { process, now, host: Some(self.host) }),
            Some(RunMessage::Question(question)) => {
                self.answer(query, has_handler(&question.name), question, now, out).map(JobState::Answer)
            }
            Some(RunMessage::Job(request)) => {
                self.handle_job(query, has_handler(&request.name), request, now, out)
            }
        };
        let Some(state) = state else { return };
        let key = query.key();
        let to = query.source.clone();
        out.responses.push(JobResponse { key, to, payload: state.encode(), stream_deadline: None });
    }

    /// Returns the caller of another run that stands in the way of `run`.
    fn rival(&self, run: JobId, needs: &Needs, now: Moment) -> Option<Text> {
        let is_rival = |job: &&KnownJob| {
            now < job.claims_until && job.record.id != run && job.record.name == needs.handler
        };
        self.claims
            .rival(run, needs, now)
            .or(self.jobs.iter().find(is_rival).map(|job| &job.record.caller))
            .cloned()
    }

    fn answer(
        &mut self,
        query: &Query,
        has_handler: bool,
        Question { purpose, sent, name, check, drains }: Question,
        now: Moment,
        out: &mut JobOutput,
    ) -> Option<Answer> {
        let run = JobId(query.id).run();
        let is_released = purpose == Purpose::Release;
        let needs = Needs { handler: name, drained: check.clone().filter(|_| drains) };
        let rival = self.rival(run, &needs, now);
        let changes_claim = has_handler && (is_released || purpose != Purpose::Look && rival.is_none());
        if changes_claim && !self.claims.update(run, &needs, Text::from(&query.source.node), is_released, now)
        {
            return None;
        }
        let facts = check.as_ref().and_then(|check| self.checks.get(check)).copied();
        out.events
            .extend(check.filter(|_| purpose == Purpose::Watch && facts.is_some()).map(JobEvent::WatchCheck));
        let is_released = is_released || self.claims.is_released(run);
        Some(Answer { sent, has_handler, check: facts, rival, is_released })
    }

    /// Handles a request for a job. Returns the response if it is not the state of the job.
    fn handle_job(
        &mut self,
        query: &Query,
        has_handler: bool,
        request: JobRequest,
        now: Moment,
        out: &mut JobOutput,
    ) -> Option<JobState> {
        let id = JobId(query.id);
        let ticket = request.ticket;
        let caller = Text::from(&query.source.node);
        let sender = Some((query.key(), query.source.clone()));
        if let Some(job) = self.jobs.iter_mut().find(|job| job.record.id == id) {
            // Release 1.1.0 takes `Restarted` as the end of a reboot. If it waits for none, it needs the outcome first.
            let mut restarted = None;
            if let JobStage::Ended { outcome, .. } = &job.stage
                && request.is_legacy
                && job.is_recovered
            {
                let evidence = RebootEvidence::on_target(job.record.boot, self.host);
                if outcome.result == JobResult::Ok {
                    restarted = Some(JobState::Restarted);
                } else if judge_reboot(outcome, evidence) == RebootVerdict::Succeeded {
                    return Some(JobState::Restarted);
                }
            }
            job.request = sender;
            job.abandoned_at = job.abandoned_at.map(|_| now + MAX_SILENCE);
            if request.is_withdrawal && job.abandoned_at.take().is_some() {
                out.events.push(JobEvent::Withdraw(id));
            }
            job.respond(self.process, now, out);
            return restarted;
        }
        if Some(ticket.process) != self.process {
            return Some(JobState::Restarted);
        }
        let is_in_time = (ticket.issued..ticket.deadline).contains(&now) || request.is_withdrawal;
        if !is_in_time || Some(ticket.issued) <= self.forgotten {
            return Some(JobState::Expired);
        }
        if self.jobs.len() >= MAX_JOBS {
            let oldest = self.jobs.iter().position(KnownJob::has_ended)?;
            self.forgotten = self.forgotten.max(self.jobs.remove(oldest).map(|job| job.issued));
        }
        let refusal = self.find_refusal(id, has_handler, &request, now);
        let needs = needs_of(&request);
        let JobRequest { is_check, name, payload, mut options, user, .. } = request;
        let time = ticket.deadline.since(ticket.issued).min(MAX_TIMEOUT);
        let reboot = options.reboot;
        let is_rollout = options.is_rollout;
        let issued = ticket.issued.min(now);
        let deadline = ticket.issued + time;
        let job = KnownJob {
            record: JobRecord {
                id,
                name: name.clone(),
                caller: caller.clone(),
                reboot,
                ..JobRecord::default()
            },
            is_check,
            request: sender,
            abandoned_at: (!is_check).then_some(now + MAX_SILENCE),
            issued,
            deadline,
            claims_until: if is_rollout { Moment::NEVER } else { Moment::ZERO },
            ..KnownJob::default()
        };
        let user = user.map(|user| format!(" for the user '{user:.64}'")).unwrap_or_default();
        log::info!(target: "agent", "{} ({}) begins{user}, with the text {:?}", job.label(), query.source.addr, decode_utf8_lossy(&payload));
        self.jobs.push_back(job);
        if let Some(outcome) = refusal {
            self.handle_update(JobUpdate::Ended(id, outcome), now, out);
        } else if is_check {
            out.events.push(JobEvent::AwaitCheck { id, check: name, deadline });
        } else {
            self.claims.overtake_others(id, &needs, &caller);
            options.drain = options.drain.min(MAX_TIMEOUT);
            let query =
                QueryEvent { key: query.key(), sender: query.source.node.clone(), name, payload, deadline };
            out.events.push(JobEvent::Run(Box::new(Job { query, time, caller, options })));
        }
        None
    }

    /// Returns the outcome of a new job that must not start.
    fn find_refusal(
        &self,
        id: JobId,
        has_handler: bool,
        request: &JobRequest,
        now: Moment,
    ) -> Option<JobOutcome> {
        let JobRequest { name, options, is_check, .. } = request;
        let check = if *is_check { Some(name) } else { options.check.as_ref() };
        // A withdrawal can overtake its request. The recorded outcome then keeps the request from starting the job.
        if request.is_withdrawal {
            Some(JobResult::Skipped.with_message(""))
        } else if !is_check && !has_handler {
            Some(JobResult::NoHandler.with_message(""))
        } else if let Some(check) = check.filter(|check| !self.checks.contains_key(*check)) {
            let note = if *is_check { "" } else { "; the script has not run" };
            Some(JobResult::Failed.with_message(format!("there is no check '{check}'{note}")))
        } else {
            let rival = self.rival(id, &needs_of(request), now).filter(|_| options.is_rollout)?;
            Some(JobResult::Skipped.with_message(describe_rival(&rival)))
        }
    }

    /// Handles a report of the scripts, and passes the progress of a job on to its caller.
    pub fn handle_update(&mut self, update: JobUpdate, now: Moment, out: &mut JobOutput) {
        let (id, stage, deadline) = match update {
            JobUpdate::Host(host) => return self.host = host,
            JobUpdate::ShutdownScheduled(is_scheduled) => return self.is_shutdown_scheduled = is_scheduled,
            JobUpdate::Checks(checks) => return self.checks = checks,
            JobUpdate::Recovered(record) => {
                let claims_until = if record.is_rollout { Moment::NEVER } else { Moment::ZERO };
                let is_recovered = true;
                let stage = JobStage::Started;
                return self.jobs.push_back(KnownJob {
                    record,
                    is_recovered,
                    claims_until,
                    stage,
                    ..KnownJob::default()
                });
            }
            JobUpdate::Draining(id, deadline) => (id, JobStage::Waiting, deadline),
            JobUpdate::Started(id, deadline) => (id, JobStage::Started, deadline),
            JobUpdate::Ended(id, outcome) => {
                (id, JobStage::Ended { outcome, output_follows: false }, Moment::ZERO)
            }
        };
        let Some(job) = self.jobs.iter_mut().find(|job| job.record.id == id && !job.has_ended()) else {
            return;
        };
        if let JobStage::Ended { outcome, .. } = &stage {
            // Each start of the agent recovers the same finished jobs again, and nobody asks for most of them.
            let level = match outcome.result {
                _ if job.request.is_none() => log::Level::Debug,
                JobResult::Ok => log::Level::Info,
                _ => log::Level::Warn,
            };
            log::log!(target: "agent", level, "{} has ended: {outcome}", job.label());
            let will_reboot = job.record.reboot && outcome.result == JobResult::Ok;
            let claim_end =
                if will_reboot { job.deadline.min(now + REBOOT_CLAIM_TIME) } else { Moment::ZERO };
            job.claims_until = job.claims_until.min(claim_end);
        }
        job.abandoned_at = job.abandoned_at.filter(|_| matches!(stage, JobStage::Waiting));
        job.stage = stage;
        job.deadline = job.deadline.max(deadline);
        job.respond(self.process, now, out);
    }

    /// Returns when [`Jobs::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        self.jobs.iter().filter_map(|job| job.abandoned_at).min().unwrap_or(Moment::NEVER)
    }

    /// Withdraws the waiting jobs whose callers have disappeared.
    pub fn tick(&mut self, now: Moment, out: &mut JobOutput) {
        for job in &mut self.jobs {
            out.events
                .extend(job.abandoned_at.take_if(|at| *at <= now).map(|_| JobEvent::Withdraw(job.record.id)));
        }
    }
}

fn needs_of(JobRequest { name, options, .. }: &JobRequest) -> Needs {
    Needs { handler: name.clone(), drained: options.check.clone().filter(|_| !options.drain.is_zero()) }
}
