//! Jobs and their results. A job is the work that `serf run` requests from one member.

use super::event::QueryEvent;
use super::moment::Moment;
use super::text::Text;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Maximum size of the output of a job, in bytes. If the output is longer, only its end is kept.
pub const MAX_JOB_OUTPUT: usize = 64 * 1024;

/// Id of a job, which is the id of the queries that request it. The two lowest bits distinguish the jobs of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobId(pub u32);

impl JobId {
    /// Returns the id of the run, which is also the id of its job that runs the script.
    pub fn run(self) -> JobId {
        JobId(self.0 & !3)
    }
}

/// Options of a job that runs the event handlers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobOptions {
    /// Health check that the caller waits for afterwards. A member without this check does not run the handlers, so a
    /// mistyped name does no harm.
    pub check: Option<Text>,
    /// Time for which the host is out of the check's tag before the handlers start. Zero leaves the tag alone.
    pub drain: Duration,
    pub reboot: bool,
    /// Whether the job belongs to a run in batches, which must not overlap with another one.
    pub is_rollout: bool,
}

/// Request to run the event handlers whose filter has exactly the name of the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// Query that the handlers receive. Its deadline is the latest time at which the job gets its turn.
    pub query: QueryEvent,
    /// Time that the handlers get, counted from their start.
    pub time: Duration,
    pub caller: Text,
    pub options: JobOptions,
}

/// Facts about a started job that the next agent on this host needs. They are stored as JSON, beside the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRecord {
    pub id: JobId,
    pub name: Text,
    pub caller: Text,
    /// Number of handlers that the job runs.
    pub parts: usize,
    pub reboot: bool,
    pub is_rollout: bool,
    /// Boot of the host in which the job has started.
    pub boot: Option<u64>,
}

/// Facts about the host of a member that runs jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostFacts {
    /// Number that changes with each boot of the host. `None` if the system has none.
    pub boot: Option<u64>,
    /// Whether the next agent on this host reports the jobs of this one.
    pub keeps_jobs: bool,
}

impl HostFacts {
    /// Returns whether the host is known to have booted since `earlier_boot`.
    pub fn has_booted_since(&self, earlier_boot: Option<u64>) -> bool {
        self.boot.zip(earlier_boot).is_some_and(|(now, before)| now != before)
    }
}

/// State of a health check, as far as it matters for a rollout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckFacts {
    /// `None` until the check has a result.
    pub is_passing: Option<bool>,
    /// Whether maintenance or a drain keeps the host out of service, whatever the result is.
    pub is_out: bool,
}

/// Event of `serf run` that a member passes to its scripts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobEvent {
    Run(Box<Job>),
    /// Asks to wait until a new execution of a health check has passed.
    AwaitCheck {
        id: JobId,
        check: Text,
        deadline: Moment,
    },
    /// Ends a job, unless its handlers have started.
    Withdraw(JobId),
    /// Asks to run a health check often for the next seconds, because a rollout depends on it.
    WatchCheck(Text),
}

/// Report of the scripts to their member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobUpdate {
    Host(HostFacts),
    /// Whether the host is going to shut down or reboot at a later time.
    ShutdownScheduled(bool),
    /// State of all health checks, by name.
    Checks(BTreeMap<Text, CheckFacts>),
    /// An earlier agent on this host has started this job.
    Recovered(JobRecord),
    /// The job has got its turn, and drains its host. It ends at this time at the latest.
    Draining(JobId, Moment),
    /// The handlers of the job have started. They end at this time at the latest.
    Started(JobId, Moment),
    Ended(JobId, JobOutcome),
}

/// Result of a job on one member. Reports sort the results in the order of these variants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobResult {
    #[default]
    Ok,
    /// The job was not sent to the member, or was withdrawn before its script started.
    Skipped,
    NoHandler,
    Timeout,
    Failed,
    /// No result has arrived. It is unknown whether the script has run.
    Lost,
    /// The member has failed or left before the script could start.
    Down,
}

impl JobResult {
    pub fn as_str(self) -> &'static str {
        match self {
            JobResult::Ok => "ok",
            JobResult::Skipped => "skipped",
            JobResult::NoHandler => "no-handler",
            JobResult::Timeout => "timeout",
            JobResult::Failed => "failed",
            JobResult::Lost => "lost",
            JobResult::Down => "down",
        }
    }

    pub fn from_name(name: &[u8]) -> Option<JobResult> {
        use JobResult::*;
        [Ok, Skipped, NoHandler, Timeout, Failed, Lost, Down]
            .into_iter()
            .find(|r| r.as_str().as_bytes() == name)
    }

    /// Returns an outcome with this result and this message, without an exit status or output.
    pub fn with_message(self, message: impl Into<Text>) -> JobOutcome {
        JobOutcome { result: self, message: message.into(), ..JobOutcome::default() }
    }
}

/// Result of a job, with the exit status and output of its script.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobOutcome {
    pub result: JobResult,
    pub exit_status: Option<u8>,
    /// Number of the signal that has ended the script.
    pub signal: Option<u8>,
    /// Human-readable explanation of the result. May be empty.
    pub message: Text,
    pub output: Vec<u8>,
    /// Whether the beginning of the output is missing.
    pub is_truncated: bool,
}

impl JobOutcome {
    /// Returns whether the shutdown of the host may have ended the script, which says nothing about its success.
    pub fn may_be_cut_off_by_shutdown(&self) -> bool {
        // SIGHUP and SIGTERM. If they end the command of a shell, it exits with 128 plus their number.
        let is_signalled = matches!(self.signal, Some(1 | 15)) || matches!(self.exit_status, Some(129 | 143));
        self.result == JobResult::Lost || self.result == JobResult::Failed && is_signalled
    }
}

/// Writes everything except the output, for example `failed with status 2`.
impl fmt::Display for JobOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.result.as_str())?;
        match (self.exit_status, self.signal) {
            (Some(status @ 1..), _) => write!(f, " with status {status}")?,
            (_, Some(signal)) => write!(f, " with signal {signal}")?,
            _ => {}
        }
        if self.message.is_empty() { Ok(()) } else { write!(f, " ({})", self.message) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_of_a_job_keeps_its_released_form() {
        let stored =
            r#"{"id":4,"name":"deploy","caller":"a","parts":2,"reboot":true,"is_rollout":false,"boot":7}"#;
        let record = JobRecord {
            id: JobId(4),
            name: "deploy".into(),
            caller: "a".into(),
            parts: 2,
            reboot: true,
            is_rollout: false,
            boot: Some(7),
        };
        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
        assert_eq!(serde_json::from_str::<JobRecord>(stored).unwrap(), record);
    }
}
