//! Limits that end a simulation which would otherwise never end, or whose agents flood the network.

use crate::process::Pid;
use crate::world::World;
use serf::model::Moment;
use std::time::Duration;

/// Maximum number of steps for each process that has been started. It catches a livelock in which no time passes.
const MAX_STEPS_PER_PROCESS: u64 = 2_000_000;
/// Limit for [`Limits::datagrams_per_second`] in small clusters whose users send only a few requests per second. Their
/// agents send up to 350.
pub(crate) const QUIET_DATAGRAM_RATE: u32 = 1000;

#[derive(Debug)]
pub(crate) struct Limits {
    /// Maximum virtual time. It ends each loop of a test that waits in vain.
    pub time: Duration,
    /// Maximum number of datagrams that one process sends in a second.
    pub datagrams_per_second: u32,
    seed: u64,
    steps: u64,
}

impl Limits {
    pub(crate) fn new(seed: u64) -> Limits {
        Limits { time: Duration::from_hours(12), datagrams_per_second: u32::MAX, seed, steps: 0 }
    }
}

impl World {
    /// Advances the clock by one step. Panics if the simulation has taken too many steps, or too much time.
    pub(crate) fn step_to(&mut self, time: Moment) {
        self.now = time;
        self.limits.steps += 1;
        let Limits { time: max_time, seed, steps, .. } = self.limits;
        let max_steps = MAX_STEPS_PER_PROCESS * (1 + self.processes.len() as u64);
        assert!(
            steps <= max_steps && time <= Moment::ZERO + max_time,
            "seed {seed}: the simulation has not ended at {time}, after {steps} steps"
        );
    }

    /// Counts a datagram of a process. Panics if the process has sent too many in this second.
    pub(crate) fn count_datagram(&mut self, pid: Pid) {
        let (since, count) = &mut self.processes[pid].recent_datagrams;
        if self.now.since(*since) >= Duration::from_secs(1) {
            *since = self.now;
            *count = 0;
        }
        *count += 1;
        let Limits { datagrams_per_second: limit, seed, .. } = self.limits;
        assert!(
            *count <= limit,
            "seed {seed}: at {}, process {pid} exceeds {limit} datagrams per second",
            self.now
        );
    }
}

#[test]
#[should_panic = "seed 7: the simulation has not ended"]
fn endless_wait_fails() {
    let mut world = crate::setup::cluster(2, 7, crate::setup::lan());
    world.limits.time = Duration::from_secs(60);
    loop {
        world.run_for(Duration::from_secs(1));
    }
}

#[test]
#[should_panic = "seed 7: the simulation has not ended"]
fn livelock_fails() {
    let mut world = World::new(7, crate::setup::lan());
    loop {
        world.run_for(Duration::ZERO);
    }
}

#[test]
#[should_panic = "process 0 exceeds 20 datagrams per second"]
fn flood_fails() {
    let mut world = crate::setup::cluster(3, 7, crate::setup::lan());
    world.limits.datagrams_per_second = 20;
    for number in 0..100 {
        world.send_user_event(0, "flood", &[number], false);
        world.run_for(Duration::from_millis(5));
    }
}
