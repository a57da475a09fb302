//! Parameters, limits and progress reports of `serf run`.

use crate::model::{Footprint, JobOutcome, NodeName, Text};
use std::sync::Weak;
use std::time::Duration;

/// Name of the internal query that carries the jobs of `serf run`.
pub const RUN_QUERY: &str = "_serf_run";
/// Maximum timeout of a batch.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Grace period after a job's deadline, during which the job's output may still arrive over TCP.
pub const OUTPUT_GRACE: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchSize {
    Members(usize),
    /// Percentage of the targets. The size is rounded down, but is at least 1.
    Percent(usize),
}

/// Parameters of a run.
#[derive(Clone, Debug, Default)]
pub struct RunParams {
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
    /// Weak reference to an `Arc` that the RPC client's connection holds. The run is cancelled when that `Arc` is
    /// dropped.
    pub client: Weak<()>,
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
    /// The first report: the targets in the order of the batches, or the reason why the run does not start.
    Started(Result<Vec<NodeName>, String>),
    /// The next batch starts, with these members.
    Batch(Vec<NodeName>),
    /// Output of a target's script. It is reported ahead of the result, so that this agent need not store it while
    /// waiting for the target to reboot or to pass its health check.
    Output {
        from: NodeName,
        output: Vec<u8>,
        is_truncated: bool,
    },
    /// Result for these members, without the output.
    Result(Vec<NodeName>, JobOutcome),
    Done,
}

impl RunProgress {
    pub(crate) fn output_size(&self) -> usize {
        if let RunProgress::Output { output, .. } = self { output.len() } else { 0 }
    }
}
