//! Upgrades from snapshots that have no comment lines, because their agents sent events without stamps. The law does
//! not apply there in general, but ordinary upgrades must neither lose nor repeat an event.

use super::fleet::{Coalescing, Fleet, HostNumber, Site, Stop};
use super::verdict::Verdict;
use crate::chaos::run;
use crate::releases::Release;
use crate::seeds::runs;
use crate::setup::by_effort;
use fastrand::Rng;
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;

const NUM_HOSTS: usize = 6;
/// Time after its start from which an agent is used to send events. Before its first sync, its Lamport clock is behind.
const WARM_UP: Duration = Duration::from_secs(1);

/// A cluster in which one member after another sends events.
struct BusyCluster {
    fleet: Fleet,
    rng: Rng,
}

impl BusyCluster {
    /// Starts hosts without stamps. Each of them joins a random earlier one, after some events were sent.
    fn start(seed: u64) -> BusyCluster {
        let mut cluster = BusyCluster { fleet: Fleet::new(seed), rng: Rng::with_seed(!seed) };
        cluster.fleet.release = Release::WithoutStamps;
        for _ in 0..NUM_HOSTS {
            let seeds = cluster.rng.choice(cluster.fleet.running()).into_iter().collect();
            let host = cluster.fleet.add_host(Site::Home, seeds);
            cluster.fleet.start(host);
            cluster.fleet.world.run_for(WARM_UP);
            cluster.send_for(MS(500));
        }
        cluster
    }

    fn send_for(&mut self, length: Duration) {
        let end = self.fleet.world.now + length;
        while self.fleet.world.now < end {
            let world = &self.fleet.world;
            let is_warm = |pid: usize| world.now >= world.processes[pid].runs_since + WARM_UP;
            let mut senders = self.fleet.running();
            senders.retain(|host| self.fleet.pid(*host).is_some_and(is_warm));
            if let Some(sender) = self.rng.choice(senders) {
                self.fleet.send(sender, Coalescing::Off);
            }
            self.fleet.world.run_for(MS(self.rng.u64(5..400)));
        }
    }

    /// Stops some agents cleanly, starts them again with the current release, and waits until they are back.
    fn restart(&mut self, hosts: &[HostNumber]) {
        for host in hosts {
            if self.rng.u8(..3) == 0 {
                self.fleet.begin_leave(*host);
            } else {
                self.fleet.stop(*host, Stop::Terminate);
            }
        }
        while hosts.iter().any(|host| self.fleet.pid(*host).is_some()) {
            self.send_for(MS(100));
        }
        let downtime = MS(self.rng.u64(10..2_000));
        self.send_for(downtime);
        for host in hosts {
            self.fleet.upgrade(*host);
            self.fleet.start(*host);
        }
        self.send_for(WARM_UP);
        self.join_missing_members();
        let pause = MS(self.rng.u64(200..2_000));
        self.send_for(pause);
    }

    /// Joins the members that do not list each other. Agents that restart together can find only each other. An event that
    /// they send then would be lost on a member without stamps that stops before the next sync.
    fn join_missing_members(&mut self) {
        for host in 0..NUM_HOSTS {
            for other in 0..NUM_HOSTS {
                if !self.fleet.lists_as_alive(host, other) {
                    self.fleet.join(host, other);
                }
            }
        }
    }
}

/// Runs `scenario` with each seed, and checks that the law has held without any exception.
fn check_seeds(test: &'static str, scenario: impl Fn(u64) -> BusyCluster + Sync) {
    run(test, 0..runs(by_effort(4, 200)), &["obligations to run", "obligations to skip"], |seed| {
        let mut fleet = scenario(seed).fleet;
        let end = fleet.world.now;
        let verdict = Verdict::after_syncs(&mut fleet);
        verdict.assert_flawless();
        (verdict.tally, fleet.world.now.since(end))
    });
}

#[test]
fn upgrade_of_one_host_after_another_loses_and_repeats_nothing() {
    check_seeds("event_law::mixed::upgrade_of_one", |seed| {
        let mut cluster = BusyCluster::start(seed);
        let mut hosts = cluster.fleet.running();
        // The second round reads the snapshots that the first one has converted.
        for _ in 0..2 {
            cluster.rng.shuffle(&mut hosts);
            hosts.iter().for_each(|host| cluster.restart(&[*host]));
        }
        cluster
    });
}
