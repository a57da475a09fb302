//! Elections with `voters` under random faults that overlap, at up to three sites. Four laws have to hold:
//!
//! * There are never two leaders, and never two hosts with the address ([`Contest::step`]).
//! * A leader steps down only for a member that then leads, unless a further fault occurs ([`Run::check_handover`]).
//! * There is a leader within [`MAX_VACANCY`] whenever a majority is connected without loss or delays, and one of
//!   its members is healthy (`serf help takeover time`).
//! * After the faults, the leader stops changing, and no candidate offers a higher priority ([`Run::check_final_leader`]).
//!
//! In half of the runs, most hosts have `last_resort`. `SERF_SIM_RUNS=2000` runs 2,000 seeds.

use super::contest::{Contest, MS, S, STEP, STOP_WAIT, add_address, election, set_stop_time};
use crate::chaos::run;
use crate::daemon::INTERRUPT_TIME;
use crate::host::{Execution, Host};
use crate::network::NetworkFaults;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::shortage::{Resources, Shortage};
use crate::sites::Sites;
use crate::tally::Tally;
use fastrand::Rng;
use serf::election::Reason;
use serf::model::{Moment, Role};
use serf::tasks::{ElectionConfig, IfCheckFails};
use std::time::Duration;

/// Maximum time without a leader at one site. Several sites get [`VACANCY_ROUND_TRIPS`] in addition.
const MAX_VACANCY: Duration = Duration::from_secs(6);
/// Maximum number of round trips in a takeover: the old leader's last request, a connectivity test, a split vote, and
/// the successful vote.
const VACANCY_ROUND_TRIPS: u32 = 4;
/// Time after the last fault within which the final leader has taken over. A member makes no offer for 30 s after a
/// failure of its scripts, and each of two handovers then needs an offer that has been steady for 5 s.
const SETTLING_TIME: Duration = Duration::from_secs(50);
/// Time for which the final leader is watched. It exceeds the pause of 30 s after a handover that has failed.
const FINAL_TERM: Duration = Duration::from_secs(35);
/// Time after which the members have noticed a fault. A handover that begins earlier can still suffer from it.
const NOTICE_TIME: Duration = Duration::from_millis(2200);
const FAULTS_PER_RUN: usize = 24;
/// Duration of faults that last until they are repaired.
const LONG: Duration = Duration::from_secs(1000);

/// Change of leader that began when the old leader stepped down for a member with a higher priority.
#[derive(Clone)]
struct Handover {
    old: usize,
    since: Moment,
    /// Hosts that the leader did not list or could not reach at that time. They get no release, and therefore do not
    /// wait for the successor (`serf help far apart`).
    uninformed: Vec<usize>,
}

struct Run {
    contest: Contest,
    rng: Rng,
    /// First configuration of each host.
    elections: Vec<ElectionConfig>,
    /// Time by which all delayed datagrams have arrived.
    delays_end: Moment,
    /// Time without a leader since the last fault, in which there should have been one.
    vacancy: Duration,
    longest_vacancy: Duration,
    last_fault: Moment,
    handover: Option<Handover>,
    was_handing_over: bool,
    /// Pairs of hosts of which the first has listed the second as failed ever since it entered the election, after a
    /// reload or a stalled start. It sends no requests to that host until they reconnect (`serf help takeover time`).
    strangers: Vec<(usize, usize)>,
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
        let delays_end = Default::default();
        let vacancy = Default::default();
        Run {
            contest,
            rng,
            elections,
            delays_end,
            vacancy,
            longest_vacancy: vacancy,
            last_fault: delays_end,
            handover: None,
            was_handing_over: false,
            strangers: Vec::new(),
        }
    }

    fn set_network(&mut self, faults: NetworkFaults) {
        let world = &mut self.contest.world;
        self.delays_end = self.delays_end.max(world.now + world.network.faults.delay);
        world.network.set_faults(faults, world.now);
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
            self.contest.end_hanging_stops(at);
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
        self.record_fault();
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
        self.record_fault();
    }

    fn record_fault(&mut self) {
        self.vacancy = Duration::ZERO;
        self.last_fault = self.contest.world.now;
        self.handover = None;
    }

    fn end_faults(&mut self) {
        self.heal_links();
        self.set_network(NetworkFaults::default());
        self.contest.world.calm();
        for at in self.contest.all_but(&[]) {
            self.contest.reload(at, |host| repair(host, &self.elections[at]));
            self.contest.end_hanging_stops(at);
            if !self.contest.world.has_agent(at) {
                self.contest.boot(at, true);
            }
        }
        self.record_fault();
    }

    /// Returns whether a successor of the leader `old` can hand on to a better one before the leader's own message
    /// arrives there. The handover can then fail (`serf help far apart`).
    fn has_faster_detour(&self, old: usize) -> bool {
        let world = &self.contest.world;
        let priority = |at: usize| world.hosts[at].election.as_ref().map_or(0, |it| it.rules.priority);
        let time = |a: usize, b: usize| {
            world.network.inner.sites.round_trip(world.hosts[a].addr, world.hosts[b].addr)
        };
        let is_detour = |via, to| {
            (priority(old) + 1..priority(to)).contains(&priority(via))
                && time(old, via) + time(via, to) < time(old, to)
        };
        let others = self.contest.all_but(&[old]);
        others.iter().any(|via| others.iter().any(|to| is_detour(*via, *to)))
    }

    /// Checks that the successor of a leader that steps down has a higher priority, and comes without delay.
    fn check_handover(&mut self) {
        let contest = &self.contest;
        let world = &self.contest.world;
        let priority = |at: usize| world.hosts[at].election.as_ref().map(|election| election.rules.priority);
        let find = |is_it: fn(Role, Option<Reason>) -> bool| {
            (0..world.hosts.len()).find(|at| contest.status(*at).is_some_and(|it| is_it(it.role, it.reason)))
        };
        // Loss, delays, pauses and scripts that fail are faults that go on (`serf help takeover time`).
        let is_calm = world.now
            >= self.last_fault.max(self.delays_end) + NOTICE_TIME + world.longest_round_trip()
            && world.network.faults.loss == 0.0
            && world.network.faults.late == 0.0
            && world.hosts.iter().all(|host| {
                !host.start_fails
                    && host.shortage.is_none()
                    && host.stop_takes != LONG
                    && !world.processes[host.pid].paused
            });
        let Some(Handover { old, since, uninformed }) = self.handover.clone().filter(|_| is_calm) else {
            let old = find(|_, reason| reason == Some(Reason::HigherPriority))
                .filter(|_| is_calm && !self.was_handing_over);
            self.was_handing_over = find(|_, reason| reason == Some(Reason::HigherPriority)).is_some();
            self.handover = old.map(|old| {
                let gets_release = |at: usize| {
                    contest.lists_as_voter(old, at)
                        && world.network.loss(world.hosts[old].addr, world.hosts[at].addr) == 0.0
                };
                let uninformed = (0..world.hosts.len()).filter(|at| !gets_release(*at)).collect();
                Handover { old, since: world.now, uninformed }
            });
            return;
        };
        // A successor is never seen as active if a still better offer becomes steady while its `start` runs.
        let hands_on = find(|_, reason| reason == Some(Reason::HigherPriority)).filter(|at| *at != old);
        let new = find(|role, _| role == Role::Active).or(hands_on);
        // A leader whose `start` has failed earlier counts its own priority as 0.
        let may_follow = |new| new != old && (priority(new) > Some(0) || uninformed.contains(&new));
        let deadline = since + S(4) + world.longest_round_trip() * 2;
        let may_fail = self.has_faster_detour(old);
        let is_in_order = new.map_or(world.now < deadline, |new| may_follow(new) || may_fail);
        assert!(is_in_order, "at {}, m{old} has stepped down in vain: {}", world.now, contest.describe());
        if new.is_some() {
            self.handover = None;
            self.contest.world.tally.count("handovers");
        }
    }

    /// Checks that the leader stays, and that no other candidate offers a higher priority.
    fn check_final_leader(&mut self) {
        let takeovers = self.contest.takeovers;
        self.run_for(FINAL_TERM);
        let contest = &self.contest;
        assert_eq!(contest.takeovers, takeovers, "the leader keeps changing: {}", contest.describe());
        let leader = contest.leaders().first().copied();
        let highest = contest.all_but(&[]).into_iter().filter_map(|at| contest.offered_priority(at)).max();
        let highest = leader.and(highest);
        let actual = leader.and_then(|at| contest.offered_priority(at));
        assert!(
            actual.is_some() && actual >= highest,
            "the highest priority does not lead: {}",
            contest.describe()
        );
    }

    /// Returns whether the others have to wait for a host whose `stop` hangs, or that holds or requests votes during a
    /// shortage (`serf help cannot be launched`). `shortages` limits these waits.
    fn is_holding_up_election(&self, at: usize) -> bool {
        let world = &self.contest.world;
        let host = &world.hosts[at];
        let process = &world.processes[host.pid];
        let holds_votes = || {
            let results = process.node.as_ref()?.datagram_protocol.elections.lock().election_results();
            Some(process.clock.local(world.now) < results.first()?.held_until)
        };
        let reaches = |other: &usize| world.network.loss(host.addr, world.hosts[*other].addr) < 1.0;
        let requests_votes = || {
            self.contest.status(at).is_some_and(|status| status.role == Role::Changing)
                && self.contest.all_but(&[at]).iter().any(reaches)
        };
        // A host that has handed over no longer holds up the others, although its `stop` still hangs.
        let claims_leadership = || self.contest.status(at).is_some_and(|it| it.role.claims_leadership());
        let is_awaited = |run: &Execution| world.now < run.started + STOP_WAIT || claims_leadership();
        host.hanging_stops().any(is_awaited)
            || host.shortage.is_some() && (holds_votes() == Some(true) || requests_votes())
    }

    /// Returns whether a member lists a stopped host as alive and `changing`. A restarted leader is listed in the same
    /// way, so the member waits for the host's `stop` script (`serf help takeover time`).
    fn awaits_stop_of_failed_host(&self) -> bool {
        let world = &self.contest.world;
        let changing = Role::Changing.as_str().into();
        let (running, failed): (Vec<_>, Vec<_>) = (0..world.hosts.len()).partition(|at| world.has_agent(*at));
        running.iter().any(|at| {
            let members = world.node(world.hosts[*at].pid).members();
            failed
                .iter()
                .filter_map(|other| members.row(&world.hosts[*other].name))
                .any(|row| row.is_active() && row.meta.tags().value("vip") == Some(&changing))
        })
    }

    fn update_strangers(&mut self) {
        let world = &self.contest.world;
        let all = self.contest.all_but(&[]);
        let has_entered = |at: usize| world.hosts[at].election.is_some() && self.contest.status(at).is_some();
        for at in all.iter().filter(|at| !has_entered(**at)) {
            self.strangers.retain(|(first, _)| first != at);
            self.strangers.extend(all.iter().map(|other| (*at, *other)));
        }
        self.strangers.retain(|(at, other)| {
            let row = || world.node(world.hosts[*at].pid).members().row(&world.hosts[*other].name);
            world.has_agent(*at) && row().is_some_and(|row| !row.is_active())
        });
    }

    /// Returns whether a majority with a healthy member exists in which all have joined and can reach each other. A
    /// host cannot lead while its own `stop` hangs (`serf help slow start`).
    fn has_connected_majority(&self) -> bool {
        let world = &self.contest.world;
        let hosts = &self.contest.world.hosts;
        let votes = |at: usize| {
            self.contest.world.is_running(at) && hosts[at].election.is_some() && !hosts[at].is_stopping()
        };
        let reaches = |a: usize, b: usize| {
            self.contest.lists_as_voter(a, b)
                && !self.strangers.contains(&(a, b))
                && (a == b || world.network.loss(hosts[a].addr, hosts[b].addr) == 0.0)
        };
        let is_connected = |set: u32| {
            let members = || (0..hosts.len()).filter(move |at| set >> at & 1 == 1);
            members().all(votes)
                && members().any(|at| hosts[at].is_healthy() && !hosts[at].has_hanging_stop())
                && members().all(|a| members().all(|b| reaches(a, b)))
        };
        let mut majorities =
            (0..1 << hosts.len()).filter(|set: &u32| set.count_ones() as usize == hosts.len() / 2 + 1);
        world.network.faults.delay.is_zero() && world.now >= self.delays_end && majorities.any(is_connected)
    }

    /// Advances the time, and checks the time without a leader. A leader whose `start` fails does not end a vacancy,
    /// but the time of its scripts does not count.
    fn run_for(&mut self, length: Duration) {
        const INTERVAL: Duration = Duration::from_millis(50);
        for _ in 0..length.as_millis() / INTERVAL.as_millis() {
            let vacant = self.contest.vacant;
            let terms = self.contest.terms();
            // Check each step of a handover, because a successor can hand on to a better one within a single step.
            let step = if self.handover.is_some() { STEP } else { INTERVAL };
            for _ in 0..INTERVAL.as_millis() / step.as_millis() {
                self.contest.run_for(step);
                self.check_handover();
            }
            self.update_strangers();
            let is_working =
                |at: &usize| self.contest.world.is_running(*at) && !self.contest.world.hosts[*at].start_fails;
            let is_stuck = (0..self.contest.world.hosts.len()).any(|at| self.is_holding_up_election(at));
            if self.contest.leaders().iter().any(is_working) || is_stuck || !self.has_connected_majority() {
                self.vacancy = Duration::ZERO;
            } else if terms == self.contest.terms() && !self.awaits_stop_of_failed_host() {
                self.vacancy += self.contest.vacant - vacant;
            }
            self.longest_vacancy = self.longest_vacancy.max(self.vacancy);
            assert!(
                self.vacancy <= MAX_VACANCY + self.contest.world.longest_round_trip() * VACANCY_ROUND_TRIPS,
                "no leader at {}: {}",
                self.contest.world.now,
                self.contest.describe()
            );
        }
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
    run.run_for(S(warm_up));
    for _ in 0..FAULTS_PER_RUN {
        if resources == Resources::Scarce && run.rng.u8(..3) == 0 {
            run.change_shortage();
        } else {
            run.inject_fault();
        }
        let length = pick(&mut run.rng, &[50, 50, 500, 2000, 4000, 8000]);
        run.run_for(MS(length));
    }
    run.end_faults();
    // An agent that is still stopping can only be started afterwards.
    if run.contest.world.hosts.iter().any(Host::is_stopping) {
        run.run_for(S(15));
        run.end_faults();
    }
    run.run_for(SETTLING_TIME);
    run.check_final_leader();
    (run.contest.world.tally, run.longest_vacancy)
}

#[test]
fn never_two_leaders_and_a_connected_majority_has_one() {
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
        "handovers",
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
