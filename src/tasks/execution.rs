//! An execution of a script: the request to start or to interrupt it, and its result.

use super::endpoint::Endpoint;
use super::floating::{AddressTask, ArpTask};
use crate::model::{CheckState, Event, JobId, JobOutcome, JobRecord, JobResult, Moment, QueryKey, Text};
use crate::runs::JobReport;
use std::sync::Arc;
use std::time::Duration;

/// Exit code of a shell if it has no permission to run a command.
pub(crate) const EXIT_NOT_EXECUTABLE: i32 = 126;
/// Exit code of a shell if it does not find a command, or the interpreter of a script.
pub(crate) const EXIT_NOT_FOUND: i32 = 127;

/// Script of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionScript {
    Start,
    Stop,
}

impl ElectionScript {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ElectionScript::Start => "start",
            ElectionScript::Stop => "stop",
        }
    }
}

/// Script that an execution belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptId {
    /// Event handler, identified by the number of its queue. Numbers are not reused after a reload.
    Handler(usize),
    /// Event handler that runs for a job of `serf run`, with its position among the handlers of the job.
    Job(JobId, usize),
    /// Check, with the port of the instance if the check has `ports`.
    Check(Text, Option<u16>),
    Election(Text, ElectionScript),
}

/// Request to store the record of a job before its script starts.
#[derive(Clone, Debug)]
pub struct JobStorage {
    pub record: JobRecord,
    pub if_unstored: IfUnstored,
}

/// What to do with a job's script if the job's record cannot be written to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfUnstored {
    /// The script runs anyway, and a warning is logged. The script may be the one that frees up disk space.
    Run,
    /// The script does not start.
    Refuse,
}

/// Job whose result is final, with all data that has to be written to its files.
#[derive(Debug)]
pub struct EndedJob {
    pub record: JobRecord,
    /// Outcome of each handler, in the order of the configuration.
    pub outcomes: Vec<JobOutcome>,
}

/// Request to start a script.
#[derive(Clone, Debug)]
pub struct Launch {
    pub id: ScriptId,
    /// Command that is passed to the shell.
    pub command: Text,
    /// Time at which the script is killed if it is still running.
    pub deadline: Moment,
    /// Time at which the creation of the process times out, if that is not `deadline`.
    pub launch_deadline: Option<Moment>,
    /// Event to pass to the script. `None` for checks and elections.
    pub event: Option<Arc<Event>>,
    /// Job record to store for the next agent process, if the script belongs to a job.
    pub job: Option<JobStorage>,
    /// For the script of an election: the time until which no other member can take over.
    pub held_until: Option<Moment>,
}

impl Launch {
    pub(super) fn new(id: ScriptId, command: Text, deadline: Moment) -> Launch {
        Launch { id, command, deadline, launch_deadline: None, event: None, job: None, held_until: None }
    }
}

/// Request to run an HTTP or TCP health check once. Its result and any interruption are handled as for a check script.
#[derive(Debug)]
pub struct NetworkAttempt {
    pub id: ScriptId,
    pub endpoint: Endpoint,
    pub timeout: Duration,
}

/// Action that the caller of the state machine has to execute.
#[derive(Debug)]
pub enum Action {
    Start(Launch),
    Connect(NetworkAttempt),
    /// Ends a script that is running or being launched, because it is no longer wanted.
    Interrupt(ScriptId),
    /// Sends a handler's response to a query, or reports that no handler responds.
    Respond(QueryKey, Option<Vec<u8>>),
    /// Passes a response for `serf run`, or a note for its history, to the member.
    Report(JobReport),
    /// Writes the final outcome of a job to its files, and marks the result as logged.
    Archive(EndedJob),
    Address(AddressTask),
    Arp(ArpTask),
}

/// Whether another attempt to start a script can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartErrorKind {
    /// The agent or its host has run out of file descriptors, processes or memory, or the launch takes too long.
    Temporary,
    /// Waiting does not help, for example because the environment is too large or there is no shell.
    Permanent,
}

/// Reason why the process of a script could not be created.
#[derive(Debug)]
pub struct StartError {
    pub kind: StartErrorKind,
    pub message: String,
}

/// Cause of a script's failure, as detected in the script's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    Permission,
    /// The host has run out of file descriptors, processes or memory.
    Resources,
}

/// Result of a finished script of any kind: handler, job, check or election script.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecutionEnd {
    /// Exit status and output. The result is `lost` if the exit status is unknown, or the script was interrupted.
    pub outcome: JobOutcome,
    /// For checks and elections: one line with the output, and the reason if the script has failed.
    pub summary: String,
    pub lack: Option<Lack>,
    /// Whether the script is known not to have started.
    pub has_not_started: bool,
}

impl ExecutionEnd {
    /// Returns the result for a script that could not be started.
    pub fn not_started(why: String) -> ExecutionEnd {
        ExecutionEnd {
            outcome: JobResult::Failed.with_message(format!("the script could not start: {why}")),
            summary: why,
            lack: None,
            has_not_started: true,
        }
    }

    /// Returns the result for a script that was interrupted during its launch.
    pub fn abandoned() -> ExecutionEnd {
        ExecutionEnd::not_started("it was interrupted during its launch".into())
    }

    /// Returns whether the script failed because a program is missing or not executable. Returns false if the output
    /// shows that resources were exhausted, because a shell uses the same exit statuses in that case.
    pub(crate) fn lacks_program(&self) -> bool {
        matches!(self.outcome.exit_status.map(i32::from), Some(EXIT_NOT_EXECUTABLE | EXIT_NOT_FOUND))
            && self.lack != Some(Lack::Resources)
    }

    /// Maps the exit status of a check or an election script to a check state. Returns `None` if the exit status is
    /// unknown or the script was interrupted.
    pub(super) fn check_state(&self) -> Option<CheckState> {
        match (self.outcome.result, self.outcome.exit_status) {
            (JobResult::Lost, _) => None,
            (JobResult::Ok, _) => Some(CheckState::Passing),
            (JobResult::Failed, Some(1)) => Some(CheckState::Warning),
            _ => Some(CheckState::Critical),
        }
    }
}

/// Whether the script of a health check or election is running. Each check or election runs one script at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum ExecutionState {
    #[default]
    None,
    Running(ScriptId),
    /// The script has been interrupted, but has not exited yet. Its result will be ignored.
    Interrupted,
}

impl ExecutionState {
    pub(super) fn start(&mut self, id: ScriptId, command: Text, deadline: Moment) -> Launch {
        *self = ExecutionState::Running(id.clone());
        Launch::new(id, command, deadline)
    }

    pub(super) fn interrupt(&mut self) -> Option<Action> {
        let ExecutionState::Running(id) = self.clone() else { return None };
        *self = ExecutionState::Interrupted;
        Some(Action::Interrupt(id))
    }

    /// Records the end of the execution. Returns false if the execution was interrupted, so that its result has to be
    /// ignored.
    pub(super) fn finish(&mut self) -> bool {
        matches!(std::mem::take(self), ExecutionState::Running(_))
    }
}
