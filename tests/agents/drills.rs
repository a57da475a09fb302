//! Drills: everyday troubles of hosts, networks and services in common setups, judged by what a client of the floating
//! address sees, and by what `serf status` reports. `drills/expected.md` lists and explains the expected results.
//!
//! | file | content |
//! | --- | --- |
//! | `setups`, `troubles` | the lists whose combinations are the drills; each needs a row in `expected.md` |
//! | `drill` | the course of one drill |
//! | `site` | the hosts, their services and their switch ports |
//! | `web` | a real web server with a check and scripts, beside agents without root |
//! | `client` | the clients, and the outages that they see |
//! | `concerns` | what `serf status` and the metrics report |
//! | `story` | what the history and the logs tell about each move |
//! | `expected` | the reader of the table |
//! | `keepalived` | the switch from keepalived, by the steps in the manual |
//! | `narrow_link` | the outage of a narrow link between two sites |
//! | `pool` | the pools that event handlers keep while web servers come and go |
//! | `release/alerts` | the messages that the recipe for alerts sends about some of the troubles |
//! | `release/balancer` | a rollout behind haproxy, whose pool is kept by handlers that wait for a slow notifier |
//! | `release/instances` | a deploy and a rollback of two instances on each host, behind haproxy with SRV records or a file |
//! | `release/slow_scripts` | the recipes for the API of a provider, and for a service only on the leader |
//!
//! The drills use only the program `serf`, so `SERF_TEST_BIN_DIR` can name the folder of an earlier release.

mod client;
mod concerns;
mod drill;
mod expected;
mod keepalived;
mod narrow_link;
mod pool;
mod setups;
mod site;
mod story;
mod troubles;
mod web;

use crate::harness::machine::{stall_since, start_stall_detector};
use crate::harness::notes::note;
use crate::harness::serf;
use concerns::{Concerns, MAX_NOTICE_TIME};
use drill::Drill;
use setups::follow_readme;
use site::{Lan, SERVERS, Site};
use std::path::Path;
use std::time::{Duration, Instant};
use troubles::find_trouble;

/// Maximum number of runs of a drill on a machine that stalls.
const MAX_RUNS: usize = 3;

/// Runs a drill, prints its result, and compares it with the table. A wrong result is not final if the machine has
/// stalled, because a leader that does not run loses its address (`serf help busy hosts`). No stall excuses two
/// holders where the table allows none.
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
        match stall_since(start)
            .filter(|_| runs < MAX_RUNS && !expected::has_forbidden_overlap(drill, &record))
        {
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

#[test]
fn leader_of_a_pair_loses_power() {
    assert_drill("pair/power/leader");
}

#[test]
fn firewall_separates_a_pair_with_ipv6() {
    assert_drill("pair-ipv6/firewall/standby");
}

#[test]
fn web_server_of_the_leader_hangs() {
    assert_drill("web-pair/hang/leader");
}

#[test]
fn leader_of_a_pair_has_no_free_process_when_its_web_server_crashes() {
    assert_drill("web-pair/no-process-crash/leader");
}

/// Control for the assertions about `serf status`.
#[test]
fn concern_that_is_missing_or_stays_is_noticed() {
    let logs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("drills/control");
    let Some(site) = Site::build(&SERVERS, Lan::First, &serf(), logs) else { return };
    follow_readme(&site);
    let before = Concerns::await_healthy(&site);
    let reload = find_trouble("reload");
    assert!(before.await_new(&site, 1, reload.signs, Duration::ZERO).is_err(), "there is no trouble yet");
    (reload.cause)(&site, 1);
    before.await_new(&site, 1, reload.signs, MAX_NOTICE_TIME).unwrap();
    assert!(
        before.await_new(&site, 1, find_trouble("tcp").signs, Duration::ZERO).is_err(),
        "it is another trouble"
    );
    assert!(before.await_same(&site, Duration::ZERO).is_err(), "the trouble has not been repaired");
    let during = Concerns::read(&site).unwrap();
    assert!(during.await_new(&site, 1, reload.signs, Duration::ZERO).is_err(), "the concern is not new");
    (reload.repair)(&site, 1);
    before.await_same(&site, MAX_NOTICE_TIME).unwrap();
}

mod release {
    mod alerts;
    mod balancer;
    mod instances;
    mod slow_scripts;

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
