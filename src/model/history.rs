//! The history of a member: its parts in the recent runs of `serf run`, which `serf jobs` lists.

use super::job::{JobId, JobOutcome};
use super::text::Text;
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of ids in [`RunSelection::Listed`], so that the request fits into a datagram.
pub const MAX_LISTED_RUNS: usize = 64;

/// Description of a run, by which a user of `serf jobs` recognizes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunLabel {
    pub id: JobId,
    /// Unix time at which the run has begun on this member.
    pub date: Duration,
    pub handler: Text,
    pub payload: Text,
    /// Whether `payload` is only the beginning of the payload.
    pub is_payload_cut: bool,
    pub caller: Text,
    /// User on the caller's host. `None` if the agent could not find the user, as for a client on another host.
    pub user: Option<Text>,
}

/// Record of what a member did in one run. A member that is both the caller and a target has two entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    pub label: RunLabel,
    /// Whether the current process of the agent is working on this part.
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

/// Kind of a [`RunPart`]. `Caller` sorts first, because the caller's label is the best description of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunRole {
    Caller,
    Target,
}

/// Summary of the history entries that have the same role and the same targets. It contains only what `serf jobs` needs
/// to choose the runs to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutlineGroup {
    pub role: RunRole,
    pub targets: BTreeSet<Text>,
    pub runs: Vec<DatedRun>,
}

/// Id and date of a [`RunLabel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatedRun {
    pub id: JobId,
    pub date: Duration,
}

/// Progress of a run on one of its targets, as far as the target itself can observe it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetPart {
    /// Name that the member had during the run. The caller's entry has that name, even if the host is renamed later.
    pub name: Text,
    pub step: TargetStep,
    /// Outcome of the steps before `step`, with the end of the script's output.
    pub outcome: JobOutcome,
    pub reboot: bool,
    pub has_check: bool,
    /// Boot id of the host at the time when the job arrived.
    pub boot: Option<u64>,
}

/// First step of a target that has no result yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TargetStep {
    #[default]
    Script,
    Reboot,
    Check,
    Done,
}

/// Results that the caller of a run has reported to its client. For targets that were down or skipped, no other member
/// has a result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallerPart {
    pub results: Vec<ResultGroup>,
    /// Targets without a result.
    pub unfinished: BTreeSet<Text>,
    /// Reason why the run has failed as a whole.
    pub stop_reason: Option<Text>,
}

/// Targets with the same outcome. The outcome has no output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultGroup {
    pub outcome: JobOutcome,
    pub members: Vec<Text>,
}

/// Whether a history includes the runs from before the start of its agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HistoryStorage {
    /// The agent has no snapshot, so its history begins with its start.
    #[default]
    Memory,
    File,
    /// The agent could not read the file at its start, and has begun a new one.
    DamagedFile,
    /// The last attempt to write the file has failed, so a restart would lose entries.
    Unwritten,
    /// The previous agent could not write its latest entries.
    OutdatedFile,
    /// The file was written under a key that the agent no longer has, so it may belong to another cluster.
    OtherKey,
}

/// History of one member, or the requested entries of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberHistory {
    /// Entries, the oldest first.
    pub entries: Vec<HistoryEntry>,
    /// Response to [`RunSelection::Outline`].
    pub outline: Vec<OutlineGroup>,
    /// Fingerprint of the primary key of the cluster. Only the file contains it.
    pub key: Option<u32>,
    /// Runs for which the host is drained at present.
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
    /// The client has read-only access. It receives no payloads and no output. It also receives no messages, because a
    /// message can quote the output of a check.
    Reader,
}
