//! Roles of members in elections, which they publish as tags.

use super::event::DRAINED;
use super::text::Text;

/// Values of the tag of a health check, except for `maintenance`, which is also a role.
pub const CHECK_RESULTS: [&str; 4] = ["passing", "warning", "critical", DRAINED];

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
    /// The member sees too few alive voters to form a majority.
    Isolated,
    /// The election's `start` script has failed recently, its health check is not passing, or the host cannot hold the
    /// address.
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

    /// Value that is announced instead of `maintenance` if the tags would exceed their size limit. It fits into the
    /// space that is reserved for the result of a check, so that maintenance is always possible.
    pub const SHORT_MAINTENANCE: &str = "excluded";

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

    /// Returns the role that the value of a tag names, if any.
    pub fn from_tag(value: &Text) -> Option<Role> {
        let short = (*value == Role::SHORT_MAINTENANCE).then_some(Role::Maintenance);
        Role::ALL.into_iter().find(|role| *value == role.as_str()).or(short)
    }

    /// Returns whether the member leads, or is beginning or ending its term.
    pub fn claims_leadership(self) -> bool {
        matches!(self, Role::Active | Role::Changing)
    }
}

/// Returns whether a tag with these values on all members probably belongs to an election. For example, `state=active`
/// on all hosts does not, because an election has only one leader. The status page applies the same rule.
pub fn looks_like_election(values: &[&Text]) -> bool {
    let count = |is_counted: fn(Role) -> bool| {
        values.iter().filter(|value| Role::from_tag(value).is_some_and(is_counted)).count()
    };
    let is_typical = |role| !matches!(role, Role::Active | Role::Maintenance);
    values.len() > 1
        && count(|_| true) == values.len()
        && (count(|role| role == Role::Active) == 1 || count(is_typical) > 0)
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
