//! The law of user events: a member runs each event that was sent in its cluster after it joined that cluster, once.
//!
//! `everyday` checks it for ordinary schedules, with a judge that knows nothing about clocks. For harsh ones,
//! `schedule` does random things to the hosts of a `fleet`. The `observer` derives the duties of the members from what
//! has happened, and the `verdict` compares them with the events that have run. `exception` lists the situations in
//! which the law makes no promise.
//!
//! `SERF_SIM_RUNS=2000` runs 2,000 seeds, as `scripts/test release` does.

mod doubts;
mod everyday;
mod exception;
mod fleet;
mod lies;
mod mixed;
mod observer;
mod readings;
mod schedule;
mod verdict;

use crate::chaos::run;
use crate::chronicle::CLUSTER_LINE;
use crate::releases::Release;
use crate::seeds::runs;
use crate::setup::by_effort;
use crate::shortage::{Resources, Shortage};
use crate::tally::Tally;
use fleet::Fleet;
use schedule::Schedule;
use std::time::Duration;
use verdict::{Breach, Verdict};

/// Beginnings of the lines from which a restarted agent learns which events it has handled.
const HANDLED_LINES: &[&str] = &["# handled", "event-clock: "];

/// Things that have to happen in each batch of schedules. Otherwise the batch would not test them.
const NOT_VACUOUS: &[&str] = &[
    "crashes",
    "events that have waited in a snapshot",
    "failed attempts of retry_join",
    "groups of new hosts",
    "leaves",
    "moved hosts",
    "obligations to run",
    "obligations to skip",
    "partitions",
    "periods with network faults",
    "reinstalled hosts",
    "replaced hosts",
    "restarts of all hosts",
    "stops without a leave",
];

fn check_schedule(seed: u64, resources: Resources) -> (Tally, Duration) {
    let mut fleet = Fleet::new(seed);
    Schedule::run(&mut fleet, seed, resources);
    let repaired = fleet.world.now;
    let verdict = Verdict::after_syncs(&mut fleet);
    fleet.world.tally.count(exception::SCHEDULES);
    if verdict.may_be_misdated_merge() {
        println!("seed {seed} may have misdated a merge:");
        verdict.violations.iter().for_each(|violation| println!("{violation}"));
        fleet.world.tally.count(exception::MISDATED_MERGES);
    } else {
        verdict.assert_lawful();
    }
    fleet.world.tally.absorb(&verdict.tally);
    (fleet.world.tally, fleet.world.now.since(repaired))
}

#[test]
fn members_run_each_event_of_their_cluster_once() {
    let seeds = 0..runs(by_effort(8, 2000));
    let tally =
        run("event_law::members_run", seeds, NOT_VACUOUS, |seed| check_schedule(seed, Resources::Plenty));
    assert_eq!(exception::above_ceiling(&tally), [""; 0]);
}

#[test]
fn law_holds_on_hosts_with_shortages() {
    let seeds = 0..runs(by_effort(6, 2000));
    let tally =
        run("event_law::law_holds", seeds, &Shortage::NAMES, |seed| check_schedule(seed, Resources::Scarce));
    assert_eq!(exception::above_ceiling(&tally), [""; 0]);
}

/// Checks that some schedules break the law in each of these ways, after `damage` has changed the fleet.
#[track_caller]
fn assert_law_fails(mut missing: Vec<Breach>, damage: impl Fn(&mut Fleet)) {
    for seed in 0..40 {
        let mut fleet = Fleet::new(seed);
        damage(&mut fleet);
        Schedule::run(&mut fleet, seed, Resources::Plenty);
        let verdict = Verdict::after_syncs(&mut fleet);
        missing.retain(|breach| !verdict.has(*breach));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no schedule has found {missing:?}");
}

#[test]
fn law_fails_without_stamps() {
    assert_law_fails(vec![Breach::Early, Breach::Lost], |fleet| fleet.release = Release::WithoutStamps);
}

#[test]
fn law_fails_without_stored_marks() {
    assert_law_fails(vec![Breach::Lost], |fleet| fleet.dropped_lines = &[CLUSTER_LINE]);
}

#[test]
fn law_fails_without_the_memory_of_handled_events() {
    assert_law_fails(vec![Breach::Twice], |fleet| fleet.dropped_lines = HANDLED_LINES);
}
