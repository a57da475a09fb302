//! Recovery after long partitions, reconnects to seeds, and removal of failed members.

use crate::agreement::settling_bound;
use crate::network::NetworkFaults;
use crate::node::Node;
use crate::partitions::halve;
use crate::process::Pid;
use crate::setup::{by_effort, cluster, lan, logged_events, percentiles};
use crate::world::World;
use serf::membership::{Config, SeedOrigin};
use serf::model::MemberEventKind::{Failed, Join, Leave, Reap};
use serf::model::{NodeName, Tags};
use std::time::Duration;

const N: usize = 12;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Returns settings for a LAN with the given timeouts for failed and left members.
fn with_timeouts(timeout: Duration) -> Config {
    Config { reconnect_timeout: timeout, tombstone_timeout: timeout, ..lan() }
}

/// Starts a cluster in which all members use process 0 as a seed.
fn start_with_seed(n: usize, seed: u64, config: Config) -> World {
    let mut world = cluster(n, seed, config);
    let addr = world.processes[0].addr.to_string();
    for pid in 1..n {
        world.with_node(pid, |node, _, _| {
            node.stream_protocol.seeds.add(vec![addr.clone()], SeedOrigin::Configured)
        });
    }
    world
}

fn asked(world: &World) -> Vec<u32> {
    world.processes.iter().filter(|p| p.node.is_some()).map(|p| p.lookups).collect()
}

/// Returns the size of every member's table, including failed members.
fn known(world: &World) -> Vec<usize> {
    let live = world.processes.iter().filter_map(|p| p.node.as_ref());
    live.map(|node| node.members().len()).collect()
}

/// After a partition, members reconnect to failed members. Each of the ten members on one side tries one of the ten on
/// the other side per interval, and a single contact is enough.
#[test]
fn partition_heals_through_reconnects_to_failed_members() {
    let mut took = Vec::new();
    for seed in 0..by_effort(3, 10) {
        let mut world = cluster(20, seed, lan());
        halve(&mut world, 20, S(300));
        assert_eq!(world.node(0).members().num_active(), 10, "seed {seed}");
        took.push(world.settle_within(S(60) + settling_bound(&lan(), 20)).as_millis());
    }
    println!("partition of 300 s, no seeds: agreement after (ms) {}", percentiles(took));
}

/// During a long partition, both sides remove the other members from their tables. The side without the seed keeps
/// trying to reach the seed.
#[test]
fn partition_longer_than_reconnect_timeout_heals_through_seed() {
    let mut took = Vec::new();
    for seed in 0..by_effort(1, 2) {
        let config = with_timeouts(S(60));
        let mut world = start_with_seed(N, seed, config.clone());
        world.run_for(S(600));
        let before = asked(&world);
        // Long enough for the records of removed members to expire as well.
        halve(&mut world, N, S(3 * 3600));
        assert_eq!(known(&world), [N / 2; N], "seed {seed}: each half knows itself alone");
        for pid in 0..N {
            assert_eq!(
                (world.node(pid).members().num_failed(), world.node(pid).members().num_reaped_and_pruned()),
                (0, 0)
            );
        }
        let during: Vec<u32> =
            asked(&world).iter().zip(before).map(|(after, before)| after - before).collect();
        // There are 360 reconnect intervals, and each of the six members makes one sixth of the attempts on average.
        for pid in N / 2..N {
            assert!((30..100).contains(&during[pid]), "seed {seed}: {during:?}");
        }
        assert!(during[..N / 2].iter().all(|asked| *asked < 10), "seed {seed}: {during:?}");
        let bound = config.reconnect_interval * 10 + settling_bound(&config, N);
        took.push(world.settle_within(bound).as_millis());
    }
    println!("partition of 3 h, forgotten after 60 s, one seed: agreement after (ms) {}", percentiles(took));
}

/// After the partition, each side still has records of the removed members of the other side. These members first
/// learn that they were declared failed, and then refute it.
#[test]
fn partition_heals_through_seed_while_removed_members_are_recorded() {
    let mut took = Vec::new();
    for seed in 0..by_effort(3, 10) {
        let config = with_timeouts(S(5));
        let mut world = start_with_seed(N, seed, config.clone());
        halve(&mut world, N, S(120));
        assert_eq!(known(&world), [N / 2; N], "seed {seed}");
        assert!(world.node(0).members().num_reaped_and_pruned() > 0, "seed {seed}");
        let bound = config.reconnect_interval * 10 + settling_bound(&config, N);
        took.push(world.settle_within(bound).as_millis());
    }
    println!("partition of 120 s, forgotten after 5 s, one seed: agreement after (ms) {}", percentiles(took));
}

/// Without seeds, the two sides never merge. This shows that the seeds are needed in the tests above.
#[test]
fn partition_longer_than_reconnect_timeout_remains_without_seeds() {
    let mut world = cluster(N, 1, with_timeouts(S(60)));
    halve(&mut world, N, S(3600));
    world.run_for(S(3600));
    assert_eq!(known(&world), [N / 2; N]);
}

/// Hosts that are gone for good must not take the attempts with which the sides of a partition find each other.
#[test]
fn partition_heals_quickly_despite_many_failed_members() {
    let mut took = Vec::new();
    for seed in 0..5 {
        let mut world = cluster(4, seed, lan());
        for number in 0..60 {
            let name = NodeName::new(format!("spot-{number}")).expect("a short name");
            let pid = world.start(&name, world.fresh_address(), Tags::default());
            world.join(pid, world.processes[0].addr);
            world.run_for(S(5));
            world.crash(pid);
        }
        world.run_for(S(20));
        halve(&mut world, 4, S(200));
        took.push(world.settle_within(S(1800)));
    }
    assert!(took.iter().sum::<Duration>() < 5 * lan().reconnect_interval, "{took:?}");
}

/// Each member resolves the seed once and makes no further attempts while the seed is present. When it is gone, all
/// members together make about one attempt per interval.
#[test]
fn seeds_are_contacted_only_when_missing_and_at_limited_rate() {
    let mut world = start_with_seed(N, 3, lan());
    world.run_for(S(3600));
    let quiet = asked(&world);
    assert!(quiet.iter().skip(1).all(|asked| *asked == 1), "looked up once each: {quiet:?}");
    assert_eq!((quiet[0], world.tally.get("reconnect attempts")), (0, 0));

    world.crash(0);
    world.run_for(S(30 * 100));
    let tries = world.tally.get("reconnect attempts");
    println!("a seed that is gone: {tries} attempts of {} members in 100 intervals", N - 1);
    // About one attempt per interval for the seed, and one for the failed member.
    assert!((120..350).contains(&tries), "{tries}");
}

/// An isolated member joins again through its seed, although both sides have removed each other from their tables.
#[test]
fn isolated_member_rejoins_through_seed() {
    for seed in 0..by_effort(2, 10) {
        let config = with_timeouts(S(30));
        let mut world = start_with_seed(5, seed, config.clone());
        let single_member = 4;
        let one = [world.processes[single_member].addr].into();
        let others: std::collections::BTreeSet<_> =
            world.processes[..single_member].iter().map(|p| p.addr).collect();
        let cut = |from: &std::collections::BTreeSet<_>, to: &std::collections::BTreeSet<_>| {
            crate::network::LinkFault { from: from.clone(), to: to.clone(), loss: 1.0 }
        };
        world.cut(cut(&one, &others), S(3600));
        world.cut(cut(&others, &one), S(3600));
        world.run_for(S(3600));
        assert_eq!(known(&world), [4, 4, 4, 4, 1], "seed {seed}");
        world.settle_within(config.reconnect_interval * 2 + settling_bound(&config, 5));
    }
}

/// Failed and left members are never reported as joined again, even if their tombstones expire immediately. In the
/// end, no member has a record of them. A member that was paused for longer than the tombstones exist joins again.
#[test]
fn removed_members_are_never_reported_as_joined_again() {
    let mut stragglers = 0;
    let seeds: u64 = by_effort(4, 12);
    for seed in 0..seeds {
        let timeout = [S(0), S(1), S(5), S(20)][seed as usize % 4];
        let config = with_timeouts(timeout);
        let mut world = cluster(20, seed, config.clone());
        // This member is paused while the others fail or leave, so its table is outdated.
        let straggler: Pid = 0;
        world.inject_faults(NetworkFaults { loss: 0.15, ..NetworkFaults::default() }, S(300));
        world.pause(straggler, S(90));
        let mut gone: Vec<NodeName> = Vec::new();
        for pid in 1..7 {
            gone.push(world.processes[pid].name.clone());
            if pid % 2 == 0 {
                world.crash(pid);
            } else {
                world.with_node(pid, Node::leave);
            }
            world.run_for(S(5));
        }
        world.run_for(S(60));
        stragglers += gone.iter().filter(|name| world.node(straggler).members().row(name).is_some()).count();
        world.run_for(S(600));
        world.settle_within(settling_bound(&config, 20));
        // Long enough for the records of removed members to expire.
        world.run_for(config.reaped_retention(20) + S(600));
        assert_eq!(world.agreement(), Ok(()), "seed {seed}");
        let walking: Vec<_> = logged_events(&world, Join)
            .into_iter()
            .filter(|(_, _, _, subject)| gone.contains(subject))
            .collect();
        assert_eq!(walking, [], "seed {seed}, forgotten after {timeout:?}");
        assert!(logged_events(&world, Reap).len() >= 6 * 13, "seed {seed}: they were reaped");
        assert!(
            logged_events(&world, Failed).len() + logged_events(&world, Leave).len() >= 6 * 13,
            "seed {seed}"
        );
        assert_eq!(known(&world), [14; 14], "seed {seed}");
        for pid in world.pick(|p| p.node.is_some()) {
            assert_eq!(world.node(pid).members().num_reaped_and_pruned(), 0, "seed {seed}");
        }
    }
    assert!(stragglers >= seeds as usize * 5, "the straggler must still have believed in them: {stragglers}");
}
