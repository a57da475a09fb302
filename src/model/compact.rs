//! Replacements for `sort` and `collect` that keep the binary small, for code where speed does not matter.
//!
//! The standard library's sort is monomorphized for each closure, and `collect` into a `BTreeMap` or `BTreeSet` also
//! sorts. Each instance adds several KB to the binary. All callers of the functions in this module share one instance.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Collects the pairs into a map, like `collect`. If a key occurs more than once, the last value wins.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

pub(crate) trait CollectSet<T: Ord>: Iterator<Item = T> + Sized {
    /// Collects the items into a set, like `collect`, but generates less code.
    fn collect_set(self) -> BTreeSet<T> {
        let mut set = BTreeSet::new();
        set.extend(self);
        set
    }
}

impl<T: Ord, I: Iterator<Item = T>> CollectSet<T> for I {}

/// Sorts the items like `slice::sort`, but generates less code.
pub(crate) fn sort<T: Ord>(items: &mut [T]) {
    sort_by(items, T::cmp);
}

/// Sorts the items like `slice::sort_by`, but generates less code. The sort is stable.
pub(crate) fn sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let compare_at = |a, b| items.get(a).zip(items.get(b)).map_or(Ordering::Equal, |(a, b)| compare(a, b));
    for (a, b) in plan_swaps(items.len(), &compare_at) {
        items.swap(a, b);
    }
}

/// Sorts the items like `slice::sort_by_key`, but generates less code.
pub(crate) fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    sort_by(items, |a, b| key(a).cmp(&key(b)));
}

/// Returns a sequence of index swaps that sorts a list of `len` items. `compare` compares the items at two indexes.
#[inline(never)]
fn plan_swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sources: Vec<usize> = (0..len).collect();
    let mut swaps = Vec::new();
    sources.sort_by(|a, b| compare(*a, *b));
    // Turn the permutation into swaps by following each of its cycles once. A finished position is marked by setting
    // `sources[at]` to `at`.
    for start in 0..len {
        let mut at = start;
        while let Some(source) = sources
            .get_mut(at)
            .map(|source| std::mem::replace(source, at))
            .filter(|it| ![at, start].contains(it))
        {
            swaps.push((at, source));
            at = source;
        }
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_equal_those_of_the_standard_library() {
        let mut rng = fastrand::Rng::with_seed(1);
        for len in 0..100 {
            let mut ours: Vec<(u8, u8)> = (0..len).map(|at| (rng.u8(..20), at)).collect();
            let mut expected = ours.clone();
            assert_eq!(ours.iter().copied().collect_map(), expected.iter().copied().collect());
            assert_eq!(ours.iter().collect_set(), expected.iter().collect());
            sort_by_key(&mut ours, |(key, _)| *key);
            expected.sort_by_key(|(key, _)| *key);
            assert_eq!(ours, expected);
        }
    }
}
