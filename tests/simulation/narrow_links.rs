//! **If a link has ten times the rate that the idle cluster needs, plus 2 kbit/s for each member behind another narrow
//! link, the cluster is calm within two minutes after an outage** (`serf help narrow links`).
//!
//! The idle traffic of a link does not grow with the cluster. But while other links are full, this link carries the
//! accusations and refutations of their members too.
//!
//! `SERF_SIM_RUNS=500` runs 500 seeds.

use crate::chaos::run;
use crate::links::{Capacity, Link};
use crate::seeds::runs;
use crate::setup::{by_effort, cluster_at_sites, lan, logged_events};
use crate::sites::Sites;
use crate::tally::Tally;
use crate::world::World;
use fastrand::Rng;
use serf::model::MemberEventKind::Failed;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Minimum ratio of a link's rate to its idle traffic.
const HEADROOM: f64 = 10.0;
/// Additional rate of a link for each member behind another narrow link, in bytes per second.
const RATE_PER_MEMBER: f64 = 250.0;
const MAX_TIME_UNTIL_CALM: Duration = Duration::from_secs(120);
/// Time for which the cluster has to stay calm.
const CALM_TIME: Duration = Duration::from_secs(20);
/// Time over which the traffic is averaged.
const SAMPLE_TIME: Duration = Duration::from_secs(5);
/// Maximum ratio of the traffic on the links of a calm cluster to their idle traffic.
const MAX_CALM_TRAFFIC: f64 = 3.0;

/// A cluster whose first members are in branches with a narrow link each. Any others are in a data centre.
#[derive(Clone, Copy, Debug)]
struct Layout {
    members: usize,
    branches: usize,
    branch_size: usize,
    round_trip: Duration,
    max_delay: Duration,
}

impl Layout {
    fn draw(rng: &mut Rng) -> Layout {
        let members = rng.usize(4..=40);
        let (branches, branch_size) = match rng.u8(..3) {
            0 => (1, rng.usize(1..=members / 2)),
            1 => (rng.usize(2..=members), 1),
            _ => {
                let size = rng.usize(2..=members / 2);
                (rng.usize(2..=members / size), size)
            }
        };
        let round_trip = MS([0, 30, 150][rng.usize(..3)]);
        let max_delay = MS([200, 700, 1500, 1500][rng.usize(..4)]);
        Layout { members, branches, branch_size, round_trip, max_delay }
    }
}

/// A cluster with narrow links.
struct Branches {
    world: World,
    /// Idle traffic of all links together, in bytes per second.
    idle_traffic: f64,
}

impl Branches {
    /// Starts a cluster, and gives its links the lowest rates that the law allows.
    fn start(seed: u64, layout: Layout) -> Branches {
        let Layout { members, branches, branch_size, round_trip, max_delay } = layout;
        let homes: Vec<usize> = (0..members).map(|pid| (pid / branch_size).min(branches)).collect();
        let mut world = cluster_at_sites(members, seed, lan(), Sites::equidistant(&homes, round_trip));
        world.trace(|| format!("{layout:?}"));
        world.expects_false_failures = true;
        // The traffic of the joins has to end first.
        world.run_for(S(10));
        let link = |branch: &[_]| Link::new(branch.iter().copied().collect(), Capacity::UNLIMITED);
        let addrs: Vec<SocketAddr> = world.processes.iter().map(|process| process.addr).collect();
        world.links = addrs.chunks(branch_size).take(branches).map(link).collect();
        let idle = measure_traffic(&mut world, S(30));
        let for_others = RATE_PER_MEMBER * ((branches - 1) * branch_size) as f64;
        for (link, idle) in world.links.iter_mut().zip(&idle) {
            link.capacity = Capacity { bytes_per_second: HEADROOM * idle + for_others, max_delay };
        }
        Branches { world, idle_traffic: idle.iter().sum() }
    }

    /// Cuts the first `count` links, and runs the simulation until they are back.
    fn interrupt(&mut self, count: usize, length: Duration) {
        let branches: Vec<BTreeSet<SocketAddr>> =
            self.world.links.iter().map(|it| it.inside.clone()).collect();
        for branch in &branches[..count] {
            self.world.isolate(branch, length);
        }
        self.world.run_for(length);
    }

    /// Returns the time until the tables agree, nobody is reported as failed, and the traffic is low, all for at least
    /// [`CALM_TIME`]. Returns `None` if that takes longer than [`MAX_TIME_UNTIL_CALM`].
    fn time_until_calm(&mut self) -> Option<Duration> {
        let world = &mut self.world;
        let start = world.now;
        let mut calm_since = start;
        while world.now.since(calm_since) < CALM_TIME {
            world.log = Some(Vec::new());
            let traffic: f64 = measure_traffic(world, SAMPLE_TIME).iter().sum();
            let is_busy = traffic > MAX_CALM_TRAFFIC * self.idle_traffic;
            if is_busy || !logged_events(world, Failed).is_empty() || world.agreement().is_err() {
                calm_since = world.now;
            }
            if calm_since.since(start) > MAX_TIME_UNTIL_CALM {
                return None;
            }
        }
        Some(calm_since.since(start))
    }
}

/// Runs the simulation for some time, and returns the bytes per second in the busier direction of each link.
fn measure_traffic(world: &mut World, time: Duration) -> Vec<f64> {
    world.links.iter_mut().for_each(Link::reset_offered_bytes);
    world.run_for(time);
    world.links.iter().map(|link| link.offered_bytes() as f64 / time.as_secs_f64()).collect()
}

fn run_one(seed: u64) -> (Tally, Duration) {
    let mut rng = Rng::with_seed(seed);
    let layout = Layout::draw(&mut rng);
    let mut branches = Branches::start(seed, layout);
    // Short outages end among suspicions, and long ones after the failures.
    let longest = [8, 40, 120][rng.usize(..3)];
    let length = MS(rng.u64(1000..=longest * 1000));
    let count = rng.usize(1..=layout.branches);
    branches.interrupt(count, length);
    let took = branches.time_until_calm();
    let took =
        took.unwrap_or_else(|| panic!("no calm after {count} links were cut for {length:?}: {layout:?}"));
    (branches.world.tally, took)
}

#[test]
fn cluster_calms_down_after_any_outage() {
    let seeds = 0..runs(by_effort(6, 500));
    run("narrow_links::cluster_calms_down", seeds, &["packets dropped by full queues"], run_one);
}

/// Control for the links and for the judge. The results are those of real agents behind a token bucket filter of Linux,
/// after an outage of ten members.
#[test]
fn simulated_links_calm_down_like_real_ones() {
    let branch = Layout { members: 40, branches: 1, branch_size: 10, round_trip: MS(0), max_delay: MS(1500) };
    let own_links = Layout { members: 30, branches: 30, branch_size: 1, ..branch };
    for (layout, kbit, calms_down) in
        [(branch, 256, true), (branch, 48, false), (own_links, 64, true), (own_links, 26, false)]
    {
        let mut branches = Branches::start(0, layout);
        branches
            .world
            .links
            .iter_mut()
            .for_each(|link| link.capacity.bytes_per_second = f64::from(kbit * 1000 / 8));
        branches.interrupt(10 / layout.branch_size, S(30));
        let took = branches.time_until_calm();
        assert_eq!(took.is_some(), calms_down, "{kbit} kbit/s, {layout:?}: {took:?}");
    }
}
