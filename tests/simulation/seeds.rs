//! Chooses the seeds of the random simulations.
//!
//! | variable | effect |
//! | --- | --- |
//! | `SERF_SIM_SEED=n` | runs only this seed, and prints a trace |
//! | `SERF_SIM_RUNS=n` | runs this number of seeds |
//! | `SERF_SIM_SERIES=n` | replaces the usual seeds by new ones; each number above 0 selects others |

/// Seeds with which a test has failed. They run each time, because the usual seeds of a short run do not reach these
/// faults. If a seed fails, add it here under the name that the failure prints.
const FAILED_SEEDS: &[(&str, &[u64])] = &[
    ("cluster_recovers_after_attack_by_insiders", &[50_001, 50_005]),
    ("event_law::everyday::members_run", &[146, 1177]),
    ("event_law::lies", &[155, 314, 333, 372]),
    ("event_law::members_run", &[29, 31, 50, 281, 294, 318, 1005, 1835]),
    ("leader::pair", &[100_117]),
    ("leader::pair::shortages", &[131, 483, 200_050, 700_082]),
    ("leader::random_faults", &[43, 45, 59, 77, 1763, 500_243]),
    ("narrow_links::cluster_calms_down", &[216]),
    ("random_faults_in_small_clusters", &[4, 14, 106]),
    ("reachable_members_stay_alive_during_random_partitions", &[10, 110]),
    (
        "removed_members_stay_removed_and_no_rotation_overlooks_a_member",
        &[23, 111, 466, 793, 1115, 1330, 1410, 1746, 100_179],
    ),
    ("runs::every_result", &[206]),
];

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

    pub(crate) fn seeds(self, test: &str, usual: impl Iterator<Item = u64>) -> Vec<u64> {
        let mut seeds: Vec<u64> = match self {
            Selection::Usual => usual.collect(),
            Selection::Series(series) => usual.map(|seed| seed + series * SERIES_LENGTH).collect(),
            Selection::Single(seed) => return vec![seed],
        };
        let failed = FAILED_SEEDS.iter().filter(|(name, _)| *name == test).flat_map(|(_, seeds)| *seeds);
        seeds.extend(failed);
        seeds.sort_unstable();
        seeds.dedup();
        seeds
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
fn failed_seeds_run_in_every_series() {
    let test = "reachable_members_stay_alive_during_random_partitions";
    assert_eq!(Selection::Usual.seeds(test, 0..2), [0, 1, 10, 110]);
    assert_eq!(Selection::Usual.seeds(test, 110..111), [10, 110]);
    assert_eq!(Selection::Series(3).seeds(test, 0..2), [10, 110, 300_000, 300_001]);
    assert_eq!(Selection::Single(7).seeds(test, 0..2), [7]);
}

/// The seeds of a test that has been renamed would silently stop running.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test reads the source code")]
fn failed_seeds_belong_to_existing_tests() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulation");
    for (test, _) in FAILED_SEEDS {
        let mut grep = std::process::Command::new("grep");
        let found = grep.args(["-rqF", "--exclude=seeds.rs", &format!("\"{test}\""), folder]).status();
        assert!(found.unwrap().success(), "no simulation is called {test}");
    }
}
