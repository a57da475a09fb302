//! Filters for members, based on regular expressions.

use crate::model::expression::Expression;
use crate::model::{Member, Problem, Text, problem};
use crate::rpc::record::MembersFilteredCall;
use std::cell::LazyCell;
use std::collections::BTreeMap;

/// Maximum number of tag filters in a request. The number is limited because compiling regular expressions is costly.
const MAX_TAG_EXPRESSIONS: usize = 64;

/// Returns an error if a request has too many tag expressions.
pub(super) fn check_tag_count(tags: &BTreeMap<Text, Text>) -> Result<(), Problem> {
    match tags.len() {
        0..=MAX_TAG_EXPRESSIONS => Ok(()),
        count => Err(problem!("Too many tag filters: {count} (limit is {MAX_TAG_EXPRESSIONS})")),
    }
}

/// Compiled filter of a `members-filtered` request. The default filter matches all members.
#[derive(Clone, Debug, Default)]
pub struct MemberFilter {
    name: Option<Expression>,
    status: Option<Expression>,
    tags: Vec<(Text, Expression)>,
}

impl MemberFilter {
    /// Compiles the expressions. An empty name or status matches all members.
    pub fn compile(request: &MembersFilteredCall) -> Result<MemberFilter, Problem> {
        check_tag_count(&request.tags)?;
        let compile = |text: &Text| Expression::anchored(text).map_err(|e| e.to_string());
        let optional = |text: &Text| if text.is_empty() { Ok(None) } else { compile(text).map(Some) };
        let tags = request.tags.iter().map(|(key, expression)| Ok((key.clone(), compile(expression)?)));
        Ok(MemberFilter {
            name: optional(&request.name)?,
            status: optional(&request.status)?,
            tags: tags.collect::<Result<_, Problem>>()?,
        })
    }

    /// Returns whether the member matches all expressions. A missing tag counts as empty.
    pub fn matches(&self, member: &Member) -> bool {
        let tags = LazyCell::new(|| member.meta.tags());
        self.name.as_ref().is_none_or(|re| re.is_match(&member.name))
            && self.status.as_ref().is_none_or(|re| re.is_match(member.status.as_str()))
            && self.tags.iter().all(|(key, re)| re.is_match(tags.value(key).map_or(&[][..], Text::as_bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Incarnation, NodeName, Status, Tags, Versions};
    use std::collections::BTreeMap;

    fn member(name: &str, status: Status, tags: &[&str]) -> Member {
        Member {
            name: NodeName::new(name).unwrap(),
            addr: "10.0.0.1:7946".parse().unwrap(),
            meta: Tags::from_pairs(tags).unwrap().encode().unwrap().into(),
            status,
            versions: Versions::OURS,
            incarnation: Incarnation(1),
        }
    }

    fn request(name: &str, status: &str, tags: &[(&str, &str)]) -> MembersFilteredCall {
        MembersFilteredCall {
            name: name.into(),
            status: status.into(),
            tags: tags.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect(),
        }
    }

    #[test]
    fn expressions_are_anchored_as_in_hashicorp_serf() {
        let web = member("web-1", Status::Alive, &["role=web", "dc=eu"]);
        for (name, status, tags, expected) in [
            ("", "", &[][..], true),
            ("web", "", &[], false),
            ("web.*", "", &[], true),
            ("we|eb-1", "", &[], true),
            ("(we|eb-1)", "", &[], false),
            ("*", "", &[], true),
            (r"\pL+-\p{Nd}", "", &[], true),
            ("x|web-1", "", &[], true),
            ("(?i)WEB-1", "", &[], true),
            ("", "alive", &[], true),
            ("", "failed|alive", &[], true),
            ("", "live", &[], false),
            ("", "", &[("role", "web"), ("dc", "eu|us")], true),
            ("", "", &[("role", "we")], false),
            ("", "", &[("absent", "")], true),
            ("", "", &[("absent", ".+")], false),
            ("", "", &[("role", "")], false),
        ] {
            let filter = MemberFilter::compile(&request(name, status, tags)).unwrap();
            assert_eq!(filter.matches(&web), expected, "{name:?} {status:?} {tags:?}");
        }
    }

    #[test]
    fn invalid_expressions_are_named_in_error() {
        for bad in ["[", "a)(b", "(", r"\p{Nope}", "((a{500}){500}){500}"] {
            for request in [request(bad, "", &[]), request("", bad, &[]), request("", "", &[("k", bad)])] {
                let error = MemberFilter::compile(&request).unwrap_err().to_string();
                assert!(error.starts_with(&format!("Failed to compile regex: '{bad}': ")), "{error}");
            }
        }
        let many = MembersFilteredCall {
            tags: (0..65).map(|i| (i.to_string().into(), Text::default())).collect::<BTreeMap<_, _>>(),
            ..MembersFilteredCall::default()
        };
        assert_eq!(MemberFilter::compile(&many).unwrap_err(), "Too many tag filters: 65 (limit is 64)");
    }
}
