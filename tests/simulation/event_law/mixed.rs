//! Clusters with members whose events have no stamps, like those of HashiCorp's agent. The law does not apply there in
//! general, but ordinary restarts and upgrades must neither lose nor repeat an event.

use super::fleet::{Coalescing, Fleet, HostNumber, Site, Stop};
use super::judge::OBLIGATIONS;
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
    /// Starts a host for each release. Each of them joins a random earlier one, after some events were sent.
    fn start(seed: u64, releases: [Release; NUM_HOSTS]) -> BusyCluster {
        let mut cluster = BusyCluster { fleet: Fleet::new(seed), rng: Rng::with_seed(!seed) };
        for release in releases {
            cluster.fleet.release = release;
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

/// Runs `scenario` with each seed, and checks that the law has held.
fn check_seeds(test: &'static str, scenario: impl Fn(u64) -> BusyCluster + Sync) {
    run(test, 0..runs(by_effort(4, 200)), &[OBLIGATIONS], |seed| {
        let mut fleet = scenario(seed).fleet;
        let end = fleet.world.now;
        let verdict = fleet.judge_after_syncs();
        assert_eq!(verdict.find_any(), Ok(()));
        (verdict.tally, fleet.world.now.since(end))
    });
}

#[test]
fn restarts_beside_members_without_stamps_lose_and_repeat_nothing() {
    check_seeds("event_law::mixed::restarts", |seed| {
        let mut rng = Rng::with_seed(seed);
        let mut releases = [Release::Current; NUM_HOSTS];
        releases[..rng.usize(1..NUM_HOSTS)].fill(Release::WithoutStamps);
        rng.shuffle(&mut releases);
        let current: Vec<_> = (0..NUM_HOSTS).filter(|host| releases[*host] == Release::Current).collect();
        let mut cluster = BusyCluster::start(seed, releases);
        for _ in 0..5 {
            cluster.restart(&[current[rng.usize(..current.len())]]);
        }
        cluster
    });
}

/// Upgrades all hosts in a random order, and then restarts them once more.
fn upgrade_in_batches(seed: u64, batch_size: usize) -> BusyCluster {
    let mut cluster = BusyCluster::start(seed, [Release::WithoutStamps; NUM_HOSTS]);
    let mut hosts = cluster.fleet.running();
    for _ in 0..2 {
        cluster.rng.shuffle(&mut hosts);
        hosts.chunks(batch_size).for_each(|batch| cluster.restart(batch));
    }
    cluster
}

#[test]
fn upgrade_of_one_host_after_another_loses_and_repeats_nothing() {
    check_seeds("event_law::mixed::upgrade_of_one", |seed| upgrade_in_batches(seed, 1));
}

#[test]
fn upgrade_in_batches_loses_and_repeats_nothing() {
    check_seeds("event_law::mixed::upgrade_in_batches", |seed| {
        upgrade_in_batches(seed, Rng::with_seed(seed).usize(2..=4))
    });
}
