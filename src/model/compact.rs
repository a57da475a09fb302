//! Sorting and collecting for code whose speed does not matter.
//!
//! The standard library compiles its sort anew for each closure, and `collect` into a `BTreeMap` or `BTreeSet`
//! sorts too. Each copy adds several KB to the program. All callers of these functions share one copy.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Returns the same as `collect`: the last value of a key counts.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

pub(crate) trait CollectSet<T: Ord>: Iterator<Item = T> + Sized {
    /// Returns the same as `collect`.
    fn collect_set(self) -> BTreeSet<T> {
        let mut set = BTreeSet::new();
        set.extend(self);
        set
    }
}

impl<T: Ord, I: Iterator<Item = T>> CollectSet<T> for I {}

/// Does the same as `sort`.
pub(crate) fn sort<T: Ord>(items: &mut [T]) {
    sort_by(items, T::cmp);
}

/// Does the same as `sort_by`: equal items keep their order.
pub(crate) fn sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let compare_at = |a, b| items.get(a).zip(items.get(b)).map_or(Ordering::Equal, |(a, b)| compare(a, b));
    for (a, b) in plan_swaps(items.len(), &compare_at) {
        items.swap(a, b);
    }
}

/// Does the same as `sort_by_key`.
pub(crate) fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    sort_by(items, |a, b| key(a).cmp(&key(b)));
}

/// Returns the swaps of positions that sort a list, given the order of the items at two positions.
#[inline(never)]
fn plan_swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sources: Vec<usize> = (0..len).collect();
    let mut swaps = Vec::new();
    sources.sort_by(|a, b| compare(*a, *b));
    // Follows each cycle of the permutation once. A position that is done becomes its own source.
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
