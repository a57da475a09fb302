//! Helper functions that start a cluster for a test and evaluate its log.

use crate::agreement::settling_bound;
use crate::process::Pid;
use crate::sites::Sites;
use crate::world::World;
use serf::membership::{Config, Profile};
use serf::model::{MemberEventKind, Moment, NodeName, Tags};
use std::time::Duration;

/// Returns `long` if the environment has `SERF_TEST_LONG=1`, as in `scripts/test release`, and otherwise `usual`. Tests
/// choose their numbers of seeds and their cluster sizes with this function.
pub(crate) fn by_effort<T>(usual: T, long: T) -> T {
    if std::env::var_os("SERF_TEST_LONG").is_some_and(|value| value == "1") { long } else { usual }
}

/// Returns the default settings for a LAN.
pub(crate) fn lan() -> Config {
    Config::for_profile(Profile::Lan)
}

/// Starts `n` processes that have not joined a cluster.
pub(crate) fn start_unjoined(n: usize, seed: u64, config: Config) -> World {
    let mut world = World::new(seed, config);
    for i in 0..n {
        let name = NodeName::new(format!("m{i:03}")).expect("a short name");
        world.start(&name, world.fresh_address(), Tags::default());
    }
    world
}

/// Starts a cluster of `n` members, waits until their tables agree, and enables the log of member events.
pub(crate) fn cluster(n: usize, seed: u64, config: Config) -> World {
    cluster_at_sites(n, seed, config, Sites::default())
}

/// Works like [`cluster`], with distances between the members.
pub(crate) fn cluster_at_sites(n: usize, seed: u64, config: Config, sites: Sites) -> World {
    let bound = settling_bound(&config, n);
    let mut world = start_unjoined(n, seed, config);
    world.set_sites(sites);
    for pid in 0..n {
        world.join_somewhere(pid);
        world.run_for(Duration::from_millis(20));
    }
    world.settle_within(bound);
    // A random pause, so that tests do not always start at the same point of the probe interval.
    let pause = Duration::from_millis(world.rng.u64(500..2500));
    world.run_for(pause);
    world.log = Some(Vec::new());
    world
}

/// An entry in the log of member events: the time, the process that reported the event, its kind, and the affected
/// member.
pub(crate) type LoggedEvent = (Moment, Pid, MemberEventKind, NodeName);

/// Returns all logged events of one kind.
pub(crate) fn logged_events(world: &World, kind: MemberEventKind) -> Vec<LoggedEvent> {
    let log = world.log.iter().flatten();
    log.filter(|(_, _, what, _)| *what == kind).cloned().collect()
}

/// Formats the median, the 99th percentile and the maximum of some values.
pub(crate) fn percentiles<T: Copy + Ord + std::fmt::Debug>(mut figures: Vec<T>) -> String {
    figures.sort();
    let at = |share: f64| figures[(share * (figures.len() - 1) as f64) as usize];
    format!("{:?} median, {:?} 99%, {:?} all", at(0.5), at(0.99), at(1.0))
}
