//! Jobs and their results. A job is the work that `serf run` requests from one member.

use super::text::Text;
use std::fmt;

/// Maximum size of the output of a job, in bytes. If the output is longer, only its end is kept.
pub const MAX_JOB_OUTPUT: usize = 64 * 1024;

/// Kind of a job. The name of the job selects the event handlers to run, or the health check to wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobKind {
    /// Runs the event handlers. `check` names the health check to wait for afterwards. A member that has no health
    /// check of that name does not run the handlers, so a mistyped name does no harm.
    Script { check: Option<Text> },
    /// Waits until the health check has run again and passed.
    Check,
}

/// Result of a job on one member. Reports sort the results in the order of these variants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobResult {
    #[default]
    Ok,
    /// The job was not sent to the member.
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
