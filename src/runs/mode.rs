//! The three modes of a run. The mode decides whether the targets receive status queries (*questions*), and how they
//! are divided into batches.

use super::group::{HeldLeader, Objection, Recipients, Targets};
use super::params::{BatchSize, RunParams};
use super::payload::{Answer, Purpose};
use super::target::{Target, TargetStage};
use crate::membership::{Members, Row};
use crate::model::{Moment, NodeName};
use std::collections::BTreeSet;

#[derive(Debug)]
pub(super) enum Mode {
    /// The script starts on all targets at once. The targets receive no status queries, and are not reserved.
    AllAtOnce,
    /// A rollout. All targets are reserved, and have to respond to a status query before each batch of at most `size`
    /// targets.
    Batches { size: usize, group: Targets },
    /// A dry run. All targets have to respond to one status query, but are not reserved. The run only reports the
    /// batches that a real run would have. `size` is the batch size, or `None` if the real run would not be a rollout.
    DryRun { size: Option<usize>, group: Targets },
}

/// Position of a target in the order of the batches. All targets in a batch have the same rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The target is out of service. Such targets go first, so that a faulty script fails before it takes any capacity
    /// away.
    OutOfService,
    LocalOutOfService,
    Ordinary,
    /// The target is the member that coordinates the run. It goes last, because the results of other targets would be
    /// lost if its script restarted the agent.
    Local,
}

impl Mode {
    pub(super) fn new(params: &RunParams, targets: &[NodeName], members: &Members) -> Mode {
        let size = params.batch_size().map(|size| match size {
            BatchSize::Members(count) => count.max(1),
            BatchSize::Percent(percent) => (targets.len() * percent / 100).max(1),
        });
        match size {
            _ if params.is_dry => Mode::DryRun { size, group: Targets::new(targets, members) },
            Some(size) => Mode::Batches { size, group: Targets::new(targets, members) },
            None => Mode::AllAtOnce,
        }
    }

    /// Returns the state of the targets, or `None` if this mode sends no status queries.
    pub(super) fn group(&self) -> Option<&Targets> {
        match self {
            Mode::AllAtOnce => None,
            Mode::Batches { group, .. } | Mode::DryRun { group, .. } => Some(group),
        }
    }

    pub(super) fn group_mut(&mut self) -> Option<&mut Targets> {
        match self {
            Mode::AllAtOnce => None,
            Mode::Batches { group, .. } | Mode::DryRun { group, .. } => Some(group),
        }
    }

    /// Returns the state of a target according to its responses, or `None` if this mode sends no status queries.
    pub(super) fn target(&self, name: &NodeName) -> Option<&Target> {
        self.group()?.get(name)
    }

    /// Returns the number of targets that have not confirmed the current round of status queries.
    pub(super) fn num_missing(&self) -> usize {
        self.group().map_or(0, Targets::num_missing)
    }

    pub(super) fn set_stage(&mut self, name: &NodeName, stage: TargetStage) {
        if let Some(group) = self.group_mut() {
            group.set_stage(name, stage);
        }
    }

    /// Stops waiting for the answer of a target in the current round.
    pub(super) fn excuse(&mut self, name: &NodeName) {
        if let Some(group) = self.group_mut() {
            group.excuse(name);
        }
    }

    /// Returns the targets to which a status query has to be sent, each with the purpose of its query.
    pub(super) fn questions(&self, recipients: Recipients) -> Vec<(NodeName, Purpose)> {
        let Some(group) = self.group() else { return Vec::new() };
        let purpose = |name: &NodeName| match self {
            Mode::AllAtOnce | Mode::DryRun { .. } => Purpose::Look,
            Mode::Batches { .. } if group.has_finished(name) => Purpose::Watch,
            Mode::Batches { .. } => Purpose::Claim,
        };
        group.names(recipients).into_iter().map(|name| (name.clone(), purpose(name))).collect()
    }

    /// Handles a target's response to a status query. `answer` is `None` if the target runs an earlier release that
    /// does not support status queries.
    pub(super) fn handle_answer(
        &mut self,
        row: &Row,
        answer: Option<Answer>,
        params: &RunParams,
        now: Moment,
    ) -> Option<Objection> {
        match (self, answer) {
            (Mode::AllAtOnce, _) => None,
            (Mode::Batches { group, .. } | Mode::DryRun { group, .. }, Some(answer)) => {
                group.handle_answer(row, answer, params)
            }
            (Mode::Batches { group, .. }, None) if !params.drains() => group.judge_by_tags(row, params, now),
            (Mode::Batches { group, .. } | Mode::DryRun { group, .. }, None) => {
                group.reject_earlier_release(&row.name)
            }
        }
    }

    /// Begins the last round of status queries, in which the targets confirm that their reservations have ended.
    pub(super) fn begin_release(&mut self) {
        match self {
            Mode::AllAtOnce => {}
            Mode::Batches { group, .. } => group.begin_round(Moment::NEVER),
            // A dry run has reserved nothing, so no further query is needed.
            Mode::DryRun { group, .. } => *group = Targets::default(),
        }
    }

    /// Returns the next batch of the waiting targets. Returns an error with the leader of an election if the batch has
    /// to wait until another member can replace that leader.
    pub(super) fn next_batch(
        &self,
        waiting: &BTreeSet<NodeName>,
        members: &Members,
        params: &RunParams,
    ) -> Result<Vec<NodeName>, HeldLeader> {
        let local = members.local_name();
        let rollout = match self {
            Mode::AllAtOnce | Mode::DryRun { size: None, .. } => None,
            Mode::Batches { size, group } | Mode::DryRun { size: Some(size), group } => Some((*size, group)),
        };
        let rank = |name: &NodeName| match rollout {
            _ if name == local && params.reboot => Rank::Local,
            None => Rank::Ordinary,
            Some((_, group)) if name == local && group.is_out(name) => Rank::LocalOutOfService,
            Some(_) if name == local => Rank::Local,
            Some((_, group)) if group.is_out(name) => Rank::OutOfService,
            Some(_) => Rank::Ordinary,
        };
        let size = rollout.map_or(waiting.len(), |(size, _)| size);
        let first = waiting.iter().map(rank).min();
        let mut batch: Vec<NodeName> =
            waiting.iter().filter(|name| Some(rank(name)) == first).take(size).cloned().collect();
        if let Some((_, group)) = rollout
            && params.needs_successors()
            && let Some(leader) = group.hold_back_leaders(&mut batch, members)
            && batch.is_empty()
        {
            return Err(leader);
        }
        Ok(batch)
    }
}
