//! Shortens the lists of names in messages, which could otherwise name thousands of members.

/// Joins the first `limit` items and appends the number of omitted items: `a, b, c, and 2 more`. Items at the end are
/// omitted, so pass the most recent items first.
pub(crate) fn shorten_list(items: impl ExactSizeIterator<Item = impl ToString>, limit: usize) -> String {
    let rest = describe_rest(items.len().saturating_sub(limit));
    items.take(limit).map(|item| item.to_string()).collect::<Vec<_>>().join(", ") + &rest
}

/// Returns the suffix `, and N more` for a list from which `count` items were omitted. Returns an empty string if
/// `count` is 0.
pub(crate) fn describe_rest(count: usize) -> String {
    if count == 0 { String::new() } else { format!(", and {count} more") }
}
