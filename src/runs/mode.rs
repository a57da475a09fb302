//! The three modes of a run. The mode decides whether the targets receive status queries (*questions*), and how they
//! are divided into batches.

use super::group::{HeldLeader, Targets};
use super::last_candidate::{LastCandidate, remove_last_candidates};
use super::params::{BatchSize, RunParams};
use crate::membership::Members;
use crate::model::NodeName;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The script starts on all targets at once. The targets receive no status queries, and are not reserved.
    AllAtOnce,
    /// A rollout. All targets are reserved, and have to respond to a status query before each batch of at most `size`
    /// targets.
    Batches { size: usize },
    /// A dry run. All targets have to respond to one status query, but are not reserved. The run only reports the
    /// batches that a real run would have. `size` is the batch size, or `None` if the real run would not be a rollout.
    DryRun { size: Option<usize> },
}

/// Position of a target in the order of the batches. All targets in a batch have the same rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The target is already out of service. Such targets go first, so that a faulty script is detected before it
    /// breaks a host that serves traffic.
    OutOfService,
    LocalOutOfService,
    /// The target is out of service, but still leads an election, which the setting `last_resort` allows. It goes after
    /// the other out-of-service targets. The script may repair one of those, which can then take over as the leader.
    LeaderOutOfService,
    Ordinary,
    /// The target is the member that coordinates the run. It goes last, because the results of other targets would be
    /// lost if its script restarted the agent.
    Local,
}

/// Reason why the script cannot run on the next target.
#[derive(Debug)]
pub(super) enum Blocker {
    /// The rollout waits until another member can replace this leader.
    Leader(HeldLeader),
    /// The target is the last healthy candidate of an election. The rollout skips it and continues.
    LastCandidate(LastCandidate),
}

impl Mode {
    pub(super) fn new(params: &RunParams, num_targets: usize) -> Mode {
        let size = params.batch_size().map(|size| match size {
            BatchSize::Members(count) => count.max(1),
            BatchSize::Percent(percent) => (num_targets * percent / 100).max(1),
        });
        match size {
            _ if params.is_dry => Mode::DryRun { size },
            Some(size) => Mode::Batches { size },
            None => Mode::AllAtOnce,
        }
    }

    /// Returns the next batch of the waiting targets.
    pub(super) fn next_batch(
        self,
        waiting: &BTreeSet<NodeName>,
        group: &Targets,
        members: &Members,
        params: &RunParams,
    ) -> Result<Vec<NodeName>, Blocker> {
        let local = members.local_name();
        let rollout_size = match self {
            Mode::AllAtOnce => None,
            Mode::Batches { size } => Some(size),
            Mode::DryRun { size } => size,
        };
        let rank = |name: &NodeName| match rollout_size {
            _ if name == local && params.reboot => Rank::Local,
            None => Rank::Ordinary,
            Some(_) if name == local && group.is_out_of_service(name) => Rank::LocalOutOfService,
            Some(_) if name == local => Rank::Local,
            Some(_) if group.is_out_of_service(name) && group.is_leader(name) => Rank::LeaderOutOfService,
            Some(_) if group.is_out_of_service(name) => Rank::OutOfService,
            Some(_) => Rank::Ordinary,
        };
        let size = rollout_size.unwrap_or(waiting.len());
        let first = waiting.iter().map(rank).min();
        let mut batch: Vec<NodeName> =
            waiting.iter().filter(|name| Some(rank(name)) == first).take(size).cloned().collect();
        if let Some(check) = &params.check
            && let Some(last) = remove_last_candidates(&mut batch, check, group, members)
            && batch.is_empty()
        {
            return Err(Blocker::LastCandidate(last));
        }
        // `-max-failures` lets a rollout continue after the script has failed on a target. That target may have been
        // the standby of an election, and breaking the leader too would leave no working host. So after any failure,
        // run the script on a leader only if a successor is ready.
        let needs_successors = params.needs_successors() || group.num_tolerated_failures() > 0;
        if rollout_size.is_some()
            && needs_successors
            && let Some(leader) = group.remove_irreplaceable_leaders(&mut batch, members)
            && batch.is_empty()
        {
            return Err(Blocker::Leader(leader));
        }
        Ok(batch)
    }
}
