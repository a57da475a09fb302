//! Selects members by their tags, for the flag `-tag` of `serf run`, `serf jobs` and `serf status`.

use super::expression::Expression;
use super::problem::{Problem, problem};
use super::text::Text;
use std::collections::BTreeMap;

/// Selects members by tag. Each entry is a tag name and the regular expression that its value must match. The default
/// selector matches all members.
#[derive(Clone, Debug, Default)]
pub(crate) struct TagSelector(Vec<(Text, Expression)>);

impl TagSelector {
    /// Compiles regular expressions that are keyed by the name of the tag.
    pub(crate) fn compile(expressions: &BTreeMap<Text, Text>) -> Result<TagSelector, Problem> {
        let mut compiled = Vec::new();
        for (key, expression) in expressions {
            if expression.is_empty() {
                return Err(problem!("the expression for the tag '{key}' is empty"));
            }
            compiled.push((key.clone(), Expression::whole(expression).map_err(Problem::new)?));
        }
        Ok(TagSelector(compiled))
    }

    /// Returns a warning if a query's tag filter has an empty expression, which usually comes from an unset shell
    /// variable. [`TagSelector::compile`] rejects an empty expression, but queries must accept it because HashiCorp's
    /// Serf does.
    pub(crate) fn describe_empty_expression(expressions: &BTreeMap<Text, Text>) -> Option<String> {
        let (key, _) = expressions.iter().find(|(_, expression)| expression.is_empty())?;
        Some(format!("the expression for the tag '{key}' is empty, so it matches every member"))
    }

    pub(crate) fn selects_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether each expression matches the whole value of its tag. A missing tag never matches. Otherwise a
    /// misspelled tag name with the expression `.*` would select every member.
    pub(crate) fn matches(&self, tags: &BTreeMap<Text, Text>) -> bool {
        self.0.iter().all(|(key, expression)| tags.get(key).is_some_and(|value| expression.is_match(value)))
    }
}
