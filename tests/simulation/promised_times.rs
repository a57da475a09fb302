//! Maximum times until all members of a small cluster list a change. Tests with agents cannot assert these times,
//! because a busy machine delays the agents.

use crate::node::Node;
use crate::process::Pid;
use crate::restarts::restart;
use crate::setup::{by_effort, cluster, lan, logged_events, percentiles, start_unjoined};
use crate::world::World;
use serf::membership::{Config, Profile, State};
use serf::model::MemberEventKind::Failed;
use serf::model::{Status, Tags};
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Calls `test` with the profiles `lan` and `local`, each cluster size, and several seeds. Asserts that the time that
/// `test` returns is at most `limit`.
fn assert_within(limit: Duration, sizes: &[usize], mut test: impl FnMut(usize, u64, Config) -> Duration) {
    for profile in [Profile::Lan, Profile::Local] {
        for &n in sizes {
            let times: Vec<Duration> =
                (0..by_effort(10, 50)).map(|seed| test(n, seed, Config::for_profile(profile))).collect();
            println!("{}, n {n}: {}", profile.as_str(), percentiles(times.clone()));
            assert!(times.iter().all(|time| *time <= limit), "{}, n {n}: {times:?}", profile.as_str());
        }
    }
}

/// Runs the simulation until a condition holds, and returns the time that this took.
pub(crate) fn time_until(world: &mut World, mut holds: impl FnMut(&World) -> bool) -> Duration {
    let start = world.now;
    while !holds(world) {
        assert!(world.now.since(start) < S(60), "the condition does not hold after a minute");
        world.run_for(MS(10));
    }
    world.now.since(start)
}

fn time_until_agreement(world: &mut World) -> Duration {
    time_until(world, |world| world.agreement().is_ok())
}

/// Returns whether all other running members list the member of a process with a status.
fn is_listed_as(world: &World, pid: Pid, status: Status) -> bool {
    let name = &world.processes[pid].name;
    let others = world.pick(|process| process.is_active() && process.name != *name);
    others
        .iter()
        .all(|other| world.node(*other).members().row(name).is_some_and(|row| row.status() == status))
}

/// Returns whether a member suspects another one because of a refused connection. Only such a suspicion can end as a
/// crash in the counter `crashes`.
fn is_crash_suspected(world: &World) -> bool {
    let nodes = world.processes.iter().filter_map(|process| process.node.as_ref());
    nodes
        .flat_map(|node| node.members().rows())
        .any(|row| matches!(&row.state, State::Suspect(suspicion) if suspicion.refused_since().is_some()))
}

/// Runs the simulation until all others list a member as failed. Returns the time that this took, and whether a crash
/// was suspected meanwhile.
fn detect_failure(world: &mut World, pid: Pid) -> (Duration, bool) {
    let mut was_crash_suspected = false;
    let took = time_until(world, |world| {
        was_crash_suspected |= is_crash_suspected(world);
        is_listed_as(world, pid, Status::Failed)
    });
    (took, was_crash_suspected)
}

/// Starts a cluster, and picks a random process in it.
fn cluster_and_process(n: usize, seed: u64, config: Config) -> (World, Pid) {
    let mut world = cluster(n, seed, config);
    let pid = world.rng.usize(..n);
    (world, pid)
}

#[test]
fn members_agree_after_joins() {
    assert_within(S(5), &[2, 3, 5, 10], |n, seed, config| {
        let mut world = start_unjoined(n, seed, config);
        for pid in 0..n {
            let pause = MS(world.rng.u64(..=seed % 3 * 50));
            world.run_for(pause);
            world.join_somewhere(pid);
        }
        time_until_agreement(&mut world)
    });
}

#[test]
fn changed_tag_is_listed_everywhere() {
    assert_within(S(1), &[2, 3, 10], |n, seed, config| {
        let (mut world, pid) = cluster_and_process(n, seed, config);
        let tags = Tags::from_pairs(["role=web"]).expect("a small tag");
        world.with_node(pid, |node, now, out| node.set_tags(tags, now, out));
        assert!(world.agreement().is_err(), "the tag has not changed");
        time_until_agreement(&mut world)
    });
}

#[test]
fn graceful_leave_is_listed_everywhere() {
    assert_within(S(3), &[2, 3, 5, 10], |n, seed, config| {
        let (mut world, pid) = cluster_and_process(n, seed, config);
        world.with_node(pid, Node::leave);
        time_until(&mut world, |world| is_listed_as(world, pid, Status::Left))
    });
}

#[test]
fn killed_member_is_reported_once_by_all_others() {
    for (limit, sizes) in [(S(6), &[5][..]), (S(8), &[2, 3, 4, 7])] {
        assert_within(limit, sizes, |n, seed, config| {
            let (mut world, pid) = cluster_and_process(n, seed, config);
            world.crash(pid);
            let (took, _) = detect_failure(&mut world, pid);
            assert_eq!(logged_events(&world, Failed).len(), n - 1, "n {n}, seed {seed}");
            took
        });
    }
}

/// The same process is killed in two clusters that differ only in `crash_patience`. With a value of 0, members ignore
/// refused connections and wait for the ordinary suspicion timeout.
///
/// Refusals do not help in every run. If the first connection of a member to the process is a push/pull that is
/// refused, the member treats TCP as blocked and ignores the refusal of its next probe.
#[test]
fn refused_connections_reveal_a_crash_before_an_ordinary_suspicion_ends() {
    let mut runs = 0;
    let mut faster = 0;
    assert_within(S(10), &[3, 5, 7], |n, seed, config| {
        let kill = |config| {
            let (mut world, pid) = cluster_and_process(n, seed, config);
            world.crash(pid);
            detect_failure(&mut world, pid)
        };
        let (ordinary, was_crash_suspected) =
            kill(Config { crash_patience: Duration::ZERO, ..config.clone() });
        assert!(!was_crash_suspected, "n {n}, seed {seed}");
        let (with_refusals, was_crash_suspected) = kill(config);
        runs += 1;
        faster += u32::from(was_crash_suspected && with_refusals + S(1) < ordinary);
        ordinary
    });
    println!("refusals save more than a second in {faster} of {runs} runs");
    assert!(faster * 10 >= runs * 8, "{faster} of {runs}");
}

/// The host of a paused process still accepts connections.
#[test]
fn paused_member_is_reported_without_a_crash_and_returns() {
    assert_within(S(10), &[2, 3, 5], |n, seed, config| {
        let (mut world, pid) = cluster_and_process(n, seed, config);
        world.pause(pid, S(1000));
        let (until_failed, was_crash_suspected) = detect_failure(&mut world, pid);
        assert!(!was_crash_suspected, "n {n}, seed {seed}");
        assert_eq!(logged_events(&world, Failed).len(), n - 1, "n {n}, seed {seed}");
        let pause = MS(world.rng.u64(..3000));
        world.run_for(pause);
        world.calm();
        until_failed.max(time_until_agreement(&mut world))
    });
}

#[test]
fn paused_member_is_reported_within_three_detection_times() {
    assert_within(S(3), &[4], |n, seed, config| {
        let (mut world, pid) = cluster_and_process(n, seed, config.with_detection_time(S(1)));
        world.pause(pid, S(1000));
        detect_failure(&mut world, pid).0
    });
}

/// A process restarts from its snapshot shortly after its host has refused the first connection. Members count a crash
/// only when they report the failure, so no crash is counted either.
#[test]
fn restart_after_first_refused_connection_causes_no_failure() {
    for seed in 0..by_effort(10, 50) {
        let (mut world, mut pid) = cluster_and_process(5, seed, lan());
        for _ in 0..3 {
            let before = world.tally.get("connections refused");
            world.crash(pid);
            time_until(&mut world, |world| world.tally.get("connections refused") > before);
            let start_time = MS(world.rng.u64(..1000));
            world.run_for(start_time);
            pid = restart(&mut world, pid);
            world.run_for(S(5));
            assert_eq!(world.agreement(), Ok(()), "seed {seed}");
        }
        assert_eq!(logged_events(&world, Failed), [], "seed {seed}");
    }
}

/// The member restarts after the others have reported it, with its snapshot or with a join.
#[test]
fn restarted_member_is_alive_everywhere() {
    assert_within(S(5), &[2, 3, 6], |n, seed, config| {
        let (mut world, pid) = cluster_and_process(n, seed, config);
        world.crash(pid);
        detect_failure(&mut world, pid);
        if seed % 2 == 0 {
            restart(&mut world, pid);
        } else {
            let name = world.processes[pid].name.clone();
            let addr = world.processes[pid].addr;
            let again = world.start(&name, addr, Tags::default());
            world.join_somewhere(again);
        }
        time_until_agreement(&mut world)
    });
}

/// The member restarts while the others still list its old address as alive.
#[test]
fn name_moves_to_a_new_address() {
    assert_within(S(15), &[3, 5], |n, seed, config| {
        let (mut world, pid) = cluster_and_process(n, seed, config);
        world.crash(pid);
        let name = world.processes[pid].name.clone();
        let again = world.start(&name, world.fresh_address(), Tags::default());
        world.join_somewhere(again);
        let took = time_until_agreement(&mut world);
        assert!(world.processes[again].is_active(), "n {n}, seed {seed}: the new process has lost the name");
        took
    });
}
