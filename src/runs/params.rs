//! Parameters, limits and progress reports of `serf run`.

use crate::model::{Footprint, JobId, JobOutcome, NodeName, Problem, Text};
use std::time::Duration;

/// Name of the internal query that carries the jobs of `serf run`.
pub const RUN_QUERY: &str = "_serf_run";
/// Maximum timeout of a batch.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Grace period after a job's deadline, during which the job's output may still arrive over TCP.
pub(crate) const OUTPUT_GRACE: Duration = Duration::from_secs(20);
/// Time for which a target with a snapshot may be down while its agent restarts. No batch starts meanwhile.
pub(super) const RESTART_TIME: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchSize {
    Members(usize),
    /// Percentage of the targets. The size is rounded down, but is at least 1.
    Percent(usize),
}

/// Parameters of a run.
#[derive(Clone, Debug, Default)]
pub struct RunParams {
    /// Local user who has asked for the run, if the agent knows.
    pub user: Option<Text>,
    pub name: Text,
    pub payload: Vec<u8>,
    /// Targets, ordered by name.
    pub targets: Vec<NodeName>,
    /// Size of the batches. `None` runs the script on all targets at once, even if some of them are down.
    pub batch: Option<BatchSize>,
    /// Name of a health check that has to pass on each target after the script has run.
    pub check: Option<Text>,
    /// Whether the script reboots its target, so that the run has to wait until the target's agent has restarted.
    pub reboot: bool,
    /// Maximum time for each batch.
    pub timeout: Duration,
    /// Whether `timeout` is the default. If so, each target extends it by the time that its check needs to pass
    /// `successes` times.
    pub has_default_timeout: bool,
    /// Time between two batches, in which the finished targets have to stay healthy.
    pub pause: Duration,
    /// Time for which each target is out of the check's tag before its script starts. Zero leaves the tag alone.
    pub drain: Duration,
    /// Minimum number of targets that have to be alive at the start.
    pub expect: usize,
    /// Maximum number of targets that may fail in their turns without stopping the rollout.
    pub max_failures: usize,
    /// Whether the run only asks the targets, and reports the batches that it would start.
    pub is_dry: bool,
    /// Rollout of this agent's previous process, which has ended during this member's turn. It continues from there.
    pub resume: Option<JobId>,
    /// Targets that have already succeeded in that rollout.
    pub finished: Vec<NodeName>,
}

impl RunParams {
    /// Returns whether each target is taken out of the check's tag before its script starts.
    pub(super) fn drains(&self) -> bool {
        !self.drain.is_zero()
    }

    /// Returns whether the run takes its targets out of service, so that another member has to take over their
    /// elections first.
    pub(super) fn needs_successors(&self) -> bool {
        self.drains() || self.reboot
    }

    /// Returns the size of the batches if the run is a rollout. A run that drains is always a rollout, because only a
    /// rollout asks whether all targets can drain.
    pub(super) fn batch_size(&self) -> Option<BatchSize> {
        self.batch.or(self.drains().then_some(BatchSize::Percent(100)))
    }
}

impl Footprint for RunParams {
    fn heap_size(&self) -> usize {
        // Count only the pointers to the target names, because the names themselves are shared with the membership
        // table.
        self.name.len() + self.payload.len() + size_of_val(self.targets.as_slice())
    }
}

/// Progress of a run, as reported to the client. Each target is listed in exactly one [`RunProgress::Result`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunProgress {
    /// The first report: the id of the run and its targets, or the reason why the run does not start.
    Started(Result<(JobId, Vec<NodeName>), Problem>),
    /// The next batch starts, with these members.
    Batch(Vec<NodeName>),
    /// Output of a target's script. It is reported ahead of the result, so that this agent need not store it while
    /// waiting for the target to reboot or to pass its health check.
    Output { from: NodeName, output: Vec<u8>, is_truncated: bool },
    /// Result for these members, without the output.
    Result(Vec<NodeName>, JobOutcome),
    /// Description of what the run waits for, or `None` if it is again waiting only for scripts.
    Waiting(Option<Text>),
    /// The rollout starts no further script, for the reason that [`RunProgress::Done`] will repeat.
    Stopping(Problem),
    /// The last report. Contains the reason if the run has failed for a reason that no single result shows.
    Done(Option<Problem>),
}

impl RunProgress {
    pub(crate) fn output_size(&self) -> usize {
        if let RunProgress::Output { output, .. } = self { output.len() } else { 0 }
    }
}
