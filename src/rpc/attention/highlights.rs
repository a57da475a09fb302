//! Determines which member tags represent checks and elections.
//!
//! Members publish check results and election roles as ordinary tags, such as `web=critical` and `primary=active`. The
//! agent reports the names of its own checks and elections, and the kinds that other members declare. Any other tag is
//! classified by looking at its values across the cluster.

use super::member_source::{ListedMember, MemberSource};
use crate::model::compact::CollectMap;
use crate::model::{ALLOC_OVERHEAD, CheckState, ResultTag, Status, TagKind, TagTally, Text};
use crate::rpc::record::{AgentInfo, MemberInfo};
use serde::Serialize;
use std::collections::BTreeMap;

/// Maximum memory for the [`ClassifiedTags`] of one response, in bytes: enough for about 1,000 distinct checks and
/// elections. The limit is needed because members can publish any number of tags. Tags beyond the limit are shown as
/// ordinary tags.
pub(crate) const MAX_CLASSIFIED_BYTES: usize = 64 * 1024;

/// Reason to highlight a tag. The variants are ordered by urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Highlight {
    Critical,
    Warning,
    Leader,
}

/// Tags that may belong to checks or elections, each with its kind, ordered by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClassifiedTags(Vec<(Text, TagKind)>);

impl ClassifiedTags {
    pub(super) fn from_members(members: &dyn MemberSource, agent: &AgentInfo) -> ClassifiedTags {
        let for_each_present_tag = |visit: &mut dyn FnMut(&[u8], &[u8])| {
            members.for_each_member(&mut |member| {
                if !member.has_left_for_good() {
                    member.for_each_tag(visit);
                }
            });
        };
        // First pass: find the tags that may belong to a check or an election, and count their values such as `passing`
        // or `active`.
        let mut tallies: BTreeMap<Text, TagTally> = BTreeMap::new();
        let mut bytes = 0;
        for_each_present_tag(&mut |name, value| {
            if ResultTag::parse_bytes(value).is_none() {
                return;
            }
            if let Some(tally) = tallies.get_mut(name) {
                tally.add(value);
            } else if bytes < MAX_CLASSIFIED_BYTES {
                bytes += size_of::<(Text, TagKind)>() + name.len() + ALLOC_OVERHEAD;
                tallies.entry(name.into()).or_default().add(value);
            }
        });
        // Second pass: count the other values of these tags. They matter only if a kind has to be guessed.
        if tallies.iter().any(|(name, tally)| tally.certain_kind(agent.declared_kind(name)).is_none()) {
            for_each_present_tag(&mut |name, value| {
                if let Some(tally) = tallies.get_mut(name).filter(|_| ResultTag::parse_bytes(value).is_none())
                {
                    tally.add(value);
                }
            });
        }
        let classify = |(name, tally): (Text, TagTally)| {
            let kind =
                agent.kind_of_own_tag(&name).unwrap_or(tally.kind_for_status(agent.declared_kind(&name)));
            (name, kind)
        };
        ClassifiedTags(tallies.into_iter().map(classify).collect())
    }

    pub(super) fn kind(&self, name: &Text) -> TagKind {
        self.find(name.as_bytes()).map_or(TagKind::Plain, |(_, kind)| *kind)
    }

    fn find(&self, name: &[u8]) -> Option<&(Text, TagKind)> {
        self.0.get(self.0.binary_search_by(|(known, _)| known.as_bytes().cmp(name)).ok()?)
    }

    /// Returns the results of a member's checks and elections, each with the name of its tag.
    pub(super) fn results(&self, member: &ListedMember) -> Vec<(&Text, ResultTag)> {
        let mut results = Vec::new();
        member.for_each_tag(&mut |name, value| {
            if let Some(result) = ResultTag::parse_bytes(value)
                && let Some((name, TagKind::Check | TagKind::Election)) = self.find(name)
            {
                results.push((name, result));
            }
        });
        results
    }

    /// Returns the names of all tags of this kind.
    pub(crate) fn names(&self, wanted: TagKind) -> impl Iterator<Item = &Text> {
        self.0.iter().filter(move |(_, kind)| *kind == wanted).map(|(name, _)| name)
    }

    /// Returns the highlighted tags of a member. The tags of members that have failed or left are not highlighted.
    pub(crate) fn highlights(&self, member: &MemberInfo) -> BTreeMap<Text, Highlight> {
        let highlight = |name: &Text, value: &Text| match (self.kind(name), ResultTag::parse(value)?) {
            (TagKind::Check, ResultTag::Check(CheckState::Critical)) => Some(Highlight::Critical),
            (TagKind::Check, ResultTag::Check(CheckState::Warning)) => Some(Highlight::Warning),
            (TagKind::Election, ResultTag::ACTIVE) => Some(Highlight::Leader),
            _ => None,
        };
        let tags = member.tags.iter().filter(|_| is_running(member));
        tags.filter_map(|(name, value)| Some((name.clone(), highlight(name, value)?))).collect_map()
    }

    /// Returns the names of the tags that are misleading because the member has failed or left. These are check tags
    /// that still say `passing`, and election tags that still mark the member as the leader.
    pub(crate) fn stale_tag_names(&self, member: &MemberInfo) -> Vec<Text> {
        let is_outdated = |(name, value): &(&Text, &Text)| match ResultTag::parse(value) {
            Some(ResultTag::PASSING) => true,
            Some(ResultTag::ACTIVE) => self.kind(name) == TagKind::Election,
            _ => false,
        };
        let tags = member.tags.iter().filter(|_| !is_running(member));
        tags.filter(is_outdated).map(|(name, _)| name.clone()).collect()
    }
}

pub(crate) fn is_running(member: &MemberInfo) -> bool {
    matches!(Status::from_name(&member.status), Some(Status::Alive | Status::Leaving))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(status: Status, tag: &str) -> MemberInfo {
        let (name, value) = tag.split_once('=').unwrap();
        MemberInfo {
            status: status.as_str().into(),
            tags: [(name.into(), value.into())].into(),
            ..MemberInfo::default()
        }
    }

    fn classify(members: &[MemberInfo]) -> ClassifiedTags {
        ClassifiedTags::from_members(&members, &AgentInfo::default())
    }

    #[test]
    fn tags_are_highlighted_or_outdated_depending_on_the_values_of_all_members() {
        // Each word is the value of the tag `x` on one member, which is alive unless a status follows.
        for (values, expected, num_elections) in [
            ("passing critical warning:leaving", "- Critical Warning", 0),
            ("low critical", "- Critical", 0),
            ("low warning", "- -", 0),
            ("low:left warning", "- Warning", 0),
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
            let classified = classify(&members);
            let describe = |member: &MemberInfo| match classified.highlights(member).values().next() {
                Some(highlight) => format!("{highlight:?}"),
                None if classified.stale_tag_names(member).is_empty() => "-".into(),
                None => "outdated".into(),
            };
            assert_eq!(members.iter().map(describe).collect::<Vec<_>>().join(" "), expected, "{values}");
            assert_eq!(classified.names(TagKind::Election).count(), num_elections, "{values}");
        }
    }

    #[test]
    fn number_of_classified_tags_is_limited_and_ordinary_tags_do_not_count() {
        let ordinary = (0..2000).map(|i| member(Status::Alive, &format!("rack-{i}=1")));
        let checks = (0..2000).map(|i| member(Status::Alive, &format!("disk-of-host-{i}=critical")));
        let classified = classify(&ordinary.chain(checks).collect::<Vec<_>>());
        assert_eq!(classified.kind(&"disk-of-host-1000".into()), TagKind::Check);
        assert_eq!(classified.kind(&"disk-of-host-1999".into()), TagKind::Plain);
    }
}
