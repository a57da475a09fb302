//! Finds the failing checks and the leaders in the tags of the members, so that the status page does not have to
//! interpret the values of tags.

use crate::model::compact::CollectMap;
use crate::model::{
    ALLOC_OVERHEAD, CheckState, Member, Moment, ResultTag, Status, TagKind, TagTally, Tags, Text,
};
use serde::Serialize;
use std::collections::BTreeMap;

/// Maximum size of the [`ClassifiedTags`] of one response, in bytes. It is enough for about 1,000 checks and elections
/// with different names. Further tags are shown as ordinary ones, because members can invent any number of tags.
pub(super) const MAX_CLASSIFIED_BYTES: usize = 64 * 1024;

/// Reason to highlight a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Highlight {
    Critical,
    Warning,
    Leader,
}

/// Tags that may belong to checks or elections, each with its kind, ordered by name.
pub(super) struct ClassifiedTags(Vec<(Text, TagKind)>);

impl ClassifiedTags {
    pub(super) fn from_members(members: &[(Member, Moment)]) -> ClassifiedTags {
        let all_tags = || {
            let present = members.iter().filter(|(member, _)| member.status != Status::Left);
            present.flat_map(|(member, _)| member.meta.tags().0)
        };
        // A tag is ordinary if none of its values is a result, so the first pass finds the few tags that need a tally.
        let mut tallies = BTreeMap::new();
        let mut bytes = 0;
        for (name, value) in all_tags() {
            if ResultTag::parse(&value).is_none() || tallies.contains_key(&name) {
                continue;
            }
            bytes += size_of::<(Text, TagKind)>() + name.len() + ALLOC_OVERHEAD;
            if bytes > MAX_CLASSIFIED_BYTES {
                break;
            }
            tallies.insert(name, TagTally::default());
        }
        for (name, value) in all_tags() {
            if let Some(tally) = tallies.get_mut(&name) {
                tally.add(&value);
            }
        }
        ClassifiedTags(tallies.into_iter().map(|(name, tally)| (name, tally.kind())).collect())
    }

    fn kind(&self, name: &Text) -> TagKind {
        let at = self.0.binary_search_by(|(known, _)| known.cmp(name)).ok();
        at.and_then(|at| self.0.get(at)).map_or(TagKind::Plain, |(_, kind)| *kind)
    }

    /// Returns the names of all elections, including those without a leader.
    pub(super) fn elections(&self) -> Vec<Text> {
        self.0.iter().filter(|(_, kind)| *kind == TagKind::Election).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the highlighted tags of a member. The tags of members that have failed or left are not highlighted.
    pub(super) fn highlights(&self, status: Status, tags: &Tags) -> BTreeMap<Text, Highlight> {
        if !is_running(status) {
            return BTreeMap::new();
        }
        let highlight = |name: &Text, value: &Text| match (self.kind(name), ResultTag::parse(value)?) {
            (TagKind::Check, ResultTag::Check(CheckState::Critical)) => Some(Highlight::Critical),
            (TagKind::Check, ResultTag::Check(CheckState::Warning)) => Some(Highlight::Warning),
            (TagKind::Election, ResultTag::ACTIVE) => Some(Highlight::Leader),
            _ => None,
        };
        tags.0.iter().filter_map(|(name, value)| Some((name.clone(), highlight(name, value)?))).collect_map()
    }

    /// Returns the names of the tags that would show a member as healthy or as a leader after it has failed or left.
    pub(super) fn outdated(&self, status: Status, tags: &Tags) -> Vec<Text> {
        if is_running(status) {
            return Vec::new();
        }
        let is_outdated = |(name, value): &(&Text, &Text)| match ResultTag::parse(value) {
            Some(ResultTag::PASSING) => true,
            Some(ResultTag::ACTIVE) => self.kind(name) == TagKind::Election,
            _ => false,
        };
        tags.0.iter().filter(is_outdated).map(|(name, _)| name.clone()).collect()
    }
}

fn is_running(status: Status) -> bool {
    matches!(status, Status::Alive | Status::Leaving)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Incarnation, NodeName, Versions};

    fn member(status: Status, tag: &str) -> (Member, Moment) {
        let member = Member {
            name: NodeName::new("n").unwrap(),
            addr: "10.0.0.1:7946".parse().unwrap(),
            meta: Tags::from_pairs([tag]).unwrap().encode().unwrap().into(),
            status,
            versions: Versions::OURS,
            incarnation: Incarnation::default(),
        };
        (member, Moment::ZERO)
    }

    #[test]
    fn tags_are_highlighted_or_outdated_depending_on_the_values_of_all_members() {
        // Each word is the value of the tag `x` on one member, which is alive unless a status follows.
        for (values, expected, num_elections) in [
            ("passing critical warning:leaving", "- Critical Warning", 0),
            ("low critical", "- -", 0),
            ("low:left critical", "- Critical", 0),
            ("passing:failed passing:left critical:failed", "outdated outdated -", 0),
            ("excluded active", "- Leader", 1),
            ("active:failed standby", "outdated -", 1),
            ("active:left standby active", "outdated - Leader", 1),
            ("active:failed active", "- -", 0),
        ] {
            let parse = |word: &str| {
                let (value, status) = word.split_once(':').unwrap_or((word, "alive"));
                member(Status::from_name(status).unwrap(), &format!("x={value}"))
            };
            let members: Vec<_> = values.split(' ').map(parse).collect();
            let classified = ClassifiedTags::from_members(&members);
            let describe = |(member, _): &(Member, Moment)| {
                let tags = member.meta.tags();
                match classified.highlights(member.status, &tags).values().next() {
                    Some(highlight) => format!("{highlight:?}"),
                    None if classified.outdated(member.status, &tags).is_empty() => "-".into(),
                    None => "outdated".into(),
                }
            };
            assert_eq!(members.iter().map(describe).collect::<Vec<_>>().join(" "), expected, "{values}");
            assert_eq!(classified.elections().len(), num_elections, "{values}");
        }
    }

    #[test]
    fn number_of_classified_tags_is_limited_and_ordinary_tags_do_not_count() {
        let ordinary = (0..2000).map(|i| member(Status::Alive, &format!("rack-{i}=1")));
        let checks = (0..2000).map(|i| member(Status::Alive, &format!("disk-of-host-{i}=critical")));
        let classified = ClassifiedTags::from_members(&ordinary.chain(checks).collect::<Vec<_>>());
        assert_eq!(classified.kind(&"disk-of-host-1000".into()), TagKind::Check);
        assert_eq!(classified.kind(&"disk-of-host-1999".into()), TagKind::Plain);
    }
}
