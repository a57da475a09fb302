//! Network load and broadcast latency depending on the cluster size. `scripts/simulate` prints these measurements as a
//! table.

// The measured CPU time is only printed. No result depends on it.
#![allow(clippy::disallowed_methods)]

use crate::delivery_checks::DeliveryLog;
use crate::network::NetworkFaults;
use crate::process::Pid;
use crate::recorded_events::{check_all_delivered, deliveries};
use crate::setup::{cluster, lan};
use crate::world::World;
use serf::model::{MemberEventKind, NodeName, Status, Tags};
use std::time::{Duration, Instant};

/// Duration of the measurement without any events.
const QUIET: Duration = Duration::from_secs(60);
/// Maximum time for an update to reach all members.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Measurements for one cluster size.
struct Figures {
    members: usize,
    loss: f64,
    join: Duration,
    event: Duration,
    crash: Duration,
    leave: Duration,
    /// Datagrams per member and second while there are no events, and their size in bytes.
    datagrams: f64,
    bytes: f64,
    /// Push/pulls and delta syncs per member and minute.
    syncs: f64,
    /// CPU time of the simulation per member and second, in microseconds.
    cpu: f64,
    false_failures: usize,
}

impl Figures {
    fn row(&self) -> String {
        let time = |time: Duration| match time.as_secs_f64() {
            seconds if seconds < 1.0 => format!("{:.0} ms", seconds * 1e3),
            seconds => format!("{seconds:.1} s"),
        };
        let times = [self.join, self.event, self.crash, self.leave].map(time).join(" | ");
        format!(
            "| {} | {:.0} % | {times} | {:.1} | {:.0} | {:.2} | {:.0} | {} |",
            self.members,
            self.loss * 100.0,
            self.datagrams,
            self.bytes,
            self.syncs,
            self.cpu,
            self.false_failures
        )
    }
}

const HEAD: &str = "\
| members | loss | join | event | crash | leave | datagrams | bytes | syncs | CPU (µs) | false failures |
| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

/// Runs the simulation until a condition holds for all running members, and returns the time that this took.
fn until(world: &mut World, what: &str, holds: impl Fn(&World, Pid) -> bool) -> Duration {
    let start = world.now;
    loop {
        let staying = world.pick(|process| process.is_active());
        let missing = staying.iter().filter(|pid| !holds(world, **pid)).count();
        let took = world.now.since(start);
        if missing == 0 {
            return took;
        }
        assert!(took < TIMEOUT, "{what}: {missing} of {} do not know after {took:?}", staying.len());
        // Shorter steps at the beginning give precise results for short times.
        world.run_for((took / 20).max(Duration::from_millis(1)));
    }
}

fn status(world: &World, pid: Pid, of: &NodeName) -> Option<Status> {
    world.node(pid).members().row(of).map(|row| row.status())
}

fn measure(members: usize, loss: f64) -> Figures {
    let mut world = cluster(members, 1, lan());
    world.network.faults = NetworkFaults { loss, ..NetworkFaults::default() };
    world.delivery_log = Some(DeliveryLog::default());
    let counts = |world: &World| {
        ["datagrams sent", "bytes sent in datagrams", "push/pulls done"].map(|what| world.tally.get(what))
    };
    let before = counts(&world);
    let start = Instant::now();
    world.run_for(QUIET);
    let after = counts(&world);
    let spent = start.elapsed();
    let each = |at: usize| (after[at] - before[at]) as f64 / members as f64;

    world.send_user_event(members / 2, "deploy", b"x", false);
    let start = world.now;
    let mut event = Duration::ZERO;
    while check_all_delivered(&deliveries(&world), 1, members).is_err() {
        assert!(event < TIMEOUT, "an event is not received by all after {event:?}");
        world.run_for((event / 20).max(Duration::from_millis(1)));
        event = world.now.since(start);
    }

    let name = NodeName::new("newcomer").expect("a short name");
    let newcomer = world.start(&name, world.fresh_address(), Tags::default());
    world.join_somewhere(newcomer);
    let known = members + 1;
    let join = until(&mut world, "a join", |world, pid| world.node(pid).members().num_active() == known);
    world.run_for(Duration::from_secs(5));

    world.with_node(newcomer, |node, now, out| node.leave(now, out));
    let leave = until(&mut world, "a leave", |world, pid| status(world, pid, &name) == Some(Status::Left));

    let victim = members / 3;
    let name = world.processes[victim].name.clone();
    world.crash(victim);
    let crash = until(&mut world, "a crash", |world, pid| status(world, pid, &name) == Some(Status::Failed));

    let log = world.log.iter().flatten();
    let failures = log.filter(|(_, _, kind, who)| *kind == MemberEventKind::Failed && *who != name);
    Figures {
        members,
        loss,
        join,
        event,
        crash,
        leave,
        datagrams: each(0) / QUIET.as_secs_f64(),
        bytes: each(1) / QUIET.as_secs_f64(),
        syncs: each(2) * 60.0 / QUIET.as_secs_f64(),
        cpu: spent.as_secs_f64() * 1e6 / QUIET.as_secs_f64() / members as f64,
        false_failures: failures.count(),
    }
}

/// Returns the numbers in an environment variable, or the default. `scripts/simulate` sets these variables.
fn numbers(variable: &str, otherwise: &str) -> Vec<usize> {
    let text = std::env::var(variable).unwrap_or_else(|_| otherwise.to_string());
    text.split_whitespace().map(|number| number.parse().expect("a number")).collect()
}

#[test]
fn load_per_member_does_not_grow_with_cluster_size() {
    println!("{HEAD}");
    for members in numbers("SERF_SIM_MEMBERS", "10 60") {
        for loss in numbers("SERF_SIM_LOSS", "0 5") {
            let figures = measure(members, loss as f64 / 100.0);
            println!("{}", figures.row());
            let Figures { datagrams, syncs, event, crash, leave, false_failures, .. } = figures;
            assert_eq!(false_failures, 0);
            assert!(datagrams < 5.0 && syncs < 6.0, "{datagrams} datagrams, {syncs} syncs");
            assert!(event < Duration::from_secs(2), "an event: {event:?}");
            let patience = if loss == 0 { Duration::from_millis(60) } else { Duration::from_secs(2) };
            assert!(leave < patience, "a leave: {leave:?}");
            assert!(crash < Duration::from_secs(30), "a crash: {crash:?}");
        }
    }
}
