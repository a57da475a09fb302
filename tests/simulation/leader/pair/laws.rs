//! Pairs under random faults that overlap, also at a distance. Two laws have to hold:
//!
//! 1. A host does not take the address while it receives the other's vote requests as a leader, or its ARP replies.
//!    There are three exceptions (`serf help limits of a pair`):
//!    * A leader whose term has outlasted a stall of its scripts adds the address again, also beside a second leader
//!      that is behind a firewall or receives nothing.
//!    * A leader that wakes up with stalled scripts votes for the other host before its address has expired.
//!    * After a stall or a cut, a standby takes over before the ARP reply of a distant leader arrives.
//! 2. Ten seconds after all faults have ended, exactly one host has the address, and has announced it last. A
//!    handover to a higher priority may just be under way (`serf help takeover time`).
//!
//! `SERF_SIM_RUNS=2000` runs 2,000 seeds.

use super::MAX_ADDRESS_OVERHANG;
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
use serf::model::{Moment, Role, Status};
use serf::tasks::IfCheckFails;
use std::time::Duration;

/// Time for which a way has to be open before the first law counts a host as receiving. It is the longest that a host
/// can act on its last ARP request.
const RECEPTION_TIME: Duration = Duration::from_millis(800);
/// Time for which a host waits for the reply to each ARP request before a takeover.
const ARP_TIMEOUT: Duration = Duration::from_millis(250);
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(10);
/// Time for a handover between distant hosts.
const HANDOVER_TIME: Duration = Duration::from_secs(1);
const LONG: Duration = Duration::from_secs(1000);

struct Run {
    pair: Pair,
    rng: Rng,
    /// For each host, the times for which it has received the other's requests as a leader, and its ARP replies.
    receptions: [[Duration; 2]; 2],
    /// Last time at which each host was a leader with stalled scripts.
    stalled_leader_at: [Option<Moment>; 2],
    /// Last time at which the scripts or the whole agent of each host stood still.
    stalled_at: [Option<Moment>; 2],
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
        Run { pair, rng, receptions: Default::default(), stalled_leader_at: [None; 2], stalled_at: [None; 2] }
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

    /// Returns whether a host receives the other's vote requests as a leader, and whether it gets its ARP replies.
    fn receives(&self, at: usize) -> [bool; 2] {
        let contest = &self.pair.contest;
        let world = &contest.world;
        let (own, other) = (&world.hosts[at], &world.hosts[1 - at]);
        if !world.is_running(at) || world.now >= other.address_until {
            return [false; 2];
        }
        let is_listed = |by: usize| {
            let row = world.node(world.hosts[by].pid).members().row(&world.hosts[1 - by].name);
            row.is_some_and(|row| row.status() != Status::Left && row.meta.tags().value("vip").is_some())
        };
        let votes = world.is_running(1 - at)
            && contest.status(1 - at).is_some_and(|status| status.role == Role::Active)
            && BOTH.into_iter().all(is_listed)
            && world.network.loss(other.addr, own.addr) == 0.0
            && world.network.faults.late == 0.0;
        let arp = own.port.ability.is_none()
            && [own, other].iter().all(|host| host.has_link && host.port.state == PortState::Working);
        [votes, arp]
    }

    fn is_stalled_leader(&self, at: usize) -> bool {
        let contest = &self.pair.contest;
        contest.world.hosts[at].is_stalled() && contest.status(at).is_some_and(|it| it.role == Role::Active)
    }

    fn note_stalls(&mut self) {
        let world = &self.pair.contest.world;
        for at in BOTH {
            if world.hosts[at].is_stalled() || world.has_agent(at) && !world.is_running(at) {
                self.stalled_at[at] = Some(world.now);
            }
            if self.is_stalled_leader(at) {
                self.stalled_leader_at[at] = Some(world.now);
            }
        }
    }

    /// Returns whether a leader's stall has just ended. If it ends at the very end of a step, the leader adds its
    /// address in the next step.
    fn resumes_term(&self, at: usize) -> bool {
        self.stalled_leader_at[at].is_some_and(|time| self.pair.contest.world.now <= time + STEP * 2)
    }

    /// Returns whether a host's agent has ended its term, but cannot remove the address in its last second.
    fn has_leftover_address(&self, at: usize) -> bool {
        let world = &self.pair.contest.world;
        world.is_running(at)
            && world.hosts[at].is_stalled()
            && !self.is_stalled_leader(at)
            && world.hosts[at].address_until <= world.now + MAX_ADDRESS_OVERHANG
    }

    /// Returns whether a host may still be waiting for a distant host's first ARP reply. Such a reply counts only for
    /// the next request, and a stalled host sends no requests.
    fn awaits_distant_reply(&self, at: usize) -> bool {
        let world = &self.pair.contest.world;
        let [_, arp] = self.receptions[at];
        let has_stalled = self.stalled_at[at].is_some_and(|time| world.now < time + RECEPTION_TIME);
        world.network.inner.sites.round_trip(world.hosts[0].addr, world.hosts[1].addr) > ARP_TIMEOUT
            && (has_stalled || arp < RECEPTION_TIME + ARP_TIMEOUT)
    }

    /// Advances the time, and checks the first law.
    fn run_for(&mut self, length: Duration) {
        for _ in 0..length.as_millis() / STEP.as_millis() {
            let before = self.pair.holders();
            self.note_stalls();
            self.pair.run_for(STEP);
            let holders = self.pair.holders();
            for at in BOTH {
                let receives = self.receives(at);
                for (time, receives) in self.receptions[at].iter_mut().zip(receives) {
                    *time = if receives { *time + STEP } else { Duration::ZERO };
                }
                if holders.contains(&at) && !before.contains(&at) {
                    let resumes = self.resumes_term(at);
                    let may_ignore_arp = self.has_leftover_address(1 - at) || self.awaits_distant_reply(at);
                    let contest = &mut self.pair.contest;
                    contest.world.tally.count(if holders.len() == 1 {
                        "takeovers"
                    } else {
                        "second holders"
                    });
                    let [votes, arp] = self.receptions[at];
                    assert!(
                        resumes || votes < RECEPTION_TIME && (arp < RECEPTION_TIME || may_ignore_arp),
                        "law 1: at {}, host {at} takes the address after {votes:?} and {arp:?}: {}",
                        contest.world.now,
                        contest.describe()
                    );
                }
            }
        }
    }

    fn priority(&self, at: usize) -> Option<u32> {
        self.pair.contest.world.hosts[at].election.as_ref().map(|config| config.rules.priority)
    }

    /// Ends all faults, and checks the second law.
    fn repair(&mut self) -> Duration {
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
        let start = self.pair.contest.world.now;
        let mut recovery = Duration::ZERO;
        let mut end = start + MAX_RECOVERY_TIME;
        while self.pair.contest.world.now < end {
            let leader = self.pair.sole_announcer().ok();
            self.run_for(STEP);
            let now = self.pair.contest.world.now;
            if self.pair.sole_announcer().is_err() {
                recovery = now.since(start);
                if leader.is_some_and(|at| self.priority(at) < self.priority(1 - at)) {
                    end = (now + HANDOVER_TIME).clamp(end, start + MAX_RECOVERY_TIME + HANDOVER_TIME);
                }
            }
        }
        let contest = &self.pair.contest;
        if let Err(why) = self.pair.sole_announcer() {
            panic!("law 2: at {}, {why}: {}", contest.world.now, contest.describe());
        }
        recovery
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
        slowest = slowest.max(run.repair());
    }
    (run.pair.contest.world.tally, slowest)
}

#[test]
fn no_takeover_beside_a_known_holder_and_one_holder_after_the_faults() {
    let expected = [
        "takeovers",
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
