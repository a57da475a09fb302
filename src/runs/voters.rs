//! The state of a rollout's targets in their elections. A target has to vote again before the next batch starts.

use super::payload::TargetFacts;
use crate::membership::{Members, Row};
use crate::model::{NodeName, ResultTag, Role, Status, TagKind, TagTally, Text, Versions, VoterState};
use std::time::Duration;

/// Uptime after which a witness (a member that votes but never leads) is assumed to be voting. A witness that is
/// configured only by its tag does not report when it starts to vote, so the rollout has to estimate it. With the
/// default `stop_time`, voting starts after a little more than three seconds.
pub(crate) const TAG_WITNESS_DELAY: Duration = Duration::from_secs(4);

/// Names of the tags whose values looked like election roles when the rollout began.
#[derive(Debug, Default)]
pub(super) struct ElectionTags(Vec<Text>);

impl ElectionTags {
    pub(super) fn read(members: &Members) -> ElectionTags {
        let all_tags =
            || members.rows().filter(|row| row.status() != Status::Left).map(|row| row.meta.tags());
        let mut tallies: Vec<(Text, TagTally)> = Vec::new();
        for (key, value) in all_tags().flat_map(|tags| tags.0) {
            if ResultTag::parse_role(&value).is_some() && tallies.iter().all(|(known, _)| *known != key) {
                tallies.push((key, TagTally::default()));
            }
        }
        for tags in all_tags() {
            for (key, tally) in &mut tallies {
                tags.0.get(key).into_iter().for_each(|value| tally.add(value.as_bytes()));
            }
        }
        tallies.retain(|(_, tally)| tally.kind() == TagKind::Election);
        ElectionTags(tallies.into_iter().map(|(key, _)| key).collect())
    }

    /// Returns the state of a target in each of its elections. For elections that `facts` does not cover, the state is
    /// derived from the target's tags.
    pub(super) fn voter_states_of(&self, row: &Row, facts: Option<&TargetFacts>) -> Vec<VoterState> {
        let mut voter_states = facts.map(|facts| facts.voter_states.clone()).unwrap_or_default();
        for election in &self.0 {
            let role = match (published_role(row, election), facts) {
                _ if find_voter_state(&voter_states, election).is_some() => continue,
                (Some(role), None) => role,
                (Some(Role::Witness), Some(facts)) if facts.uptime < TAG_WITNESS_DELAY => Role::Starting,
                (Some(Role::Witness), Some(_)) => Role::Witness,
                _ => continue,
            };
            voter_states.push(VoterState { election: election.clone(), role, voters: None });
        }
        voter_states
    }
}

pub(super) fn is_up(row: &Row) -> bool {
    row.is_alive() && row.status() == Status::Alive && row.versions != Versions::STOPPED
}

pub(super) fn published_result(row: &Row, check: &Text) -> Option<ResultTag> {
    ResultTag::parse(row.meta.tags().0.get(check)?)
}

pub(super) fn published_role(row: &Row, election: &Text) -> Option<Role> {
    ResultTag::parse_role(row.meta.tags().0.get(election)?)
}

pub(super) fn find_voter_state<'a>(
    voter_states: &'a [VoterState],
    election: &Text,
) -> Option<&'a VoterState> {
    voter_states.iter().find(|voter_state| voter_state.election == *election)
}

/// Returns an election in which the target does not vote yet, so that the rollout must wait.
///
/// The rollout always waits for a target that is `starting`. It waits for an `isolated` target, which cannot reach the
/// other voters, only if the target was voting before the script ran. This lets a rollout repair an election that is
/// already broken, or set up a new one host by host.
///
/// `before` is the target's state in its elections before the script ran. It is empty if the script has not run yet,
/// and `None` if a restart of the coordinating agent has lost that state.
pub(super) fn find_missing_vote<'a>(
    voter_states: &'a [VoterState],
    before: Option<&[VoterState]>,
) -> Option<&'a Text> {
    let is_missing = |voter_state: &&VoterState| {
        let has_worked = before.is_none_or(|before| {
            find_voter_state(before, &voter_state.election)
                .is_some_and(|earlier| !matches!(earlier.role, Role::Isolated | Role::Starting))
        });
        match voter_state.role {
            Role::Starting => true,
            Role::Isolated | Role::Changing => has_worked,
            Role::Active | Role::Standby | Role::Witness | Role::Failed | Role::Maintenance => false,
        }
    };
    voter_states.iter().find(is_missing).map(|voter_state| &voter_state.election)
}

/// Returns whether an election has a candidate other than `name`, in any state.
pub(super) fn has_other_candidate(name: &NodeName, voter_state: &VoterState, members: &Members) -> bool {
    let mut witnesses = 0;
    for row in members.rows().filter(|row| row.name != *name && row.is_expected()) {
        match published_role(row, &voter_state.election) {
            Some(Role::Witness) => witnesses += 1,
            Some(_) => return true,
            None => {}
        }
    }
    // A stopped candidate has no tag, so the loop cannot see it. The setting `voters` reveals it: the setting is then
    // larger than this candidate plus the witnesses (members that only vote).
    voter_state.voters.is_some_and(|voters| voters > 1 + witnesses)
}
