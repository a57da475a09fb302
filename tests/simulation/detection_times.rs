//! The setting `detection_time`: silent hosts are reported within it, and members with different values never report a
//! member that only pauses, restarts or loses packets.

use crate::agreement::settling_bound;
use crate::network::NetworkFaults;
use crate::restarts::restart;
use crate::setup::{by_effort, cluster, lan, logged_events, percentiles};
use crate::world::World;
use serf::membership::Config;
use serf::model::MemberEventKind::Failed;
use serf::model::{NodeName, Tags};
use std::time::Duration;

/// Number of members.
const N: usize = 10;
const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Returns the configuration for a detection time in milliseconds, or the default one for 0.
fn config(detection_time: u64) -> Config {
    if detection_time == 0 { lan() } else { lan().with_detection_time(MS(detection_time)) }
}

/// Creates a settled cluster, whose first `others` members have the detection time `other`, and the rest `time`.
fn mixed_cluster(seed: u64, time: u64, other: u64, others: usize) -> World {
    let mut world = World::new(seed, config(time));
    for i in 0..N {
        world.config = config(if i < others { other } else { time });
        let name = NodeName::new(format!("m{i:03}")).expect("a short name");
        world.start(&name, world.fresh_address(), Tags::default());
        world.join_somewhere(i);
        world.run_for(MS(20));
    }
    world.settle_within(settling_bound(&lan(), N));
    let pause = MS(world.rng.u64(500..2500));
    world.run_for(pause);
    world.log = Some(Vec::new());
    world
}

/// Ends the process that has run longest, and starts it again within `max_downtime` milliseconds. `time_of` returns the
/// detection time of a member by its number.
fn restart_next(world: &mut World, max_downtime: u64, time_of: impl Fn(usize) -> u64) {
    let pid = world.pick(|process| process.node.is_some())[0];
    world.crash(pid);
    let downtime = MS(world.rng.u64(50..max_downtime));
    world.run_for(downtime);
    world.config = config(time_of(pid % N));
    restart(world, pid);
    world.run_for(S(7));
}

/// All members report a silent host within the detection time, but tolerate pauses of half of it.
#[test]
fn silent_hosts_are_reported_within_the_detection_time() {
    for time in [500, 1000, 30_000] {
        let mut last = Vec::new();
        for seed in 0..20 {
            let mut world = cluster(N, seed, config(time));
            let pid = world.rng.usize(0..N);
            world.pause(pid, MS(time / 2));
            world.run_for(MS(time * 4));
            assert_eq!(logged_events(&world, Failed), [], "{time} ms, seed {seed}");
            let start = world.now;
            world.pause(pid, S(100_000));
            world.run_for(MS(time * 10));
            let failed = logged_events(&world, Failed);
            assert_eq!(failed.len(), N - 1, "{time} ms, seed {seed}");
            last.extend(failed.iter().map(|(at, ..)| at.since(start).as_millis() as u64).max());
        }
        println!("detection time {time} ms: known everywhere after (ms) {}", percentiles(last.clone()));
        last.sort();
        assert!(last[10] <= time && last[19] <= time * 8 / 5, "{time} ms: {last:?}");
    }
}

/// Several hosts fall silent together. Most probes of a member come from its neighbour on the repair ring, which may be
/// silent as well. The remaining members still report all silent hosts soon.
#[test]
fn hosts_that_fall_silent_together_are_reported_soon() {
    for count in [2, 4] {
        let mut last = Vec::new();
        for seed in 0..30 {
            let mut world = cluster(N, seed, config(1000));
            let first = world.rng.usize(0..N);
            let start = world.now;
            for offset in 0..count {
                world.pause((first + offset) % N, S(100_000));
            }
            world.run_for(S(10));
            let failed = logged_events(&world, Failed);
            assert_eq!(failed.len(), count * (N - count), "{count} hosts, seed {seed}");
            last.extend(failed.iter().map(|(at, ..)| at.since(start).as_millis() as u64).max());
        }
        println!("{count} of {N} hosts: known everywhere after (ms) {}", percentiles(last.clone()));
        last.sort();
        assert!(last[15] <= 1600 && last[29] <= 2500, "{count} hosts: {last:?}");
    }
}

/// The longer detection time applies as long as two different ones are in the cluster, whatever their shares are.
#[test]
fn members_with_different_detection_times_report_nobody_falsely() {
    // Two detection times, and a pause that the longer one tolerates. 0 is the default.
    for (time, other, pause) in [(1000, 0, 3000), (500, 0, 3000), (1000, 2000, 1300), (30_000, 0, 3000)] {
        for others in by_effort(vec![1, N / 2, N - 1], (1..N).collect()) {
            for seed in 0..by_effort(1, 2) {
                let at = format!("{time} ms, {others} of {N} with {other} ms, seed {seed}");
                let mut world = mixed_cluster(seed, time, other, others);
                for _ in 0..5 {
                    let pid = world.rng.usize(0..N);
                    world.pause(pid, MS(pause));
                    world.run_for(MS(pause) + S(7));
                }
                assert_eq!(logged_events(&world, Failed), [], "pauses, {at}");
                world.inject_faults(NetworkFaults { loss: 0.2, ..NetworkFaults::default() }, S(60));
                world.run_for(S(70));
                assert_eq!(logged_events(&world, Failed), [], "packet loss, {at}");
                for _ in 0..N {
                    let time_of = |member| if member < others { other } else { time };
                    restart_next(&mut world, if other == 0 { 1000 } else { 500 }, time_of);
                }
                assert_eq!(logged_events(&world, Failed), [], "restarts, {at}");
            }
        }
    }
}

/// Each member restarts once with the new detection time.
#[test]
fn detection_time_can_be_changed_host_by_host() {
    for (from, to) in [(0, 1000), (1000, 0), (500, 30_000), (1000, 2000)] {
        for seed in 0..by_effort(1, 3) {
            let mut world = cluster(N, seed, config(from));
            for _ in 0..N {
                restart_next(&mut world, 150, |_| to);
            }
            assert_eq!(logged_events(&world, Failed), [], "{from} to {to} ms, seed {seed}");
            for pid in world.pick(|process| process.node.is_some()) {
                let interval = world.node(pid).members().config().probe_interval;
                assert_eq!(interval, config(to).probe_interval, "{from} to {to} ms, seed {seed}");
            }
        }
    }
}
