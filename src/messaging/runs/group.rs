//! The targets of a rollout as a group. Before each batch, all of them have to confirm that they are reserved for this
//! rollout, that they can run it, and that they are still healthy if they have had their turn.

use super::claims::describe_rival;
use super::params::RunParams;
use super::turn::CANNOT_DRAIN;
use crate::membership::{Members, Row};
use crate::model::compact::CollectMap;
use crate::model::{
    CheckFacts, JobOutcome, JobResult, Moment, NodeName, Problem, ResultTag, Status, problem,
};
use crate::wire::payload::job::Answer;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TargetStage {
    #[default]
    Waiting,
    /// The target is in the current batch, or its result is a failure.
    Other,
    /// The target has succeeded.
    Finished {
        at: Moment,
        /// Time until which the target may be down, because its script may have restarted the agent.
        returns_by: Moment,
    },
}

/// Targets that get a question.
#[derive(Clone, Copy, Debug)]
pub(super) enum Recipients {
    All,
    /// The targets whose answers are missing in the current round.
    Missing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnswerSource {
    Target,
    /// The target cannot be asked, so the answer is derived from its tags.
    Tags,
}

#[derive(Debug, Default)]
struct Target {
    stage: TargetStage,
    /// Send time of the latest question that the target has answered without an objection.
    confirmed: Option<Moment>,
    /// Whether the target's check does not pass, or the target is out of service for another reason.
    is_out: bool,
}

/// Reason why a rollout must not go on.
#[derive(Debug)]
pub(super) enum Objection {
    /// The target cannot take its turn, and gets this result.
    Result(JobOutcome),
    /// The rollout has failed for this reason.
    Stop(Problem),
}

#[derive(Debug, Default)]
pub(super) struct Targets {
    targets: BTreeMap<NodeName, Target>,
    /// Targets whose answers are missing in the current round of questions.
    missing: BTreeSet<NodeName>,
    /// Send time from which questions count for the current round.
    round_from: Moment,
}

impl Targets {
    pub(super) fn new(names: &[NodeName]) -> Targets {
        Targets {
            targets: names.iter().map(|name| (name.clone(), Target::default())).collect_map(),
            ..Targets::default()
        }
    }

    pub(super) fn len(&self) -> usize {
        self.targets.len()
    }

    /// Starts a round of questions. Answers to questions that were sent at `from` or later count for it.
    pub(super) fn begin_round(&mut self, from: Moment) {
        let missing = self.targets.iter().filter(|(_, target)| target.confirmed < Some(from));
        self.missing = missing.map(|(name, _)| name.clone()).collect();
        self.round_from = from;
    }

    pub(super) fn round_from(&self) -> Moment {
        self.round_from
    }

    pub(super) fn num_missing(&self) -> usize {
        self.missing.len()
    }

    /// Stops waiting for the answer of a target in this round.
    pub(super) fn excuse(&mut self, name: &NodeName) {
        self.missing.remove(name);
    }

    pub(super) fn names(&self, recipients: Recipients) -> Vec<&NodeName> {
        match recipients {
            Recipients::All => self.targets.keys().collect(),
            Recipients::Missing => self.missing.iter().collect(),
        }
    }

    /// Moves a target to another stage, in which its earlier answers do not count.
    pub(super) fn set_stage(&mut self, name: &NodeName, stage: TargetStage) {
        if let Some(target) = self.targets.get_mut(name) {
            *target = Target { stage, ..Target::default() };
        }
    }

    pub(super) fn has_finished(&self, name: &NodeName) -> bool {
        self.targets.get(name).is_some_and(|target| matches!(target.stage, TargetStage::Finished { .. }))
    }

    pub(super) fn is_out(&self, name: &NodeName) -> bool {
        self.targets.get(name).is_some_and(|target| target.is_out)
    }

    pub(super) fn handle_answer(
        &mut self,
        row: &Row,
        answer: Answer,
        params: &RunParams,
    ) -> Option<Objection> {
        self.judge(row, answer, AnswerSource::Target, params)
    }

    /// Takes the tags of a target that cannot be asked as its answer.
    pub(super) fn judge_by_tags(&mut self, row: &Row, params: &RunParams, now: Moment) -> Option<Objection> {
        self.judge(row, answer_from_tags(row, params, now), AnswerSource::Tags, params)
    }

    /// Returns the objection against a target that cannot be asked, in a run for which its tags are not enough.
    pub(super) fn reject_earlier_release(&self, name: &NodeName) -> Option<Objection> {
        self.targets.contains_key(name).then(|| Objection::Stop(problem!("'{name}' runs {CANNOT_DRAIN}")))
    }

    /// Returns the objection that follows from an answer. An answer without one may confirm the target for this round.
    fn judge(
        &mut self,
        row: &Row,
        answer: Answer,
        source: AnswerSource,
        params: &RunParams,
    ) -> Option<Objection> {
        let name = &row.name;
        let target = self.targets.get_mut(name)?;
        if let Some(rival) = &answer.rival {
            return Some(Objection::Stop(describe_rival(rival).into()));
        }
        let check = params.check.clone().unwrap_or_default();
        let facts = answer.check.unwrap_or_default();
        match target.stage {
            // A client that has only lost its connection resumes a run that the agent has cancelled meanwhile.
            TargetStage::Waiting if answer.is_released => {
                return Some(Objection::Stop("the connection to the local agent was interrupted".into()));
            }
            TargetStage::Waiting if !answer.has_handler => {
                return Some(Objection::Result(JobResult::NoHandler.with_message("")));
            }
            TargetStage::Waiting if params.check.is_some() && answer.check.is_none() => {
                let why = format!("there is no check '{check}'; the script has not run");
                return Some(Objection::Result(JobResult::Failed.with_message(why)));
            }
            TargetStage::Finished { at, .. } if answer.sent < at => return None,
            TargetStage::Finished { .. } if params.check.is_some() && facts.is_passing != Some(true) => {
                // Tags can be outdated, and a check has no result just after a restart. The round waits for both.
                let is_certain =
                    source == AnswerSource::Target && (answer.check.is_none() || facts.is_passing.is_some());
                return is_certain.then(|| Objection::Stop(describe_sick(name, params)));
            }
            TargetStage::Waiting | TargetStage::Other | TargetStage::Finished { .. } => {}
        }
        // A member that has restarted can answer before the table lists it as alive.
        if row.status() == Status::Alive && target.confirmed <= Some(answer.sent) {
            target.confirmed = Some(answer.sent);
            target.is_out = params.check.is_some() && (facts.is_out || facts.is_passing != Some(true));
            if answer.sent >= self.round_from {
                self.missing.remove(name);
            }
        }
        None
    }

    /// Returns the objections against the targets that are down. If the round has reached its `deadline`, there is
    /// also an objection against each target whose answer is missing.
    pub(super) fn find_absent(
        &self,
        members: &Members,
        params: &RunParams,
        deadline: Moment,
        now: Moment,
    ) -> Vec<(NodeName, Objection)> {
        let is_over = now >= deadline;
        let objection = |(name, target): (&NodeName, &Target)| {
            let status = members.row(name).map(Row::status);
            let is_silent = is_over && self.missing.contains(name);
            let may_return =
                matches!(target.stage, TargetStage::Finished { returns_by, .. } if now < returns_by);
            let is_down = status != Some(Status::Alive) && (is_over || !may_return);
            let objection = match target.stage {
                TargetStage::Waiting if is_down => Objection::Result(JobResult::Down.with_message("")),
                TargetStage::Waiting if is_silent => {
                    Objection::Result(JobResult::Lost.with_message("the agent does not respond"))
                }
                // A deployment that crashes hosts or shuts them down after a delay must not spread to all hosts.
                TargetStage::Finished { .. } if is_down => {
                    let what = if status == Some(Status::Failed) { "failed" } else { "left" };
                    Objection::Stop(problem!("'{name}' has {what} after its turn"))
                }
                TargetStage::Finished { .. } if is_silent && params.check.is_some() => {
                    Objection::Stop(describe_sick(name, params))
                }
                TargetStage::Finished { .. } if is_silent => {
                    Objection::Stop(problem!("'{name}' does not respond after its turn"))
                }
                TargetStage::Waiting | TargetStage::Other | TargetStage::Finished { .. } => return None,
            };
            Some((name.clone(), objection))
        };
        self.targets.iter().filter_map(objection).collect()
    }
}

fn describe_sick(name: &NodeName, params: &RunParams) -> Problem {
    let check = params.check.clone().unwrap_or_default();
    problem!("check '{check}' no longer passes on '{name}' after its turn")
}

/// Returns what the table says about a member of an earlier release. Whether it has the handler and the check shows
/// only in its turn.
fn answer_from_tags(row: &Row, params: &RunParams, now: Moment) -> Answer {
    let tags = row.meta.tags();
    let value = params.check.as_ref().and_then(|check| tags.0.get(check)).and_then(ResultTag::parse);
    let is_out = value == Some(ResultTag::Maintenance);
    let check = CheckFacts { is_passing: Some(is_out || value == Some(ResultTag::PASSING)), is_out };
    Answer { sent: now, has_handler: true, check: Some(check), ..Answer::default() }
}
