//! Prevents a rollout with `-check` and `-max-failures` from breaking all candidates of an election. Once the rollout
//! has failed on one candidate, every later batch must leave at least one healthy candidate untouched.
//!
//! The rules in `voters.rs` are not enough, because a broken host keeps the role `standby` until its health check
//! detects the failure.

use super::group::Targets;
use super::target::TurnEnd;
use super::voters::{is_up, published_role};
use crate::membership::{Members, Row};
use crate::model::{NodeName, ResultTag, Role, Text};

/// Target that must not run the script, because `election` has no other healthy candidate.
#[derive(Debug)]
pub(super) struct LastCandidate {
    pub(super) name: NodeName,
    pub(super) election: Text,
}

/// Ensures that `batch` does not contain all healthy candidates of an election, by removing one of them. This applies
/// only to elections in which the rollout has already failed on a candidate. Returns the first candidate that was
/// removed.
pub(super) fn remove_last_candidates(
    batch: &mut Vec<NodeName>,
    check: &Text,
    group: &Targets,
    members: &Members,
) -> Option<LastCandidate> {
    let mut first = None;
    for election in group.elections_of_failed_candidates() {
        let healthy = members.rows().filter(|row| is_healthy_candidate(row, election, check, group));
        let healthy: Vec<&NodeName> = healthy.map(|row| &row.name).collect();
        // If the batch contains all healthy candidates, remove one. Prefer the leader, because that avoids a handover.
        if healthy.iter().all(|name| batch.contains(name))
            && let Some(name) = healthy.into_iter().max_by_key(|name| (group.is_leader(name), *name))
        {
            batch.retain(|other| other != name);
            first.get_or_insert(LastCandidate { name: name.clone(), election: election.clone() });
        }
    }
    first
}

/// Returns whether a member is a healthy candidate in `election`. A target of the rollout is judged by its responses,
/// because its gossiped tags may be stale after its script has run. Any other member is judged by its tags.
fn is_healthy_candidate(row: &Row, election: &Text, check: &Text, group: &Targets) -> bool {
    let Some(target) = group.get(&row.name) else {
        let is_passing = |value: &Text| ResultTag::parse(value) == Some(ResultTag::PASSING);
        return is_up(row)
            && published_role(row, election).is_some_and(can_lead)
            && row.meta.tags().0.get(check).is_none_or(is_passing);
    };
    let Some(role) = target.role_before(election).or_else(|| published_role(row, election)) else {
        return false;
    };
    let is_fit = match target.turn_end() {
        None | Some(TurnEnd::Spared) => can_lead(role),
        // `role` was recorded before the script ran. The script has since succeeded, and may have repaired a member
        // whose role was `Failed`.
        Some(TurnEnd::Success) => can_lead(role) || role == Role::Failed,
        Some(TurnEnd::ToleratedFailure) => false,
    };
    is_fit && !group.is_out_of_service(&row.name)
}

fn can_lead(role: Role) -> bool {
    matches!(role, Role::Active | Role::Changing | Role::Standby)
}
