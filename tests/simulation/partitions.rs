//! Network partitions of different lengths. Short ones heal automatically, long ones heal faster with a manual join.

use crate::agreement::settling_bound;
use crate::network::LinkFault;
use crate::setup::{by_effort, cluster, lan, logged_events, percentiles};
use crate::world::World;
use serf::model::MemberEventKind::Failed;
use serf::model::Tags;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

const N: usize = 20;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Starts a cluster and separates its two halves for some time.
fn start_partitioned_cluster(seed: u64, length: Duration) -> World {
    let mut world = cluster(N, seed, lan());
    halve(&mut world, N, length);
    world
}

/// Separates the first half of `n` processes from the second one for some time.
pub(crate) fn halve(world: &mut World, n: usize, length: Duration) {
    let (a, b): (BTreeSet<SocketAddr>, BTreeSet<SocketAddr>) = {
        let half = |pids: std::ops::Range<usize>| pids.map(|pid| world.processes[pid].addr).collect();
        (half(0..n / 2), half(n / 2..n))
    };
    world.cut(LinkFault { from: a.clone(), to: b.clone(), loss: 1.0 }, length);
    world.cut(LinkFault { from: b, to: a, loss: 1.0 }, length);
    world.run_for(length);
}

/// A member is declared failed after at least 3.5 s without an ack. After a shorter partition, all suspected members
/// refute in time.
#[test]
fn short_partition_causes_no_failure() {
    for seconds in [2, 3] {
        for seed in 0..by_effort(3, 20) {
            let mut world = start_partitioned_cluster(seed, S(seconds));
            world.run_for(S(20));
            assert_eq!(logged_events(&world, Failed), [], "{seconds} s, seed {seed}");
            assert_eq!(world.agreement(), Ok(()), "{seconds} s, seed {seed}");
        }
    }
}

/// If a partition ends before all suspicion timeouts have expired, some members still probe the other side, and the
/// halves merge again.
#[test]
fn partition_that_ends_during_suspicion_heals_automatically() {
    let mut took = Vec::new();
    for seed in 0..by_effort(4, 10) {
        let mut world = start_partitioned_cluster(seed, S(7));
        took.push(world.settle_within(settling_bound(&lan(), N)).as_millis());
    }
    println!("partition of 7 s: agreement after (ms) {}", percentiles(took));
}

/// After a long partition, all members of the other half have been declared failed. A single join between the halves is
/// enough to merge them. (Members also reconnect to failed members automatically, as `recovery` tests, but this takes
/// longer.)
#[test]
fn long_partition_heals_after_single_join() {
    let mut contacts = Vec::new();
    let mut took = Vec::new();
    for seed in 0..by_effort(3, 10) {
        let mut world = start_partitioned_cluster(seed, S(120));
        let split = |world: &World| world.node(0).members().num_active() == N / 2;
        assert!(split(&world), "nobody can have made contact");
        let to = world.processes[N - 1].addr;
        let mut times = 0;
        let start = world.now;
        while split(&world) {
            world.join(0, to);
            world.run_for(S(5));
            times += 1;
            assert!(times < 5, "seed {seed}: no contact");
        }
        world.settle_within(settling_bound(&lan(), N));
        contacts.push(times);
        took.push(world.now.since(start).as_millis());
    }
    println!("partition of 120 s: contacts needed: {}", percentiles(contacts));
    println!("partition of 120 s: agreement after (ms) {}", percentiles(took));
}

/// A host moves to a new address, and suspects another member during a short partition. That member sends its
/// refutation to the old address, so the host can list it as failed (`serf help known limitations`). The cluster then
/// recovers without help.
#[test]
fn host_that_moves_during_a_partition_recovers_from_a_false_failure() {
    let mut false_failures = 0;
    for seed in 0..20 {
        let mut world = cluster(3, seed, lan());
        world.log = Some(Vec::new());
        let [suspect, neighbour, old] = [0, 1, 2].map(|pid| world.processes[pid].addr);
        let name = world.processes[2].name.clone();
        world.isolate(&BTreeSet::from([old]), S(60));
        world.crash(2);
        let new = world.fresh_address();
        let moved = world.start(&name, new, Tags::default());
        world.cut(LinkFault { from: [neighbour, new].into(), to: [suspect].into(), loss: 1.0 }, S(2));
        world.join(moved, neighbour);
        world.run_for(S(10));
        false_failures += logged_events(&world, Failed).iter().filter(|(_, pid, ..)| *pid == moved).count();
        world.settle_within(S(60) + settling_bound(&lan(), 3));
    }
    assert!(false_failures > 0, "the scenario has to cause a false failure");
}
