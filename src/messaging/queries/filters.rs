//! Filters of a query, which select its receivers.

use crate::membership::Row;
use crate::model::expression::{BadExpression, Expression};
use crate::model::{NodeName, Text};
use crate::wire::message::QueryFilter;
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// Compiled filters of a query, which can be applied to any number of members.
#[derive(Clone, Debug)]
pub(super) struct CompiledFilters(Vec<CompiledFilter>);

#[derive(Clone, Debug)]
enum CompiledFilter {
    Nodes(BTreeSet<NodeName>),
    Tag(Text, Expression),
}

impl CompiledFilters {
    pub(super) fn compile(filters: &[QueryFilter]) -> Result<CompiledFilters, BadExpression> {
        let compile = |filter: &QueryFilter| match filter {
            QueryFilter::Nodes(nodes) => Ok(CompiledFilter::Nodes(nodes.iter().cloned().collect())),
            QueryFilter::Tag { tag, expression } => {
                let expression = Expression::unanchored_for_query(expression, filters.len())?;
                Ok(CompiledFilter::Tag(tag.clone(), expression))
            }
        };
        filters.iter().map(compile).collect::<Result<_, _>>().map(CompiledFilters)
    }

    /// Returns whether a member matches all filters. A missing tag is treated as an empty string.
    pub(super) fn matches(&self, row: &Row) -> bool {
        let tags = LazyCell::new(|| row.meta.tags());
        self.0.iter().all(|test| match test {
            CompiledFilter::Nodes(nodes) => nodes.contains(&row.name),
            CompiledFilter::Tag(tag, expression) => {
                expression.is_match(tags.value(tag).map_or(&[][..], Text::as_bytes))
            }
        })
    }
}
