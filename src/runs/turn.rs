//! The steps of one target in its batch: the script, the reboot, the check and the votes. A step ends with success only
//! if the target has reported the fact that it waits for.

mod reboot;

use super::params::{MAX_TIMEOUT, OUTPUT_GRACE, RESTART_TIME, RunParams};
use super::payload::{JobKind, JobRequest, JobState, RunMessage, Ticket};
use super::target::Target;
use super::waits::Wait;
use crate::membership::Row;
use crate::model::{HostFacts, JobId, JobOptions, JobOutcome, JobResult, Moment, Text};
use crate::wire::message::{QueryResponse, ResponseKind};
use std::mem::discriminant;
use std::time::Duration;

/// Grace period after the deadline, so that a member can stop its script (SIGTERM, then SIGKILL) and report the result.
const RESULT_GRACE: Duration = Duration::from_secs(4);
/// Maximum time between the end of a script and the arrival of its large output, without [`OUTPUT_GRACE`].
const MAX_OUTPUT_DELAY: Duration = Duration::from_secs(60);
/// A member that does not support jobs gets an ordinary query instead. The query is sent at most this many times.
const PLAIN_COPIES: u8 = 4;
/// Time within which all repetitions of an ordinary query are sent. It is short because a target that restarted in
/// between would run the script a second time.
const PLAIN_COPY_TIME: Duration = Duration::from_secs(1);

pub(super) const NO_STATUS: &str =
    "an agent of HashiCorp or of an earlier release, which cannot report a status";
pub(super) const CANNOT_DRAIN: &str =
    "release 1.1.0 or an earlier one, which supports neither -drain nor -dry-run";

/// Subject of a query. Its number is added to the id of the run, so that a late response to one step is not taken for
/// the response to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Script = 0,
    Check = 1,
    Reboot = 2,
    Question = 3,
}

impl Subject {
    pub(super) fn query_id(self, run: JobId) -> u32 {
        run.0 + self as u32
    }

    pub(super) fn from_query_id(id: u32) -> Subject {
        [Subject::Script, Subject::Check, Subject::Reboot, Subject::Question][id as usize % 4]
    }
}

/// Query to send to a target.
#[derive(Debug)]
pub(super) enum Poll {
    /// An ordinary query with the name of the handler, which ends at this time.
    Plain(Moment),
    Job(Subject, RunMessage),
}

#[derive(Debug)]
enum Step {
    /// The member does not support jobs, and gets an ordinary query. The field is how many more times it may be sent.
    Plain(u8),
    /// The caller asks for a ticket, without which the script cannot start.
    ScriptTicket,
    /// The caller requests the script with this ticket, until the outcome arrives.
    Script(Ticket),
    /// An earlier process of the caller has requested the script on its own host. This process asks for the outcome,
    /// but has no ticket, so that the script cannot start again.
    Resumed,
    /// The agent has given up the job before its script started, because it was stopping. The caller asks for a ticket
    /// of the next agent.
    NextAgent {
        refusal: JobOutcome,
    },
    /// The script has ended with this outcome. The step lasts while the verdict on the reboot is `AwaitsBoot`.
    Reboot {
        script: JobOutcome,
        /// Process that has reported the outcome. A response from another process shows a restart of the agent.
        reporter: Option<u64>,
        /// Time from which no reboot is expected any more, if the agent had restarted before the script ended.
        settled_at: Option<Moment>,
    },
    /// The caller asks for a ticket for the job that waits for the check.
    CheckTicket,
    Check(Ticket),
    /// The target has succeeded with this outcome, but still has to vote in its elections. Its answers to the
    /// questions of the rollout show that, if the questions were sent after `since`.
    Votes {
        outcome: JobOutcome,
        since: Moment,
    },
    Done(JobOutcome),
}

impl Step {
    /// Returns whether the caller waits for the outcome of the job that runs the script.
    fn awaits_script(&self) -> bool {
        matches!(self, Step::ScriptTicket | Step::Script(_) | Step::Resumed)
    }

    fn awaits_check(&self) -> bool {
        matches!(self, Step::CheckTicket | Step::Check(_))
    }
}

/// Consequences of a response for the rollout.
#[derive(Debug, Default)]
pub(super) struct Reaction {
    /// Outcome with the output of the script, if the response contains the output.
    pub(super) output: Option<JobOutcome>,
    /// Whether the turn has advanced to another step, whose query is due at once.
    pub(super) has_advanced: bool,
}

/// Facts that each step of a turn needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct TurnContext<'a> {
    pub(super) params: &'a RunParams,
    /// Row of the target, or `None` if it was removed from the table.
    pub(super) row: Option<&'a Row>,
    /// What the answers of the target have shown. `None` unless the run is a rollout.
    pub(super) target: Option<&'a Target>,
    /// Whether the target is this member, whose run ends together with its agent.
    pub(super) is_local: bool,
    pub(super) now: Moment,
}

#[derive(Debug)]
pub(super) struct Turn {
    step: Step,
    /// Process of the target that has issued the latest ticket.
    issuer: Option<u64>,
    /// Facts from the latest ticket. `None` before a ticket arrives, and for release 1.1.0.
    host: Option<HostFacts>,
    began: Moment,
    deadline: Moment,
    /// Whether the script has started, according to the target's latest state. `None` if that is unknown.
    has_started: Option<bool>,
    /// Time at which the target last reported that the job has not ended.
    running_at: Moment,
    /// Time until which the script's output may still arrive over TCP. The next steps do not wait for it.
    output_due: Option<Moment>,
    is_withdrawn: bool,
    /// Whether the turn has begun again, because the agent stopped before the script started. That happens only once.
    is_second_attempt: bool,
    /// Time at which the turn last saw the target as alive.
    seen_up: Moment,
    /// Time that the target has added to the default timeout for the `successes` of its check.
    check_extension: Option<Duration>,
    /// Notes about earlier steps, for example that the script's output was lost. They are added to the final result.
    notes: Vec<Text>,
}

impl Turn {
    pub(super) fn new(ctx: TurnContext) -> Turn {
        let TurnContext { params, row, now, .. } = ctx;
        let is_plain =
            row.is_some_and(|row| !row.versions.supports_jobs()) && !params.reboot && params.check.is_none();
        Turn {
            step: if is_plain { Step::Plain(PLAIN_COPIES) } else { Step::ScriptTicket },
            issuer: None,
            host: None,
            began: now,
            deadline: now + params.timeout,
            has_started: None,
            running_at: Moment::ZERO,
            output_due: None,
            is_withdrawn: false,
            is_second_attempt: false,
            seen_up: now,
            check_extension: None,
            notes: Vec::new(),
        }
    }

    /// Continues the turn of this member after a restart of its agent.
    pub(super) fn resumed(ctx: TurnContext) -> Turn {
        Turn { step: Step::Resumed, ..Turn::new(ctx) }
    }

    /// Returns the request for the script.
    pub(super) fn script_request(params: &RunParams, ticket: Ticket) -> JobRequest {
        let options = JobOptions {
            check: params.check.clone(),
            drain: params.drain,
            reboot: params.reboot,
            is_rollout: params.batch_size().is_some(),
        };
        JobRequest {
            ticket,
            kind: JobKind::Script(params.name.clone()),
            payload: params.payload.clone(),
            user: params.user.clone(),
            options,
            ..JobRequest::default()
        }
    }

    /// Returns the query for the current step. Ends the step instead if it has timed out or the target is down.
    pub(super) fn poll(&mut self, ctx: TurnContext) -> Option<Poll> {
        let is_up = ctx.row.is_some_and(Row::is_active);
        if is_up {
            self.seen_up = ctx.now;
        }
        if self.output_due.take_if(|due| !is_up || ctx.now >= *due).is_some() {
            self.notes.push("the output has not arrived".into());
        }
        if let Step::Votes { outcome, since } = &self.step
            && ctx.target.is_some_and(|target| target.voted > Some(*since))
        {
            self.step = Step::Done(outcome.clone());
        }
        if let Some(outcome) = self.outcome_if_abandoned(is_up, ctx) {
            self.step = Step::Done(outcome);
        }
        Some(match self.step {
            Step::Plain(copies) => {
                if copies == 0 || ctx.now >= self.began + PLAIN_COPY_TIME {
                    return None;
                }
                self.step = Step::Plain(copies - 1);
                Poll::Plain(self.deadline)
            }
            Step::ScriptTicket | Step::NextAgent { .. } => {
                Poll::Job(Subject::Script, RunMessage::TicketRequest)
            }
            Step::Script(ticket) => self.poll_script(ticket, ctx.params),
            Step::Resumed => self.poll_script(Ticket::INVALID, ctx.params),
            Step::Reboot { .. } => Poll::Job(Subject::Reboot, RunMessage::TicketRequest),
            Step::CheckTicket => Poll::Job(Subject::Check, RunMessage::TicketRequest),
            Step::Check(ticket) => {
                let kind = JobKind::Check(ctx.params.check.clone()?);
                // An agent that keeps restarting must not extend the turn again and again.
                let has_default_timeout = ctx.params.has_default_timeout && self.check_extension.is_none();
                let request = JobRequest { ticket, kind, has_default_timeout, ..JobRequest::default() };
                Poll::Job(Subject::Check, RunMessage::Job(request))
            }
            Step::Votes { .. } | Step::Done(_) => return None,
        })
    }

    /// Returns the query that requests the script, or withdraws it.
    fn poll_script(&self, ticket: Ticket, params: &RunParams) -> Poll {
        let mut request = Turn::script_request(params, ticket);
        if self.is_withdrawn {
            request.is_withdrawal = true;
            // Release 1.1.0 would take a withdrawal for a request. With an expired ticket, it starts nothing.
            request.ticket.deadline = ticket.issued;
        }
        Poll::Job(Subject::Script, RunMessage::Job(request))
    }

    fn outcome_if_abandoned(&self, is_up: bool, ctx: TurnContext) -> Option<JobOutcome> {
        use JobResult::{Down, Lost, Timeout};
        let is_late = ctx.now >= self.deadline;
        let is_over = ctx.now >= self.deadline + RESULT_GRACE;
        let may_return = ctx.params.reboot || self.keeps_jobs();
        let is_restarting = ctx.target.is_some_and(|target| target.keeps_jobs)
            && !is_late
            && ctx.now < self.seen_up + RESTART_TIME;
        Some(match &self.step {
            Step::Plain(_) if is_late || !is_up => Lost.with_message(format!("no response from {NO_STATUS}")),
            Step::ScriptTicket if !is_up && !is_restarting => Down.with_message(""),
            Step::NextAgent { refusal } if is_late || ctx.now >= self.seen_up + RESTART_TIME => {
                refusal.clone()
            }
            Step::ScriptTicket if is_late => Lost.with_message("the agent does not respond"),
            Step::Script(_) | Step::Resumed | Step::CheckTicket | Step::Check(_) if !is_up && !may_return => {
                Lost.with_message("the member has failed or left")
            }
            Step::Script(_) | Step::Resumed if is_over => {
                if self.running_at >= self.deadline {
                    Timeout.with_message("the script waits for an earlier event, or cannot be ended")
                } else if ctx.params.reboot {
                    Timeout.with_message("the agent has not returned")
                } else {
                    Lost.with_message("the agent no longer responds")
                }
            }
            Step::Reboot { .. } if is_late && !is_up => Timeout.with_message("the agent has not returned"),
            Step::Reboot { script, .. } if is_late && script.result != JobResult::Ok => script.clone(),
            Step::Reboot { .. } if is_late => Timeout.with_message("the agent has not restarted"),
            Step::CheckTicket if is_late => Timeout.with_message("the check has no result"),
            Step::Check(_) if is_over => Timeout.with_message("the check has no result"),
            // The script has stopped the agent for good. The rollout notices that before its next batch.
            Step::Votes { outcome, .. } if !is_up && !may_return => outcome.clone(),
            Step::Votes { outcome, .. } if is_over => {
                let why = match self.wait(ctx) {
                    Some(Wait::Vote(election)) => {
                        format!("the member does not vote in election '{election}'")
                    }
                    _ => "the agent has not returned".into(),
                };
                JobOutcome { exit_status: outcome.exit_status, ..Timeout.with_message(why) }
            }
            _ => return None,
        })
    }

    /// Returns what the turn waits for, unless that is the script.
    pub(super) fn wait(&self, ctx: TurnContext) -> Option<Wait> {
        match self.step {
            Step::Done(_) => None,
            Step::NextAgent { .. } | Step::Reboot { .. } => Some(Wait::Restart),
            _ if !ctx.row.is_some_and(Row::is_active) => Some(Wait::Restart),
            Step::CheckTicket | Step::Check(_) => Some(Wait::Check),
            Step::Votes { .. } => ctx.target?.wait.clone(),
            Step::Plain(_) | Step::ScriptTicket | Step::Script(_) | Step::Resumed => None,
        }
    }

    /// Handles a response of the target to any query of this turn. Returns `None` if the response is of no use.
    pub(super) fn handle_response(&mut self, response: QueryResponse, ctx: TurnContext) -> Option<Reaction> {
        if matches!(self.step, Step::Plain(_)) {
            return self.handle_plain_response(response);
        }
        let state = JobState::decode(&response.payload)?;
        let step_before = discriminant(&self.step);
        let mut output = None;
        match Subject::from_query_id(response.id) {
            Subject::Script if self.step.awaits_script() => output = self.handle_script_state(state, ctx),
            Subject::Script if matches!(self.step, Step::NextAgent { .. }) => {
                self.handle_next_agent(state, ctx)
            }
            Subject::Script => output = self.handle_late_output(state),
            Subject::Reboot => self.handle_return(state, ctx),
            Subject::Check if self.step.awaits_check() && state == JobState::Restarted => {
                // Waiting for a check has no side effects, so the next poll asks for a new ticket.
                self.step = Step::CheckTicket;
                return Some(Reaction::default());
            }
            Subject::Check if self.step.awaits_check() => self.handle_check_state(state, ctx),
            Subject::Check | Subject::Question => {}
        }
        Some(Reaction { output, has_advanced: discriminant(&self.step) != step_before })
    }

    /// Handles a response to an ordinary query. Every kind of response ends the repetitions of the query.
    fn handle_plain_response(&mut self, response: QueryResponse) -> Option<Reaction> {
        self.end_plain_copies();
        if response.kind == ResponseKind::Ack {
            return None;
        }
        let mut reaction = Reaction::default();
        if response.kind == ResponseKind::Payload {
            self.step = Step::Done(JobResult::Ok.with_message(format!("a response from {NO_STATUS}")));
            reaction.output = Some(JobOutcome { output: response.payload, ..JobOutcome::default() });
        } else {
            self.step = Step::Done(JobResult::Lost.with_message(format!("no response from {NO_STATUS}")));
        }
        Some(reaction)
    }

    fn end_plain_copies(&mut self) {
        if let Step::Plain(copies) = &mut self.step {
            *copies = 0;
        }
    }

    /// Handles the state of the job that runs the script. Returns its outcome with the output, if it has ended.
    fn handle_script_state(&mut self, state: JobState, ctx: TurnContext) -> Option<JobOutcome> {
        match state {
            JobState::Ready { host: None, .. } if ctx.params.drains() => {
                self.step =
                    Step::Done(JobResult::Failed.with_message(format!("the member runs {CANNOT_DRAIN}")));
            }
            JobState::Ready { process, now: issued, host } => {
                if matches!(self.step, Step::ScriptTicket) && ctx.now < self.deadline {
                    self.step = Step::Script(self.accept_ticket(process, issued, host, ctx.now));
                }
            }
            JobState::Running { has_started, time_left } => {
                self.has_started = self.has_started.max(has_started);
                self.running_at = ctx.now;
                self.extend_deadline(time_left, ctx);
            }
            // This may be a late copy of the response that has ended the first attempt, so it proves nothing.
            JobState::Ended { outcome, .. }
                if outcome.result == JobResult::Down && self.is_second_attempt => {}
            JobState::Ended { outcome, .. }
                if outcome.result == JobResult::Down && self.may_await_next_agent(ctx) =>
            {
                self.step = Step::NextAgent { refusal: outcome };
            }
            JobState::Ended { mut outcome, output_follows, time_left, successor } => {
                self.extend_deadline(time_left, ctx);
                self.output_due = output_follows
                    .then(|| self.deadline.clamp(ctx.now, ctx.now + MAX_OUTPUT_DELAY) + OUTPUT_GRACE);
                let output = std::mem::take(&mut outcome.output);
                self.handle_script_end(outcome.clone(), successor, ctx);
                return Some(JobOutcome { output, ..outcome });
            }
            JobState::Restarted => {
                let outcome = JobResult::Lost.with_message("the agent has restarted");
                if self.has_started == Some(true) {
                    self.handle_script_end(outcome, None, ctx);
                } else {
                    self.step = Step::Done(outcome);
                }
            }
            JobState::Expired => {
                self.step = Step::Done(JobResult::Lost.with_message("the request has expired"))
            }
            JobState::Answer(_) => {}
        }
        None
    }

    /// Returns whether a rollout waits for a restart of an agent that has given up the job because it was stopping.
    fn may_await_next_agent(&self, ctx: TurnContext) -> bool {
        ctx.target.is_some() && !ctx.is_local && self.keeps_jobs() && !self.is_withdrawn
    }

    /// Begins the turn again if the ticket is of another process than the one that has given up the job.
    fn handle_next_agent(&mut self, state: JobState, ctx: TurnContext) {
        if matches!(state, JobState::Ready { process, .. } if Some(process) != self.issuer) {
            *self = Turn { step: Step::ScriptTicket, is_second_attempt: true, ..Turn::new(ctx) };
            self.handle_script_state(state, ctx);
        }
    }

    /// Returns the complete outcome of the script if this state has it, and the turn still waits for the output.
    fn handle_late_output(&mut self, state: JobState) -> Option<JobOutcome> {
        let JobState::Ended { outcome, output_follows: false, .. } = state else { return None };
        self.output_due.take().map(|_| outcome)
    }

    fn handle_check_state(&mut self, state: JobState, ctx: TurnContext) {
        match state {
            JobState::Ready { process, now: issued, host }
                if matches!(self.step, Step::CheckTicket) && ctx.now < self.deadline =>
            {
                self.step = Step::Check(self.accept_ticket(process, issued, host, ctx.now));
            }
            JobState::Running { has_started: Some(true), time_left }
                if ctx.params.has_default_timeout && self.check_extension.is_none() =>
            {
                let extension = (ctx.now + time_left).since(self.deadline).min(MAX_TIMEOUT);
                self.check_extension = Some(extension);
                self.deadline += extension;
            }
            JobState::Ended { outcome, .. } => {
                // The script has exited with 0, unless a reboot may have ended it.
                let exit_status = if ctx.params.reboot { None } else { Some(0) };
                self.await_votes(JobOutcome { exit_status, output: Vec::new(), ..outcome }, ctx);
            }
            _ => {}
        }
    }

    /// Records who has issued a ticket. Returns the ticket, which is valid for the rest of the turn.
    fn accept_ticket(
        &mut self,
        process: u64,
        issued: Moment,
        host: Option<HostFacts>,
        now: Moment,
    ) -> Ticket {
        self.issuer = Some(process);
        self.host = host;
        Ticket { process, issued, deadline: issued + self.deadline.since(now) }
    }

    /// Moves the deadline for a job that has had to wait, because it gets its whole time after its start.
    fn extend_deadline(&mut self, time_left: Duration, ctx: TurnContext) {
        let latest = self.began + 2 * ctx.params.timeout + ctx.params.drain + RESULT_GRACE;
        self.deadline = self.deadline.max(latest.min(ctx.now + time_left));
    }

    /// Moves on to the step that follows the script. `successor` is the process that has reported the outcome, if an
    /// earlier process has started the script.
    fn handle_script_end(&mut self, outcome: JobOutcome, successor: Option<u64>, ctx: TurnContext) {
        if ctx.params.reboot {
            self.start_reboot(outcome, successor, ctx);
        } else if outcome.result == JobResult::Ok {
            self.start_check(outcome, ctx);
        } else {
            self.step = Step::Done(outcome);
        }
    }

    /// Starts waiting for the health check. If the run has none, `outcome` is final.
    fn start_check(&mut self, outcome: JobOutcome, ctx: TurnContext) {
        if ctx.params.check.is_some() {
            self.notes.push(outcome.message);
            self.step = Step::CheckTicket;
        } else {
            self.await_votes(outcome, ctx);
        }
    }

    /// Ends the turn with `outcome`. In a rollout, a voter that has succeeded has to vote first.
    fn await_votes(&mut self, outcome: JobOutcome, ctx: TurnContext) {
        if outcome.result == JobResult::Ok && ctx.target.is_some_and(Target::may_be_voter) {
            self.step = Step::Votes { outcome, since: ctx.now };
        } else {
            self.step = Step::Done(outcome);
        }
    }

    /// Keeps the script from starting, if it has not started yet.
    pub(super) fn withdraw(&mut self) {
        self.end_plain_copies();
        self.is_withdrawn = true;
        if matches!(self.step, Step::ScriptTicket | Step::NextAgent { .. }) {
            self.step = Step::Done(JobResult::Skipped.with_message(""));
        }
    }

    /// Ends the turn of a run that was cancelled. If the script may not have started, the turn waits for the response
    /// to its withdrawal, at most until `deadline`.
    pub(super) fn abandon(&mut self, deadline: Moment, now: Moment) {
        let is_start_unknown = self.step.awaits_script() && self.has_started != Some(true);
        if is_start_unknown && now < deadline {
            return;
        }
        if self.output_due.take().is_some() {
            self.notes.push("the output has not arrived".into());
        }
        let what = match self.step {
            _ if is_start_unknown => "the script may be running, or may still start",
            Step::Plain(_) | Step::ScriptTicket | Step::Script(_) | Step::Resumed => {
                "the script is still running"
            }
            Step::NextAgent { .. } | Step::Reboot { .. } => "the agent has not restarted yet",
            Step::Votes { .. } => "the member does not vote yet",
            Step::CheckTicket | Step::Check(_) => "the check has not passed yet",
            Step::Done(_) => return,
        };
        self.step = Step::Done(JobResult::Lost.with_message(format!("interrupted: {what}")));
    }

    /// Returns the result if the turn has ended, with the notes on earlier steps in its message.
    pub(super) fn result(&self) -> Option<JobOutcome> {
        let Step::Done(outcome) = &self.step else { return None };
        if self.output_due.is_some() {
            return None;
        }
        let notes = self.notes.iter().chain([&outcome.message]).map(Text::as_bytes);
        let notes: Vec<&[u8]> = notes.filter(|note| !note.is_empty()).collect();
        Some(JobOutcome { message: notes.join(&b"; "[..]).into(), ..outcome.clone() })
    }

    /// Returns whether the target's agent may restart because of the script, and report its result afterwards.
    pub(super) fn keeps_jobs(&self) -> bool {
        self.host.is_some_and(|host| host.keeps_jobs)
    }

    pub(super) fn check_extension(&self) -> Duration {
        self.check_extension.unwrap_or_default()
    }

    pub(super) fn deadline(&self) -> Moment {
        self.deadline
    }
}
