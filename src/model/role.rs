//! Roles of members in elections, which they publish as tags.

use super::text::Text;

/// Role of a member in an election, which is the value of its tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The agent has just started, and cannot vote yet.
    Starting,
    /// The member votes, and can become the leader.
    Standby,
    /// The member is about to become the leader, or is running the election's `stop` script.
    #[default]
    Changing,
    /// The member is the leader, and the election's `start` script has succeeded.
    Active,
    /// The member cannot reach a majority of the voters. This role is reported in place of `Standby` or `Witness`.
    Isolated,
    /// The member is unfit to lead: its `start` script has failed recently, its health check is not passing, or the
    /// host cannot hold the floating address.
    ///
    /// If no other member can lead, a member whose `start` script has failed may still be elected. So may a member
    /// whose check is not passing, if `last_resort` is set.
    Failed,
    /// The member votes, but never becomes the leader.
    Witness,
    /// An operator has barred the member from becoming the leader. The member still votes.
    Maintenance,
}

impl Role {
    pub const ALL: [Role; 8] = {
        use Role::*;
        [Starting, Standby, Changing, Active, Isolated, Failed, Witness, Maintenance]
    };

    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Starting => "starting",
            Role::Standby => "standby",
            Role::Changing => "changing",
            Role::Active => "active",
            Role::Isolated => "isolated",
            Role::Failed => "failed",
            Role::Witness => "witness",
            Role::Maintenance => "maintenance",
        }
    }

    /// Returns whether the member leads, or is beginning or ending its term.
    pub fn claims_leadership(self) -> bool {
        matches!(self, Role::Active | Role::Changing)
    }
}

/// State of a member in one election, as it is reported to a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterState {
    pub election: Text,
    /// Role of the member. While the member cannot vote yet, this is always [`Role::Starting`], even if its tag shows
    /// another role.
    pub role: Role,
    /// The member's setting `voters`, if it is set and known.
    pub voters: Option<usize>,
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
