//! A member's history: the record of what the member did in recent runs of `serf run`. `serf jobs` lists these runs.

use super::job::{JobId, JobOutcome};
use super::text::Text;
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of ids in [`RunSelection::Listed`], so that the request fits into a datagram.
pub const MAX_LISTED_RUNS: usize = 64;

/// Details that identify a run of `serf run` to the user in the output of `serf jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunLabel {
    pub id: JobId,
    /// Unix time at which the run has begun on this member.
    pub date: Duration,
    pub handler: Text,
    pub payload: Text,
    /// Whether `payload` was truncated.
    pub is_payload_cut: bool,
    pub caller: Text,
    /// User who started the run on the caller's host. `None` if the agent could not identify the user, for example
    /// because the client connected from another host.
    pub user: Option<Text>,
}

/// Record of what a member did in one run of `serf run`. A member that both coordinated the run (caller) and ran the
/// script (target) has two entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    pub label: RunLabel,
    /// Whether the current agent process is still working on this run.
    pub is_running: bool,
    pub part: RunPart,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunPart {
    Target(TargetPart),
    Caller(CallerPart),
}

impl RunPart {
    pub fn role(&self) -> RunRole {
        match self {
            RunPart::Target(_) => RunRole::Target,
            RunPart::Caller(_) => RunRole::Caller,
        }
    }
}

/// Whether a member has coordinated a run or has run its script (see [`RunPart`]). `Caller` sorts first, because the
/// coordinator's history entry describes the run best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunRole {
    Caller,
    Target,
}

/// Ids and dates of the runs in which a member had the same role and the same targets. `serf jobs` uses this summary to
/// choose which runs to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutlineGroup {
    pub role: RunRole,
    pub targets: BTreeSet<Text>,
    pub runs: Vec<DatedRun>,
}

/// Id and start time of a run, taken from its [`RunLabel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatedRun {
    pub id: JobId,
    pub date: Duration,
}

/// Progress of a run on one of its targets, as far as the target itself can observe it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetPart {
    /// Name that the member had during the run. The caller's history lists the member under this name, even if the host
    /// is renamed later.
    pub name: Text,
    pub step: TargetStep,
    /// Outcome of the completed steps (those before `step`), including the tail of the script's output.
    pub outcome: JobOutcome,
    pub reboot: bool,
    pub has_check: bool,
    /// Boot id of the host at the time when the job arrived.
    pub boot: Option<u64>,
}

/// Step that a target of a run has reached, which is the first step that has no result yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TargetStep {
    #[default]
    Script,
    Reboot,
    Check,
    Done,
}

/// Results that the member coordinating a run (the caller) has reported to its client. This is the only record of the
/// targets that were down or skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallerPart {
    /// `None` if a release up to 1.10.0 has recorded the run.
    pub flags: Option<RunFlags>,
    pub results: Vec<ResultGroup>,
    /// Targets without a result.
    pub unfinished: BTreeSet<Text>,
    /// Reason why the run has failed as a whole.
    pub stop_reason: Option<Text>,
}

/// Flags of a run that say how its script runs, and not where. A retry takes them over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunFlags {
    /// Size of the batches, as in `-batch`. `None` if the script runs on all targets at once.
    pub batch: Option<Text>,
    pub check: Option<Text>,
    pub drain: Duration,
    pub pause: Duration,
    pub max_failures: u64,
    pub reboot: bool,
    /// Zero for the default timeout.
    pub timeout: Duration,
}

/// Group of targets that had the same outcome. The script output is not stored in `outcome`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultGroup {
    pub outcome: JobOutcome,
    pub members: Vec<Text>,
}

/// State of the history's persistent storage. It tells whether the history includes the runs from before the agent
/// started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HistoryStorage {
    /// The agent has no snapshot file, so the history covers only the time since the agent started.
    #[default]
    Memory,
    File,
    /// The agent could not read the history file at startup, and has started a new file.
    DamagedFile,
    /// The last attempt to write the file has failed, so a restart would lose entries.
    Unwritten,
    /// The agent's previous process could not write its latest entries, so they are missing from the file.
    OutdatedFile,
    /// The history file was discarded, because it may belong to another cluster. The agent no longer has the encryption
    /// key that was in use when the file was written.
    OtherKey,
}

/// History of one member, either complete or limited to the requested entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberHistory {
    /// Entries, the oldest first.
    pub entries: Vec<HistoryEntry>,
    /// Ids and dates of all runs. Filled in only in response to [`RunSelection::Outline`].
    pub outline: Vec<OutlineGroup>,
    /// Fingerprint of the cluster's primary encryption key. It is stored in the history file, but not sent in
    /// responses.
    pub key: Option<u32>,
    /// Runs that currently keep this host out of service (drained).
    pub drained_for: Vec<JobId>,
    pub storage: HistoryStorage,
}

/// Request for entries of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryRequest {
    pub runs: RunSelection,
    pub audience: Audience,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunSelection {
    /// Only the ids and dates of all runs, see [`OutlineGroup`].
    Outline,
    /// The runs with these ids, without their output.
    Listed(Vec<JobId>),
    /// The run with this id, with its output.
    One(JobId),
}

/// Rights of the client for which a history is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Operator,
    /// The client has read-only access. It receives neither payloads nor script output. Result messages are withheld
    /// too, because they can quote the output of a health check.
    Reader,
}
