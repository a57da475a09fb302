//! Random schedules of joins, restarts, faults and user events.

use super::fleet::{Coalescing, Fleet, HostNumber, Receiver, Site, Stop};
use crate::network::NetworkFaults;
use crate::shortage::Resources;
use fastrand::Rng;
use serf::model::Moment;
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

const NUM_STEPS: usize = 36;
/// Number of hosts from which no more are added.
const MAX_HOSTS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Send,
    Stop,
    Start,
    Restart,
    RestartAll,
    /// A new host joins a member.
    Join,
    /// A member joins a new host.
    Add,
    /// New hosts find each other, and then a member.
    AddGroup,
    Replace,
    Reinstall,
    LosePackets,
    Partition,
    /// A new agent starts without seeds, and sends an event.
    StartAlone,
    FoundCluster,
    Merge,
    Move,
}

/// Steps of all schedules, each with its weight.
const EVERYDAY: &[(Step, usize)] = &[
    (Step::Send, 24),
    (Step::Stop, 6),
    (Step::Start, 8),
    (Step::Restart, 6),
    (Step::RestartAll, 1),
    (Step::Join, 3),
    (Step::Add, 2),
    (Step::AddGroup, 2),
    (Step::Replace, 2),
    (Step::Reinstall, 2),
];
/// Groups of further steps. A schedule has each group with a probability of one half.
const EXTRAS: [&[(Step, usize)]; 3] = [
    &[(Step::LosePackets, 2), (Step::Partition, 4)],
    &[(Step::StartAlone, 2), (Step::FoundCluster, 2), (Step::Merge, 4)],
    &[(Step::Move, 4)],
];

pub(super) struct Schedule<'a> {
    fleet: &'a mut Fleet,
    rng: Rng,
    /// Possible steps. A step is repeated according to its weight.
    steps: Vec<Step>,
    /// Time at which the last shortage or fault of the network ends.
    faults_end: Moment,
}

impl Schedule<'_> {
    /// Runs the schedule of this seed. At its end, all agents run, and those of a site are one cluster.
    pub(super) fn run(fleet: &mut Fleet, seed: u64, resources: Resources) {
        let mut rng = Rng::with_seed(!seed);
        let extras = EXTRAS.into_iter().filter(|_| rng.bool()).flatten();
        let steps = EVERYDAY.iter().chain(extras).flat_map(|(step, weight)| vec![*step; *weight]).collect();
        let faults_end = fleet.world.now;
        let mut schedule = Schedule { fleet, rng, steps, faults_end };
        schedule.found_cluster(Site::Home);
        if schedule.steps.contains(&Step::Move) {
            schedule.found_cluster(Site::Away);
        }
        // A separate generator keeps the steps the same as without shortages.
        let mut shortage_rng = Rng::with_seed(seed);
        for _ in 0..NUM_STEPS {
            if resources == Resources::Scarce && shortage_rng.u8(..3) == 0 {
                schedule.cause_shortage(&mut shortage_rng);
            }
            schedule.pause();
            schedule.take_random_step();
        }
        schedule.repair();
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.rng.usize(..values.len())]
    }

    fn pause(&mut self) {
        let limit = self.pick(&[MS(5), MS(100), S(1), S(1), S(4), S(20)]);
        self.fleet.world.run_for(limit.mul_f64(self.rng.f64()));
    }

    fn take_random_step(&mut self) {
        let step = self.steps[self.rng.usize(..self.steps.len())];
        let Some(host) = self.rng.choice(self.fleet.running()) else { return self.start_any() };
        let site = self.fleet.hosts[host].site;
        let is_full = self.fleet.hosts.iter().filter(|host| !host.is_retired).count() >= MAX_HOSTS;
        self.fleet.world.trace(|| format!("step: {step:?}, host {host}"));
        match step {
            Step::Join | Step::Add | Step::AddGroup | Step::StartAlone | Step::FoundCluster if is_full => {
                self.send(host)
            }
            Step::Send => self.send(host),
            Step::Stop if self.rng.u8(..4) == 0 => self.fleet.begin_leave(host),
            Step::Stop => self.stop(host),
            Step::Start => self.start_any(),
            Step::Restart => {
                self.stop(host);
                self.pause();
                self.start(host);
            }
            Step::RestartAll => self.restart_all(),
            Step::Join => self.join_new_host(host),
            Step::Add => {
                let new = self.start_new_host(site, Vec::new());
                self.join(host, new);
            }
            Step::AddGroup => self.add_group(host),
            Step::Replace => self.replace(host),
            Step::Reinstall => self.reinstall(host),
            Step::LosePackets => self.lose_packets(),
            Step::Partition => self.partition(),
            Step::StartAlone => {
                let new = self.start_new_host(site, Vec::new());
                self.send(new);
            }
            Step::FoundCluster => self.found_cluster(site),
            Step::Merge => self.join_any(host),
            Step::Move => self.move_host(host),
        }
    }

    // ---- events ----

    fn send(&mut self, host: HostNumber) {
        use Coalescing::{Off, OwnName, SharedName};
        let coalescing = self.pick(&[Off, Off, Off, OwnName, OwnName, SharedName]);
        self.fleet.send(host, coalescing);
    }

    /// Sometimes sends an event, from this host or from any other, and then lets a few milliseconds pass.
    fn maybe_send(&mut self, host: HostNumber) {
        if self.rng.bool() {
            return;
        }
        let other = self.rng.choice(self.fleet.running()).filter(|_| self.rng.bool());
        self.send(other.unwrap_or(host));
        let pause = self.pick(&[0, 1, 5, 300]);
        self.fleet.world.run_for(MS(pause));
    }

    // ---- restarts ----

    fn stop(&mut self, host: HostNumber) {
        self.maybe_send(host);
        let how = self.pick(&[Stop::Leave, Stop::Terminate, Stop::Terminate, Stop::Crash, Stop::Crash]);
        self.fleet.world.tally.count(match how {
            Stop::Leave => "leaves",
            Stop::Terminate => "stops without a leave",
            Stop::Crash => "crashes",
        });
        self.fleet.stop(host, how);
    }

    fn start(&mut self, host: HostNumber) {
        self.fleet.start(host);
        self.fleet.world.run_for(MS(self.rng.u64(..20)));
        self.maybe_send(host);
    }

    fn start_any(&mut self) {
        if let Some(host) = self.rng.choice(self.fleet.stopped()) {
            self.start(host);
        }
    }

    fn restart_all(&mut self) {
        self.fleet.world.tally.count("restarts of all hosts");
        let mut hosts = self.fleet.running();
        self.rng.shuffle(&mut hosts);
        hosts.iter().for_each(|host| self.stop(*host));
        self.rng.shuffle(&mut hosts);
        for host in hosts {
            self.pause();
            self.start(host);
        }
    }

    // ---- joins ----

    fn start_new_host(&mut self, site: Site, seeds: Vec<HostNumber>) -> HostNumber {
        let host = self.fleet.add_host(site, seeds);
        match self.rng.u8(..6) {
            // Such a host has no handler. Its waiting events would outlast the leave, and run on what is a new member.
            0 => self.fleet.hosts[host].rejoins_after_leave = false,
            1..=3 => {
                self.fleet.hosts[host].receiver =
                    Receiver::Handler { takes: self.pick(&[MS(10), S(1), S(3)]) }
            }
            _ => {}
        }
        self.start(host);
        host
    }

    fn join(&mut self, host: HostNumber, other: HostNumber) {
        self.maybe_send(other);
        self.fleet.join(host, other);
        let pause = self.pick(&[0, 1, 3, 10]);
        self.fleet.world.run_for(MS(pause));
        self.maybe_send(host);
    }

    /// Returns a random other host of the same site whose agent runs.
    fn neighbour(&mut self, host: HostNumber) -> Option<HostNumber> {
        let mut others = self.fleet.running();
        others.retain(|other| *other != host && self.fleet.hosts[*other].site == self.fleet.hosts[host].site);
        self.rng.choice(others)
    }

    /// Connects a host with a random neighbour, in either direction.
    fn join_any(&mut self, host: HostNumber) {
        match self.neighbour(host) {
            Some(other) if self.rng.bool() => self.join(host, other),
            Some(other) => self.join(other, host),
            None => {}
        }
    }

    fn join_new_host(&mut self, member: HostNumber) {
        let site = self.fleet.hosts[member].site;
        if self.rng.bool() {
            self.start_new_host(site, vec![member]);
        } else {
            let new = self.start_new_host(site, Vec::new());
            self.join(new, member);
        }
    }

    /// Starts hosts that have each other and a member as seeds. They reach the member a few seconds late.
    fn add_group(&mut self, member: HostNumber) {
        self.fleet.world.tally.count("groups of new hosts");
        let site = self.fleet.hosts[member].site;
        let group: Vec<_> =
            (0..self.rng.usize(2..=3)).map(|_| self.fleet.add_host(site, Vec::new())).collect();
        let length = MS(self.rng.u64(..5_000));
        self.isolate(&group, length);
        for host in &group {
            let others = group.iter().filter(|other| *other != host);
            self.fleet.hosts[*host].seeds = others.copied().chain([member]).collect();
            self.start(*host);
        }
    }

    fn found_cluster(&mut self, site: Site) {
        let first = self.start_new_host(site, Vec::new());
        for _ in 0..self.rng.usize(1..=2) {
            self.pause();
            self.join_new_host(first);
        }
        self.send(first);
    }

    // ---- changes of hosts ----

    fn replace(&mut self, host: HostNumber) {
        self.fleet.world.tally.count("replaced hosts");
        let new = self.start_new_host(self.fleet.hosts[host].site, Vec::new());
        self.join_any(new);
        self.stop(host);
        self.fleet.hosts[host].is_retired = true;
    }

    /// Deletes the snapshot of a host. Without a join, it is left to the other members to find the new agent.
    fn reinstall(&mut self, host: HostNumber) {
        self.fleet.world.tally.count("reinstalled hosts");
        self.stop(host);
        self.fleet.erase(host);
        self.pause();
        self.start(host);
        if self.rng.bool() {
            self.join_any(host);
        }
    }

    fn move_host(&mut self, host: HostNumber) {
        self.fleet.world.tally.count("moved hosts");
        self.stop(host);
        self.fleet.relocate(host);
        self.pause();
        self.start(host);
        self.join_any(host);
    }

    /// Begins a shortage on any host that has a handler.
    fn cause_shortage(&mut self, rng: &mut Rng) {
        let world = &mut self.fleet.world;
        let Some(at) = rng.choice(0..world.hosts.len()) else { return };
        let length = MS(rng.u64(..30_000));
        world.cause_shortage(at, length, rng);
        self.faults_end = self.faults_end.max(world.now + length);
    }

    // ---- faults of the network ----

    fn lose_packets(&mut self) {
        let length = S(self.rng.u64(1..30));
        let faults = NetworkFaults { loss: self.pick(&[0.05, 0.2]), ..NetworkFaults::default() };
        self.fleet.world.inject_faults(faults, length);
        self.faults_end = self.faults_end.max(self.fleet.world.now + length);
    }

    fn partition(&mut self) {
        self.fleet.world.tally.count("partitions");
        // The numbers include those of hosts that will be added during the partition.
        let side: Vec<_> =
            (0..self.fleet.hosts.len() + MAX_HOSTS).filter(|_| self.rng.u8(..3) == 0).collect();
        let length = S(self.rng.u64(1..40));
        self.isolate(&side, length);
    }

    fn isolate(&mut self, hosts: &[HostNumber], length: Duration) {
        self.fleet.isolate(hosts, length);
        self.faults_end = self.faults_end.max(self.fleet.world.now + length);
    }

    /// Waits for the end of all faults, starts all agents, and joins those that have not found each other.
    fn repair(&mut self) {
        self.fleet.world.trace(|| "step: repair".to_string());
        self.fleet.world.run_until(self.faults_end.max(self.fleet.world.now));
        for host in 0..self.fleet.hosts.len() {
            if !self.fleet.running().contains(&host) {
                self.fleet.stop(host, Stop::Leave);
            }
        }
        self.fleet.stopped().into_iter().for_each(|host| self.start(host));
        self.fleet.world.run_for(S(5));
        let hosts = self.fleet.running();
        for host in &hosts {
            let site = self.fleet.hosts[*host].site;
            let first = *hosts.iter().find(|other| self.fleet.hosts[**other].site == site).unwrap_or(host);
            if !self.fleet.lists_as_alive(*host, first) {
                self.join(*host, first);
            }
        }
    }
}
