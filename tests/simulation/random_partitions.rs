//! Several random network partitions in a row. Meanwhile, members pause, crash, restart, change their address and
//! join.
//!
//! The simulation checks after each step that no event or query is delivered twice, and that reachable members are not
//! reported as failed, unless more than 10 % of the datagrams are lost (`reachability_checks`). The tests here also
//! check that no event or query is lost.
//!
//! `SERF_SIM_RUNS=500` runs 500 seeds.

use crate::agreement::settling_bound;
use crate::chaos::run;
use crate::delivery_checks::{DeliveredEvent, DeliveryLog};
use crate::network::{LinkFault, NetworkFaults};
use crate::process::{Pid, QueryBehaviour};
use crate::reachability_checks::ONE_WAY_FAILURES;
use crate::restarts::restart;
use crate::scenario::bridge;
use crate::seeds::runs;
use crate::setup::{by_effort, cluster, cluster_at_sites};
use crate::sites::Sites;
use crate::tally::Tally;
use crate::world::{Start, World};
use fastrand::Rng;
use serf::membership::{Config, Profile};
use serf::messaging::QueryParams;
use serf::model::NodeName;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// Events that have to happen in at least one of the runs.
const NOT_VACUOUS: &[&str] = &[
    "crashes",
    "events delivered by gossip",
    "events delivered by push/pull",
    "joins during a partition",
    "member-failed",
    "pauses",
    "queries delivered",
    "refutations",
    "restarts",
    "restarts at another address",
    "partitions in both directions",
    "partitions in one direction",
    "setups with several sites",
];

/// At most one false failure is excused for this number of partitions in one direction (`serf help known limitations`).
const PARTITIONS_PER_FALSE_FAILURE: u64 = 20;

/// A cluster with random partitions.
struct Splits {
    world: World,
    config: Config,
    rng: Rng,
    /// Number of processes that had been started when each event was sent.
    events: Vec<usize>,
    /// Processes that have started from a snapshot.
    resumed: BTreeSet<Pid>,
}

#[test]
fn reachable_members_stay_alive_during_random_partitions_with_little_loss() {
    const TEST: &str = "reachable_members_stay_alive_during_random_partitions";
    let tally = run(TEST, 0..runs(by_effort(6, 120)), NOT_VACUOUS, run_one);
    let allowed = tally.get("partitions in one direction").div_ceil(PARTITIONS_PER_FALSE_FAILURE);
    assert!(tally.get(ONE_WAY_FAILURES) <= allowed, "{tally}");
}

/// The two sides of a partition start one query each. After the partition has ended, both queries reach all members.
#[test]
fn queries_sent_during_partition_reach_all_members_after_it() {
    const N: usize = 10;
    const LENGTH: Duration = Duration::from_secs(5);
    for seed in 0..20 {
        let mut world = cluster(N, seed, Config::for_profile(Profile::Lan));
        world.delivery_log = Some(DeliveryLog::default());
        (0..N).for_each(|pid| prepare(&mut world, pid));
        world.isolate(&world.processes[..N / 2].iter().map(|process| process.addr).collect(), LENGTH);
        world.run_for(LENGTH / 2);
        for pid in [0, N - 1] {
            let timeout = Some(Duration::from_secs(40));
            world.start_query(pid, QueryParams { name: "load".into(), timeout, ..QueryParams::default() });
        }
        world.run_for(Duration::from_secs(40));
        let delivered = &world.delivery_log.as_ref().expect("deliveries are logged").delivered;
        let delivered = delivered
            .iter()
            .filter(|(_, _, delivered)| matches!(delivered, DeliveredEvent::Query(_)))
            .count();
        assert_eq!(delivered, 2 * N, "seed {seed}");
    }
}

fn run_one(seed: u64) -> (Tally, Duration) {
    let mut splits = Splits::from_seed(seed);
    for _ in 0..splits.rng.u32(1..=4) {
        splits.split();
        let pause = splits.config.probe_interval * splits.rng.u32(0..30);
        splits.pass(pause);
    }
    let Splits { mut world, config, events, resumed, .. } = splits;
    world.calm();
    let bound = settling_bound(&config, world.names());
    let took = world.settle_with(bound, bridge);
    world.run_for(config.scaled_push_pull_interval(world.names()) * 2 + config.tcp_timeout);
    all_events_have_arrived(&world, &events, &resumed);
    for process in world.processes.iter().filter(|process| process.node.is_some()) {
        world.tally.add_seen(&process.observer.seen);
    }
    (world.tally, took)
}

/// Checks that each process has delivered all events that were sent after its start, except events that no running
/// member stores any more. After a restart from a snapshot, a process ignores events with Lamport times that it had
/// reached before (`serf help events are missed`).
fn all_events_have_arrived(world: &World, events: &[usize], resumed: &BTreeSet<Pid>) {
    let living = world.pick(|process| process.is_active());
    let held: BTreeSet<Vec<u8>> = living
        .iter()
        .flat_map(|pid| world.stored_history(*pid).events)
        .map(|event| event.payload.clone())
        .collect();
    let delivered = &world.delivery_log.as_ref().expect("deliveries are logged").delivered;
    let received: BTreeSet<(Pid, &[u8])> = delivered
        .iter()
        .filter_map(|(_, pid, delivered)| match delivered {
            DeliveredEvent::Event(event, _) => Some((*pid, &*event.payload)),
            _ => None,
        })
        .collect();
    for (number, started) in events.iter().enumerate() {
        let payload = number.to_be_bytes();
        for &pid in living.iter().filter(|pid| *pid < started && !resumed.contains(pid)) {
            let is_delivered = received.contains(&(pid, &payload[..]));
            assert!(
                is_delivered || !held.contains(&payload[..]),
                "process {pid} has not delivered event {number}"
            );
        }
    }
}

impl Splits {
    fn from_seed(seed: u64) -> Splits {
        let mut rng = Rng::with_seed(seed ^ 0x5b11_7500);
        let profile = [Profile::Lan, Profile::Lan, Profile::Local, Profile::Wan][rng.usize(0..4)];
        let config = Config::for_profile(profile);
        let size = if rng.bool() { rng.usize(3..=8) } else { rng.usize(8..=20) };
        let mut world = cluster_at_sites(size, seed, config.clone(), Sites::from_seed(seed, &config));
        world.delivery_log = Some(DeliveryLog::default());
        let loss = [0.0, 0.0, 0.05, 0.1, 0.2][rng.usize(0..5)];
        world.network.faults = NetworkFaults { loss, ..NetworkFaults::default() };
        world.trace(|| format!("{size} members, profile {}, loss {loss}", profile.as_str()));
        for pid in 0..size {
            prepare(&mut world, pid);
        }
        Splits { world, config, rng, events: Vec::new(), resumed: BTreeSet::new() }
    }

    /// Separates some members from the others, in one or both directions, until the partition ends.
    fn split(&mut self) {
        let world = &mut self.world;
        let rng = &mut self.rng;
        let mut everyone: Vec<SocketAddr> = world
            .processes
            .iter()
            .filter(|process| process.node.is_some())
            .map(|process| process.addr)
            .collect();
        rng.shuffle(&mut everyone);
        let half = everyone.len() / 2;
        let size = [1, rng.usize(1..=half.max(1)), half][rng.usize(0..3)];
        let some: BTreeSet<SocketAddr> = everyone[..size].iter().copied().collect();
        let others: BTreeSet<SocketAddr> = everyone[size..].iter().copied().collect();
        // From half a probe interval to more than two minutes on a LAN.
        let length = self.config.probe_interval.mul_f64(2_f64.powf(8.0 * rng.f64() - 1.0));
        let direction = rng.u32(0..6);
        world.tally.count(if direction < 2 {
            "partitions in one direction"
        } else {
            "partitions in both directions"
        });
        if direction != 0 {
            world.cut(LinkFault { from: some.clone(), to: others.clone(), loss: 1.0 }, length);
        }
        if direction != 1 {
            world.cut(LinkFault { from: others, to: some, loss: 1.0 }, length);
        }
        self.pass(length);
    }

    /// Advances the virtual time by `length`, with random events, joins and crashes.
    fn pass(&mut self, length: Duration) {
        let end = self.world.now + length;
        while self.world.now < end {
            let step = self.config.probe_interval.mul_f64(6.0 * self.rng.f64());
            self.world.run_for(step.min(end.since(self.world.now)));
            match self.rng.u32(0..20) {
                0 => self.pause(),
                1 => self.restart(),
                2 => self.join(),
                3..8 => self.send_event(),
                8 | 9 => self.start_query(),
                _ => {}
            }
        }
    }

    fn random_member(&mut self) -> Option<Pid> {
        self.rng.choice(self.world.pick(|process| process.joined && process.is_active() && !process.paused))
    }

    fn pause(&mut self) {
        let Some(pid) = self.random_member() else { return };
        let length = self.config.probe_interval.mul_f64(10.0 * self.rng.f64());
        self.world.pause(pid, length);
    }

    /// Ends a random process and starts it again, with its snapshot or without one, at the same or another address.
    fn restart(&mut self) {
        let Some(pid) = self.random_member() else { return };
        self.world.tally.count("crashes");
        self.world.crash(pid);
        self.world.run_for(self.config.probe_interval.mul_f64(8.0 * self.rng.f64()));
        let name = self.world.processes[pid].name.clone();
        let addr = self.world.processes[pid].addr;
        match self.rng.u32(0..4) {
            0 => {
                self.world.tally.count("restarts at another address");
                self.start_beside(&name, addr);
            }
            1 => self.start(&name, addr),
            _ => {
                self.world.tally.count("restarts");
                let pid = restart(&mut self.world, pid);
                prepare(&mut self.world, pid);
                self.resumed.insert(pid);
            }
        }
    }

    fn join(&mut self) {
        let name = NodeName::new(format!("new{:03}", self.world.processes.len())).expect("a short name");
        if !self.world.network.cuts.is_empty() {
            self.world.tally.count("joins during a partition");
        }
        let Some(neighbour) = self.random_member() else { return };
        self.start_beside(&name, self.world.processes[neighbour].addr);
    }

    /// Starts a process at a new address on the same side of all partitions as another one.
    fn start_beside(&mut self, name: &NodeName, neighbour: SocketAddr) {
        let addr = self.world.fresh_address();
        self.world.network.place_beside(addr, neighbour);
        self.start(name, addr);
    }

    fn start(&mut self, name: &NodeName, addr: SocketAddr) {
        let pid = self.world.start_with(name, addr, Start { replay: true, ..Start::default() });
        prepare(&mut self.world, pid);
        self.world.join_somewhere(pid);
    }

    fn send_event(&mut self) {
        let Some(pid) = self.random_member() else { return };
        let number = self.events.len();
        self.events.push(self.world.processes.len());
        self.world.send_user_event(pid, "deploy", &number.to_be_bytes(), false);
    }

    fn start_query(&mut self) {
        let Some(pid) = self.random_member() else { return };
        let timeout = Some(self.config.probe_interval * self.rng.u32(1..60));
        self.world.start_query(pid, QueryParams { name: "load".into(), timeout, ..QueryParams::default() });
    }
}

/// Configures a process to respond to queries, and to replay earlier events when it joins.
fn prepare(world: &mut World, pid: Pid) {
    world.processes[pid].replay = true;
    world.set_query_behaviour(pid, QueryBehaviour::Responds(Duration::ZERO));
}
