//! Drills: everyday troubles of hosts and networks in common setups, judged by what a client of the floating address
//! sees. `drills/expected.md` explains the results, and has those that are expected.
//!
//! | file | content |
//! | --- | --- |
//! | `setups`, `troubles` | the lists whose combinations are the drills; each needs a row in `expected.md` |
//! | `drill` | the course of one drill |
//! | `site` | the hosts, their services and their switch ports |
//! | `client` | the client, and the outages that it sees |
//! | `expected` | the reader of the table |
//!
//! The drills use only the program `serf`, so `SERF_TEST_BIN_DIR` can name the folder of an earlier release.

mod client;
mod drill;
mod expected;
mod setups;
mod site;
mod troubles;

use crate::harness::machine::{stall_since, start_stall_detector};
use crate::harness::notes::note;
use drill::Drill;
use std::time::Instant;

/// Maximum number of runs of a drill on a machine that stalls.
const MAX_RUNS: usize = 3;

/// Runs a drill, prints its result, and compares it with the table. A wrong result is not final if the machine has
/// stalled, because a leader that does not run loses its address, as it should. No stall excuses two holders.
fn check(drill: &Drill) -> Result<(), String> {
    start_stall_detector();
    let name = drill.name();
    let mut runs = 0;
    loop {
        let start = Instant::now();
        let Some(record) = drill.run() else { return Ok(()) };
        runs += 1;
        note(&format!("{name:<44} {record}"));
        let Err(why) = expected::compare(drill, &record) else { return Ok(()) };
        match stall_since(start).filter(|_| runs < MAX_RUNS && record.time_with_two_holders.is_zero()) {
            Some(stall) => note(&format!("{name} is repeated, because {stall}")),
            None => return Err(format!("{name}: {why}\n  to repeat it: scripts/test drill {name}")),
        }
    }
}

#[track_caller]
fn assert_drill(name: &str) {
    let drill = Drill::all().into_iter().find(|drill| drill.name() == name).expect("the drill exists");
    check(&drill).unwrap_or_else(|why| panic!("{why}"));
}

#[test]
fn leader_loses_power() {
    assert_drill("readme/power/leader");
}

#[test]
fn host_with_docker_loses_its_address_for_a_second() {
    assert_drill("docker/address/leader");
}

#[test]
fn leader_restarts_beside_a_standby_in_the_wrong_vlan() {
    assert_drill("two-networks/vlan/standby");
}

#[test]
fn firewall_cuts_off_the_leader_beside_a_witness() {
    assert_drill("witness/firewall/leader");
}

mod release {
    use super::{Drill, check};
    use std::sync::Mutex;
    use std::thread;

    /// Number of drills that run at once on each processor core. They mostly wait.
    const DRILLS_PER_CORE: usize = 8;

    #[test]
    fn results_are_those_of_the_table() {
        let prefix = std::env::var("SERF_TEST_DRILL").unwrap_or_default();
        let mut drills = Drill::all();
        drills.retain(|drill| drill.name().starts_with(&prefix));
        assert!(!drills.is_empty(), "no drill begins with '{prefix}'; see tests/agents/drills/expected.md");
        let count = drills.len();
        let waiting = Mutex::new(drills.into_iter());
        let next = || waiting.lock().expect("no thread panics while it holds the lock").next();
        // A drill that cannot be set up panics. It gets a thread of its own, so that the other drills still run.
        let run_apart = |drill: Drill| {
            let name = drill.name();
            let thread = thread::Builder::new().name(name.clone()).spawn(move || check(&drill));
            thread.expect("a thread starts").join().unwrap_or(Err(format!("{name}: could not be run")))
        };
        let work = || std::iter::from_fn(next).filter_map(|drill| run_apart(drill).err()).collect::<Vec<_>>();
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let failures: Vec<String> = thread::scope(|scope| {
            let workers: Vec<_> = (0..DRILLS_PER_CORE * cores).map(|_| scope.spawn(work)).collect();
            workers.into_iter().flat_map(|worker| worker.join().expect("workers do not panic")).collect()
        });
        assert!(
            failures.is_empty(),
            "{} of {count} drills have failed:\n{}",
            failures.len(),
            failures.join("\n")
        );
    }
}
