//! Elections with `voters` under random faults that overlap, at up to three sites.
//!
//! * Safety: there are never two leaders, and never two hosts with the address ([`Contest::step`]).
//! * Recovery: after the faults, a candidate with the highest priority becomes the leader, and stays.
//!
//! `cells` has the promises about takeover times and handovers. `SERF_SIM_RUNS=2000` runs 2,000 seeds.

use super::contest::{Contest, MS, S, STEP, add_address, election, set_stop_time};
use crate::chaos::run;
use crate::daemon::INTERRUPT_TIME;
use crate::host::{Host, exit_with};
use crate::network::NetworkFaults;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::shortage::{Resources, Shortage};
use crate::sites::Sites;
use crate::tally::Tally;
use crate::world::Event;
use fastrand::Rng;
use serf::tasks::{ElectionConfig, IfCheckFails};
use std::time::Duration;

/// Time after the last fault within which the final leader has taken over. A member makes no offer for 30 s after a
/// failure of its scripts, and each of two handovers then needs an offer that has been steady for 5 s.
const SETTLING_TIME: Duration = Duration::from_secs(50);
/// Time for which the final leader is watched. It exceeds the pause of 30 s after a handover that has failed.
const FINAL_TERM: Duration = Duration::from_secs(35);
const FAULTS_PER_RUN: usize = 24;
/// Duration of faults that last until they are repaired.
const LONG: Duration = Duration::from_secs(1000);

struct Run {
    contest: Contest,
    rng: Rng,
    /// First configuration of each host.
    elections: Vec<ElectionConfig>,
}

pub(super) fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

impl Run {
    /// Starts all hosts at once, with mixed settings.
    fn new(seed: u64) -> Run {
        let mut rng = Rng::with_seed(seed);
        let n = pick(&mut rng, &[2, 3, 3, 3, 4, 5, 5, 7]);
        let mut contest = Contest::new(seed, lan());
        contest.world.set_sites(Sites::from_seed(seed, &lan()));
        contest.has_late_stops = true;
        let mut elections = vec![];
        // A lease plus `stop_time` above three seconds has to be the same on all hosts.
        let has_long_stop_time = rng.u8(..8) == 0;
        // A short `detection_time` is only for one site.
        let has_default_lease = has_long_stop_time || !contest.world.longest_round_trip().is_zero();
        let has_address = rng.bool();
        let has_scripts = rng.bool();
        let has_last_resort = rng.bool();
        for number in 0..n {
            let mut config = election(Some(n));
            if has_last_resort && rng.u8(..4) > 0 {
                config.if_check_fails = IfCheckFails::LeadAsLastResort;
            }
            config.rules.priority = pick(&mut rng, &[0, 0, 0, 1, 2]);
            config.rules.stop_time =
                MS(if has_long_stop_time { 1500 } else { pick(&mut rng, &[300, 1000, 1000]) });
            config.is_witness = number > 0 && rng.u8(..8) == 0;
            let detection_time = S(if has_default_lease { 5 } else { pick(&mut rng, &[1, 3, 5, 5]) });
            let longest_stop = config.rules.stop_time - INTERRUPT_TIME - STEP * 4;
            if has_address && !config.is_witness {
                let stop_time = config.rules.stop_time;
                add_address(&mut config, has_scripts);
                if has_long_stop_time {
                    set_stop_time(&mut config, stop_time);
                } else if !has_scripts && rng.bool() {
                    set_stop_time(&mut config, pick(&mut rng, &[Duration::ZERO, stop_time]));
                }
            }
            elections.push(config.clone());
            contest.add_host(&format!("m{number}"), Some(config), |host| {
                host.settings = lan().with_detection_time(detection_time);
                host.is_service_down = has_last_resort && rng.bool();
                host.drift = pick(&mut rng, &[-0.01, 0.0, 0.01]);
                host.start_takes = MS(pick(&mut rng, &[10, 100, 1500]));
                host.stop_takes = pick(&mut rng, &[STEP, longest_stop, longest_stop]);
            });
        }
        Run { contest, rng, elections }
    }

    fn set_network(&mut self, faults: NetworkFaults) {
        self.contest.world.network.set_faults(faults, self.contest.world.now);
    }

    fn heal_links(&mut self) {
        let world = &mut self.contest.world;
        for id in world.network.cuts.keys().copied().collect::<Vec<u64>>() {
            world.network.heal(id, world.now);
        }
    }

    fn disturb_network(&mut self, at: usize) -> &'static str {
        let all = self.contest.all_but(&[]);
        let faults = self.contest.world.network.faults.clone();
        let side: Vec<usize> =
            all.iter().copied().filter(|other| *other == at || self.rng.u8(..4) == 0).collect();
        let others = self.contest.all_but(&side);
        if self.rng.bool() {
            self.heal_links();
        }
        let fault = pick(
            &mut self.rng,
            &["split", "split", "mute", "deaf", "links", "loss", "delay", "heal", "heal"],
        );
        match fault {
            "split" => self.contest.split(&side, LONG),
            "mute" => self.contest.cut(&side, &others, LONG),
            "deaf" => self.contest.cut(&others, &side, LONG),
            "links" => {
                for from in &all {
                    let to: Vec<usize> = all.iter().copied().filter(|_| self.rng.u8(..10) < 3).collect();
                    self.contest.cut(&[*from], &to, LONG);
                }
            }
            "loss" => {
                let loss = pick(&mut self.rng, &[0.2, 0.5]);
                self.set_network(NetworkFaults { loss, ..faults });
            }
            "delay" => {
                let late = pick(&mut self.rng, &[0.5, 1.0]);
                let delay = MS(pick(&mut self.rng, &[300, 1000, 4000]));
                self.set_network(NetworkFaults { late, delay, duplicate: 0.1, ..faults });
            }
            _ => {
                self.heal_links();
                self.set_network(NetworkFaults::default());
            }
        }
        fault
    }

    fn disturb_agent(&mut self, at: usize) -> &'static str {
        let fault = pick(&mut self.rng, &["off", "reboot", "kill", "kill", "shutdown", "leave", "pause"]);
        match fault {
            "off" | "reboot" => self.contest.switch_off(at),
            "kill" => self.contest.kill(at),
            "shutdown" | "leave" => self.contest.shut_down(at, fault == "leave"),
            _ => self.contest.pause(at, MS(pick(&mut self.rng, &[300, 2000, 6000]))),
        }
        if matches!(fault, "reboot" | "kill") {
            self.contest.boot(at, self.rng.bool());
        }
        fault
    }

    fn reconfigure(&mut self, at: usize) -> &'static str {
        let faults = [
            "maintenance",
            "service",
            "start fails",
            "reload",
            "reload",
            "removal",
            "no launch",
            "stop hangs",
            "link",
            "repair",
            "repair",
            "repair",
        ];
        let fault = pick(&mut self.rng, &faults);
        let rng = &mut self.rng;
        let first = &self.elections[at];
        self.contest.reload(at, |host| match fault {
            "maintenance" => host.maintenance = host.maintenance.xor(Some("vip")),
            "service" => host.is_service_down ^= true,
            "start fails" => host.start_fails ^= true,
            "no launch" => host.shortage = host.shortage.xor(Some(Shortage::NoProcess)),
            "stop hangs" => host.stop_takes = LONG,
            "link" => host.has_link ^= first.address.is_some(),
            "removal" => host.election = None,
            "reload" => {
                let mut new = first.clone();
                if !new.start.is_empty() {
                    new.start = pick(rng, &["a", "b"]).into();
                    new.stop = pick(rng, &["c", "d"]).into();
                }
                new.interval = S(rng.u64(1..5));
                new.rules.priority = rng.u32(..3);
                new.is_witness = rng.u8(..5) == 0;
                new.address.take_if(|_| new.is_witness);
                host.election = Some(new);
            }
            _ => repair(host, first),
        });
        if fault == "repair" {
            self.end_hanging_stops(at);
        }
        fault
    }

    /// Drains a host and another one at the same moment, as a rollout with `-batch=2` does.
    fn drain_two(&mut self, at: usize) -> &'static str {
        let other = pick(&mut self.rng, &self.contest.all_but(&[at]));
        for at in [at, other] {
            self.contest.reload(at, |host| host.maintenance = Some("vip"));
        }
        "two maintenances"
    }

    fn inject_fault(&mut self) {
        let any = self.rng.usize(..self.contest.world.hosts.len());
        let at = self.contest.leaders().first().copied().filter(|_| self.rng.u8(..3) == 0).unwrap_or(any);
        let fault = match self.rng.u8(..10) {
            _ if !self.contest.world.has_agent(at) => {
                self.contest.boot(at, self.rng.bool());
                "boot"
            }
            4..7 if self.contest.world.is_running(at) => self.disturb_agent(at),
            7.. if self.contest.world.is_running(at) && self.rng.u8(..6) == 0 => self.drain_two(at),
            7.. if self.contest.world.is_running(at) => self.reconfigure(at),
            _ => self.disturb_network(at),
        };
        self.contest.world.trace(|| format!("FAULT {fault} at m{at}{}", self.contest.describe()));
        self.contest.world.tally.count(fault);
    }

    /// Ends the shortages, or begins one.
    fn change_shortage(&mut self) {
        let all = self.contest.all_but(&[]);
        if self.contest.world.hosts.iter().any(|host| host.shortage.is_some()) && self.rng.bool() {
            all.into_iter().for_each(|at| self.contest.world.set_shortage(at, None));
        } else {
            let any = pick(&mut self.rng, &all);
            let at = self.contest.leaders().first().copied().filter(|_| self.rng.bool()).unwrap_or(any);
            self.contest.world.hosts[at].check_needs_process = self.rng.bool();
            self.contest.world.set_shortage(at, Some(Shortage::choose(&mut self.rng)));
        }
    }

    /// Ends the hanging `stop` scripts of a host, as the repair of its service does.
    fn end_hanging_stops(&mut self, at: usize) {
        let world = &mut self.contest.world;
        for run in world.hosts[at].runs.iter_mut().filter(|run| run.is_hanging_stop()) {
            run.ends = run.ends.min(world.now);
            world.calendar.enter(world.now, Event::Host(at));
        }
    }

    /// Lets the running `start` script of a host succeed. Its failure after the repair would be a new fault, which
    /// costs the priority again.
    fn rescue_running_start(&mut self, at: usize) {
        let runs = self.contest.world.hosts[at].runs.iter_mut();
        for run in runs.filter(|run| run.is_failing_start()) {
            run.outcome = exit_with(0);
        }
    }

    fn end_faults(&mut self) {
        self.contest.world.calm();
        for at in self.contest.all_but(&[]) {
            // After a failed `start`, the priority counts again only when the operator has corrected the script.
            if !self.elections[at].start.is_empty() {
                self.elections[at].start = "corrected".into();
            }
            self.contest.reload(at, |host| repair(host, &self.elections[at]));
            self.end_hanging_stops(at);
            self.rescue_running_start(at);
            if !self.contest.world.has_agent(at) {
                self.contest.boot(at, true);
            }
        }
    }

    /// Checks the law of recovery. Returns the time until the first leader.
    fn check_recovery(&mut self) -> Duration {
        let contest = &mut self.contest;
        contest.vacant = Duration::ZERO;
        contest.run_for(SETTLING_TIME);
        let took = contest.vacant;
        let takeovers = contest.takeovers;
        contest.run_for(FINAL_TERM);
        assert_eq!(
            (contest.takeovers, contest.vacant),
            (takeovers, took),
            "no steady leader: {}",
            contest.describe()
        );
        let candidates = self.elections.iter().filter(|election| !election.is_witness);
        let highest = candidates.map(|election| election.rules.priority).max();
        let actual = self.elections[contest.leader()].rules.priority;
        assert_eq!(Some(actual), highest, "the highest priority does not lead: {}", contest.describe());
        took
    }
}

fn repair(host: &mut Host, election: &ElectionConfig) {
    host.maintenance = None;
    host.is_service_down = false;
    host.start_fails = false;
    host.shortage = None;
    host.has_link = true;
    if host.stop_takes == LONG {
        host.stop_takes = STEP;
    }
    host.election = Some(election.clone());
}

fn run_one(seed: u64, resources: Resources) -> (Tally, Duration) {
    let mut run = Run::new(seed);
    let warm_up = pick(&mut run.rng, &[0, 1, 4, 4]);
    run.contest.run_for(S(warm_up));
    for _ in 0..FAULTS_PER_RUN {
        if resources == Resources::Scarce && run.rng.u8(..3) == 0 {
            run.change_shortage();
        } else {
            run.inject_fault();
        }
        let length = pick(&mut run.rng, &[50, 50, 500, 2000, 4000, 8000]);
        run.contest.run_for(MS(length));
    }
    run.end_faults();
    // An agent that is still stopping can only be started afterwards.
    if run.contest.world.hosts.iter().any(Host::is_stopping) {
        run.contest.run_for(S(15));
        run.end_faults();
    }
    let took = run.check_recovery();
    (run.contest.world.tally, took)
}

#[test]
fn never_two_leaders_and_one_after_the_faults() {
    let expected = [
        "terms",
        "announced shutdowns",
        "split",
        "deaf",
        "delay",
        "kill",
        "leave",
        "pause",
        "reload",
        "removal",
        "start fails",
        "no launch",
        "stop hangs",
        "two maintenances",
        "setups with several sites",
    ];
    run("never_two_leaders_and", 0..runs(by_effort(8, 1000)), &expected, |seed| {
        run_one(seed, Resources::Plenty)
    });
}

#[test]
fn never_two_leaders_on_hosts_with_shortages() {
    let seeds = 0..runs(by_effort(4, 1000));
    let expected = [&Shortage::NAMES[..], &["scripts that could not be launched"]].concat();
    run("never_two_leaders_on", seeds, &expected, |seed| run_one(seed, Resources::Scarce));
}
