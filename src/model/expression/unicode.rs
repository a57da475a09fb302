//! Unicode tables: general categories and case folding.

use crate::model::compact;
use crate::model::compressed::compressed_text;
use std::sync::LazyLock;

/// Upper bound of the search for characters with upper-case and lower-case forms. Higher code points have no case.
const LAST_WITH_CASE: char = '\u{1FFFF}';

/// Set of characters, as a list of inclusive ranges.
pub(super) type CharSet = Vec<(char, char)>;

/// Range of characters with the same general category.
struct CategoryRange {
    first: char,
    last: char,
    /// Abbreviation of the category, for example `Lu`.
    category: &'static str,
}

/// Table of Unicode categories as text. Each line describes the next range of consecutive characters by its category
/// and its length.
static CATEGORY_LINES: LazyLock<String> = LazyLock::new(|| compressed_text!("categories"));

/// General category of every character, as a sorted list of ranges. The table is computed when an expression first
/// needs it.
static CATEGORY_RANGES: LazyLock<Vec<CategoryRange>> = LazyLock::new(|| {
    let mut chars = '\0'..=char::MAX;
    let parse_line = |line: &'static str| {
        let (category, count) = line.split_once(' ')?;
        let mut range = chars.by_ref().take(count.parse().ok()?);
        let first = range.next()?;
        Some(CategoryRange { first, last: range.last().unwrap_or(first), category })
    };
    CATEGORY_LINES.lines().filter_map(parse_line).collect()
});

/// Pairs of (case-folded form, character) for every character that has case variants. The table is computed when an
/// expression first needs it.
static CASES: LazyLock<Vec<(char, char)>> = LazyLock::new(|| {
    let folded = ('\0'..=LAST_WITH_CASE).map(|c| (fold_case(c), c));
    let mut cases: Vec<(char, char)> = folded.filter(|(common, c)| common != c).collect();
    let common: Vec<(char, char)> = cases.iter().map(|(common, _)| (*common, *common)).collect();
    cases.extend(common);
    compact::sort(&mut cases);
    cases.dedup();
    cases
});

/// Returns the characters in the general category that Go calls `name`, for example `L`, `Lu` or `Any`. If `others` is
/// set, returns the complement of that set. Returns `None` if the name is invalid.
pub(super) fn chars_in_category(name: &str, others: bool) -> Option<CharSet> {
    // In Go, unassigned characters (`Cn`) belong to no category.
    let is_meant =
        |range: &CategoryRange| name == "Any" || range.category != "Cn" && range.category.starts_with(name);
    let parts = CATEGORY_RANGES.chunk_by(|a, b| is_meant(a) == is_meant(b));
    let wanted = parts.filter(|runs| runs.first().is_some_and(is_meant) != others);
    let pairs = wanted.filter_map(|runs| Some((runs.first()?.first, runs.last()?.last)));
    (!name.is_empty() && CATEGORY_RANGES.iter().any(is_meant)).then(|| pairs.collect())
}

/// Returns all upper-case and lower-case forms of `c`, including `c` itself. Returns nothing if `c` has no other form.
pub(super) fn case_variants(c: char) -> impl Iterator<Item = char> {
    let common = fold_case(c);
    let start = CASES.partition_point(|(other, _)| *other < common);
    CASES.iter().skip(start).take_while(move |(other, _)| *other == common).map(|(_, c)| *c)
}

/// Adds the upper-case and lower-case forms of all characters in the set. The set's ranges must be sorted.
pub(super) fn add_case_variants(set: &mut CharSet) {
    let has = |c: char| {
        let after = set.partition_point(|(first, _)| *first <= c);
        after.checked_sub(1).and_then(|at| set.get(at)).is_some_and(|(_, last)| c <= *last)
    };
    let alike = CASES.chunk_by(|(a, _), (b, _)| a == b);
    let touched = alike.filter(|alike| alike.iter().any(|(_, c)| has(*c)));
    let more: CharSet = touched.flatten().map(|(_, c)| (*c, *c)).collect();
    set.extend(more);
}

/// Returns the case-folded form of a character, which is the same for all its case variants (Unicode's simple case
/// folding).
fn fold_case(c: char) -> char {
    fn single_char_or(mut mapped: impl Iterator<Item = char>, c: char) -> char {
        match (mapped.next(), mapped.next()) {
            (Some(other), None) => other,
            _ => c,
        }
    }
    // The dotless `ı` folds to itself. Its upper case is `I` only in Turkish, so it must not match `I` or `i`.
    if c == 'ı' {
        return c;
    }
    let upper = single_char_or(c.to_uppercase(), c);
    single_char_or(upper.to_lowercase(), upper)
}

#[cfg(test)]
mod tests {
    use super::*;
    use unicode_general_category::get_general_category;

    #[test]
    fn ranges_list_every_character_with_its_category() {
        let listed = CATEGORY_RANGES.iter().flat_map(|it| (it.first..=it.last).map(|c| (c, it.category)));
        assert!(listed.eq(('\0'..=char::MAX).map(|c| (c, get_general_category(c).abbreviation()))));
    }
}
