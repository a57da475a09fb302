//! Finds failing checks and leaders in the tags of the members.
//!
//! Members publish checks and elections as ordinary tags, such as `web=critical` and `primary=active`. Such tags are
//! recognised by comparing their values across the cluster. The status page (`status.html`) applies the same rules.

use super::screen::Style;
use crate::model::{CheckState, ResultTag, Status, TagKind, Text, compact};
use crate::rpc::record::MemberInfo;
use std::collections::{BTreeMap, BTreeSet};

/// Reason to highlight a tag. The variants are ordered by urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Highlight {
    Critical,
    Warning,
    Leader,
}

impl Highlight {
    pub(super) fn style(self) -> Style {
        match self {
            Highlight::Critical => Style::Bad,
            Highlight::Warning => Style::Notice,
            Highlight::Leader => Style::Accent,
        }
    }
}

/// Names of the tags that belong to checks and to elections.
#[derive(Debug, Default)]
pub(super) struct SpecialTags {
    checks: BTreeSet<Text>,
    elections: BTreeSet<Text>,
}

impl SpecialTags {
    pub(super) fn from_members(members: &[MemberInfo]) -> SpecialTags {
        let mut values_by_tag: BTreeMap<&Text, Vec<&Text>> = BTreeMap::new();
        for member in members.iter().filter(|member| member.status != Status::Left.as_str()) {
            member.tags.iter().for_each(|(tag, value)| values_by_tag.entry(tag).or_default().push(value));
        }
        let mut special = SpecialTags::default();
        for (tag, values) in values_by_tag {
            let names = match TagKind::classify(values) {
                TagKind::Check => &mut special.checks,
                TagKind::Election => &mut special.elections,
                TagKind::Plain => continue,
            };
            names.insert(tag.clone());
        }
        special
    }

    /// Removes the tags that would show a member as healthy or as a leader after it has failed or left.
    pub(super) fn remove_outdated(&self, member: &mut MemberInfo) {
        if !is_running(member) {
            member.tags.retain(|tag, value| match ResultTag::parse(value) {
                Some(ResultTag::PASSING) => false,
                Some(ResultTag::ACTIVE) => !self.elections.contains(tag),
                _ => true,
            });
        }
    }

    /// Returns the highlighted tags of a member, the most urgent first. The tags of members that have failed or left
    /// are outdated, and are not highlighted.
    pub(super) fn highlighted_tags(&self, member: &MemberInfo) -> Vec<(Highlight, Text)> {
        if !is_running(member) {
            return Vec::new();
        }
        let highlight = |(tag, value): (&Text, &Text)| match ResultTag::parse(value)? {
            ResultTag::Check(CheckState::Critical) if self.checks.contains(tag) => {
                Some((Highlight::Critical, tag.clone()))
            }
            ResultTag::Check(CheckState::Warning) if self.checks.contains(tag) => {
                Some((Highlight::Warning, tag.clone()))
            }
            ResultTag::ACTIVE if self.elections.contains(tag) => Some((Highlight::Leader, tag.clone())),
            _ => None,
        };
        let mut highlights: Vec<_> = member.tags.iter().filter_map(highlight).collect();
        compact::sort(&mut highlights);
        highlights
    }

    /// Returns a short text for each failing check and each election, the most urgent first.
    pub(super) fn summarize(&self, members: &[MemberInfo]) -> Vec<(String, Style)> {
        let mut holders: BTreeMap<(Highlight, Text), Vec<&Text>> = BTreeMap::new();
        holders.extend(self.elections.iter().map(|tag| ((Highlight::Leader, tag.clone()), Vec::new())));
        for member in members {
            for highlight in self.highlighted_tags(member) {
                holders.entry(highlight).or_default().push(&member.name);
            }
        }
        let describe = |((highlight, tag), names): ((Highlight, Text), Vec<&Text>)| {
            let state = if highlight == Highlight::Critical { "critical" } else { "warning" };
            match (highlight, &names[..]) {
                (Highlight::Leader, []) => (format!("{tag} has no leader"), Style::Bad),
                (Highlight::Leader, [name]) => (format!("{name} leads {tag}"), highlight.style()),
                (Highlight::Leader, _) => (format!("{tag} has {} leaders", names.len()), Style::Bad),
                (_, [name]) => (format!("{tag} {state} on {name}"), highlight.style()),
                _ => (format!("{tag} {state} on {} members", names.len()), highlight.style()),
            }
        };
        let mut summary: Vec<_> = holders.into_iter().map(describe).collect();
        compact::sort_by_key(&mut summary, |(_, style)| *style != Style::Bad);
        summary
    }
}

pub(super) fn is_running(member: &MemberInfo) -> bool {
    matches!(Status::from_name(&member.status), Some(Status::Alive | Status::Leaving))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_and_elections_are_recognised_by_the_values_of_all_members() {
        // Each word is the value of the tag `x` on one member, which is alive unless a status follows.
        for (values, expected) in [
            ("passing critical warning warning", "x critical on m1, x warning on 2 members"),
            ("critical", "x critical on m0"),
            ("passing typo critical", "x critical on m2"),
            ("passing maintenance critical:failed critical:left", ""),
            ("info warning critical", ""),
            ("standby active witness", "m1 leads x"),
            ("active maintenance maintenance", "m0 leads x"),
            ("active:failed standby isolated", "x has no leader"),
            ("active:left standby active", "m2 leads x"),
            ("active active standby", "x has 2 leaders"),
            ("active active maintenance", ""),
            ("active", ""),
            ("primary standby", ""),
        ] {
            let member = |(index, word): (usize, &str)| {
                let (value, status) = word.split_once(':').unwrap_or((word, "alive"));
                let name = format!("m{index}").into();
                let tags = [("x".into(), value.into())].into();
                MemberInfo { name, status: status.into(), tags, ..MemberInfo::default() }
            };
            let members: Vec<_> = values.split(' ').enumerate().map(member).collect();
            let summary = SpecialTags::from_members(&members).summarize(&members);
            let texts: Vec<_> = summary.into_iter().map(|(text, _)| text).collect();
            assert_eq!(texts.join(", "), expected, "{values}");
        }
    }
}
