//! Values of the tags that health checks and elections publish.
//!
//! These are ordinary tags, which HashiCorp agents also propagate. A member on which a check or an election is not
//! configured recognises its tag by the values that the tag has across the cluster. Status reports prefer the kind that
//! a member declares for its own tag (`wire/tags.rs`).

use super::role::Role;
use super::text::Text;

/// Result of a check. The exit statuses are the same as for Nagios plugins and Consul checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckState {
    Passing,
    Warning,
    Critical,
}

impl CheckState {
    pub const fn as_str(self) -> &'static str {
        match self {
            CheckState::Passing => "passing",
            CheckState::Warning => "warning",
            CheckState::Critical => "critical",
        }
    }
}

/// Value of the tag of a check or an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultTag {
    Check(CheckState),
    /// `serf run -drain` has taken the host out of service for this check.
    Drained,
    /// An operator has put the host into maintenance for this check or election. Checks and elections use the same
    /// value.
    Maintenance,
    /// Role in an election. It is never [`Role::Maintenance`], which is converted to [`ResultTag::Maintenance`].
    Role(Role),
}

impl ResultTag {
    pub const PASSING: ResultTag = ResultTag::Check(CheckState::Passing);
    pub const ACTIVE: ResultTag = ResultTag::Role(Role::Active);

    /// All values that the tag of a check can have.
    pub const OF_CHECKS: [ResultTag; 5] = [
        ResultTag::PASSING,
        ResultTag::Check(CheckState::Warning),
        ResultTag::Check(CheckState::Critical),
        ResultTag::Drained,
        ResultTag::Maintenance,
    ];

    /// Longest result of a health check. Each check reserves this much space within the size limit of the tags. Only
    /// `maintenance`, which an operator sets, is longer.
    pub const LONGEST_OF_CHECK: ResultTag = ResultTag::Check(CheckState::Critical);

    /// Returns the meaning of a tag's value, or `None` if no check or election publishes that value.
    pub fn parse(value: &Text) -> Option<ResultTag> {
        ResultTag::parse_bytes(value.as_bytes())
    }

    pub fn parse_bytes(value: &[u8]) -> Option<ResultTag> {
        // This runs for each tag of each member. A search through the results of `as_str` would be much slower.
        Some(match value {
            b"passing" => ResultTag::PASSING,
            b"warning" => ResultTag::Check(CheckState::Warning),
            b"critical" => ResultTag::Check(CheckState::Critical),
            b"drained" => ResultTag::Drained,
            b"maintenance" | b"excluded" => ResultTag::Maintenance,
            b"starting" => ResultTag::Role(Role::Starting),
            b"standby" => ResultTag::Role(Role::Standby),
            b"changing" => ResultTag::Role(Role::Changing),
            b"active" => ResultTag::ACTIVE,
            b"isolated" => ResultTag::Role(Role::Isolated),
            b"failed" => ResultTag::Role(Role::Failed),
            b"witness" => ResultTag::Role(Role::Witness),
            _ => return None,
        })
    }

    /// Parses the value of an election's tag as a role. Returns `None` if elections never publish that value.
    pub fn parse_role(value: &Text) -> Option<Role> {
        ResultTag::parse(value)?.role()
    }

    /// Returns whether only checks publish this value, and no election does.
    pub fn is_check_result(value: &Text) -> bool {
        ResultTag::parse(value).is_some_and(|tag| tag.role().is_none())
    }

    /// Returns whether the value marks the leader of an election, or a member that is beginning or ending its term.
    pub fn claims_leadership(self) -> bool {
        self.role().is_some_and(Role::claims_leadership)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            ResultTag::Check(state) => state.as_str(),
            ResultTag::Drained => "drained",
            ResultTag::Maintenance => Role::Maintenance.as_str(),
            ResultTag::Role(role) => role.as_str(),
        }
    }

    /// Returns the value to publish if the normal value would make the tags exceed their size limit. `maintenance`
    /// becomes `excluded`, and all other values are unchanged. `excluded` fits into the space that is reserved for each
    /// check ([`ResultTag::LONGEST_OF_CHECK`]), so a host can always be put into maintenance.
    pub const fn as_short_str(self) -> &'static str {
        match self {
            ResultTag::Maintenance => "excluded",
            ResultTag::Check(_) | ResultTag::Drained | ResultTag::Role(_) => self.as_str(),
        }
    }

    /// Returns the election role that this value represents, or `None` if only checks publish the value.
    const fn role(self) -> Option<Role> {
        match self {
            ResultTag::Role(role) => Some(role),
            ResultTag::Maintenance => Some(Role::Maintenance),
            ResultTag::Check(_) | ResultTag::Drained => None,
        }
    }
}

impl From<Role> for ResultTag {
    fn from(role: Role) -> ResultTag {
        if role == Role::Maintenance { ResultTag::Maintenance } else { ResultTag::Role(role) }
    }
}

/// Source of a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TagKind {
    Check,
    Election,
    /// The tag comes from the configuration or from an operator.
    Plain,
}

impl TagKind {
    /// All kinds. If members declare different kinds for one tag, the earliest in this list counts.
    pub const ALL: [TagKind; 3] = [TagKind::Election, TagKind::Check, TagKind::Plain];

    pub const fn as_str(self) -> &'static str {
        match self {
            TagKind::Check => "check",
            TagKind::Election => "election",
            TagKind::Plain => "plain",
        }
    }

    /// Returns the kind that a member declares for one of its tags, or `None` if it leaves the tag to the guess of
    /// others. `is_result` is true if a check or an election of the member publishes the tag.
    ///
    /// `maintenance` fits both checks and elections. And a user's tag with the value of a check stays undeclared,
    /// because other programs may report the health of a service that way.
    pub fn for_declaration(value: &Text, is_result: bool) -> Option<TagKind> {
        match ResultTag::parse(value)? {
            ResultTag::Role(_) if is_result => Some(TagKind::Election),
            ResultTag::Role(_) => Some(TagKind::Plain),
            ResultTag::Check(_) | ResultTag::Drained => is_result.then_some(TagKind::Check),
            ResultTag::Maintenance => None,
        }
    }

    /// Guesses whether a tag is set by a health check, an election or a user, from its values on all members that have
    /// not left.
    ///
    /// A single value is not enough, because users can set any value. For example, `state=active` on all hosts cannot
    /// be an election, which has only one leader. And `tier=critical` cannot be a check if another host has `tier=low`.
    pub fn classify<'a>(values: impl IntoIterator<Item = &'a Text>) -> TagKind {
        let mut tally = TagTally::default();
        values.into_iter().for_each(|value| tally.add(value.as_bytes()));
        tally.kind()
    }
}

/// Counters for the values of one tag. They give the result of [`TagKind::classify`] without storing the values.
#[derive(Debug, Default)]
pub struct TagTally {
    total: usize,
    passing: usize,
    critical: usize,
    /// Number of members whose tag has a value that a health check can publish.
    of_checks: usize,
    /// Number of members whose tag has a value that an election can publish.
    of_elections: usize,
    leaders: usize,
    /// Number of members whose tag has an election role other than `active` or `maintenance`.
    other_roles: usize,
    /// Number of voters that cannot reach a majority, or whose `start` script has failed.
    stuck_voters: usize,
}

impl TagTally {
    /// Counts the value of one member.
    pub fn add(&mut self, value: &[u8]) {
        self.total += 1;
        match ResultTag::parse_bytes(value) {
            None => {}
            Some(ResultTag::PASSING) => {
                self.of_checks += 1;
                self.passing += 1;
            }
            Some(ResultTag::Check(CheckState::Critical)) => {
                self.of_checks += 1;
                self.critical += 1;
            }
            Some(ResultTag::Check(_) | ResultTag::Drained) => self.of_checks += 1,
            Some(ResultTag::Maintenance) => {
                self.of_checks += 1;
                self.of_elections += 1;
            }
            Some(ResultTag::ACTIVE) => {
                self.of_elections += 1;
                self.leaders += 1;
            }
            Some(ResultTag::Role(role)) => {
                self.stuck_voters += usize::from(matches!(role, Role::Isolated | Role::Failed));
                self.of_elections += 1;
                self.other_roles += 1;
            }
        }
    }

    pub fn kind(&self) -> TagKind {
        if self.passing > 0 || self.of_checks == self.total {
            return TagKind::Check;
        }
        if self.total > 1 && self.of_elections == self.total && (self.leaders == 1 || self.other_roles > 0) {
            return TagKind::Election;
        }
        TagKind::Plain
    }

    /// Like [`TagTally::kind`], but for status reports. If only one member has the tag, and its value is `isolated` or
    /// `failed`, the tag may belong to a broken election or may be a user's tag. This function assumes an election,
    /// because a false alarm does less harm than a hidden outage.
    pub fn kind_for_report(&self) -> TagKind {
        if self.total == 1 && self.stuck_voters == 1 { TagKind::Election } else { self.kind() }
    }

    /// Returns the kind for `serf status`. `declared` is the kind that members declare for the tag, if any does.
    pub fn kind_for_status(&self, declared: Option<TagKind>) -> TagKind {
        self.certain_kind(declared).unwrap_or(match self.kind_for_report() {
            TagKind::Check => TagKind::Check,
            guess => declared.unwrap_or(guess),
        })
    }

    /// Returns the kind for `serf status` if no further value can change it. The values `passing` and `critical` count
    /// as a check whatever values other members have.
    pub fn certain_kind(&self, declared: Option<TagKind>) -> Option<TagKind> {
        let has_check_result = self.passing + self.critical > 0;
        declared.filter(|kind| *kind != TagKind::Plain).or(has_check_result.then_some(TagKind::Check))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_words_keep_their_meaning() {
        for (word, meaning) in [
            ("passing", Some(ResultTag::PASSING)),
            ("warning", Some(ResultTag::Check(CheckState::Warning))),
            ("critical", Some(ResultTag::Check(CheckState::Critical))),
            ("drained", Some(ResultTag::Drained)),
            ("maintenance", Some(ResultTag::Maintenance)),
            ("excluded", Some(ResultTag::Maintenance)),
            ("active", Some(ResultTag::ACTIVE)),
            ("witness", Some(ResultTag::Role(Role::Witness))),
            ("Passing", None),
            ("", None),
        ] {
            assert_eq!(ResultTag::parse(&word.into()), meaning, "{word}");
        }
        for tag in ResultTag::OF_CHECKS.into_iter().chain(Role::ALL.map(ResultTag::from)) {
            let parsed = [tag.as_str(), tag.as_short_str()].map(|word| ResultTag::parse(&word.into()));
            assert_eq!(parsed, [Some(tag); 2]);
        }
        assert!(ResultTag::Maintenance.as_short_str().len() <= ResultTag::LONGEST_OF_CHECK.as_str().len());
    }

    #[test]
    fn tags_are_classified_by_all_their_values() {
        for (values, kind) in [
            ("passing", TagKind::Check),
            ("passing other", TagKind::Check),
            ("critical warning drained maintenance", TagKind::Check),
            ("critical excluded", TagKind::Check),
            ("critical low", TagKind::Plain),
            ("active standby", TagKind::Election),
            ("active excluded", TagKind::Election),
            ("isolated maintenance", TagKind::Election),
            ("active active standby", TagKind::Election),
            ("active active maintenance", TagKind::Plain),
            ("active", TagKind::Plain),
            ("active retired", TagKind::Plain),
        ] {
            let texts: Vec<Text> = values.split(' ').map(Text::from).collect();
            assert_eq!(TagKind::classify(&texts), kind, "{values}");
        }
    }
}
