//! The law of user events: a member runs each event that was sent in its cluster after it joined that cluster, once.
//!
//! * Safety: no member runs an event twice, whatever a random `schedule` does to the hosts of a `fleet`.
//! * Recovery: after such a schedule, the hosts list each other, and all of them run a new event.
//! * Exact promise: no event is lost and no past event runs in the `cells`, or in the fixed scenarios of `doubts`.
//!
//! The schedules are too harsh for the exact promise, so its breaches in them only have a ceiling.

mod cells;
mod doubts;
mod fleet;
mod judge;
mod lies;
mod mixed;
mod schedule;

use crate::chaos::{Replay, map_on_all_cores, run};
use crate::releases::Release;
use crate::seeds::runs;
use crate::setup::by_effort;
use crate::shortage::{Resources, Shortage};
use crate::tally::Tally;
use fleet::{Coalescing, Fleet};
use judge::{Breach, OBLIGATIONS, SYNC_TIME};
use schedule::Schedule;
use std::time::Duration;

/// Maximum time from the end of a schedule until the hosts list each other, and again until they have run a new event.
const RECOVERY_TIME: Duration = Duration::from_secs(120);
/// Maximum number of lost and early events in 100 obligations of the random schedules. The usual number is 2.4.
const MAX_BREACHES_PERCENT: f64 = 3.0;

/// Things that have to happen in each batch of schedules. Otherwise the batch would not test them.
const NOT_VACUOUS: &[&str] = &[
    "crashes",
    "events that have waited in a snapshot",
    "failed attempts of retry_join",
    "groups of new hosts",
    "leaves",
    "moved hosts",
    "partitions",
    "periods with network faults",
    "reinstalled hosts",
    "replaced hosts",
    "restarts of all hosts",
    "stops without a leave",
];

/// Checks safety and recovery.
fn check_schedule(seed: u64, resources: Resources) -> (Tally, Duration) {
    let mut fleet = Fleet::new(seed);
    Schedule::run(&mut fleet, seed, resources);
    let took = fleet.wait_until(RECOVERY_TIME, "the hosts list each other", Fleet::has_reunited);
    fleet.world.run_for(SYNC_TIME);
    for sender in fleet.running() {
        let payload = fleet.send(sender, Coalescing::Off);
        fleet.wait_until(RECOVERY_TIME, "a new event runs at its site", |fleet| {
            let is_due = |host: usize| fleet.hosts[host].site == fleet.hosts[sender].site;
            fleet
                .running()
                .into_iter()
                .all(|host| fleet.count_runs(host, &payload) == usize::from(is_due(host)))
        });
    }
    assert_eq!(fleet.judge().find(&[Breach::Twice]), Ok(()));
    (fleet.world.tally, took)
}

#[test]
fn no_event_runs_twice_and_new_events_run_after_the_faults() {
    let seeds = 0..runs(by_effort(8, 1500));
    run("event_law::no_event", seeds, NOT_VACUOUS, |seed| check_schedule(seed, Resources::Plenty));
}

#[test]
fn law_holds_on_hosts_with_shortages() {
    let seeds = 0..runs(by_effort(6, 1500));
    run("event_law::law_holds", seeds, &Shortage::NAMES, |seed| check_schedule(seed, Resources::Scarce));
}

/// The seeds are the same in each series, because a new series would change the figure by chance.
#[test]
fn few_events_are_lost_or_early_in_harsh_schedules() {
    let mut tally = Tally::default();
    let count = |&seed: &u64| {
        let _replay = Replay::Seed { test: "event_law::no_event", seed };
        let mut fleet = Fleet::new(seed);
        Schedule::run(&mut fleet, seed, Resources::Plenty);
        fleet.world.run_for(2 * SYNC_TIME);
        fleet.judge().tally
    };
    map_on_all_cores(&Vec::from_iter(0..200), count).iter().for_each(|one| tally.absorb(one));
    let breaches = tally.get(Breach::Lost.name()) + tally.get(Breach::Early.name());
    let percent = 100.0 * breaches as f64 / tally.get(OBLIGATIONS) as f64;
    println!("{percent:.2} % of the obligations are breached\n{tally}");
    assert!(percent <= MAX_BREACHES_PERCENT);
}

/// Checks that a cell which otherwise passes breaks the law in this way, after `damage` has changed the fleet.
#[track_caller]
fn assert_cell_fails(breach: Breach, damage: fn(&mut Fleet)) {
    let passing = cells::TABLE.cells().into_iter().filter(|cell| !cell.is_known_to_fail());
    // Only a new host can run a past event.
    let mut passing = passing.filter(|cell| breach != Breach::Early || cell.name.contains("join"));
    let found = passing.find(|cell| cells::run_cell(cell, damage).find(&[breach]).is_err());
    println!("{breach:?} in {}", found.expect("a cell finds the damage").name);
}

#[test]
fn law_fails_without_stamps() {
    let damage = |fleet: &mut Fleet| fleet.release = Release::WithoutStamps;
    assert_cell_fails(Breach::Lost, damage);
    assert_cell_fails(Breach::Early, damage);
}

#[test]
fn law_fails_without_stored_marks() {
    assert_cell_fails(Breach::Lost, |fleet| fleet.dropped_lines = &["# cluster: "]);
}

#[test]
fn law_fails_without_the_memory_of_handled_events() {
    assert_cell_fails(Breach::Twice, |fleet| fleet.dropped_lines = &["# handled", "event-clock: "]);
}
