//! Unicode tables: general categories and case folding.

use std::sync::LazyLock;
use unicode_general_category::{GeneralCategory, get_general_category};

/// Upper bound of the search for characters with upper-case and lower-case forms. Higher code points have no case.
const LAST_WITH_CASE: char = '\u{1FFFF}';

/// Set of characters, as a list of inclusive ranges.
pub(super) type CharSet = Vec<(char, char)>;

/// Ranges of characters with the same general category. The table is computed when an expression first needs it.
static CATEGORY_RANGES: LazyLock<Vec<(char, char, GeneralCategory)>> = LazyLock::new(|| {
    let mut runs: Vec<(char, char, GeneralCategory)> = Vec::new();
    for c in '\0'..=char::MAX {
        let category = get_general_category(c);
        match runs.last_mut() {
            Some((_, last, before)) if *before == category => *last = c,
            _ => runs.push((c, c, category)),
        }
    }
    runs
});

/// Pairs of (case-folded form, character) for every character that has case variants. The table is computed when an
/// expression first needs it.
static CASES: LazyLock<Vec<(char, char)>> = LazyLock::new(|| {
    let folded = ('\0'..=LAST_WITH_CASE).map(|c| (fold_case(c), c));
    let mut cases: Vec<(char, char)> = folded.filter(|(common, c)| common != c).collect();
    let common: Vec<(char, char)> = cases.iter().map(|(common, _)| (*common, *common)).collect();
    cases.extend(common);
    cases.sort_unstable();
    cases.dedup();
    cases
});

/// Returns the characters in the general category that Go calls `name`, for example `L`, `Lu` or `Any`. If `others` is
/// set, returns the complement of that set. Returns `None` if the name is invalid.
pub(super) fn chars_in_category(name: &str, others: bool) -> Option<CharSet> {
    // In Go, unassigned characters (`Cn`) belong to no category.
    let is_meant = |(_, _, category): &(char, char, GeneralCategory)| {
        let short = category.abbreviation();
        name == "Any" || short != "Cn" && short.starts_with(name)
    };
    let parts = CATEGORY_RANGES.chunk_by(|a, b| is_meant(a) == is_meant(b));
    let wanted = parts.filter(|runs| runs.first().is_some_and(is_meant) != others);
    let pairs = wanted.filter_map(|runs| Some((runs.first()?.0, runs.last()?.1)));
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

/// Returns the form that all cases of a character share (Unicode's simple case folding).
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
