//! Best possible readings of the clocks on a host without a wall clock. The observer needs them only to recognise
//! exceptions, and never reads the clocks of the members.

use crate::process::Pid;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Ages of clusters, each identified by the process that has founded it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Readings(BTreeMap<Pid, Duration>);

impl Readings {
    pub(crate) fn founded_by(pid: Pid) -> Readings {
        Readings(BTreeMap::from([(pid, Duration::ZERO)]))
    }

    pub(crate) fn advance(&mut self, elapsed: Duration) {
        self.0.values_mut().for_each(|age| *age += elapsed);
    }

    pub(crate) fn set_back(&mut self, amount: Duration) {
        self.0.values_mut().for_each(|age| *age = age.saturating_sub(amount));
    }

    /// Adds the other clocks, and takes the higher reading of those that both have.
    pub(crate) fn absorb(&mut self, other: &Readings) {
        for (clock, age) in &other.0 {
            let own = self.0.entry(*clock).or_default();
            *own = (*own).max(*age);
        }
    }

    /// Adds those of the `wanted` clocks that are missing, with their readings in `source`.
    pub(crate) fn add_missing(&mut self, wanted: &Readings, source: &Readings) {
        for (clock, age) in source.0.iter().filter(|(clock, _)| wanted.0.contains_key(clock)) {
            self.0.entry(*clock).or_insert(*age);
        }
    }

    /// Returns the readings of the clocks that `other` lacks.
    pub(crate) fn without(&self, other: &Readings) -> Readings {
        let mut rest = self.clone();
        rest.0.retain(|clock, _| !other.0.contains_key(clock));
        rest
    }

    pub(crate) fn except(&self, clocks: &BTreeSet<Pid>) -> Readings {
        let mut rest = self.clone();
        rest.0.retain(|clock, _| !clocks.contains(clock));
        rest
    }

    pub(crate) fn clocks(&self) -> impl Iterator<Item = Pid> {
        self.0.keys().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn oldest(&self) -> Option<Duration> {
        self.0.values().copied().max()
    }

    pub(crate) fn shares_clock_with(&self, other: &Readings) -> bool {
        self.0.keys().any(|clock| other.0.contains_key(clock))
    }

    /// Returns the most by which a reading is behind the other reading of the same clock, or `None` if none is behind.
    pub(crate) fn lag_behind(&self, other: &Readings) -> Option<Duration> {
        self.0
            .iter()
            .filter_map(|(clock, age)| other.0.get(clock)?.checked_sub(*age))
            .filter(|lag| !lag.is_zero())
            .max()
    }
}
