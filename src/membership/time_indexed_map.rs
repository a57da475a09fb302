//! Map from names to values. Each entry also has a time, and can be found by its name or by its time.

use crate::model::{Moment, NodeName};
use std::collections::{BTreeMap, BTreeSet};

/// Map from names to values, with an index by time. The time of an entry can be its deadline or its creation time. All
/// operations except [`TimeIndexedMap::iter`] take logarithmic time.
#[derive(Debug)]
pub(super) struct TimeIndexedMap<T> {
    values: BTreeMap<NodeName, (Moment, T)>,
    by_moment: BTreeSet<(Moment, NodeName)>,
}

impl<T> Default for TimeIndexedMap<T> {
    fn default() -> Self {
        TimeIndexedMap { values: BTreeMap::new(), by_moment: BTreeSet::new() }
    }
}

impl<T> TimeIndexedMap<T> {
    /// Inserts a value, or replaces the previous value and time of the same name.
    pub(super) fn insert(&mut self, name: NodeName, at: Moment, value: T) {
        if let Some((before, _)) = self.values.insert(name.clone(), (at, value)) {
            self.by_moment.remove(&(before, name.clone()));
        }
        self.by_moment.insert((at, name));
    }

    pub(super) fn remove(&mut self, name: &NodeName) -> Option<T> {
        let (at, value) = self.values.remove(name)?;
        self.by_moment.remove(&(at, name.clone()));
        Some(value)
    }

    pub(super) fn get(&self, name: &NodeName) -> Option<&T> {
        self.values.get(name).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, name: &NodeName) -> Option<&mut T> {
        self.values.get_mut(name).map(|(_, value)| value)
    }

    pub(super) fn entry_time(&self, name: &NodeName) -> Option<Moment> {
        self.values.get(name).map(|(at, _)| *at)
    }

    /// Returns the earliest time of all entries, or `Moment::NEVER` if the map is empty.
    pub(super) fn earliest_time(&self) -> Moment {
        self.by_moment.first().map_or(Moment::NEVER, |(at, _)| *at)
    }

    /// Returns the name of the earliest entry, if its time is not after `now`.
    pub(super) fn next_due(&self, now: Moment) -> Option<&NodeName> {
        self.by_moment.first().filter(|(at, _)| *at <= now).map(|(_, name)| name)
    }

    /// Removes up to `limit` entries whose time is not after `now`.
    pub(super) fn remove_due(&mut self, limit: usize, now: Moment) {
        for _ in 0..limit {
            if self.earliest_time() > now {
                break;
            }
            self.pop_earliest();
        }
    }

    /// Removes and returns the entry with the earliest time.
    pub(super) fn pop_earliest(&mut self) -> Option<(NodeName, T)> {
        let (_, name) = self.by_moment.pop_first()?;
        let (_, value) = self.values.remove(&name)?;
        Some((name, value))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeName, &T)> {
        self.values.iter().map(|(name, (_, value))| (name, value))
    }

    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// Panics if the index by time does not match the values.
    #[cfg(any(test, feature = "internals"))]
    pub(super) fn check_invariants(&self) {
        assert_eq!(self.values.len(), self.by_moment.len());
        for (name, (at, _)) in &self.values {
            assert!(self.by_moment.contains(&(*at, name.clone())), "{name} has no moment");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::{S, name};

    #[test]
    fn replaced_value_keeps_only_its_last_time() {
        let mut map = TimeIndexedMap::default();
        let at = |s| Moment::ZERO + S(s);
        map.insert(name("a"), at(5), 1);
        map.insert(name("b"), at(3), 2);
        map.insert(name("a"), at(2), 3);
        map.insert(name("b"), at(3), 4);
        map.check_invariants();
        assert_eq!((map.len(), map.earliest_time(), map.entry_time(&name("b"))), (2, at(2), Some(at(3))));
        assert_eq!((map.next_due(at(1)), map.next_due(at(2))), (None, Some(&name("a"))));
        assert_eq!(map.pop_earliest(), Some((name("a"), 3)));
        assert_eq!((map.get(&name("a")), map.get(&name("b"))), (None, Some(&4)));
        assert_eq!((map.remove(&name("b")), map.remove(&name("b"))), (Some(4), None));
        assert_eq!((map.pop_earliest(), map.earliest_time()), (None, Moment::NEVER));
        map.check_invariants();
    }
}
