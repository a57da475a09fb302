//! Late answers must not multiply the datagrams of a broadcast, because more datagrams make the answers later still.

use crate::leader::contest::{MS, S};
use crate::network::NetworkFaults;
use crate::setup::{by_effort, cluster_at_sites, lan};
use crate::sites::{MAX_ROUND_TRIP, Sites};
use crate::world::World;
use serf::model::Tags;
use std::time::Duration;

const BROADCASTS: usize = 5;

/// Returns sites for `n` members, each of which has this round trip to all others.
fn all_apart(n: usize, round_trip: Duration) -> Sites {
    Sites::equidistant(&Vec::from_iter(0..n), round_trip)
}

/// Returns the datagrams per broadcast and member. The other traffic is measured in an identical world and subtracted.
fn datagrams_per_broadcast(create_world: impl Fn() -> World, broadcast: fn(&mut World, usize)) -> f64 {
    let count = |broadcast: fn(&mut World, usize)| {
        let mut world = create_world();
        let before = world.tally.get("datagrams sent");
        for number in 0..BROADCASTS {
            broadcast(&mut world, number);
            world.run_for(S(8));
        }
        world.agreement().expect("all members have the broadcasts");
        (world.tally.get("datagrams sent") - before) as f64 / (BROADCASTS * world.processes.len()) as f64
    };
    count(broadcast) - count(|_, _| ())
}

fn change_tag(world: &mut World, number: usize) {
    let tags = Tags::from_pairs([format!("version={number}").as_str()]).expect("a small tag");
    world.with_node(number % world.processes.len(), |node, now, out| node.set_tags(tags, now, out));
}

fn send_event(world: &mut World, number: usize) {
    world.send_user_event(number % world.processes.len(), "deploy", &number.to_be_bytes(), false);
}

/// **While all answers are one or two seconds late, a membership message costs at most four times as many datagrams as
/// usual.** The exceptions are leaves, and refutations in a small cluster. The answers
/// become late suddenly, so no member knows the round trips. The long detection time keeps suspicions, which are
/// further membership messages, out of the count.
#[test]
fn late_answers_at_most_quadruple_the_datagrams_of_a_membership_message() {
    for n in [30, 10, 3] {
        for seed in 0..by_effort(1, 10) {
            let cost = |round_trip| {
                let create_world = || {
                    let mut world =
                        cluster_at_sites(n, seed, lan().with_detection_time(S(60)), Sites::default());
                    world.set_sites(all_apart(n, round_trip));
                    world
                };
                datagrams_per_broadcast(create_world, change_tag)
            };
            let usual = cost(Duration::ZERO);
            for delay in [S(1), S(2)] {
                let late = cost(delay);
                println!("{n} members, {delay:?} late: {late:.1} datagrams instead of {usual:.1}");
                assert!(late <= 4.0 * usual, "{n} members, seed {seed}, {delay:?}: {late} against {usual}");
            }
        }
    }
}

/// The limit on retries must not leave a lost message to the digests, which take seconds.
#[test]
fn membership_messages_stay_quick_when_a_fifth_of_the_datagrams_is_lost() {
    const N: usize = 10;
    const CHANGES: u32 = 100;
    let mut world = cluster_at_sites(N, 0, lan(), Sites::default());
    world.inject_faults(NetworkFaults { loss: 0.2, ..NetworkFaults::default() }, S(3600));
    let mut waited = Duration::ZERO;
    for number in 0..CHANGES as usize {
        change_tag(&mut world, number);
        let new = world.node(number % N).members().local_row().clone();
        let has_tag = |world: &World, pid| {
            world.node(pid).members().row(&new.name).is_some_and(|it| it.meta == new.meta)
        };
        while !(0..N).all(|pid| has_tag(&world, pid)) {
            world.run_for(MS(10));
            waited += MS(10);
        }
        world.run_for(MS(100));
    }
    assert!(waited / CHANGES < MS(100), "{:?} on average", waited / CHANGES);
}

/// Probes and their digests are rare with a long detection time, so only the late retries deliver the tag this soon.
#[test]
fn tag_that_changes_during_a_short_outage_arrives_soon_after_it() {
    for seed in 0..by_effort(5, 50) {
        for outage in [MS(500), MS(1500), MS(3000)] {
            let mut world = cluster_at_sites(6, seed, lan().with_detection_time(S(30)), Sites::default());
            world.isolate(&[world.processes[0].addr].into(), outage);
            change_tag(&mut world, 0);
            world.run_for(outage + S(2));
            assert_eq!(world.agreement(), Ok(()), "seed {seed}, {outage:?}");
        }
    }
}

#[test]
fn distance_alone_causes_no_retries() {
    const N: usize = 6;
    let cost = |round_trip| {
        let create_world = || {
            let mut world = cluster_at_sites(N, 0, lan(), all_apart(N, round_trip));
            // Meanwhile all members probe each other.
            world.run_for(S(30));
            world
        };
        datagrams_per_broadcast(create_world, send_event)
    };
    let usual = cost(Duration::ZERO);
    for round_trip in [MS(80), MS(160), MAX_ROUND_TRIP] {
        let distant = cost(round_trip);
        assert!(distant <= usual + 0.5, "{round_trip:?}: {distant} against {usual}");
    }
}
