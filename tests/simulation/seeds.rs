//! Chooses the seeds of the random simulations.
//!
//! | variable | effect |
//! | --- | --- |
//! | `SERF_SIM_SEED=n` | runs only this seed, and prints a trace |
//! | `SERF_SIM_RUNS=n` | runs this number of seeds |
//! | `SERF_SIM_SERIES=n` | replaces the usual seeds by new ones; each number above 0 selects others |

/// Distance between the seeds of two series. All usual seeds are below it.
pub(crate) const SERIES_LENGTH: u64 = 100_000;

/// Seeds that the environment asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    Usual,
    Series(u64),
    Single(u64),
}

impl Selection {
    pub(crate) fn from_environment() -> Selection {
        match (read_number("SERF_SIM_SEED"), read_number("SERF_SIM_SERIES")) {
            (Some(seed), _) => Selection::Single(seed),
            (None, None | Some(0)) => Selection::Usual,
            (None, Some(series)) => Selection::Series(series),
        }
    }

    pub(crate) fn seeds(self, usual: impl Iterator<Item = u64>) -> Vec<u64> {
        match self {
            Selection::Usual => usual.collect(),
            Selection::Series(series) => usual.map(|seed| seed + series * SERIES_LENGTH).collect(),
            Selection::Single(seed) => vec![seed],
        }
    }
}

/// Returns the number of seeds to run: `SERF_SIM_RUNS`, or the default.
pub(crate) fn runs(usually: u64) -> u64 {
    read_number("SERF_SIM_RUNS").unwrap_or(usually)
}

fn read_number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} has to be a number, not '{text}'")))
}

#[test]
fn series_replaces_the_usual_seeds() {
    assert_eq!(Selection::Usual.seeds(0..2), [0, 1]);
    assert_eq!(Selection::Series(3).seeds(0..2), [300_000, 300_001]);
    assert_eq!(Selection::Single(7).seeds(0..2), [7]);
}
