//! Random faults in clusters of several sizes. After the faults have ended, all membership tables have to agree.

use crate::agreement::settling_bound;
use crate::scenario::{Kind, MAX_DELAY, Scenario, bridge};
use crate::seeds::{SERIES_LENGTH, Selection, runs};
use crate::setup::by_effort;
use crate::sites::Sites;
use crate::tally::Tally;
use crate::world::World;
use serf::model::NodeName;
use std::ops::RangeInclusive;
use std::panic::resume_unwind;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

/// Prints the command that replays a run, if the run panics.
pub(crate) enum Replay<'a> {
    Seed { test: &'static str, seed: u64 },
    Cell(&'a str),
}

impl Drop for Replay<'_> {
    fn drop(&mut self) {
        match self {
            _ if !thread::panicking() => {}
            Replay::Seed { test, seed } => eprintln!(
                "seed {seed} failed; SERF_SIM_SEED={seed} scripts/test simulation::{test}\n\
                 When you know the cause, write a fixed scenario for it (tests/README.md)."
            ),
            Replay::Cell(name) => {
                eprintln!("a cell failed; SERF_SIM_CELL={name} scripts/test simulation::cells")
            }
        }
    }
}

/// Runs `scenario` with each seed that [`Selection`] derives from the usual ones. The scenario returns its tally and the
/// time until the tables agreed. Panics if the seeds never lead to an event in `expected`.
pub(crate) fn run(
    test: &'static str,
    seeds: impl Iterator<Item = u64>,
    expected: &[&str],
    scenario: impl Fn(u64) -> (Tally, Duration) + Sync,
) -> Tally {
    let selection = Selection::from_environment();
    let mut tally = Tally::default();
    let mut settled = Vec::new();
    let run_seed = |&seed: &u64| {
        let _replay = Replay::Seed { test, seed };
        scenario(seed)
    };
    for (one, took) in map_on_all_cores(&selection.seeds(seeds), run_seed) {
        tally.absorb(&one);
        settled.push(took);
    }
    settled.sort();
    let at = |share: f64| settled[(share * (settled.len() - 1) as f64) as usize];
    println!(
        "{test}: {} scenarios, agreement after {:?} (median), {:?} (99%), {:?} (all)\n{tally}",
        settled.len(),
        at(0.5),
        at(0.99),
        at(1.0)
    );
    if !matches!(selection, Selection::Single(_)) {
        tally.assert_happened(expected);
    }
    tally
}

/// Returns the results for all cases, in any order. With one thread, the longest test would leave the other cores idle.
#[allow(clippy::disallowed_methods, reason = "the threads share no simulation")]
pub(crate) fn map_on_all_cores<C: Sync, T: Send>(cases: &[C], run_case: impl Fn(&C) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let work = || std::iter::from_fn(|| cases.get(next.fetch_add(1, Relaxed))).map(&run_case).collect();
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let workers: Vec<ScopedJoinHandle<Vec<T>>> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap_or_else(|why| resume_unwind(why)))
            .collect()
    })
}

fn run_one(seed: u64, sizes: RangeInclusive<usize>) -> (Tally, Duration) {
    let mut scenario = Scenario::from_seed(seed, sizes);
    let mut world = World::new(seed, scenario.config.clone());
    world.set_sites(Sites::from_seed(seed, &scenario.config));
    world.trace(|| format!("{scenario:?}"));
    scenario.start_members(&mut world);
    scenario.run(&mut world);
    world.calm();
    // Delayed datagrams can still contain forged messages, so all of them have to arrive first.
    scenario.key_operator.work_for(
        &mut world,
        scenario.config.probe_interval * (MAX_DELAY + 1),
        World::run_for,
    );
    world.tally.count(if scenario.kind == Kind::Mild { "mild scenarios" } else { "wild scenarios" });
    let bound = settling_bound(&scenario.config, world.names());
    let before = world.tally.get("rejoins");
    let took = world.settle_with(bound, bridge);
    if world.tally.get("rejoins") == before {
        world.tally.count("scenarios without separated groups");
    }
    world.trace(|| format!("agreement after {took:?}, bound {bound:?}"));
    let end = world.now + bound;
    while !scenario.key_operator.is_idle() {
        assert!(world.now < end, "the key rotation never ends");
        scenario.key_operator.work_for(&mut world, Duration::from_secs(1), World::run_for);
    }
    check_stability(&mut world, &scenario);
    world.wait_for_all_events(bound);
    for process in &world.processes {
        if process.node.is_some() {
            world.tally.add_seen(&process.observer.seen);
        }
    }
    count_damage(&mut world);
    (world.tally, took)
}

/// Checks that the tables still agree after ten more probe intervals, and that no live member is reported as failed or
/// left.
fn check_stability(world: &mut World, scenario: &Scenario) {
    let live: Vec<NodeName> = world.truth().into_keys().collect();
    world.log = Some(Vec::new());
    world.run_for(scenario.config.probe_interval * 10);
    if let Err((who, why)) = world.agreement() {
        panic!("agreement did not last: {who} {why:?}");
    }
    for (at, pid, kind, subject) in world.log.take().unwrap_or_default() {
        assert!(
            !(kind.is_departure() && live.contains(&subject)),
            "at {at}, process {pid}: {kind} of {subject}"
        );
    }
}

fn count_damage(world: &mut World) {
    let damage = world.network.damage;
    world.tally.add("datagrams lost", damage.lost);
    world.tally.add("datagrams duplicated", damage.duplicated);
    world.tally.add("datagrams delayed", damage.delayed);
    world.tally.add("datagrams damaged", damage.damaged);
}

/// Events that have to happen at least once in each batch of runs. Otherwise the batch would not test them.
const NOT_VACUOUS: &[&str] = &[
    "acks of queries",
    "announced shutdowns",
    "query responses",
    "crashes",
    "cuts",
    "datagrams beyond the socket buffer",
    "datagrams damaged",
    "datagrams delayed",
    "datagrams duplicated",
    "datagrams lost",
    "datagrams refused",
    "datagrams to unused addresses",
    "events sent",
    "events delivered by gossip",
    "events delivered by push/pull",
    "push/pulls done",
    "force-leaves",
    "hostile datagrams",
    "joins done",
    "joins of members",
    "joins without replay",
    "member-failed",
    "member-join",
    "member-leave",
    "member-reap",
    "member-update",
    "members that came back",
    "members that left",
    "mild scenarios",
    "pauses",
    "pings over TCP acknowledged",
    "pings over TCP failed",
    "prunes",
    "queries started",
    "queries that ended early",
    "queries that timed out",
    "refutations",
    "restarts",
    "restarts at another address",
    "restarts with a snapshot",
    "returns from failed or left",
    "sends refused",
    "streams failed",
    "successful key commands",
    "suspicions",
    "tag changes",
    "wild scenarios",
];

#[test]
fn random_faults_in_small_clusters() {
    let seeds = (0..by_effort(0, 40)).chain(1_000..1_000 + runs(by_effort(4, 40)));
    run("random_faults_in_small_clusters", seeds, NOT_VACUOUS, |seed| run_one(seed, 3..=30));
}

/// Tiny clusters run quickly and allow more seeds, which reach the rare orders of events that `script_checks` tests.
#[test]
fn random_faults_in_tiny_clusters() {
    let seeds = 30_000..30_000 + runs(by_effort(4, 80));
    // So few members rarely send enough to fill the buffer of a paused one.
    let expected =
        Vec::from_iter(NOT_VACUOUS.iter().copied().filter(|it| *it != "datagrams beyond the socket buffer"));
    run("random_faults_in_tiny_clusters", seeds, &expected, |seed| run_one(seed, 3..=8));
}

/// The seed determines the range of sizes, so that `SERF_SIM_SEED` replays each run.
#[test]
fn random_faults_in_large_clusters() {
    let seeds = by_effort(&[5_000][..], &[5_000, 10_000, 10_001, 20_000]);
    run("random_faults_in_large_clusters", seeds.iter().copied(), &[], |seed| match seed % SERIES_LENGTH {
        ..10_000 => run_one(seed, 36..=40),
        10_000..20_000 => run_one(seed, 80..=130),
        20_000.. => run_one(seed, 300..=300),
    });
}
