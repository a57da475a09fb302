//! Random scenarios. Members join, leave, crash, pause and change their address, while the network loses, delays,
//! duplicates and damages datagrams. An operator restarts members, sends events and queries, and rotates the key.

use crate::agreement::settling_bound;
use crate::forgeries;
use crate::key_operator::KeyOperator;
use crate::network::{LinkFault, NetworkFaults};
use crate::node::Node;
use crate::process::{Pid, Process};
use crate::random_events;
use crate::world::{Start, World};
use fastrand::Rng;
use serf::membership::{Config, Profile};
use serf::model::{NodeName, Status, Tags};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum delay of a datagram, in probe intervals.
pub(crate) const MAX_DELAY: u32 = 6;

/// Severity of the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Partitions are shorter than the minimum suspicion timeout, so that the cluster rarely splits into separate
    /// groups.
    Mild,
    /// All faults are possible, including long partitions, forged suspect and dead messages, and operators who remove
    /// live members.
    Wild,
}

/// A random scenario.
#[derive(Debug)]
pub(crate) struct Scenario {
    pub kind: Kind,
    /// Initial number of members.
    pub size: usize,
    pub length: Duration,
    /// Settings of the membership rules.
    pub config: Config,
    pub key_operator: KeyOperator,
    rng: Rng,
    /// Random number generator for user events and queries. The faults do not depend on it.
    event_rng: Rng,
    names: Vec<NodeName>,
    versions: u32,
}

impl Scenario {
    /// Creates a scenario from a seed, with a number of members in the range `sizes`.
    pub(crate) fn from_seed(seed: u64, sizes: std::ops::RangeInclusive<usize>) -> Scenario {
        let mut rng = Rng::with_seed(seed ^ 0x5eed_5eed);
        let kind = if rng.bool() { Kind::Mild } else { Kind::Wild };
        let profile = [Profile::Lan, Profile::Lan, Profile::Local, Profile::Wan][rng.usize(0..4)];
        let mut config = Config::for_profile(profile);
        let size = rng.usize(sizes);
        let mut length = config.probe_interval * rng.u32(20..60);
        if size > 200 {
            length = config.probe_interval * 15;
        }
        if kind == Kind::Wild && size <= 12 && rng.u32(0..3) == 0 {
            // Short timeouts make members remove failed ones during the scenario, in half of the cases long before all
            // others know about the failure. These scenarios take long, so they are used only with small clusters.
            let most = settling_bound(&config, size * 2) * 2;
            let mut timeout = || most.mul_f64(if rng.bool() { rng.f64() } else { 0.02 * rng.f64() });
            config.reconnect_timeout = timeout();
            config.tombstone_timeout = timeout();
            length = most;
        }
        let event_rng = Rng::with_seed(seed ^ 0x7a1c_7a1c);
        Scenario {
            kind,
            size,
            length,
            config,
            key_operator: KeyOperator::new(),
            rng,
            event_rng,
            names: Vec::new(),
            versions: 0,
        }
    }

    /// Starts all members at random times, and lets them join.
    pub(crate) fn start_members(&mut self, world: &mut World) {
        world.expects_false_failures = true;
        for _ in 0..self.size {
            self.newcomer(world);
            world.run_for(self.random_duration(Duration::from_millis(200)));
        }
        world.run_for(self.config.probe_interval * self.rng.u32(1..8));
    }

    /// Runs the scenario.
    pub(crate) fn run(&mut self, world: &mut World) {
        self.run_with(world, World::run_for);
    }

    /// Runs the scenario, and calls `pass` to advance the virtual time.
    pub(crate) fn run_with(&mut self, world: &mut World, mut pass: impl FnMut(&mut World, Duration)) {
        let end = world.now + self.length;
        // More events happen in larger clusters.
        let pace = self.config.probe_interval.mul_f64(4.0 / (2.0 + (self.size as f64).sqrt()));
        while world.now < end {
            let length = self.random_duration(pace);
            self.key_operator.work_for(world, length, &mut pass);
            self.act(world);
            self.operate(world);
            random_events::send_random_messages(world, &mut self.event_rng);
        }
    }

    fn random_duration(&mut self, most: Duration) -> Duration {
        most.mul_f64(self.rng.f64())
    }

    fn act(&mut self, world: &mut World) {
        match self.rng.u32(0..100) {
            0..10 => self.newcomer(world),
            10..20 => self.crash(world),
            20..36 => self.restart(world),
            36..44 => self.pause(world),
            44..53 => self.leave(world),
            53..63 => self.change_tags(world),
            63..72 => self.inject_faults(world),
            72..82 => self.cut(world),
            82..90 => self.remove(world),
            _ => forgeries::send(world, self.kind, &mut self.rng),
        }
    }

    /// Does routine work of an operator, or nothing.
    fn operate(&mut self, world: &mut World) {
        match self.event_rng.u32(0..16) {
            0 if self.key_operator.is_idle() => self.key_operator.rotate_twice(),
            1 => {
                self.crash(world);
                self.restart(world);
            }
            // A member joins again, as when a late attempt of `retry_join` succeeds.
            2 | 3 => {
                let members = world.pick(|p| {
                    p.is_active() && !p.paused && p.joining.is_none() && p.record.member_from.is_some()
                });
                if let [pid, seed] = self.event_rng.choose_multiple(members, 2)[..] {
                    world.tally.count("joins of members");
                    world.join(pid, world.processes[seed].addr);
                }
            }
            _ => {}
        }
    }

    fn tags(&mut self) -> Tags {
        self.versions += 1;
        Tags::from_pairs([format!("version={}", self.versions)]).expect("a small tag")
    }

    fn newcomer(&mut self, world: &mut World) {
        if self.names.len() >= self.size * 2 {
            return;
        }
        let name = NodeName::new(format!("m{:03}", self.names.len())).expect("a short name");
        self.names.push(name.clone());
        let addr = self.address_for(world, None);
        self.start(world, &name, addr, Vec::new());
    }

    fn start(&mut self, world: &mut World, name: &NodeName, addr: SocketAddr, snapshot: Vec<u8>) {
        let tags = self.tags();
        let keyring = Some(self.key_operator.keyring.clone());
        let pid = world.start_with(name, addr, Start { tags, snapshot, keyring, ..Start::default() });
        random_events::set_random_behaviour(world, pid, &mut self.event_rng);
        world.join_somewhere(pid);
    }

    /// Returns an address for a process: the previous one, the address of a process that has ended, or a new one.
    fn address_for(&mut self, world: &World, before: Option<SocketAddr>) -> SocketAddr {
        if let Some(addr) = before
            && world.at(addr).is_none()
            && self.rng.u32(0..4) > 0
        {
            return addr;
        }
        let vacant: Vec<SocketAddr> =
            world.processes.iter().map(|p| p.addr).filter(|a| world.at(*a).is_none()).collect();
        match self.rng.choice(vacant) {
            Some(addr) if self.rng.u32(0..4) == 0 => addr,
            _ => world.fresh_address(),
        }
    }

    /// Returns a random process that may end or pause. At least half of the members have to remain, so that the
    /// cluster survives.
    fn member_to_stop(&mut self, world: &World) -> Option<Pid> {
        let running = world.pick(|p| p.is_active() && !p.paused);
        let knowing = world.pick(|p| p.is_active() && p.joined && !p.paused);
        if knowing.len() <= (self.size / 2).max(2) {
            let strangers = world.pick(|p| p.is_active() && !p.joined && !p.paused);
            return self.rng.choice(strangers);
        }
        self.rng.choice(running)
    }

    fn random_member(&mut self, world: &World) -> Option<Pid> {
        self.rng.choice(world.pick(|p| p.is_active() && !p.paused))
    }

    /// Ends a process with SIGKILL or SIGTERM.
    fn crash(&mut self, world: &mut World) {
        let Some(pid) = self.member_to_stop(world) else { return };
        if self.event_rng.u32(0..3) == 0 {
            return world.terminate(pid);
        }
        world.tally.count("crashes");
        world.crash(pid);
    }

    fn restart(&mut self, world: &mut World) {
        let up = |name: &NodeName| world.processes.iter().any(|p| p.name == *name && p.node.is_some());
        let down: Vec<NodeName> = self.names.iter().filter(|name| !up(name)).cloned().collect();
        let Some(name) = self.rng.choice(down) else { return };
        let previous = world.processes.iter().rfind(|p| p.name == name);
        let before = previous.map(|p| p.addr);
        let snapshot =
            previous.filter(|_| self.event_rng.bool()).map(|p| p.snapshot.clone()).unwrap_or_default();
        world.tally.add("restarts with a snapshot", u64::from(!snapshot.is_empty()));
        let addr = self.address_for(world, before);
        let what = if before == Some(addr) { "restarts" } else { "restarts at another address" };
        world.tally.count(what);
        self.start(world, &name, addr, snapshot);
    }

    fn pause(&mut self, world: &mut World) {
        let Some(pid) = self.member_to_stop(world) else { return };
        let most = self.config.probe_interval * if self.rng.bool() { 2 } else { 15 };
        let length = self.random_duration(most);
        world.pause(pid, length);
    }

    fn leave(&mut self, world: &mut World) {
        let Some(pid) = self.member_to_stop(world) else { return };
        world.trace(|| format!("process {pid} starts to leave"));
        world.processes[pid].returns = self.rng.u32(0..3) == 0;
        world.with_node(pid, Node::leave);
    }

    fn change_tags(&mut self, world: &mut World) {
        let (Some(pid), tags) = (self.random_member(world), self.tags()) else { return };
        world.trace(|| format!("process {pid} changes its tags to {tags}"));
        world.with_node(pid, |node, now, out| node.set_tags(tags, now, out));
        world.tally.count("tag changes");
    }

    fn inject_faults(&mut self, world: &mut World) {
        let worst = if self.kind == Kind::Mild { 0.1 } else { 0.4 };
        let mut some = |worst: f64| if self.rng.bool() { worst * self.rng.f64() } else { 0.0 };
        let faults = NetworkFaults {
            loss: some(worst),
            duplicate: some(0.2),
            late: some(0.3),
            delay: self.config.probe_interval.mul_f64(some(f64::from(MAX_DELAY))),
            damage: some(0.05),
            refusal: some(0.05),
        };
        let length = self.random_duration(self.config.probe_interval * 15);
        world.inject_faults(faults, length);
    }

    /// Adds a partition in one or both directions between random members.
    fn cut(&mut self, world: &mut World) {
        let everyone: BTreeSet<SocketAddr> =
            world.processes.iter().filter(|p| p.node.is_some()).map(|p| p.addr).collect();
        let share = if self.rng.bool() { 0.0 } else { 0.5 };
        let mut some: BTreeSet<SocketAddr> =
            everyone.iter().filter(|_| self.rng.f64() < share).copied().collect();
        some.extend(self.rng.choice(everyone.iter().copied()));
        let others: BTreeSet<SocketAddr> = everyone.difference(&some).copied().collect();
        // In mild scenarios, the partition ends before any suspicion timeout can expire.
        let longest = match self.kind {
            Kind::Mild => self.config.suspicion_timeouts(1).0.mul_f64(0.6),
            Kind::Wild => self.config.suspicion_timeouts(self.size).0 * 5,
        };
        let length = self.random_duration(longest);
        let which = self.rng.u32(0..3);
        let loss = if self.rng.bool() { 1.0 } else { 0.3 + 0.7 * self.rng.f64() };
        if which != 0 {
            world.cut(LinkFault { from: some.clone(), to: others.clone(), loss }, length);
        }
        if which != 1 {
            world.cut(LinkFault { from: others, to: some, loss }, length);
        }
    }

    /// Removes a member that a random process has marked as failed, as an operator would with `force-leave`.
    fn remove(&mut self, world: &mut World) {
        let Some(pid) = self.random_member(world) else { return };
        let prune = self.kind == Kind::Wild && self.rng.bool();
        let rows = world.node(pid).members().rows();
        let failed: Vec<NodeName> =
            rows.filter(|r| r.status() == Status::Failed).map(|r| r.name.clone()).collect();
        let Some(name) = self.rng.choice(failed) else { return };
        world.trace(|| format!("process {pid} removes {name}, prune: {prune}"));
        world.with_node(pid, |node, now, out| node.force_leave(&name, prune, now, out));
        world.tally.count(if prune { "prunes" } else { "force-leaves" });
    }
}

/// Joins groups of members that have declared each other failed. The members would also reconnect automatically, but
/// this would take several simulated minutes in every scenario.
pub(crate) fn bridge(world: &mut World) {
    let live = world.pick(|p: &Process| p.is_active() && p.joined);
    let Some((&anchor, others)) = live.split_first() else { return };
    let connected = connected_members(world, anchor, &live);
    let addr = world.processes[anchor].addr;
    for pid in others.iter().filter(|pid| !connected.contains(*pid)) {
        world.tally.count("rejoins");
        world.join(*pid, addr);
    }
}

/// Returns all members that are connected to `anchor`, directly or through other members. Two members are connected if
/// either lists the other. This is enough, because a probe also tells its receiver that the tables differ.
fn connected_members(world: &World, anchor: Pid, live: &[Pid]) -> BTreeSet<Pid> {
    let knows = |a: Pid, b: Pid| {
        let name = &world.processes[b].name;
        let addr = world.processes[b].addr;
        world.node(a).members().row(name).is_some_and(|r| r.is_active() && r.addr == addr)
    };
    let mut found = BTreeSet::from([anchor]);
    let mut frontier = vec![anchor];
    while let Some(a) = frontier.pop() {
        for &b in live {
            if !found.contains(&b) && (knows(a, b) || knows(b, a)) {
                found.insert(b);
                frontier.push(b);
            }
        }
    }
    found
}
