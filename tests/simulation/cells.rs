//! Tables of exact promises. A *cell* of a table begins with a settled cluster, and injects one or two faults.
//!
//! The name `voters/far/kill-leader+stall-candidate@50ms` stands for the table, the distance, each fault with its
//! victim, and the time between the two faults. `SERF_SIM_CELL=NAME` runs only that cell, and prints a trace.
//!
//! `cells/known_failures.txt` lists the cells that break a promise. Each commit runs those, all single faults, and a
//! sample of the others. `scripts/test release` runs all.

use crate::chaos::{Replay, map_on_all_cores};
use crate::setup::by_effort;
use crate::sites::{MAX_ROUND_TRIP, Sites};
use std::fmt::Debug;
use std::time::Duration;

const KNOWN_FAILURES: &str = include_str!("cells/known_failures.txt");
/// Number of cells with two faults of which each commit runs one.
const SAMPLE_INTERVAL: u64 = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Distance {
    Near,
    Far,
}

impl Distance {
    /// Returns one site, or three distant ones. `homes` has the distant site of each host.
    pub(crate) fn sites(self, homes: &[usize]) -> Sites {
        match self {
            Distance::Near => Sites::default(),
            Distance::Far => {
                Sites::triangle(homes, [MAX_ROUND_TRIP * 3 / 4, MAX_ROUND_TRIP, MAX_ROUND_TRIP / 2])
            }
        }
    }
}

pub(crate) struct Table<F: 'static> {
    pub name: &'static str,
    /// Faults, each with its length in seconds.
    pub faults: &'static [(F, u64)],
    /// Faults during which their victim gets no second fault, because its agent does not run.
    pub absences: &'static [F],
    /// Names of the victims of the first and of the second fault. A victim's number is its index.
    pub victims: [&'static [&'static str]; 2],
    /// Times from the beginning of the first fault to that of the second one, in milliseconds.
    pub offsets: &'static [u64],
}

/// A fault of a cell. Its times count from the beginning of the first fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Strike<F> {
    pub fault: F,
    pub victim: usize,
    begins: Duration,
    ends: Duration,
}

impl<F> Strike<F> {
    pub(crate) fn length(&self) -> Duration {
        self.ends - self.begins
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Edge {
    Begin,
    End,
}

pub(crate) struct Cell<F> {
    pub name: String,
    pub distance: Distance,
    pub strikes: Vec<Strike<F>>,
}

impl<F: Copy> Cell<F> {
    /// Returns a seed that depends only on the name, so that a new fault changes no other cell.
    pub(crate) fn seed(&self) -> u64 {
        self.name
            .bytes()
            .fold(0, |seed, byte| fastrand::Rng::with_seed(seed + u64::from(byte)).u32(..).into())
    }

    /// Returns the beginnings and ends of the faults in their order, each with the time since the previous one.
    pub(crate) fn timeline(&self) -> Vec<(Duration, Edge, Strike<F>)> {
        let mut edges: Vec<_> = self
            .strikes
            .iter()
            .flat_map(|it| [(it.begins, Edge::Begin, *it), (it.ends, Edge::End, *it)])
            .collect();
        edges.sort_by_key(|(time, ..)| *time);
        let mut previous = Duration::ZERO;
        for (time, ..) in &mut edges {
            *time -= std::mem::replace(&mut previous, *time);
        }
        edges
    }

    /// Returns whether the list has this cell. An entry without an offset stands for all offsets.
    pub(crate) fn is_known_to_fail(&self) -> bool {
        known_failures().any(|entry| self.is_named_by(entry))
    }

    fn is_named_by(&self, entry: &str) -> bool {
        self.name == entry || self.name.split_once('@').is_some_and(|(faults, _)| faults == entry)
    }
}

fn known_failures() -> impl Iterator<Item = &'static str> {
    KNOWN_FAILURES.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace)
}

impl<F: Copy + Debug + PartialEq + Sync> Table<F> {
    /// Returns each fault on each victim, with its name.
    fn strikes(&self, victims: &[&str], begins: Duration) -> Vec<(String, Strike<F>)> {
        let mut strikes = Vec::new();
        for &(fault, length) in self.faults {
            let ends = begins + Duration::from_secs(length);
            for (victim, name) in victims.iter().enumerate() {
                strikes.push((format!("{fault:?}-{name}"), Strike { fault, victim, begins, ends }));
            }
        }
        strikes
    }

    pub(crate) fn cells(&self) -> Vec<Cell<F>> {
        let mut cells = Vec::new();
        let mut add = |faults: String, strikes: Vec<Strike<F>>| {
            for distance in [Distance::Near, Distance::Far] {
                let name = format!("{}/{distance:?}/{faults}", self.name).to_lowercase();
                cells.push(Cell { name, distance, strikes: strikes.clone() });
            }
        };
        for (first_name, first) in self.strikes(self.victims[0], Duration::ZERO) {
            add(first_name.clone(), vec![first]);
            for offset in self.offsets.iter().copied().map(Duration::from_millis) {
                for (name, second) in self.strikes(self.victims[1], offset) {
                    let overlaps = first.victim == second.victim && offset < first.ends;
                    if !overlaps || first.fault != second.fault && !self.absences.contains(&first.fault) {
                        add(format!("{first_name}+{name}@{offset:?}"), vec![first, second]);
                    }
                }
            }
        }
        cells
    }

    /// Runs the cells. `check` returns the promise that a cell has broken. Panics unless exactly the listed cells fail.
    pub(crate) fn run(&self, check: impl Fn(&Cell<F>) -> Result<(), String> + Sync) {
        let mut cells = self.cells();
        for entry in known_failures().filter(|entry| entry.split('/').next() == Some(self.name)) {
            let is_named = |cell: &Cell<F>| cell.strikes.len() == 2 && cell.is_named_by(entry);
            assert!(cells.iter().any(is_named), "{entry} is listed, but is no cell with two faults");
        }
        let is_usual = |cell: &Cell<F>| {
            cell.strikes.len() == 1 || cell.seed().is_multiple_of(SAMPLE_INTERVAL) || cell.is_known_to_fail()
        };
        match std::env::var("SERF_SIM_CELL") {
            Ok(name) => cells.retain(|cell| cell.name == name),
            Err(_) => cells.retain(|cell| by_effort(is_usual(cell), true)),
        }
        let find_surprise = |cell: &Cell<F>| {
            let _replay = Replay::Cell(&cell.name);
            match (check(cell), cell.is_known_to_fail()) {
                (Err(breach), false) => Some(format!("{}: {breach}", cell.name)),
                (Ok(()), true) => {
                    Some(format!("{}: passes, so remove it from the known failures", cell.name))
                }
                (Ok(()), false) | (Err(_), true) => None,
            }
        };
        let mut surprises: Vec<String> =
            map_on_all_cores(&cells, find_surprise).into_iter().flatten().collect();
        surprises.sort();
        println!("{}: {} cells", self.name, cells.len());
        assert!(surprises.is_empty(), "{}\nSERF_SIM_CELL=NAME repeats a cell.", surprises.join("\n"));
    }
}
