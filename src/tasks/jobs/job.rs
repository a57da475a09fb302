//! One job on its target: its stages, and the responses that show them to its caller.

use crate::model::{JobId, JobOptions, JobOutcome, JobRecord, JobResult, Moment, QueryEvent, QueryKey, Text};
use crate::runs::payload::{JobKind, JobState, OutputDelivery};
use crate::runs::{JobNote, JobReport, JobResponse, MAX_DATAGRAM_STATE, output_deadline};
use crate::tasks::drains::ReplacedDrains;
use crate::tasks::execution::Action;
use crate::tasks::overdue_timer::OverdueTimer;
use crate::wire::message::Source;
use std::time::Duration;

/// Maximum time for which a handler stays reserved after its script has requested a reboot. Other rollouts of the same
/// handler are refused during this time.
const REBOOT_CLAIM_TIME: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Job {
    pub(super) id: JobId,
    pub(super) kind: JobKind,
    pub(super) caller: Text,
    pub(super) origin: JobOrigin,
    pub(super) stage: Stage,
    /// Key and sender of the latest request for this job. `None` if the job was recovered after a restart, and no
    /// request has arrived since.
    pub(super) request: Option<(QueryKey, Source)>,
    /// Time at which the job's ticket was issued.
    pub(super) issued: Moment,
    /// Latest time at which the job will end, as its caller is told.
    pub(super) deadline: Moment,
    /// Whether the script has started, or the wait for a check has begun with an extended deadline.
    pub(super) has_started: bool,
    /// Time until which the job keeps other rollouts of its handler from starting.
    pub(super) claims_until: Moment,
    /// Member whose handlers have not finished with the job's drain.
    pub(super) busy_member: Option<Text>,
}

/// Process of the agent that has accepted a job.
#[derive(Clone, Copy, Debug)]
pub(super) enum JobOrigin {
    ThisProcess,
    /// An earlier process has started the script. `successor` is the id of this process, and `is_logged` is set if an
    /// earlier process has also logged the result.
    EarlierProcess {
        successor: u64,
        is_logged: bool,
    },
}

/// Stage of a job. A script job begins as `Waiting`, a check job as `Checking`, and a recovered job as `Running`.
#[derive(Debug)]
pub(super) enum Stage {
    Waiting(Box<WaitingJob>),
    Running(Box<RunningJob>),
    /// The job waits for its check. Runs of the check that began before `since` do not count.
    Checking {
        since: Moment,
    },
    Ended {
        outcome: JobOutcome,
        delivery: OutputDelivery,
    },
}

/// Job whose handlers have not started.
#[derive(Debug)]
pub(super) struct WaitingJob {
    /// Query that the handlers receive. Its deadline limits how long the job may wait in the queue.
    pub(super) query: QueryEvent,
    pub(super) options: JobOptions,
    /// Timeout of the run, which limits the waits before the handlers start.
    pub(super) time: Duration,
    pub(super) script_limit: ScriptLimit,
    /// Sequence number that orders the job among the events in the handlers' queues.
    pub(super) position: u64,
    /// Time at which the job is withdrawn unless its caller repeats the request.
    pub(super) abandoned_at: Moment,
}

/// Time limit for the handlers of a job, measured from their start.
#[derive(Clone, Copy, Debug)]
pub(super) enum ScriptLimit {
    /// The user has set no timeout. The handlers may take a day, but become a concern after an hour.
    Default,
    /// The timeout of the run applies.
    Timeout,
}

/// Job whose handlers are being launched, or are running.
#[derive(Debug)]
pub(super) struct RunningJob {
    pub(super) record: JobRecord,
    pub(super) launch: LaunchStage,
    /// End of the time for the script, without the extension for a slow launch.
    pub(super) deadline: Moment,
    pub(super) overdue_timer: OverdueTimer,
    /// Outcome of each handler that has ended, in the order of the configuration.
    pub(super) outcomes: Vec<Option<JobOutcome>>,
    /// Drains of earlier jobs that this job has replaced. They are restored if no handler starts. `None` once a handler
    /// may have run.
    pub(super) replaced_drains: Option<ReplacedDrains>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum LaunchStage {
    /// No handler of the job has a process yet.
    Launching,
    /// A process has been created for a handler. The field is the time by which the job's deadline was extended, so
    /// that a slow process creation does not count against the script.
    Launched(Duration),
}

impl Job {
    pub(super) fn label(&self) -> String {
        match &self.kind {
            JobKind::Script(handler) => format!("Run '{handler:.128}' for {}", self.caller),
            JobKind::Check(check) => format!("Wait for check '{check:.128}' for {}", self.caller),
        }
    }

    pub(super) fn waiting(&self) -> Option<&WaitingJob> {
        if let Stage::Waiting(waiting) = &self.stage { Some(waiting) } else { None }
    }

    pub(super) fn running(&self) -> Option<&RunningJob> {
        if let Stage::Running(running) = &self.stage { Some(running) } else { None }
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.stage, Stage::Ended { .. })
    }

    /// Returns whether the job keeps other rollouts of this handler from starting.
    pub(super) fn claims_handler(&self, handler: &Text, now: Moment) -> bool {
        now < self.claims_until && matches!(&self.kind, JobKind::Script(name) if name == handler)
    }

    /// Moves the job's deadline to `deadline` if that is later, and sends the job's state to the caller.
    pub(super) fn extend_deadline(&mut self, deadline: Moment, now: Moment, actions: &mut Vec<Action>) {
        self.deadline = self.deadline.max(deadline);
        self.respond(now, actions);
    }

    /// Ends the job, and passes its outcome to the log, the history and the caller.
    pub(super) fn end(&mut self, outcome: JobOutcome, now: Moment, actions: &mut Vec<Action>) {
        self.log_result(&outcome);
        actions.push(Action::Report(JobReport::Note(match self.kind {
            JobKind::Script(_) => JobNote::ScriptEnded(self.id, outcome.clone()),
            JobKind::Check(_) => JobNote::CheckEnded(self.id, outcome.clone()),
        })));
        let will_reboot =
            self.running().is_some_and(|it| it.record.reboot) && outcome.result == JobResult::Ok;
        let claim_end = if will_reboot { self.deadline.min(now + REBOOT_CLAIM_TIME) } else { Moment::ZERO };
        self.claims_until = self.claims_until.min(claim_end);
        self.stage = Stage::Ended { outcome, delivery: OutputDelivery::Included };
        self.respond(now, actions);
    }

    fn log_result(&self, outcome: &JobOutcome) {
        let origin = match self.origin {
            JobOrigin::ThisProcess => "",
            JobOrigin::EarlierProcess { is_logged: false, .. } => "; it began before this agent started",
            JobOrigin::EarlierProcess { is_logged: true, .. } => return,
        };
        let level = if outcome.result == JobResult::Ok { log::Level::Info } else { log::Level::Warn };
        log::log!(target: "agent", level, "{} has ended: {outcome}{origin}", self.label());
    }

    /// Sends the job's state to the caller. Output that is too large for a datagram is sent only once, over TCP, and is
    /// then discarded.
    pub(super) fn respond(&mut self, now: Moment, actions: &mut Vec<Action>) {
        let Some((key, to)) = self.request.clone() else { return };
        let time_left = self.deadline.since(now);
        let successor = match self.origin {
            JobOrigin::ThisProcess => None,
            JobOrigin::EarlierProcess { successor, .. } => Some(successor),
        };
        let busy_member = self.busy_member.clone();
        let state = match &self.stage {
            Stage::Ended { outcome, delivery } => JobState::Ended {
                outcome: outcome.clone(),
                delivery: *delivery,
                time_left,
                successor,
                busy_member,
            },
            _ => JobState::Running { has_started: self.has_started, time_left, busy_member },
        };
        let payload = state.encode();
        let mut stream_deadline = None;
        let mut substitute = None;
        if let Stage::Ended { outcome, delivery } = &mut self.stage
            && payload.len() > MAX_DATAGRAM_STATE
        {
            substitute = Some(encode_end_of_output(outcome, time_left, successor, self.busy_member.as_ref()));
            outcome.output = Vec::new();
            *delivery = OutputDelivery::Follows;
            stream_deadline = Some(output_deadline(self.deadline, now));
        }
        let response = JobResponse { key, to, payload, stream_deadline, substitute };
        actions.push(Action::Report(JobReport::Response(response)));
    }
}

/// Encodes a fallback response for the case that the output cannot be sent over TCP. The response contains as much of
/// the tail of the output as fits into a datagram.
fn encode_end_of_output(
    outcome: &JobOutcome,
    time_left: Duration,
    successor: Option<u64>,
    busy_member: Option<&Text>,
) -> Vec<u8> {
    let encode = |length: usize| {
        let output =
            outcome.output.get(outcome.output.len().saturating_sub(length)..).unwrap_or_default().to_vec();
        let outcome = JobOutcome { output, is_truncated: true, message: outcome.message.clone(), ..*outcome };
        let busy_member = busy_member.cloned();
        JobState::Ended { outcome, delivery: OutputDelivery::Blocked, time_left, successor, busy_member }
            .encode()
    };
    let excess = encode(MAX_DATAGRAM_STATE).len().saturating_sub(MAX_DATAGRAM_STATE);
    encode(outcome.output.len().min(MAX_DATAGRAM_STATE).saturating_sub(excess))
}
