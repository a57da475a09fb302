//! Selects members by name, tag and status, for `run` and `jobs`.

use super::filter::MemberFilter;
use crate::model::compact::CollectMap;
use crate::model::{Member, NodeName, Problem, Status, Text, problem};
use crate::rpc::record::MembersFilteredCall;
use std::collections::{BTreeMap, BTreeSet};

/// Validated filters of a request.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    nodes: BTreeSet<Text>,
    filter: MemberFilter,
    /// Names of the tags that a member must have. Without this check, a misspelled tag name could select every member,
    /// because the filter treats a missing tag as empty, and `.*` matches an empty value.
    required_tags: Vec<Text>,
    /// Whether to exclude members that are leaving or have left. Set if the request has no status filter.
    excludes_left: bool,
}

impl Selection {
    /// Validates the filters. An empty filter matches all members.
    pub(super) fn new(
        nodes: Vec<Text>,
        tags: BTreeMap<Text, Text>,
        status: Text,
    ) -> Result<Selection, Problem> {
        if let Some((key, _)) = tags.iter().find(|(_, expression)| expression.is_empty()) {
            return Err(problem!("the expression for the tag '{key}' is empty"));
        }
        // Each expression has to be valid alone, because `web)|(db` would escape from the parentheses below.
        let given = MembersFilteredCall { status, tags, ..MembersFilteredCall::default() };
        MemberFilter::compile(&given)?;
        // The filter adds `^` and `$` to each expression. Without parentheses, `web|db` would then mean "begins with
        // web, or ends with db".
        let whole = |text: &Text| Text::from([b"(?:", text.as_bytes(), b")"].concat());
        let excludes_left = given.status.is_empty();
        let filter = MemberFilter::compile(&MembersFilteredCall {
            status: if excludes_left { Text::default() } else { whole(&given.status) },
            tags: given.tags.iter().map(|(key, value)| (key.clone(), whole(value))).collect_map(),
            ..MembersFilteredCall::default()
        })?;
        let required_tags = given.tags.into_keys().collect();
        Ok(Selection { nodes: nodes.into_iter().collect(), filter, required_tags, excludes_left })
    }

    fn matches(&self, member: &Member) -> bool {
        self.filter.matches(member)
            && self.required_tags.iter().all(|key| member.meta.tags().value(key).is_some())
    }

    /// Returns whether a member may be selected. If the request lists members by name, only the name is checked here,
    /// and [`Selection::select`] applies the filters.
    pub(crate) fn may_select(&self, member: &Member) -> bool {
        if !self.nodes.is_empty() {
            return self.nodes.contains(member.name.as_bytes());
        }
        let has_left = matches!(member.status, Status::Leaving | Status::Left);
        !(has_left && self.excludes_left) && self.matches(member)
    }

    /// Selects among the members for which [`Selection::may_select`] is true.
    pub(crate) fn select(mut self, members: impl Iterator<Item = Member>) -> Result<Vec<NodeName>, Problem> {
        let mut selected = Vec::new();
        for member in members {
            self.nodes.remove(member.name.as_bytes());
            if self.matches(&member) {
                selected.push(member.name);
            }
        }
        match self.nodes.first() {
            Some(unknown) => Err(problem!("there is no member '{unknown}'")),
            None => Ok(selected),
        }
    }
}
