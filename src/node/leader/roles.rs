//! The roles that members publish as tags, and the two messages that `Elections` and `Scripts` exchange.

use crate::membership::Row;
use crate::model::{Moment, Text};
use std::time::Duration;

/// Reason that is shown if a member is not the leader because it reaches too few voters.
pub(crate) const NO_QUORUM: &str = "no quorum";

/// Role of a member in an election, which is the value of its tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The member can become the leader.
    #[default]
    Standby,
    /// The member is about to become the leader, or is running the election's `stop` script.
    Changing,
    /// The member is the leader, and the election's `start` script has succeeded.
    Active,
    /// The member sees too few alive voters to form a majority.
    Isolated,
    /// The election's `start` script has failed recently, or its health check is not passing.
    Failed,
    /// The member votes, but never becomes the leader. Unknown tag values are treated as this role.
    Witness,
    /// An operator has barred the member from becoming the leader. The member still votes.
    Maintenance,
}

impl Role {
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Standby => "standby",
            Role::Changing => "changing",
            Role::Active => "active",
            Role::Isolated => "isolated",
            Role::Failed => "failed",
            Role::Witness => "witness",
            Role::Maintenance => "maintenance",
        }
    }

    /// Returns the role that a member has published, or `None` if it has no tag with the name of the election.
    pub(super) fn from_member_tags(row: &Row, election: &Text) -> Option<Role> {
        use Role::*;
        // Most members of a large cluster do not take part in the election. Search the raw bytes for its name first,
        // which is faster than decoding the tags.
        let name = election.as_bytes();
        row.meta.as_bytes().windows(name.len().max(1)).find(|part| *part == name)?;
        let tags = row.meta.tags();
        let value = tags.value(name)?;
        let mut known = [Standby, Changing, Active, Isolated, Failed, Maintenance].into_iter();
        Some(known.find(|role| *value == role.as_str()).unwrap_or(Witness))
    }

    /// Returns the role to publish as a tag. Combines `self`, which reflects the state of the election's scripts, with
    /// `by_votes`, which reflects the state of the voting.
    pub(crate) fn combine_with_votes(self, by_votes: Role) -> Role {
        match (self, by_votes) {
            (Role::Standby, _) | (Role::Failed, Role::Changing) => by_votes,
            _ => self,
        }
    }
}

/// Picks the leader from the alive members whose role tag is `active`. The callback `describe` returns whether a member
/// is suspected, and the member's name.
///
/// An unreachable leader keeps its tag until it is declared failed, and its successor takes over before that. Members
/// that are not suspected therefore take precedence. If two leaders remain, as after two clusters have merged, the one
/// whose name sorts first is picked.
pub fn choose_leader<T, N: Ord>(
    active: impl Iterator<Item = T>,
    describe: impl Fn(&T) -> (bool, N),
) -> Option<T> {
    active.min_by_key(describe)
}

/// Settings of an election that concern the votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VotingRules {
    /// Expected number of voters. If `None`, only the membership table determines the size of the group.
    pub voters: Option<usize>,
    /// Priority of this member. A healthy member with a higher priority replaces the leader.
    pub priority: u32,
    /// Time that an unreachable leader is given to run its `stop` script before another member takes over.
    pub stop_time: Duration,
    /// Maximum run time of each script.
    pub timeout: Duration,
}

/// Whether a member may become the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// The election's `start` script has failed recently, so all other candidates get their turn before this member.
    LastResort,
    /// The member must not become the leader, for this reason.
    Excluded(&'static str),
}

/// Message from `Scripts` to `Elections`: the state of this member in one election. It replaces the previous message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidacy {
    pub name: Text,
    pub rules: VotingRules,
    pub readiness: Readiness,
    /// Role of this member based on the state of the election's scripts, without regard to the votes.
    pub role: Role,
    /// Latest term that is completely over, which includes running the `stop` script. Until a term is over in this
    /// sense, the member keeps renewing its votes.
    pub finished_term: u32,
}

/// Message from `Elections` to `Scripts`: the result of an election for this member. It replaces the previous message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElectionResult {
    pub name: Text,
    /// Latest round that this member has won, or 0.
    pub term: u32,
    /// End of this term's lease, at which the `stop` script has to begin. Lease renewals send no notification, so fetch
    /// the current value before acting on it.
    pub lease_until: Moment,
    /// Latest time at which the `start` script may begin: three quarters of the lease remain then. If the agent is
    /// killed after a later run, the effects of the script could still last when the next leader begins.
    pub start_until: Moment,
    /// Role of this member based on the votes alone, without regard to the election's scripts.
    pub role: Role,
}
