//! The setting `detection_time`: silent hosts are reported within it, and members with different values never report a
//! member that only pauses, restarts or loses packets.

use crate::agreement::settling_bound;
use crate::network::NetworkFaults;
use crate::process::Pid;
use crate::restarts::restart;
use crate::setup::{by_effort, cluster, lan, logged_events, percentiles};
use crate::world::World;
use serf::membership::Config;
use serf::model::MemberEventKind::Failed;
use serf::model::{Moment, NodeName, Tags};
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

/// Pauses a process for good, and returns the milliseconds until all other `n - 1` members have reported it.
fn time_until_reported(world: &mut World, n: usize, pid: Pid) -> u64 {
    let start = world.now;
    world.log = Some(Vec::new());
    world.pause(pid, S(100_000));
    while logged_events(world, Failed).len() < n - 1 {
        assert!(world.now.since(start) < S(60), "process {pid} is not reported after a minute");
        world.run_for(MS(10));
    }
    let name = &world.processes[pid].name;
    assert!(logged_events(world, Failed).iter().all(|(.., who)| who == name), "a running member is reported");
    world.now.since(start).as_millis() as u64
}

/// One host after the other falls silent and returns. The members that have to detect a failure have therefore just
/// been paused themselves, which must not delay the report.
#[test]
fn members_that_were_silent_themselves_report_others_as_soon() {
    for n in [5, 10] {
        let mut times = Vec::new();
        for seed in 0..by_effort(2, 50) {
            let mut world = cluster(n, seed, config(1000));
            for pid in (0..n).cycle().take(2 * n) {
                times.push(time_until_reported(&mut world, n, pid));
                world.calm();
                let rest = MS(world.rng.u64(1000..2000));
                world.run_for(rest);
            }
        }
        println!("{n} hosts in turn: known everywhere after (ms) {}", percentiles(times.clone()));
        assert!(times.iter().all(|time| *time <= 1300), "{n} hosts: {times:?}");
    }
}

/// A host falls silent while the machine with all members pauses, so that probes in progress are repeated.
#[test]
fn one_pause_of_all_members_hardly_delays_the_report() {
    const SIZE: usize = 5;
    const PAUSE: u64 = 400;
    let mut times = Vec::new();
    for seed in 0..by_effort(8, 300) {
        let mut world = cluster(SIZE, seed, config(1000));
        world.pause(0, S(100_000));
        let before = world.rng.u64(..300);
        world.run_for(MS(before));
        (1..SIZE).for_each(|pid| world.pause(pid, MS(PAUSE)));
        times.push(before + time_until_reported(&mut world, SIZE, 0) - PAUSE);
    }
    println!("known everywhere after (ms, without the pause) {}", percentiles(times.clone()));
    assert!(times.iter().all(|time| *time <= 1600), "{times:?}");
}

/// On an overloaded host, each agent keeps waiting for the processor, often for longer than the detection time. After
/// their first stalls, the agents no longer report each other, although some of them always respond in time.
#[test]
fn members_that_keep_stalling_do_not_report_each_other() {
    for seed in 0..by_effort(2, 30) {
        let mut world = cluster(N, seed, config(1000));
        overload(&mut world);
        assert_eq!(logged_events(&world, Failed), [], "seed {seed}");
    }
}

/// Pauses each process every 2 to 4 seconds for at least 550 ms. An agent may not notice a shorter pause, because it
/// sleeps for up to 400 ms anyway. In the first ten seconds, the pauses are too short for a report.
fn overload(world: &mut World) {
    let start = world.now;
    let mut next_pauses: Vec<Moment> = (0..N).map(|_| world.now + MS(world.rng.u64(500..2000))).collect();
    while world.now.since(start) < S(40) {
        let longest_pause = if world.now.since(start) < S(10) { 600 } else { 1500 };
        for (pid, next_pause) in next_pauses.iter_mut().enumerate() {
            if world.now >= *next_pause {
                let pause = MS(world.rng.u64(550..longest_pause));
                world.pause(pid, pause);
                *next_pause = world.now + MS(world.rng.u64(2000..4000));
            }
        }
        world.run_for(MS(10));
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
