//! Pairs under random faults that overlap, also at a distance.
//!
//! * Safety: a host does not take the address if the other one has been answering ARP requests for it.
//! * Recovery: after the faults, exactly one host has the address, has announced it last, and keeps it.
//!
//! `leader/cells` has the promises about takeover times. `SERF_SIM_RUNS=2000` runs 2,000 seeds.

use super::hosts::{BOTH, Pair};
use crate::chaos::run;
use crate::leader::contest::{MS, S, STEP, set_stop_time};
use crate::leader::random_faults::pick;
use crate::network::NetworkFaults;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::shortage::{Resources, Shortage};
use crate::sites::Sites;
use crate::switch::PortState;
use crate::tally::Tally;
use fastrand::Rng;
use serf::election::ArpAbility;
use serf::model::Moment;
use serf::tasks::IfCheckFails;
use std::time::Duration;

/// Time after the end of a fault in which a host can still act on the ARP requests that it has sent before.
const AFTERMATH: Duration = Duration::from_millis(1100);
/// Time for which a host waits for the reply to each ARP request before a takeover.
const ARP_TIMEOUT: Duration = Duration::from_millis(250);
/// Time in which the hosts list each other again after a fault of the network.
const RECONNECT_TIME: Duration = Duration::from_secs(2);
/// Maximum time from the end of the faults until one host has the address, and has announced it last.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// Time in which a host with a higher priority has then taken over.
const HANDOVER_TIME: Duration = Duration::from_secs(40);
const LONG: Duration = Duration::from_secs(1000);

struct Run {
    pair: Pair,
    rng: Rng,
    /// Last time at which no ARP reply could have protected the address.
    unprotected_at: Moment,
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut rng = Rng::with_seed(seed);
        let has_scripts = rng.bool();
        let stop_time = pick(&mut rng, &[None, None, Some(Duration::ZERO), Some(S(2))]);
        let mut pair = Pair::switched_off(seed, |host| {
            let config = host.election.as_mut().expect("the host takes part");
            config.rules.priority = pick(&mut rng, &[0, 0, 1]);
            config.if_check_fails = pick(&mut rng, &[IfCheckFails::Withdraw, IfCheckFails::LeadAsLastResort]);
            if has_scripts {
                config.start = "start".into();
                config.stop = "stop".into();
            }
            if let Some(time) = if has_scripts { Some(S(1)) } else { stop_time } {
                set_stop_time(config, time);
            }
            host.drift = pick(&mut rng, &[-0.01, 0.0, 0.01]);
            host.start_takes = MS(pick(&mut rng, &[10, 500]));
            host.stop_takes = MS(pick(&mut rng, &[10, 800]));
            host.port.ability = (rng.u8(..10) == 0).then_some(ArpAbility::Waived);
        });
        pair.contest.world.set_sites(Sites::from_seed(seed, &lan()));
        // The orders of the names and of the hardware addresses are independent.
        if rng.bool() {
            let [first, second] = &mut pair.contest.world.hosts[..] else { unreachable!("there are two") };
            std::mem::swap(&mut first.name, &mut second.name);
        }
        Run { pair, rng, unprotected_at: Moment::ZERO }
    }

    fn inject_fault(&mut self) {
        let at = self.rng.usize(..2);
        let faults = [
            "firewall",
            "deaf",
            "cut",
            "cable",
            "no ARP",
            "loss",
            "delay",
            "heal",
            "heal",
            "off",
            "reboot",
            "kill",
            "shutdown",
            "leave",
            "pause",
            "service",
            "maintenance",
            "two maintenances",
        ];
        let fault = match pick(&mut self.rng, &faults) {
            _ if !self.pair.contest.world.has_agent(at) => "boot",
            _ if !self.pair.contest.world.is_running(at) => "heal",
            fault => fault,
        };
        let contest = &mut self.pair.contest;
        contest.world.trace(|| format!("FAULT {fault} at {at}{}", contest.describe()));
        contest.world.tally.count(fault);
        if matches!(fault, "firewall" | "cut" | "cable") {
            contest.split(&[at], LONG);
        }
        match fault {
            "deaf" => contest.cut(&[1 - at], &[at], LONG),
            "cut" | "no ARP" => contest.world.hosts[at].port.state = PortState::Dead,
            "cable" => contest.world.hosts[at].has_link = false,
            "loss" => contest.world.inject_faults(NetworkFaults { loss: 0.5, ..Default::default() }, S(5)),
            "delay" => {
                let faults = NetworkFaults { late: 0.5, delay: S(2), duplicate: 0.1, ..Default::default() };
                contest.world.inject_faults(faults, S(5));
            }
            "heal" => self.heal_network(),
            "off" | "reboot" => contest.switch_off(at),
            "kill" => contest.kill(at),
            "shutdown" | "leave" => contest.shut_down(at, fault == "leave"),
            "pause" => contest.pause(at, MS(pick(&mut self.rng, &[300, 2000, 6000]))),
            "service" => contest.reload(at, |host| host.is_service_down ^= true),
            "maintenance" => contest.reload(at, |host| host.maintenance = host.maintenance.xor(Some("vip"))),
            "two maintenances" => {
                BOTH.into_iter().for_each(|at| contest.reload(at, |host| host.maintenance = Some("vip")))
            }
            _ => {}
        }
        if matches!(fault, "boot" | "reboot") {
            self.pair.contest.boot(at, self.rng.bool());
        }
    }

    fn heal_network(&mut self) {
        self.pair.heal();
        self.pair.contest.world.hosts.iter_mut().for_each(|host| host.has_link = true);
    }

    /// Returns whether the injected faults let ARP protect the address (`serf help unusual pairs`).
    fn is_protected_by_arp(&self) -> bool {
        let world = &self.pair.contest.world;
        let hosts = &world.hosts;
        let is_link_good = world.longest_round_trip() <= ARP_TIMEOUT
            && world.network.is_sound_since(world.now.minus(RECONNECT_TIME), hosts[0].addr, hosts[1].addr);
        hosts.iter().all(|host| {
            // Assumption: ARP packets pass between the hosts.
            let can_ask =
                host.port.ability.is_none() && host.has_link && host.port.state == PortState::Working;
            // Assumption: no agent acts on old replies, because it has stood still and has got no votes in time.
            let stands_still = world.processes[host.pid].paused || host.is_stalled() && !is_link_good;
            can_ask && !stands_still
        })
    }

    /// Advances the time, and checks the law of safety.
    fn run_for(&mut self, length: Duration) {
        for _ in 0..length.as_millis() / STEP.as_millis() {
            let before = self.pair.holders();
            if before.is_empty() || !self.is_protected_by_arp() {
                self.unprotected_at = self.pair.contest.world.now;
            }
            self.pair.run_for(STEP);
            let contest = &mut self.pair.contest;
            let now = contest.world.now;
            if before != BOTH && contest.holders() == BOTH {
                contest.world.tally.count("second holders");
                assert!(
                    now <= self.unprotected_at + AFTERMATH,
                    "a second holder at {now}: {}",
                    contest.describe()
                );
            }
        }
    }

    /// Ends all faults.
    fn repair(&mut self) {
        self.heal_network();
        for at in BOTH {
            self.pair.contest.world.set_shortage(at, None);
            self.pair.contest.reload(at, |host| {
                host.is_service_down = false;
                host.maintenance = None;
            });
            // An agent that is stopping cannot be started yet.
            while self.pair.contest.world.hosts[at].is_stopping() {
                self.run_for(STEP);
            }
            if !self.pair.contest.world.has_agent(at) {
                self.pair.contest.boot(at, self.rng.bool());
            }
        }
    }

    /// Returns the time until exactly one host has the address, and has announced it last.
    fn wait_for_one_holder(&mut self) -> Duration {
        let start = self.pair.contest.world.now;
        while let Err(why) = self.pair.sole_announcer() {
            let contest = &self.pair.contest;
            let now = contest.world.now;
            assert!(now < start + RECOVERY_TIME, "at {now}, {why}: {}", contest.describe());
            self.run_for(STEP);
        }
        self.pair.contest.world.now.since(start)
    }

    fn check_steady_holder(&mut self) {
        self.run_for(HANDOVER_TIME);
        let holder = self.pair.sole_announcer();
        let times = self.pair.run_for(RECOVERY_TIME);
        let is_steady = (times.vacant + times.two_holders).is_zero() && self.pair.sole_announcer() == holder;
        assert!(holder.is_ok() && is_steady, "{holder:?}, {times:?}: {}", self.pair.contest.describe());
    }
}

fn run_one(seed: u64, resources: Resources) -> (Tally, Duration) {
    let mut run = Run::new(seed);
    let mut slowest = Duration::ZERO;
    for _ in 0..3 {
        for _ in 0..run.rng.usize(1..10) {
            if resources == Resources::Scarce && run.rng.bool() {
                let length = MS(run.rng.u64(..30_000));
                run.pair.contest.world.cause_shortage(run.rng.usize(..2), length, &mut run.rng);
            }
            run.inject_fault();
            let length = pick(&mut run.rng, &[50, 500, 2000, 4000, 8000]);
            run.run_for(MS(length));
        }
        run.repair();
        slowest = slowest.max(run.wait_for_one_holder());
    }
    run.check_steady_holder();
    (run.pair.contest.world.tally, slowest)
}

#[test]
fn no_takeover_beside_a_known_holder_and_one_holder_after_the_faults() {
    let expected = [
        "second holders",
        "firewall",
        "deaf",
        "cut",
        "cable",
        "kill",
        "leave",
        "pause",
        "setups with several sites",
    ];
    run("pair::laws::no_takeover", 0..runs(by_effort(24, 2000)), &expected, |seed| {
        run_one(seed, Resources::Plenty)
    });
}

#[test]
fn laws_also_hold_on_hosts_with_shortages() {
    let seeds = 0..runs(by_effort(8, 2000));
    run("pair::laws::laws_also_hold", seeds, &Shortage::NAMES, |seed| run_one(seed, Resources::Scarce));
}
