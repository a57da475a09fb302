//! The law for the network of a floating address, whose switch ports break while the gossip works:
//!
//! * No broken port of another member unseats a leader, whatever the priorities are. Neither does an outage of all ports.
//! * A leader with a broken port hands over if two other candidates reach each other, and otherwise warns.
//! * That also holds if the addresses are in two networks, of which one or both fail, and if a router or another
//!   interface of the leader answers instead of the broken port.
//! * It then stays `failed` until its port works, and does not lead after a restart either.
//! * Once the faults stop changing, the address ends up on a host that answers, if the hosts can find one. Otherwise it
//!   moves ever more rarely. A verdict never leaves the election without a leader.

use super::contest::{Contest, MS, S, add_address, election};
use super::{config, with_address};
use crate::chaos::run;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::switch::{NETWORKS, PortState, hardware_address};
use crate::tally::Tally;
use fastrand::Rng;
use serf::election::Reason;
use serf::election::address::AddressConfig;
use serf::model::{Moment, Network, Role};
use std::sync::Arc;
use std::time::Duration;

const FAULTS: [PortState; 4] =
    [PortState::WrongVlan, PortState::CannotSend, PortState::CannotReceive, PortState::Dead];

/// Runs the cluster until a condition holds, and returns the time that this has taken.
#[track_caller]
fn run_until(
    contest: &mut Contest,
    limit: Duration,
    what: &str,
    holds: impl Fn(&Contest) -> bool,
) -> Duration {
    let start = contest.world.now;
    while !holds(contest) {
        assert!(contest.world.now < start + limit, "not within {limit:?}: {what}{}", contest.describe());
        contest.step();
    }
    contest.world.now.since(start)
}

#[track_caller]
fn run_while(contest: &mut Contest, length: Duration, what: &str, holds: impl Fn(&Contest) -> bool) {
    let end = contest.world.now + length;
    while contest.world.now < end {
        contest.step();
        assert!(holds(contest), "no longer true at {}: {what}{}", contest.world.now, contest.describe());
    }
}

fn is_unreachable(contest: &Contest, at: usize) -> bool {
    contest.status(at).is_some_and(|it| (it.role, it.reason) == (Role::Failed, Some(Reason::Unreachable)))
}

fn warns(contest: &Contest, at: usize, text: &str) -> bool {
    contest.status(at).is_some_and(|status| status.warnings.iter().any(|warning| warning.contains(text)))
}

struct Trial {
    contest: Contest,
    rng: Rng,
    /// Number of hosts that can hold the address. The witnesses follow them.
    candidates: usize,
    leader: usize,
}

impl Trial {
    fn new(seed: u64) -> Trial {
        let mut rng = Rng::with_seed(seed);
        let candidates = rng.usize(2..=5);
        let voters = (candidates + rng.usize(..=2)).max(3);
        let loss = [0.0, 0.1, 0.2][rng.usize(..3)];
        let networks = rng.u8(1..=NETWORKS as u8);
        let count = rng.u8(networks..=3);
        let addresses = (0..count).map(|n| Network::single([10, 0, n % networks, 100 + n].into())).collect();
        let has_proxy = rng.bool();
        let has_twins = rng.u8(..4) == 0;
        let address = Arc::new(AddressConfig { addresses, interface: None });
        let has_scripts = rng.bool();
        let mut contest = Contest::new(seed, lan());
        for number in 0..voters {
            contest.add_host(&format!("m{number}"), Some(election(Some(voters))), |host| {
                host.port.loss = loss;
                host.port.has_proxy = has_proxy;
                host.port.has_twin = has_twins;
                host.drift = [-0.01, 0.0, 0.01][rng.usize(..3)];
                if number < candidates {
                    add_address(config(host), has_scripts);
                    config(host).address = Some(Arc::clone(&address));
                } else {
                    host.port.state = PortState::WrongVlan;
                    config(host).is_witness = true;
                }
            });
        }
        contest.run_for(S(10) + MS(rng.u64(..1000)));
        Trial { leader: contest.leader(), contest, rng, candidates }
    }

    fn break_port(&mut self, at: usize) {
        self.contest.world.hosts[at].port.state = FAULTS[self.rng.usize(..FAULTS.len())];
    }

    fn set_priority(&mut self, at: usize, priority: u32) {
        self.contest.reload(at, |host| config(host).rules.priority = priority);
    }

    fn restart(&mut self, at: usize) {
        self.contest.kill(at);
        self.contest.boot(at, true);
    }

    #[track_caller]
    fn keep_leader(&mut self, length: Duration) {
        let leader = self.leader;
        run_while(&mut self.contest, length, "the leader stays", |it| it.leaders() == [leader]);
    }

    /// Repairs a port, and waits until its host has no complaint.
    fn repair(&mut self, at: usize, limit: Duration) {
        self.contest.world.hosts[at].port.state = PortState::Working;
        run_until(&mut self.contest, limit, "the member is reached", |contest| {
            contest.status(at).is_some_and(|it| it.role != Role::Failed && it.warnings.is_empty())
        });
    }

    fn break_standby(&mut self) {
        let standby = (self.leader + self.rng.usize(1..self.candidates)) % self.candidates;
        self.break_port(standby);
        self.keep_leader(S(3));
        self.set_priority(standby, 9);
        if self.rng.bool() {
            self.restart(standby);
        }
        self.keep_leader(S(25));
        assert_eq!(
            is_unreachable(&self.contest, standby),
            self.candidates > 2,
            "{}",
            self.contest.describe()
        );
        assert!(self.candidates > 2 || warns(&self.contest, standby, "does not answer"));
        self.set_priority(standby, 0);
        self.repair(standby, S(15));
        self.keep_leader(S(5));
    }

    fn interrupt_all_ports(&mut self) {
        for state in [PortState::Dead, PortState::Working] {
            self.contest.world.hosts[..self.candidates].iter_mut().for_each(|host| host.port.state = state);
            let length = if state == PortState::Dead { MS(self.rng.u64(..8000)) } else { S(15) };
            self.keep_leader(length);
        }
    }

    /// Returns the time until the next leader had the address.
    fn break_leader(&mut self, tally: &mut Tally) -> Duration {
        let old = self.leader;
        self.set_priority(old, 9);
        self.break_port(old);
        self.contest.world.hosts[old].port.spared_network = self.rng.bool().then_some(1);
        if self.candidates == 2 {
            tally.count("leaders that only warn");
            self.keep_leader(S(15));
            assert!(warns(&self.contest, old, "gets no answer"), "{}", self.contest.describe());
            self.repair(old, S(15));
            return Duration::ZERO;
        }
        tally.count("handovers");
        let port = &self.contest.world.hosts[old].port;
        let usual = if port.loss > 0.0 { S(15) } else { MS(5500) };
        // While a twin answers for a working network, the others accept its answers, and ask only once per second.
        let limit = if port.has_twin { usual + S(12) } else { usual };
        let has_moved = |contest: &Contest| contest.leaders().iter().any(|at| *at != old);
        let took = run_until(&mut self.contest, limit, "another member leads", has_moved);
        self.leader = self.contest.leader();
        let new = self.leader;
        let is_settled = |contest: &Contest| is_unreachable(contest, old) && contest.leaders() == [new];
        run_while(&mut self.contest, S(20), "the old leader is `failed`", is_settled);
        if self.rng.bool() {
            tally.count("restarts of an unreachable member");
            self.restart(old);
            self.keep_leader(S(25));
            assert!(is_settled(&self.contest), "{}", self.contest.describe());
        }
        self.repair(old, S(15));
        run_until(&mut self.contest, S(15), "the priority counts again", |it| it.leaders() == [old]);
        took
    }

    /// Gives each candidate a random priority and random faults. One of them keeps its link.
    fn shuffle_faults(&mut self) {
        let linked = self.rng.usize(..self.candidates);
        let mute_share = [0.0, 0.4, 0.7, 1.0][self.rng.usize(..4)];
        for at in 0..self.candidates {
            let host = &mut self.contest.world.hosts[at];
            host.has_link = at == linked || self.rng.f64() < 0.85;
            host.port.is_mute = self.rng.f64() < mute_share;
            host.port.state = PortState::Working;
            if self.rng.f64() < 0.25 {
                self.break_port(at);
            }
            let priority = self.rng.u32(..3);
            self.set_priority(at, priority);
        }
    }

    /// Returns whether the hosts can find one that answers: whichever host leads without answering, two others have
    /// working ports, and one host with such a port is not mute.
    fn can_find_answering_host(&self) -> bool {
        let hosts = self.contest.world.hosts[..self.candidates].iter();
        let working = hosts.filter(|host| host.has_link && host.port.state == PortState::Working);
        let answering = working.clone().filter(|host| !host.port.is_mute).count();
        answering >= 2 || answering == 1 && working.count() >= 3
    }

    /// Returns whether a host would answer another candidate.
    fn answers(&self, at: usize) -> bool {
        let hosts = &self.contest.world.hosts[..self.candidates];
        let port = &hosts[at].port;
        let in_network = hosts.iter().filter(|host| host.has_link && host.port.state == port.state);
        !port.is_mute
            && matches!(port.state, PortState::Working | PortState::WrongVlan)
            && in_network.count() >= 2
    }

    /// Runs the cluster, checks that it is never long without a leader, and returns how often the leader has changed.
    fn count_moves(&mut self, length: Duration) -> usize {
        let end = self.contest.world.now + length;
        let mut moves = 0;
        while self.contest.world.now < end {
            self.contest.step();
            run_until(&mut self.contest, S(12), "a member leads", |it| !it.leaders().is_empty());
            let previous = std::mem::replace(&mut self.leader, self.contest.leader());
            moves += usize::from(previous != self.leader);
        }
        moves
    }
}

#[test]
fn address_ends_up_on_a_host_that_answers() {
    run("address_ends_up_on_a_host_that_answers", 0..runs(by_effort(3, 40)), &[], |seed| {
        let mut tally = Tally::default();
        let mut trial = Trial::new(seed);
        for _ in 0..trial.rng.usize(1..=3) {
            trial.shuffle_faults();
            let length = MS(trial.rng.u64(1000..25_000));
            trial.count_moves(length);
        }
        let start = trial.contest.world.now;
        if trial.can_find_answering_host() {
            tally.count("searches for a host that answers");
            while trial.count_moves(S(45)) > 0 || !trial.answers(trial.leader) {
                assert!(trial.contest.world.now < start + S(300), "no end{}", trial.contest.describe());
            }
        } else {
            // The delays leave each host three tries in this time, and a priority can add a move.
            let moves = trial.count_moves(S(150));
            assert!(moves <= trial.candidates * 4, "{moves} moves{}", trial.contest.describe());
        }
        (tally, trial.contest.world.now.since(start))
    });
}

#[test]
fn mute_host_does_not_use_its_priority_again() {
    let mut trial = (0..).map(Trial::new).find(|trial| trial.candidates == 3).expect("an endless range");
    trial.set_priority(trial.leader, 9);
    trial.contest.world.hosts[trial.leader].port.is_mute = true;
    assert_eq!(trial.count_moves(S(70)), 1);
}

#[test]
fn leader_without_arp_hands_over_and_does_not_use_its_priority_again() {
    let mut trial = (0..).map(Trial::new).find(|trial| trial.candidates == 3).expect("an endless range");
    trial.set_priority(trial.leader, 9);
    trial.contest.world.hosts[trial.leader].port.lacks_arp = true;
    assert_eq!(trial.count_moves(S(70)), 1);
}

#[test]
fn priority_counts_if_no_host_can_ask() {
    let mut contest = with_address(0, lan());
    contest.world.hosts.iter_mut().for_each(|host| host.port.lacks_arp = true);
    let standby = (contest.leader() + 1) % 3;
    contest.run_for(S(2));
    contest.kill(standby);
    contest.boot(standby, true);
    contest.reload(standby, |host| config(host).rules.priority = 9);
    run_until(&mut contest, S(15), "the priority counts", |it| it.leaders() == [standby]);
    run_while(&mut contest, S(10), "nobody warns", |it| (0..3).all(|at| !warns(it, at, "")));
}

#[test]
fn only_the_leaders_own_port_moves_the_address() {
    let expected = ["handovers", "leaders that only warn", "restarts of an unreachable member"];
    run("only_the_leaders_own_port", 0..runs(by_effort(8, 40)), &expected, |seed| {
        let mut tally = Tally::default();
        let mut trial = Trial::new(seed);
        trial.break_standby();
        trial.interrupt_all_ports();
        let took = trial.break_leader(&mut tally);
        (tally, took)
    });
}

#[test]
fn leader_stays_while_one_candidate_reaches_it() {
    let mut trial = (0..).map(Trial::new).find(|trial| trial.candidates == 5).expect("an endless range");
    for at in [trial.leader, (trial.leader + 1) % 5] {
        trial.contest.world.hosts[at].port.state = PortState::WrongVlan;
    }
    trial.keep_leader(S(40));
}

#[test]
fn unreachable_leader_stays_until_another_member_can_lead_and_returns_to_a_vacancy() {
    let mut contest = with_address(0, lan());
    let leader = contest.leader();
    let others = contest.all_but(&[leader]);
    let set_maintenance = |contest: &mut Contest, tag| {
        others.iter().for_each(|at| contest.reload(*at, |host| host.maintenance = tag));
    };
    set_maintenance(&mut contest, Some("vip"));
    contest.world.hosts[leader].port.state = PortState::Dead;
    run_while(&mut contest, S(15), "the leader stays", |it| it.leaders() == [leader]);
    set_maintenance(&mut contest, None);
    run_until(&mut contest, S(3), "the leader hands over", |it| is_unreachable(it, leader));
    set_maintenance(&mut contest, Some("vip"));
    run_until(&mut contest, S(10), "the old leader returns", |it| {
        it.leaders() == [leader] && !is_unreachable(it, leader)
    });
}

#[test]
fn intruder_is_named_but_a_previous_leader_is_not() {
    let mut contest = with_address(0, lan());
    let count =
        |contest: &Contest| (0..3).filter(|at| contest.status(*at).is_some_and(|it| it.has_intruder)).count();
    let first = contest.leader();
    contest.reload(first, |host| host.maintenance = Some("vip"));
    run_while(&mut contest, S(15), "nobody warns", |it| (0..3).all(|at| !warns(it, at, "")));
    let leader = contest.leader();
    contest.add_host("stranger", None, |host| host.port.is_intruder = true);
    run_until(&mut contest, S(4), "all candidates warn", |it| count(it) == 3);
    assert!(warns(&contest, first, &format!("{} answers for 10.0.0.100", hardware_address(3))));
    run_while(&mut contest, S(15), "the warning and the leader stay", |it| {
        count(it) == 3 && it.leaders() == [leader]
    });
    contest.world.hosts[3].port.is_intruder = false;
    run_until(&mut contest, S(12), "the warnings end", |it| count(it) == 0);
}

#[test]
fn start_runs_at_once_after_a_lapse() {
    let mut contest = Contest::new(0, lan());
    contest.add_host("alone", Some(election(Some(1))), |host| {
        add_address(config(host), true);
        config(host).interval = S(1000);
    });
    contest.run_for(S(20));
    let now = contest.world.now;
    assert!(contest.world.hosts[0].effect_limit < now, "`start` has run only at the beginning");
    contest.world.hosts[0].address_until = Moment::ZERO;
    run_until(&mut contest, MS(300), "`start` runs", |it| it.world.hosts[0].effect_limit > now);
}
