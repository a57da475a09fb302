//! The law for the network of a floating address, whose switch ports break while the gossip works:
//!
//! * No broken port of another member unseats a leader. Neither does an outage of all ports.
//! * A leader whose port breaks hands over if two other candidates reach each other, and otherwise warns. That also
//!   holds if the addresses are in two networks, of which one or both fail, and if a router answers in the wrong
//!   network.
//! * It then stays `failed` until its port works. A verdict never leaves the election without a leader.
//! * A standby whose port is broken takes over only if no other member can, whatever ends the term, and whatever its
//!   priority is.
//! * Whatever a network does to ARP, the address comes to rest after at most one move, unless the network changes.
//! * With up to eight addresses, no host sends more than 14 ARP packets in a second, which leaves one for its kernel.

use super::contest::{Contest, MS, S, add_address, election};
use super::{config, with_address};
use crate::chaos::run;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::switch::{NETWORKS, Port, PortState, hardware_address};
use crate::tally::Tally;
use fastrand::Rng;
use serf::election::{ArpAbility, Reason};
use serf::model::{Moment, Network, Role};
use serf::tasks::floating::AddressConfig;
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
    networks: u32,
    leader: usize,
    /// Time in which each candidate gets an ARP reply in each network. With loss, many requests in a row can fail.
    answer_time: Duration,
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
        let address = Arc::new(AddressConfig { addresses, ..AddressConfig::default() });
        let has_scripts = rng.bool();
        let mut contest = Contest::new(seed, lan());
        for number in 0..voters {
            contest.add_host(&format!("m{number}"), Some(election(Some(voters))), |host| {
                host.port.loss = loss;
                host.port.has_proxy = has_proxy;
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
        let answer_time = if loss > 0.0 { S(40) } else { S(15) };
        // The law holds only for addresses that have answered (`serf help does not answer`).
        contest.run_for(answer_time + MS(rng.u64(..1000)));
        Trial { leader: contest.leader(), contest, rng, candidates, networks: networks.into(), answer_time }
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
        let leader = self.leader;
        self.break_port(standby);
        self.keep_leader(S(3));
        if self.rng.bool() {
            self.restart(standby);
        }
        self.keep_leader(S(25));
        assert!(!is_unreachable(&self.contest, standby), "{}", self.contest.describe());
        run_until(&mut self.contest, S(15), "the leader warns", |it| warns(it, leader, "gets no answer"));
        self.repair(standby, self.answer_time);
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
            self.repair(old, self.answer_time);
            return Duration::ZERO;
        }
        tally.count("handovers");
        let has_loss = self.contest.world.hosts[old].port.loss > 0.0;
        let limit = if has_loss { S(15) } else { MS(5500) } * self.networks;
        let has_moved = |contest: &Contest| contest.leaders().iter().any(|at| *at != old);
        let took = run_until(&mut self.contest, limit, "another member leads", has_moved);
        self.leader = self.contest.leader();
        let new = self.leader;
        let is_settled = |contest: &Contest| is_unreachable(contest, old) && contest.leaders() == [new];
        run_while(&mut self.contest, S(20), "the old leader is `failed`", is_settled);
        self.restart(old);
        run_while(&mut self.contest, S(25), "a restart does not bring the address back", |it| {
            it.leaders() == [new]
        });
        self.repair(old, S(120));
        run_until(&mut self.contest, S(15), "the priority counts again", |it| it.leaders() == [old]);
        took
    }
}

/// Runs the cluster, checks that it is never long without a leader, and returns how often the leader has changed.
fn count_moves(contest: &mut Contest, length: Duration) -> usize {
    let end = contest.world.now + length;
    let mut leaders = Vec::new();
    while contest.world.now < end {
        contest.step();
        run_until(contest, S(12), "a member leads", |it| !it.leaders().is_empty());
        leaders.push(contest.leader());
        leaders.dedup();
    }
    leaders.len() - 1
}

/// Starts three candidates with one address. The first one has the highest priority.
fn start_with_ports(prepare: impl Fn(usize, &mut Port)) -> Contest {
    let mut contest = Contest::new(0, lan());
    for number in 0..3 {
        contest.add_host(&format!("m{number}"), Some(election(Some(3))), |host| {
            add_address(config(host), false);
            config(host).rules.priority = u32::from(number == 0);
            prepare(number, &mut host.port);
        });
    }
    contest
}

#[test]
fn address_comes_to_rest_in_any_network_that_does_not_change() {
    let expected = ["addresses that cannot be verified"];
    run("address_comes_to_rest", 0..runs(by_effort(12, 2000)), &expected, |seed| {
        let mut rng = Rng::with_seed(seed);
        let mut tally = Tally::default();
        let mut contest = Contest::new(seed, lan());
        let voters = rng.usize(3..=5);
        let addresses = (0..rng.u8(1..=3)).map(|n| Network::single([10, 0, n % 2, 100 + n].into())).collect();
        let address = Arc::new(AddressConfig { addresses, ..AddressConfig::default() });
        let fault_share = [0.1, 0.3, 0.6][rng.usize(..3)];
        for number in 0..voters {
            contest.add_host(&format!("m{number}"), Some(election(Some(voters))), |host| {
                add_address(config(host), rng.bool());
                config(host).address = Some(Arc::clone(&address));
                config(host).rules.priority = rng.u32(..3);
                let state = FAULTS[rng.usize(..FAULTS.len())];
                let ability = [ArpAbility::NoSource, ArpAbility::NoArp][rng.usize(..2)];
                let mut has_fault = || rng.f64() < fault_share;
                host.port.state = if has_fault() { state } else { PortState::Working };
                host.port.spared_network = has_fault().then_some(1);
                host.port.loss = if has_fault() { 0.05 } else { 0.0 };
                host.port.is_mute = has_fault();
                host.port.has_proxy = has_fault();
                host.port.has_twin = has_fault();
                host.port.is_behind_bridge = has_fault();
                host.port.ability = has_fault().then_some(ability);
                host.port.filtered = (0..voters).filter(|_| has_fault()).collect();
            });
        }
        // The one move is to a member with a higher priority, which was not ready for the first vote.
        let moves = count_moves(&mut contest, S(45));
        assert!(moves <= 1, "{moves} moves{}", contest.describe());
        assert!((0..voters).all(|at| !is_unreachable(&contest, at)), "{}", contest.describe());
        if warns(&contest, contest.leader(), "cannot verify") {
            tally.count("addresses that cannot be verified");
        }
        (tally, Duration::ZERO)
    });
}

#[test]
fn address_that_has_never_answered_stays_with_a_warning() {
    let networks: [fn(usize, &mut Port); 4] = [
        |at, port| port.is_behind_bridge = at == 0,
        |at, port| port.is_mute = at == 0,
        |at, port| port.filtered.extend((at > 0).then_some(0)),
        |_, port| port.ability = Some(ArpAbility::NoSource),
    ];
    for prepare in networks {
        let mut contest = start_with_ports(prepare);
        run_until(&mut contest, S(15), "the preferred host leads", |it| it.leaders() == [0]);
        run_while(&mut contest, S(40), "it stays", |it| it.leaders() == [0]);
        assert!(warns(&contest, 0, "cannot verify 10.0.0.100"), "{}", contest.describe());
    }
}

#[test]
fn standby_without_an_address_in_the_network_warns() {
    let mut contest = start_with_ports(|at, port| port.ability = (at == 1).then_some(ArpAbility::NoSource));
    run_until(&mut contest, S(15), "it warns", |it| {
        it.leaders() == [0] && warns(it, 1, "no address of its own")
    });
    run_while(&mut contest, S(10), "only it warns", |it| !warns(it, 0, "") && !warns(it, 2, ""));
}

#[test]
fn former_leader_does_not_take_its_own_disconnection_for_a_vacancy() {
    let mut contest = start_with_ports(|_, _| ());
    contest.run_for(S(15));
    contest.world.hosts[0].port.state = PortState::WrongVlan;
    run_until(&mut contest, S(6), "the leader hands over", |it| is_unreachable(it, 0));
    contest.run_for(S(2));
    contest.split(&[0], S(12));
    run_while(&mut contest, S(30), "the address stays away", |it| !it.leaders().contains(&0));
}

#[test]
fn priority_counts_in_a_network_that_filters_arp() {
    let mut contest = start_with_ports(|_, port| port.filtered = vec![0, 1, 2]);
    run_until(&mut contest, S(15), "the preferred host leads", |it| it.leaders() == [0]);
    contest.reload(2, |host| config(host).rules.priority = 9);
    run_until(&mut contest, S(10), "the priority counts", |it| it.leaders() == [2]);
}

#[test]
fn no_host_sends_more_than_14_arp_packets_in_a_second() {
    run("no_host_sends_more_than_14", 0..runs(by_effort(8, 200)), &[], |seed| {
        let mut rng = Rng::with_seed(seed);
        let mut contest = Contest::new(seed, lan());
        let voters = [3, 3, 5, 7, 12][rng.usize(..5)];
        let count = [1, 2, 3, 6, 8, 8][rng.usize(..6)];
        let addresses = (0..count).map(|n| Network::single([10, 0, 0, 100 + n].into())).collect();
        let address = Arc::new(AddressConfig { addresses, ..AddressConfig::default() });
        for number in 0..voters {
            contest.add_host(&format!("m{number}"), Some(election(Some(voters))), |host| {
                add_address(config(host), false);
                config(host).address = Some(Arc::clone(&address));
            });
        }
        contest.run_for(S(12) + MS(rng.u64(..1000)));
        let first = contest.leader();
        contest.reload(first, |host| host.maintenance = Some("vip"));
        contest.run_for(S(8) + MS(rng.u64(..1000)));
        contest.switch_off(contest.leader());
        contest.run_for(S(10));
        for host in &contest.world.hosts {
            let sent = &host.port.sent;
            assert!(sent.len() > 3, "{} has not asked", host.name);
            assert_eq!(sent.windows(15).find(|it| it[14] < it[0] + S(1)), None, "{}", host.name);
        }
        (Tally::default(), Duration::ZERO)
    });
}

#[test]
fn candidates_do_not_ask_while_there_is_no_leader() {
    let mut contest = with_address(0, lan());
    (0..3).for_each(|at| contest.reload(at, |host| host.maintenance = Some("vip")));
    contest.run_for(S(4));
    let count = |contest: &Contest| contest.world.hosts.iter().map(|it| it.port.sent.len()).sum::<usize>();
    let before = count(&contest);
    assert!(before > 0);
    run_while(&mut contest, S(10), "nobody asks", |it| count(it) == before);
}

#[test]
fn priority_counts_if_no_host_can_ask() {
    let mut contest = with_address(0, lan());
    contest.world.hosts.iter_mut().for_each(|host| host.port.ability = Some(ArpAbility::NoArp));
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
    let expected = ["handovers", "leaders that only warn"];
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
fn standby_with_a_broken_port_is_passed_over_until_its_repair() {
    let expected = ["handovers", "losses of power"];
    run("standby_with_a_broken_port", 0..runs(by_effort(12, 300)), &expected, |seed| {
        let mut tally = Tally::default();
        let mut rng = Rng::with_seed(seed);
        let mut contest = start_with_ports(|_, _| ());
        let priority = rng.u32(..2) * 5;
        contest.reload(0, |host| config(host).rules.priority = 9);
        contest.reload(1, |host| config(host).rules.priority = priority);
        contest.run_for(S(15) + MS(rng.u64(..1000)));
        assert_eq!(contest.leader(), 0);
        contest.world.hosts[1].port.state = FAULTS[rng.usize(..FAULTS.len())];
        contest.world.hosts[1].port.has_proxy = rng.bool();
        run_until(&mut contest, S(7), "the standby warns", |it| warns(it, 1, "does not answer this host"));
        // The leader learns with the next renewal of its votes that the standby has withdrawn its offer.
        contest.run_for(MS(500));
        if rng.bool() {
            tally.count("handovers");
            contest.reload(0, |host| host.maintenance = Some("vip"));
        } else {
            tally.count("losses of power");
            contest.switch_off(0);
        }
        run_while(&mut contest, S(45), "the broken host does not lead", |it| !it.leaders().contains(&1));
        assert_eq!(contest.leader(), 2);
        contest.world.hosts[1].port.state = PortState::Working;
        contest.run_for(S(8));
        assert_eq!(contest.leader(), if priority > 0 { 1 } else { 2 });
        assert!(!warns(&contest, 1, ""), "{}", contest.describe());
        (tally, Duration::ZERO)
    });
}

/// With many candidates, a restarted host asks for its second address later than its priority acts.
#[test]
fn restarted_host_is_passed_over_before_it_has_asked_in_the_broken_network() {
    let mut contest = Contest::new(0, lan());
    let addresses = (0..2).map(|network| Network::single([10, 0, network, 100].into())).collect();
    let address = Arc::new(AddressConfig { addresses, ..AddressConfig::default() });
    for number in 0..15 {
        contest.add_host(&format!("m{number}"), Some(election(Some(15))), |host| {
            add_address(config(host), false);
            config(host).address = Some(Arc::clone(&address));
        });
    }
    contest.run_for(S(40));
    let leader = contest.leader();
    for broken in contest.all_but(&[leader]).into_iter().step_by(4) {
        contest.world.hosts[broken].port.state = PortState::Dead;
        contest.world.hosts[broken].port.spared_network = Some(0);
        contest.kill(broken);
        contest.boot(broken, true);
        contest.reload(broken, |host| config(host).rules.priority = 9);
        run_while(&mut contest, S(20), "the leader stays", |it| it.leaders() == [leader]);
    }
}

#[test]
fn host_with_other_addresses_is_not_passed_over() {
    let mut contest = start_with_ports(|_, _| ());
    contest.run_for(S(15));
    contest.kill(1);
    contest.boot(1, true);
    contest.reload(1, |host| {
        let addresses = [100, 101].map(|last| Network::single([10, 0, 0, last].into())).into();
        config(host).address = Some(Arc::new(AddressConfig { addresses, ..AddressConfig::default() }));
        config(host).rules.priority = 9;
    });
    run_until(&mut contest, S(15), "the priority counts", |it| it.leaders() == [1]);
}

#[test]
fn standby_that_is_passed_over_leads_if_no_other_member_can() {
    let mut contest = start_with_ports(|_, _| ());
    contest.run_for(S(15));
    contest.world.hosts[1].port.filtered = vec![0];
    run_until(&mut contest, S(7), "the standby warns", |it| warns(it, 1, "does not answer this host"));
    [2, 0].into_iter().for_each(|at| contest.reload(at, |host| host.maintenance = Some("vip")));
    run_until(&mut contest, S(2), "the standby leads", |it| it.leaders() == [1]);
}

#[test]
fn priority_counts_for_a_host_that_cannot_ask_beside_others_that_can() {
    let mut contest = start_with_ports(|at, port| port.ability = (at == 2).then_some(ArpAbility::NoSource));
    contest.run_for(S(15));
    contest.reload(2, |host| config(host).rules.priority = 9);
    run_until(&mut contest, S(10), "the priority counts", |it| it.leaders() == [2]);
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
    contest.run_for(S(3));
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
