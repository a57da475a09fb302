//! Parameters, limits and progress reports of `serf run`.

use crate::model::{Footprint, JobId, JobOutcome, Moment, NodeName, Problem, RunFlags, Text};
use std::time::Duration;

/// Name of the internal query that carries the jobs of `serf run`.
pub const RUN_QUERY: &str = "_serf_run";
/// Maximum timeout of a batch, and maximum run time of a script if the run has the default timeout.
pub const MAX_TIMEOUT: Duration = Duration::from_hours(24);
/// Grace period after a job's deadline, during which the job's output may still arrive over TCP.
const OUTPUT_GRACE: Duration = Duration::from_secs(20);
/// Maximum time to wait for a large output, which arrives over TCP after the script has ended. [`OUTPUT_GRACE`] is
/// added to this time.
const MAX_OUTPUT_DELAY: Duration = Duration::from_secs(60);
/// Maximum time for which a rollout waits for a target's agent to restart. It applies only to targets with a snapshot.
/// No batch starts during the wait.
pub(super) const RESTART_TIME: Duration = Duration::from_secs(15);

/// Returns the time until which the large output of a job may be sent, if the script ends now.
pub(crate) fn output_deadline(job_deadline: Moment, now: Moment) -> Moment {
    job_deadline.clamp(now, now + MAX_OUTPUT_DELAY) + OUTPUT_GRACE
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchSize {
    Members(usize),
    /// Percentage of the targets. The size is rounded down, but is at least 1.
    Percent(usize),
}

/// Parameters of a run.
#[derive(Clone, Debug, Default)]
pub struct RunParams {
    /// Name of the local user who started the run, if the agent can determine it.
    pub user: Option<Text>,
    pub name: Text,
    pub payload: Vec<u8>,
    /// Targets, ordered by name.
    pub targets: Vec<NodeName>,
    /// Size of the batches. `None` runs the script on all targets at once, even if some of them are down. A run
    /// with `check`, `drain` or `reboot` always has a size.
    pub batch: Option<BatchSize>,
    /// Name of a health check that has to pass on each target after the script has run.
    pub check: Option<Text>,
    /// Whether the script reboots its target, so that the run has to wait until the target's agent has restarted.
    pub reboot: bool,
    /// Maximum time for each batch.
    pub timeout: Duration,
    /// Whether `timeout` is the default. If so, it limits only each wait and not the script. A target may also extend
    /// it when its health check must pass several times in a row (setting `successes`).
    pub has_default_timeout: bool,
    /// Pause between two batches. The finished targets have to stay healthy during the pause.
    pub pause: Duration,
    /// Time for which each target is drained before its script starts: the tag of the check is set to `drained`, so
    /// that traffic moves away. Zero disables draining.
    pub drain: Duration,
    /// Minimum number of targets that have to be alive at the start.
    pub expect: usize,
    /// Maximum number of targets that may fail without stopping the rollout.
    pub max_failures: usize,
    /// Whether this is a dry run, which only queries the targets and reports the batches that a real run would start.
    pub is_dry: bool,
    /// Id of an interrupted rollout to resume. A rollout is interrupted when its script restarts the agent that
    /// coordinates it. The resumed rollout first gets the result of that script.
    pub resume: Option<JobId>,
    /// Targets that have already succeeded in the rollout that `resume` names.
    pub finished: Vec<NodeName>,
}

impl RunParams {
    /// Returns whether each target is drained (taken out of the check's service) before its script starts.
    pub(super) fn drains(&self) -> bool {
        !self.drain.is_zero()
    }

    pub(super) fn flags(&self) -> RunFlags {
        let format_size = |size| match size {
            BatchSize::Members(count) => count.to_string().into(),
            BatchSize::Percent(percent) => format!("{percent}%").into(),
        };
        RunFlags {
            batch: self.batch.map(format_size),
            check: self.check.clone(),
            drain: self.drain,
            pause: self.pause,
            max_failures: self.max_failures as u64,
            reboot: self.reboot,
            timeout: if self.has_default_timeout { Duration::ZERO } else { self.timeout },
        }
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
    /// Description of what the run is waiting for. `None` clears the description when the run is only waiting for
    /// scripts to finish.
    Waiting(Option<Text>),
    /// The rollout is stopping, and starts no more scripts. [`RunProgress::Done`] repeats the reason.
    Stopping(Problem),
    /// The last report. Contains an error if the run has failed and the results of the targets do not explain why.
    Done(Option<Problem>),
}

impl RunProgress {
    pub(crate) fn output_size(&self) -> usize {
        if let RunProgress::Output { output, .. } = self { output.len() } else { 0 }
    }
}
