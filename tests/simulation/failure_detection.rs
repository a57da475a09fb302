//! Failure detection: time until a failure is detected, and absence of false failures.

use crate::network::{LinkFault, NetworkFaults};
use crate::process::Pid;
use crate::restarts::restart;
use crate::setup::{by_effort, cluster, lan, logged_events, percentiles};
use crate::world::World;
use serf::model::MemberEventKind::Failed;
use serf::model::NodeName;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

const S: fn(u64) -> Duration = Duration::from_secs;

/// A process that is paused for 3 s is suspected. It refutes the suspicion in time, because a member is declared failed
/// after 3.5 s at the earliest. The paused process does not report failures of others either.
#[test]
fn pause_of_3_seconds_causes_no_failure() {
    let mut suspicions = 0;
    for n in [10, 12, 20] {
        for seed in 0..by_effort(4, 25) {
            let mut world = cluster(n, seed, lan());
            let pid = world.rng.usize(0..n);
            world.pause(pid, S(3));
            world.run_for(S(20));
            assert_eq!(logged_events(&world, Failed), [], "n {n}, seed {seed}");
            suspicions += suspected(&world);
        }
    }
    assert!(suspicions > 0, "nobody was even suspected");
    println!("pauses of 3 s: {suspicions} suspicions, no failure");
}

fn suspected(world: &World) -> u64 {
    world.processes.iter().map(|p| p.observer.seen.suspicions).sum()
}

/// Ends a random process in clusters of `n` members. Returns for each run the times in milliseconds until the first
/// and the last of the other members reported the failure.
fn detection_times(n: usize, seeds: u64, end: impl Fn(&mut World, Pid)) -> (Vec<u128>, Vec<u128>) {
    let mut first: Vec<u128> = Vec::new();
    let mut last: Vec<u128> = Vec::new();
    for seed in 0..seeds {
        let mut world = cluster(n, seed, lan());
        let pid = world.rng.usize(0..n);
        let name = world.processes[pid].name.clone();
        let ended = world.now;
        end(&mut world, pid);
        world.settle_within(S(10) + lan().suspicion_timeouts(n).1);
        let reports = logged_events(&world, Failed);
        assert_eq!(reports.len(), n - 1, "n {n}, seed {seed}: each of the others reports it once");
        assert!(reports.iter().all(|(_, _, _, subject)| *subject == name), "n {n}, seed {seed}");
        let after: Vec<u128> = reports.iter().map(|(at, ..)| at.since(ended).as_millis()).collect();
        first.extend(after.iter().min());
        last.extend(after.iter().max());
    }
    (first, last)
}

/// The host of a killed process refuses connections. The failure is therefore known after the next probe (1 s on
/// average), `crash_patience` and the time for the broadcast. It takes longer in the smallest clusters, because fewer
/// members probe the process and confirm the suspicion.
#[test]
fn killed_process_is_detected_quickly_by_all_members() {
    for &n in by_effort(&[2, 3, 4, 5, 20][..], &[2, 3, 4, 5, 20, 50]) {
        let (first, mut last) = detection_times(n, 30, World::crash);
        println!("kill in a cluster of {n}: first report after (ms) {}", percentiles(first.clone()));
        println!("kill in a cluster of {n}: known everywhere after (ms) {}", percentiles(last.clone()));
        // A ping can be on its way when the process ends.
        let soonest = (lan().crash_patience - Duration::from_millis(10)).as_millis();
        assert!(first.iter().all(|ms| *ms >= soonest), "n {n}: {first:?}");
        last.sort();
        assert!(last[15] < 4000 && last[26] < 6000, "n {n}: {last:?}");
    }
}

/// Ends a process and disconnects its host.
fn kill_with_host(world: &mut World, pid: Pid) {
    let to: BTreeSet<SocketAddr> = [world.processes[pid].addr].into();
    let from = world.processes.iter().map(|p| p.addr).collect();
    world.crash(pid);
    world.cut(LinkFault { from, to, loss: 1.0 }, S(600));
    assert_eq!(world.tally.get("connections refused"), 0);
}

/// A disconnected host does not refuse connections. All members still detect the failure within seconds, independent
/// of the cluster size. No member is declared failed that has responded to a probe within the last three intervals.
#[test]
fn disconnected_host_is_detected_quickly_by_all_members() {
    let long = [(3, 30), (5, 30), (20, 30), (50, 20), (200, 3)];
    for &(n, seeds) in by_effort(&[(3, 30), (5, 30), (20, 10), (50, 3)][..], &long) {
        let (first, mut last) = detection_times(n, seeds, kill_with_host);
        println!("silence in a cluster of {n}: first report after (ms) {}", percentiles(first.clone()));
        println!("silence in a cluster of {n}: known everywhere after (ms) {}", percentiles(last.clone()));
        assert!(first.iter().all(|ms| *ms >= 3 * lan().probe_interval.as_millis()), "n {n}: {first:?}");
        last.sort();
        assert!(last[last.len() / 2] < 5000 && last[last.len() - 1] < 6500, "n {n}: {last:?}");
    }
}

/// Processes crash and restart from their snapshots within a second. Connections are refused and suspicions start, but
/// no failure is reported.
#[test]
fn quick_restart_causes_no_failure() {
    let mut suspicions = 0;
    let mut refusals = 0;
    for (n, seeds) in by_effort([(3, 5), (5, 5), (20, 2), (50, 1)], [(3, 5), (5, 5), (20, 5), (50, 5)]) {
        for seed in 0..seeds {
            let mut world = cluster(n, seed, lan());
            let before = world.tally.get("connections refused");
            for _ in 0..10 {
                let running = world.pick(|p| p.node.is_some());
                let pid = world.rng.choice(running).expect("they all run");
                world.crash(pid);
                let down = Duration::from_millis(world.rng.u64(100..1000));
                world.run_for(down);
                restart(&mut world, pid);
                world.run_for(S(7));
            }
            assert_eq!(logged_events(&world, Failed), [], "n {n}, seed {seed}");
            suspicions += suspected(&world);
            refusals += world.tally.get("connections refused") - before;
        }
    }
    println!("restarts within a second: {refusals} refusals, {suspicions} suspicions, no failure");
    assert!(refusals > 50 && suspicions > 50, "{refusals} refusals, {suspicions} suspicions");
}

/// Several minutes with 10 to 20 % packet loss cause no failure. For a failure, the indirect probes, the TCP ping and
/// the refutation would all have to be lost.
#[test]
fn packet_loss_causes_no_failure() {
    for (percent, minutes) in by_effort([(10, 1), (15, 1), (20, 2)], [(10, 10), (15, 5), (20, 5)]) {
        let mut world = cluster(50, percent, lan());
        let loss = percent as f64 / 100.0;
        world.inject_faults(NetworkFaults { loss, ..NetworkFaults::default() }, S(60 * minutes));
        world.run_for(S(60 * minutes));
        let failed = logged_events(&world, Failed).len();
        let suspicions = suspected(&world);
        println!(
            "50 members, {percent} % loss, {minutes} min: {suspicions} suspicions seen, {failed} failures"
        );
        assert!(world.network.damage.lost > 1000);
        assert_eq!(failed, 0, "{percent} %");
    }
}

/// Six of twenty members receive only 5 % of all packets, and the others lose 60 % as well. Returns how often one of
/// the others has reported another one of them as failed.
fn false_failures_beside_badly_connected_members(seed: u64, duration: Duration) -> usize {
    const N: usize = 20;
    const SICK: std::ops::Range<usize> = 3..9;
    let mut world = cluster(N, seed, lan());
    let address = |pid: usize| world.processes[pid].addr;
    let everyone: BTreeSet<SocketAddr> = (0..N).map(address).collect();
    let to = SICK.map(address).collect();
    world.inject_faults(NetworkFaults { loss: 0.6, ..NetworkFaults::default() }, duration);
    world.cut(LinkFault { from: everyone, to, loss: 0.95 }, duration);
    world.run_for(duration);
    let sick: BTreeSet<NodeName> = SICK.map(|pid| world.processes[pid].name.clone()).collect();
    let failed = logged_events(&world, Failed);
    failed.iter().filter(|(_, pid, _, who)| !SICK.contains(pid) && !sick.contains(who)).count()
}

/// Repair delivers refutations in time, so that at most one member reports a running one. The limits on retries that
/// apply to other membership messages would cause about eight such reports.
#[test]
fn refutations_arrive_despite_heavy_loss() {
    let failures = false_failures_beside_badly_connected_members(80, S(180));
    assert!(failures <= 1, "{failures}");
}

/// Badly connected members must rarely cause failures of others, because of Lifeguard's local health and dynamic
/// suspicion timeouts. False failures happened in 34 of 400 runs, and in 75 with fixed timeouts and without local
/// health. Every change of the rules also changes which seeds are affected. If there are too many among the first runs,
/// all 400 are counted.
#[test]
fn badly_connected_members_rarely_cause_failures_of_others() {
    /// The first seeds contain so many false failures that all runs would be needed every time.
    const FIRST_SEED: u64 = 80;
    const FIRST: u64 = 20;
    const ALL: u64 = 400;
    let mut runs = 0;
    let mut falsely = 0;
    let needed_runs = |falsely: usize| match falsely {
        0..=1 => by_effort(FIRST / 4, FIRST),
        2..=4 => FIRST,
        _ => ALL,
    };
    while runs < needed_runs(falsely) {
        falsely += usize::from(false_failures_beside_badly_connected_members(FIRST_SEED + runs, S(180)) > 0);
        runs += 1;
        assert!(falsely <= 55, "{falsely} of {runs} runs");
    }
    println!(
        "6 of 20 hardly hear, 60 % loss, {runs} × 3 min: runs with a false failure among the others: {falsely}"
    );
}

/// Returns the milliseconds until all survivors have reported the last `gone` of `n` members, for each seed.
fn times_until_all_are_reported(n: usize, gone: usize, is_silent: bool) -> Vec<u128> {
    let run = |seed| {
        let mut world = cluster(n, seed, lan());
        let ended = world.now;
        for pid in n - gone..n {
            if is_silent { world.pause(pid, S(1000)) } else { world.crash(pid) }
        }
        while logged_events(&world, Failed).len() < gone * (n - gone) && world.now < ended + S(60) {
            world.run_for(S(1));
        }
        let reports = logged_events(&world, Failed);
        assert_eq!(reports.len(), gone * (n - gone), "{gone} of {n}, seed {seed}");
        reports.iter().map(|(at, ..)| at.since(ended).as_millis()).max().unwrap_or(0)
    };
    (0..by_effort(2, 30)).map(run).collect()
}

#[test]
fn hosts_that_fail_together_are_reported_almost_as_soon_as_one() {
    let mut late = Vec::new();
    // A sole survivor that gets no response may be cut off, so it waits for the maximum suspicion timeout.
    for (gone, n, silent) in [
        (2, 4, 8000),
        (3, 5, 8000),
        (4, 6, 8000),
        (3, 4, 50_000),
        (6, 12, 7000),
        (10, 30, 7000),
        (14, 16, 8000),
    ] {
        for (is_silent, limit) in [(false, 5000), (true, silent)] {
            let times = times_until_all_are_reported(n, gone, is_silent);
            println!(
                "{gone} of {n}, silent {is_silent}: known everywhere after (ms) {}",
                percentiles(times.clone())
            );
            late.extend(times.iter().any(|time| *time > limit).then_some((gone, n, is_silent, times)));
        }
    }
    assert_eq!(late, []);
}

/// Half of a small cluster that falls silent is reported soon, but not before it has had the usual time to return.
#[test]
fn partition_of_two_seconds_causes_no_failure() {
    for (n, seed) in [4, 5, 6].into_iter().flat_map(|n| (0..20).map(move |seed| (n, seed))) {
        let mut world = cluster(n, seed, lan());
        world.isolate(&world.processes[..2].iter().map(|process| process.addr).collect(), S(2));
        world.run_for(S(30));
        assert_eq!(logged_events(&world, Failed), [], "n {n}, seed {seed}");
    }
}
