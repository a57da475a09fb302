//! Name conflicts: two processes with the same name, and the vote that decides which of them may keep it.

use crate::agreement::settling_bound;
use crate::membership_checks::{MembershipViolation, check_name_lost};
use crate::setup::{cluster, lan};
use crate::world::World;
use serf::messaging::name_vote::NameLost;
use serf::model::{NodeName, Tags};
use std::assert_matches;
use std::time::Duration;

const S: fn(u64) -> Duration = Duration::from_secs;

/// Starts a cluster, and a second process with the name of process 1.
fn start_with_name_conflict(n: usize, seed: u64) -> (World, usize) {
    let mut world = cluster(n, seed, lan());
    let name = world.processes[1].name.clone();
    let second = world.start(&name, world.fresh_address(), Tags::default());
    world.processes[second].joined = false;
    world.join(second, world.processes[0].addr);
    (world, second)
}

/// The majority of the members know the first process, so the second one gives up the name.
#[test]
fn first_member_with_a_name_keeps_it() {
    for n in [3, 5, 20] {
        for seed in 0..5 {
            let (mut world, second) = start_with_name_conflict(n, seed);
            world.run_for(S(120));
            assert_eq!(world.tally.get("names lost"), 1, "n {n}, seed {seed}");
            assert!(world.processes[second].node.is_none(), "n {n}, seed {seed}: the newcomer gives up");
            assert!(world.processes[1].node.is_some(), "n {n}, seed {seed}");
            world.settle_within(settling_bound(&lan(), n));
        }
    }
}

/// A member that restarts at another address after a crash does not conflict with its earlier run.
#[test]
fn restart_at_another_address_keeps_the_name() {
    for seed in 0..10 {
        let mut world = cluster(8, seed, lan());
        let name = world.processes[3].name.clone();
        world.crash(3);
        let pause = Duration::from_millis(world.rng.u64(0..8000));
        world.run_for(pause);
        let again = world.start(&name, world.fresh_address(), Tags::default());
        world.join_somewhere(again);
        world.run_for(S(180));
        assert_eq!(world.tally.get("names lost"), 0, "seed {seed}");
        world.settle_within(settling_bound(&lan(), 9));
    }
}

#[test]
fn name_lost_without_conflict_is_detected() {
    let addr = |n: u8| std::net::SocketAddr::from(([10, 0, 0, n], 7946));
    let name = NodeName::new("a").expect("a short name");
    let lost = NameLost { name, ours: addr(1), theirs: addr(2), matching: 0, responses: 3 };
    assert_eq!(check_name_lost(1, &lost), Ok(()));
    assert_matches!(check_name_lost(0, &lost), Err(MembershipViolation::NameLostWithoutConflict { .. }));
    let lost = NameLost { theirs: addr(1), ..lost };
    assert!(
        matches!(check_name_lost(1, &lost), Err(MembershipViolation::NameLostWithoutConflict { .. })),
        "to itself"
    );
}
