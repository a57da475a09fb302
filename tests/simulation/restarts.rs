//! Restarts from snapshots: the process rejoins without seeds, and delivers no event twice.

use crate::agreement::settling_bound;
use crate::node::Node;
use crate::process::Pid;
use crate::setup::{cluster, lan};
use crate::world::{Start, World};
use serf::model::NodeName;
use std::time::Duration;

const N: usize = 8;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Starts a process again with the snapshot of its earlier run.
pub(crate) fn restart(world: &mut World, pid: Pid) -> Pid {
    let process = &world.processes[pid];
    let (name, addr, snapshot): (NodeName, _, _) =
        (process.name.clone(), process.addr, process.snapshot.clone());
    let again = world.start_with(&name, addr, Start { snapshot, ..Start::default() });
    world.processes[again].joined = true;
    again
}

/// After a restart, a member delivers the events that it missed, but none from before the crash. The simulation also
/// checks each delivery for duplicates.
#[test]
fn restarted_member_rejoins_from_snapshot_and_delivers_missed_events_once() {
    for seed in 0..10 {
        let mut world = cluster(N, seed, lan());
        for number in 0..5u8 {
            world.send_user_event(0, "before", &[number], false);
            world.run_for(Duration::from_millis(300));
        }
        world.run_for(S(5));
        world.crash(3);
        for number in 0..5u8 {
            world.send_user_event(1, "while down", &[number], false);
            world.run_for(Duration::from_millis(300));
        }
        let again = restart(&mut world, 3);
        world.settle_within(settling_bound(&lan(), N));
        world.send_user_event(2, "after", &[], false);
        world.run_for(S(40));
        assert_eq!(world.node(again).members().num_active(), N, "seed {seed}: it knows everyone");
        assert_eq!(world.processes[again].listener.num_delivered("while down"), 5, "seed {seed}");
        assert_eq!(world.processes[again].listener.num_delivered("after"), 1, "seed {seed}");
        assert_eq!(world.processes[again].listener.num_delivered("before"), 0, "seed {seed}");
    }
}

/// After a long pause, the clock of a member is behind. Members that restarted meanwhile ignore events with old
/// Lamport times. The resumed member therefore synchronizes its clock before it sends an event.
#[test]
fn event_sent_after_long_pause_reaches_restarted_members() {
    const PAUSE: Duration = Duration::from_secs(90);
    for seed in 0..10 {
        let mut world = cluster(N, seed, lan());
        world.pause(0, PAUSE);
        let end = world.now + PAUSE;
        for number in 0..20u8 {
            world.send_user_event(1, "during the pause", &[number], false);
            world.run_for(Duration::from_millis(300));
        }
        let restarted: Vec<Pid> = (1..N)
            .map(|pid| {
                world.crash(pid);
                let again = restart(&mut world, pid);
                world.run_for(S(5));
                again
            })
            .collect();
        world.run_for(end.since(world.now));
        world.send_user_event(0, "after", &[], false);
        world.run_for(S(5));
        for pid in restarted {
            assert_eq!(world.processes[pid].listener.num_delivered("after"), 1, "seed {seed}, process {pid}");
        }
    }
}

/// A snapshot that ends with a leave contains no members to rejoin.
#[test]
fn member_that_left_does_not_rejoin_after_restart() {
    let mut world = cluster(N, 3, lan());
    world.with_node(2, Node::leave);
    world.run_for(S(20));
    assert!(world.processes[2].node.is_none());
    let again = restart(&mut world, 2);
    world.run_for(S(60));
    assert_eq!(world.node(again).members().num_active(), 1);
    assert_eq!(world.processes[again].replay_snapshot().alive_members().count(), 1, "itself");
}

/// All members crash at the same time and restart from their snapshots. Their tables agree again without seeds.
#[test]
fn all_members_rejoin_after_simultaneous_crash() {
    for seed in 0..5 {
        let mut world = cluster(N, seed, lan());
        world.run_for(S(5));
        (0..N).for_each(|pid| world.crash(pid));
        for pid in 0..N {
            restart(&mut world, pid);
            let pause = Duration::from_millis(world.rng.u64(0..2000));
            world.run_for(pause);
        }
        world.settle_within(settling_bound(&lan(), N) + S(60));
    }
}
