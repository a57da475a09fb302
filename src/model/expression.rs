//! Regular expressions in the syntax of Go, which HashiCorp's agents use.
//!
//! The filters of `serf members` are enclosed in `^` and `$`, while the tag filters of queries match any part of a
//! value. All regular expressions of the program are compiled here.
//!
//! The engine is `regex-lite`, which is small, takes linear time and limits its memory. It supports neither Unicode
//! classes nor Unicode case folding, so the `translate` module expands both into explicit character sets, using the
//! tables in the `unicode` module. (The `regex` crate would add 540 kB to the stripped binary; the tables and the
//! translation add 80 kB.)

mod translate;
mod unicode;

use super::problem::{Problem, problem};
use regex_lite::{Regex, RegexBuilder};

/// Maximum memory for a compiled expression, in bytes. All expressions of a query share this limit.
pub const MAX_SIZE: usize = 256 * 1024;

/// Maximum length of an expression, in bytes. A longer expression would not fit into a query.
pub const MAX_LENGTH: usize = 4 * 1024;

/// Error for an expression that is invalid or too large. The error message starts with the same words as Serf's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Failed to compile regex: '{expression}': {problem}")]
pub struct BadExpression {
    pub expression: String,
    pub problem: Problem,
}

/// A compiled regular expression.
#[derive(Clone, Debug)]
pub struct Expression(Regex);

impl Expression {
    /// Compiles the expression of a query filter, which may match any part of a value. `count` is the number of filters
    /// in the query. The size limits are divided among the filters, because every member has to compile all of them.
    pub fn unanchored_for_query(
        expression: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Expression, BadExpression> {
        Expression::compile(expression.as_ref(), "", "", count.max(1))
    }

    /// Compiles an expression enclosed in `^` and `$`, for the filters of `serf members`.
    ///
    /// As in Serf, the anchors are simply added to the text. Thus `web|db` matches values that begin with `web` or end
    /// with `db`, and `*` is valid and matches everything.
    pub fn anchored(expression: impl AsRef<[u8]>) -> Result<Expression, BadExpression> {
        Expression::compile(expression.as_ref(), "^", "$", 1)
    }

    /// Compiles an expression that has to match a whole value: `web|db` matches only `web` and `db`.
    pub(crate) fn whole(expression: impl AsRef<[u8]>) -> Result<Expression, BadExpression> {
        // First check that the expression is valid without the enclosing group. Otherwise an input such as `web)|(db`
        // could break out of the group.
        Expression::anchored(&expression)?;
        Expression::compile(expression.as_ref(), "^(?:", ")$", 1)
    }

    fn compile(given: &[u8], before: &str, after: &str, count: usize) -> Result<Expression, BadExpression> {
        let bad = |problem: Problem| BadExpression {
            expression: String::from_utf8_lossy(given).into_owned(),
            problem,
        };
        if given.len() > MAX_LENGTH {
            let expression = String::from_utf8_lossy(given).chars().take(40).chain("…".chars()).collect();
            let problem = problem!("it is {} bytes long; at most {MAX_LENGTH} are allowed", given.len());
            return Err(BadExpression { expression, problem });
        }
        let given_text = std::str::from_utf8(given).map_err(|_| bad("invalid UTF-8".into()))?;
        let enclosed = format!("{before}{given_text}{after}");
        let pattern = translate::translate_from_go(&enclosed, translate::MAX_CLASSES / count).map_err(bad)?;
        let compiled = RegexBuilder::new(&pattern).size_limit(MAX_SIZE / count).build();
        compiled.map(Expression).map_err(|e| bad(Problem::new(e)))
    }

    /// Returns whether the expression matches a value. Invalid UTF-8 is treated as U+FFFD.
    pub fn is_match(&self, value: impl AsRef<[u8]>) -> bool {
        self.0.is_match(&String::from_utf8_lossy(value.as_ref()))
    }
}

#[cfg(test)]
mod tests;
