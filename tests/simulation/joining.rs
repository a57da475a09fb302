//! Joins of many members at the same time, the first push/pull of a new member, the merge of two clusters, and the
//! return of members after a long pause.

use crate::node::Node;
use crate::recovery_checks::{RECOVERY_TIME, check_recovery, wait_until};
use crate::setup::{by_effort, cluster, lan, logged_events, percentiles, start_unjoined};
use crate::world::World;
use serf::membership::Config;
use serf::model::{LamportTime, MemberEventKind, NodeName, Tags};
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Fifty processes join through the same member within 100 ms. Tree broadcast informs each of them about the members
/// that joined later. A member that missed a broadcast receives the update with the second push/pull, 1 to 3 s after
/// its join, or with a sync that is started because the digests differ.
#[test]
fn fifty_simultaneous_joins_complete_quickly() {
    measure("as it is", lan());
    measure("with memberlist's transmit limit", Config { retransmit_min_scale: 1, ..lan() });
}

fn measure(what: &str, config: Config) {
    const N: usize = 50;
    let mut took = Vec::new();
    for seed in 0..by_effort(3, 20) {
        let mut world = start_unjoined(N, seed, config.clone());
        let first = world.processes[0].addr;
        world.processes[0].joined = true;
        for pid in 1..N {
            world.join(pid, first);
            world.run_for(Duration::from_millis(2));
        }
        let start = world.now;
        while (0..N).any(|pid| world.node(pid).members().num_active() < N) {
            assert!(world.now.since(start) < Duration::from_secs(5), "{what}, seed {seed}");
            world.run_for(Duration::from_millis(5));
        }
        took.push(world.now.since(start).as_millis());
        world.settle_within(Duration::from_secs(5));
    }
    took.sort_unstable();
    println!("{N} join at once, {what}: all know all after (ms) {}", percentiles(took.clone()));
    assert!(took[took.len() / 2] < 500, "{what}: {took:?}");
}

/// The first push/pull transfers all rows in small clusters, and only some rows in larger ones. This test covers the
/// sizes around this limit.
#[test]
fn new_member_receives_all_members_independent_of_cluster_size() {
    for n in 64..68 {
        for seed in 0..by_effort(1, 4) {
            let mut world = cluster(n, seed, lan());
            let name = NodeName::new("newcomer").expect("a short name");
            let newcomer = world.start(&name, world.fresh_address(), Tags::default());
            world.join_somewhere(newcomer);
            world.run_for(Duration::from_millis(200));
            assert_eq!(world.node(newcomer).members().num_active(), n + 1, "{n} members, seed {seed}");
        }
    }
}

/// The last other member changes its tags and leaves, as after a drain. The remaining member then sends no pings, so
/// the broadcasts that it has selected for the next one wait until a new member joins.
#[test]
fn new_member_reports_no_join_of_a_member_that_has_left_before() {
    for (seed, gap) in (0..).zip((0..3000).step_by(100).map(MS)) {
        let mut world = cluster(2, seed, lan());
        let tags = Tags::from_pairs(["web=drained"]).expect("a short tag");
        world.with_node(1, |node, now, out| node.set_tags(tags, now, out));
        world.run_for(gap);
        world.with_node(1, Node::leave);
        world.run_for(S(60));
        let name = NodeName::new("newcomer").expect("a short name");
        let newcomer = world.start(&name, world.fresh_address(), Tags::default());
        world.join(newcomer, world.processes[0].addr);
        world.run_for(S(30));
        let joins = logged_events(&world, MemberEventKind::Join);
        let departed = &world.processes[1].name;
        assert!(joins.iter().all(|(.., member)| member != departed), "gap {gap:?}: {joins:?}");
    }
}

#[test]
fn hundred_members_can_join_through_one_member_at_once() {
    const N: usize = 101;
    let mut world = start_unjoined(N, 0, lan());
    world.log = Some(Vec::new());
    world.processes[0].joined = true;
    (1..N).for_each(|pid| world.join(pid, world.processes[0].addr));
    world.settle_within(S(5));
    // The complete health checks would take many processor seconds with so many members.
    world.send_user_event(N - 1, "joined", &[], false);
    world.run_for(S(2));
    assert!(world.processes.iter().all(|process| process.listener.num_delivered("joined") == 1));
    assert_eq!(logged_events(&world, MemberEventKind::Failed), []);
}

/// The reply to a join waits while the joining member is frozen, so its cluster clock lags until the next ack. An event
/// that it sends at once seems older than a host that was reinstalled meanwhile (`serf help unusual events`).
#[test]
fn event_right_after_a_frozen_join_misses_only_the_members_that_have_joined_meanwhile() {
    let mut world = cluster(3, 0, lan());
    let name = NodeName::new("sender").expect("a short name");
    let sender = world.start(&name, world.fresh_address(), Tags::default());
    world.join(sender, world.processes[0].addr);
    world.pause(sender, S(9));
    world.run_for(MS(100));
    world.crash(2);
    world.run_for(MS(5400));
    // With this event, the Lamport clock of the sender lags too.
    world.send_user_event(0, "past", &[], false);
    world.run_for(MS(100));
    let name = world.processes[2].name.clone();
    let reinstalled = world.start(&name, world.processes[2].addr, Tags::default());
    world.join(reinstalled, world.processes[0].addr);
    world.run_for(MS(3410));
    world.send_user_event(sender, "early", &[], false);
    world.run_for(S(5));
    world.send_user_event(sender, "settled", &[], false);
    world.run_for(S(1));
    world.wait_for_all_events(RECOVERY_TIME);
    let receivers = |name| world.pick(|process| process.listener.num_delivered(name) == 1);
    assert_eq!(receivers("early"), [0, 1, sender]);
    assert_eq!(receivers("settled"), [0, 1, sender, reinstalled]);
}

/// The Lamport clocks of the clusters are far apart, and the second cluster has events that the first has not received.
/// After the merge, members deliver them at most once, which the simulation checks for each delivery. The member that
/// joins ignores all of them, because they are from before its join.
#[test]
fn two_clusters_merge_when_a_member_joins_the_other_one() {
    const EVENTS: u16 = 300;
    const JOINING: usize = 2;
    let first = 0..6;
    let second = 6..9;
    for seed in 0..2 {
        println!("seed {seed}");
        let mut world = start_unjoined(second.end, seed, lan());
        for pids in [first.clone(), second.clone()] {
            world.processes[pids.start].joined = true;
            pids.clone().skip(1).for_each(|pid| world.join(pid, world.processes[pids.start].addr));
            wait_until(&mut world, S(5), "the members of a cluster list each other", |world| {
                pids.clone().all(|pid| world.node(pid).members().num_active() == pids.len())
            });
        }
        let num_delivered = |world: &World, pid: usize| world.processes[pid].listener.num_delivered("past");
        world.send_user_events(second.start, "past", (0..EVENTS).map(u16::to_be_bytes));
        wait_until(&mut world, S(5), "the second cluster has delivered the events", |world| {
            second.clone().all(|pid| num_delivered(world, pid) == usize::from(EVENTS))
        });
        world.run_for(S(5));
        assert!(first.clone().all(|pid| num_delivered(&world, pid) == 0));

        world.join(JOINING, world.processes[second.start + 1].addr);
        world.settle_within(S(10));
        wait_until(&mut world, RECOVERY_TIME, "all event clocks have caught up", |world| {
            (0..second.end)
                .all(|pid| world.node(pid).event_protocol.lamport_times().0 >= LamportTime(EVENTS.into()))
        });
        world.run_for(RECOVERY_TIME);
        assert_eq!(num_delivered(&world, JOINING), 0, "events from before the join");
        check_recovery(&mut world);
    }
}

#[test]
fn members_rejoin_after_a_long_pause() {
    const N: usize = 7;
    const RUNNING: usize = 4;
    for (seed, pause) in [(0, S(30)), (2, S(120))] {
        println!("seed {seed}");
        let mut world = cluster(N, seed, lan());
        let end = world.now + pause;
        (RUNNING..N).for_each(|pid| world.pause(pid, pause));
        let are_failed =
            |world: &World| (0..RUNNING).all(|pid| world.node(pid).members().num_failed() == N - RUNNING);
        wait_until(&mut world, S(25), "the other members list the paused ones as failed", are_failed);
        world.run_until(end);
        assert!(are_failed(&world));
        assert_eq!(logged_events(&world, MemberEventKind::Join), [], "the paused members stay failed");

        world.settle_within(S(10));
        // The paused members must not accuse others because of the acks that they have missed.
        world.log = Some(Vec::new());
        world.run_for(RECOVERY_TIME);
        assert_eq!(logged_events(&world, MemberEventKind::Failed), []);
        check_recovery(&mut world);
    }
}
