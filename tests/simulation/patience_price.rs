//! **With the profile `lan`, all members report a failure within 35 seconds, even if it directly follows other trouble.**
//! Members that have just returned get more time to respond, and their probes hold up those of other members.

use crate::process::Pid;
use crate::promised_times::time_until;
use crate::setup::{by_effort, cluster, lan, percentiles};
use crate::world::World;
use serf::model::Status;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

const S: fn(u64) -> Duration = Duration::from_secs;

#[derive(Clone, Copy, Debug)]
enum Failure {
    Silence,
    Crash,
}

/// Some members return from an outage, and then some members fail.
#[derive(Clone, Debug)]
struct Case {
    returning: Range<Pid>,
    /// Time between the return and the failure.
    pause: Duration,
    failing: Range<Pid>,
    failure: Failure,
    /// Member whose firewall drops all datagrams. No ack ends its longer timeouts.
    without_udp: Option<Pid>,
    /// Maximum time until all others have reported the failure.
    limit: Duration,
}

fn cases() -> [(&'static str, Case); 9] {
    let base = Case {
        returning: 0..1,
        pause: S(0),
        failing: 0..1,
        failure: Failure::Silence,
        without_udp: None,
        limit: S(35),
    };
    let case = || base.clone();
    [
        ("silent after an ack", Case { pause: S(3), limit: S(10), ..case() }),
        ("crash", Case { failure: Failure::Crash, limit: S(10), ..case() }),
        ("silent at once", case()),
        ("silent after ten others have returned", Case { returning: 1..11, ..case() }),
        ("ten silent at once", Case { returning: 0..10, failing: 0..10, ..case() }),
        ("silent without UDP", Case { without_udp: Some(0), ..case() }),
        ("silent without UDP, later", Case { without_udp: Some(0), pause: S(30), ..case() }),
        ("silent beside a member without UDP", Case { without_udp: Some(1), returning: 0..2, ..case() }),
        (
            "ten silent beside a member without UDP",
            Case { without_udp: Some(10), returning: 0..11, failing: 0..10, ..case() },
        ),
    ]
}

impl Case {
    /// Returns whether the members in `subjects` have this status on all other members. The member without UDP is left
    /// out, because it gets no broadcasts (`serf help unusual networks`).
    fn are_listed_as(&self, world: &World, subjects: &Range<Pid>, status: Status) -> bool {
        let is_observer = |pid: &Pid| !subjects.contains(pid) && Some(*pid) != self.without_udp;
        (0..world.processes.len()).filter(is_observer).all(|observer| {
            let row = |pid: Pid| world.node(observer).members().row(&world.processes[pid].name);
            subjects.clone().all(|pid| row(pid).is_some_and(|row| row.status() == status))
        })
    }

    fn detection_time(&self, mut world: World) -> Duration {
        world.expects_false_failures = true;
        world.network.without_udp = self.without_udp.map(|pid| world.processes[pid].addr);
        let returning: BTreeSet<_> = self.returning.clone().map(|pid| world.processes[pid].addr).collect();
        world.isolate(&returning, S(3600));
        time_until(&mut world, |world| self.are_listed_as(world, &self.returning, Status::Failed));
        world.calm();
        time_until(&mut world, |world| self.are_listed_as(world, &self.returning, Status::Alive));
        world.run_for(self.pause);
        for pid in self.failing.clone() {
            match self.failure {
                Failure::Silence => world.pause(pid, S(3600)),
                Failure::Crash => world.crash(pid),
            }
        }
        time_until(&mut world, |world| self.are_listed_as(world, &self.failing, Status::Failed))
    }
}

fn assert_limits(n: usize, seeds: u64) {
    for (name, case) in cases() {
        let times: Vec<Duration> =
            (0..seeds).map(|seed| case.detection_time(cluster(n, seed, lan()))).collect();
        println!("{n} members, {name}: {}", percentiles(times.clone()));
        assert!(times.iter().all(|time| *time <= case.limit), "{name}: {times:?}");
    }
}

#[test]
fn failure_after_other_trouble_is_reported_in_time() {
    assert_limits(30, by_effort(1, 20));
}

#[test]
fn failure_after_other_trouble_among_100_members_is_reported_in_time() {
    assert_limits(100, by_effort(1, 3));
}

/// A member gets longer timeouts after every return. They have to end in the short time for which it is reachable, or
/// its next outage would be over before the report.
#[test]
fn member_that_is_down_most_of_the_time_is_reported_in_each_outage() {
    type Outage = fn(&mut World, Duration);
    let link_down: Outage = |world, length| world.isolate(&BTreeSet::from([world.processes[0].addr]), length);
    let stall: Outage = |world, length| world.pause(0, length);
    for (name, outage, gap) in [("link", link_down, S(1)), ("stall", stall, S(1) / 2)] {
        let mut unreported = 0;
        let mut outages = 0;
        for (n, seed) in [6, 20].into_iter().flat_map(|n| (0..by_effort(2, 20)).map(move |seed| (n, seed))) {
            let mut world = cluster(n, seed, lan());
            world.expects_false_failures = true;
            for _ in 0..5 {
                outage(&mut world, S(10));
                world.run_for(S(10) - S(1) / 100);
                let row = world.node(1).members().row(&world.processes[0].name);
                unreported += u32::from(row.is_some_and(|row| row.status() != Status::Failed));
                outages += 1;
                world.run_for(gap);
            }
        }
        assert_eq!(unreported, 0, "{name}: of {outages} outages");
    }
}
