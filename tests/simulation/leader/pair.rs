//! Pairs in single situations. `laws` has the random faults.

mod hosts;
mod laws;

use super::config;
use super::contest::{MS, S, STEP, election, set_stop_time};
use crate::shortage::Shortage;
use crate::sites::{MAX_ROUND_TRIP, Sites};
use crate::switch::{PortState, hardware_address};
use hosts::{BOTH, Pair};
use serf::election::{ArpAbility, Reason, Voters};
use serf::model::{Moment, Network, Role};
use serf::tasks::ElectionConfig;
use std::sync::Arc;
use std::time::Duration;

/// Longest time for which the address of a frozen leader outlasts its votes.
const MAX_ADDRESS_OVERHANG: Duration = Duration::from_secs(1);

/// Runs a situation with each of the two hosts as the leader. The function receives the leader and the standby.
fn for_each_leader(situation: impl Fn(&mut Pair, usize, usize)) {
    for seed in 0..6 {
        let leader = seed as usize % 2;
        situation(&mut Pair::settled(seed, leader), leader, 1 - leader);
    }
}

/// Runs for a while, and asserts that this host then has the address, that the other one never had it at the same time,
/// and that the time without a holder was at most `max_vacant`.
#[track_caller]
fn assert_holder(pair: &mut Pair, holder: usize, max_vacant: Duration) {
    let times = pair.run_for(S(15));
    assert_eq!(pair.holders(), [holder], "{}", pair.contest.describe());
    assert!(times.two_holders.is_zero() && times.vacant <= max_vacant, "{times:?}");
}

fn warnings(pair: &Pair, at: usize) -> String {
    pair.contest.status(at).expect("the agent runs").warnings.join("\n")
}

#[test]
fn standby_takes_over_alone_and_keeps_the_address_when_the_other_host_returns() {
    for_each_leader(|pair, leader, standby| {
        pair.contest.switch_off(leader);
        assert_holder(pair, standby, MS(3100));
        assert_eq!(warnings(pair, standby), "");
        pair.contest.boot(leader, true);
        assert_holder(pair, standby, Duration::ZERO);
    });
}

#[test]
fn leader_that_stops_or_fails_its_check_hands_over_at_once() {
    for leaves in [false, true] {
        for_each_leader(|pair, leader, standby| {
            pair.contest.shut_down(leader, leaves);
            assert_holder(pair, standby, MS(100));
        });
    }
    for_each_leader(|pair, leader, standby| {
        pair.contest.reload(leader, |host| host.is_service_down = true);
        assert_holder(pair, standby, MS(100));
    });
}

#[test]
fn one_host_boots_alone() {
    for_each_leader(|pair, leader, standby| {
        BOTH.into_iter().for_each(|at| pair.contest.switch_off(at));
        pair.contest.boot(standby, leader == 0);
        assert_holder(pair, standby, MS(3500));
    });
}

#[test]
fn firewall_moves_nothing_and_is_reported_by_both_hosts() {
    for_each_leader(|pair, leader, standby| {
        pair.block_gossip();
        assert_holder(pair, leader, Duration::ZERO);
        let answer = format!("{} answers ARP requests", hardware_address(leader));
        assert!(warnings(pair, standby).contains(&answer), "{}", warnings(pair, standby));
        assert!(warnings(pair, leader).contains("sends ARP requests"), "{}", warnings(pair, leader));
        let status = pair.contest.status(standby).unwrap();
        assert_eq!((status.role, status.reason), (Role::Isolated, Some(Reason::NoPartner)));
        pair.contest.switch_off(leader);
        // The standby may still be letting the other host go first.
        assert_holder(pair, standby, MS(2100));
        assert_eq!(warnings(pair, standby), "");
    });
}

#[test]
fn hosts_that_boot_behind_a_firewall_never_both_take_over() {
    for delay in (0..4000).step_by(100) {
        for first in BOTH {
            let mut pair = Pair::switched_off(delay, |_| ());
            pair.block_gossip();
            pair.contest.boot(first, false);
            pair.run_for(MS(delay));
            pair.contest.boot(1 - first, false);
            let times = pair.run_for(S(15));
            assert!(times.two_holders.is_zero() && times.vacant < S(5), "{delay} ms: {times:?}");
        }
    }
}

#[test]
fn leaders_that_meet_end_with_one_that_announces_last() {
    let heal_all: fn(&mut Pair) = Pair::heal;
    let heal_only_arp: fn(&mut Pair) = |pair| pair.set_ports(PortState::Working);
    for (heal, round_trip, limit) in [
        (heal_all, Duration::ZERO, MS(300)),
        (heal_only_arp, Duration::ZERO, S(5)),
        (heal_only_arp, MAX_ROUND_TRIP, S(5)),
    ] {
        for_each_leader(|pair, _, _| {
            pair.contest.world.set_sites(Sites::equidistant(&BOTH, round_trip));
            pair.separate();
            let healed = pair.contest.world.now;
            heal(pair);
            let times = pair.run_for(limit + MS(500));
            assert!(times.two_holders <= limit && times.vacant.is_zero(), "{times:?}");
            let holder = pair.sole_announcer().unwrap();
            assert!(pair.contest.world.hosts[holder].announced > healed);
            assert_holder(pair, holder, Duration::ZERO);
        });
    }
}

#[test]
fn leader_keeps_the_address_and_the_clients_beside_a_host_that_receives_nothing() {
    for_each_leader(|pair, leader, deaf| {
        pair.set_ports(PortState::Dead);
        pair.contest.cut(&[leader], &[deaf], S(1000));
        pair.run_for(S(5));
        for _ in 0..10 {
            let before = pair.contest.world.now;
            pair.run_for(S(3));
            assert_eq!(pair.holders(), BOTH);
            assert!(pair.contest.world.hosts[leader].announced > before);
        }
    });
}

#[test]
fn leaders_behind_a_firewall_in_one_direction_meet_through_arp() {
    for_each_leader(|pair, deaf, other| {
        pair.separate();
        pair.heal();
        pair.contest.cut(&[other], &[deaf], S(1000));
        pair.run_for(S(5));
        let holder = pair.holders()[0];
        assert_holder(pair, holder, Duration::ZERO);
    });
}

#[test]
fn hosts_that_have_never_joined_find_each_other_quickly() {
    for seed in 0..6 {
        let mut pair = Pair::switched_off(seed, |_| ());
        pair.block_gossip();
        pair.set_ports(PortState::Dead);
        BOTH.into_iter().for_each(|at| pair.contest.boot(at, false));
        pair.run_for(S(40 + seed * 5));
        assert_eq!(pair.holders(), BOTH);
        pair.heal();
        // Without ARP, only a join lets the leaders meet.
        pair.set_ports(PortState::Dead);
        assert!(pair.run_for(S(5)).two_holders < MS(1500));
    }
}

#[test]
fn host_whose_link_returns_tests_before_it_takes_the_address() {
    for is_blocked in [false, true] {
        for_each_leader(|pair, leader, standby| {
            pair.block_gossip();
            pair.contest.world.hosts[leader].has_link = false;
            assert_holder(pair, standby, MS(3100));
            pair.contest.world.hosts[leader].has_link = true;
            // The switch needs a moment before it forwards frames.
            pair.contest.world.hosts[leader].port.state = PortState::Dead;
            assert!(pair.run_for(MS(1500)).two_holders.is_zero());
            pair.heal();
            if is_blocked {
                pair.block_gossip();
            }
            assert_holder(pair, standby, Duration::ZERO);
        });
    }
}

#[test]
fn router_with_proxy_arp_prevents_a_takeover_only_while_the_other_host_is_unknown() {
    for_each_leader(|pair, leader, standby| {
        pair.contest.switch_off(leader);
        let port = &mut pair.contest.world.hosts[standby].port;
        port.state = PortState::WrongVlan;
        port.has_proxy = true;
        assert_holder(pair, standby, MS(3100));
        pair.contest.switch_off(standby);
        pair.contest.boot(standby, true);
        pair.run_for(S(15));
        assert!(pair.holders().is_empty());
        assert!(warnings(pair, standby).contains("answers ARP requests"), "{}", warnings(pair, standby));
    });
}

#[test]
fn host_that_cannot_ask_decides_by_the_votes() {
    for ability in [ArpAbility::NoSource, ArpAbility::Waived, ArpAbility::NoArp] {
        for_each_leader(|pair, leader, standby| {
            pair.contest.world.hosts[standby].port.ability = Some(ability);
            assert_holder(pair, leader, Duration::ZERO);
            pair.contest.switch_off(leader);
            assert_holder(pair, standby, MS(3100));
        });
    }
}

#[test]
fn priority_and_maintenance_move_the_address() {
    for_each_leader(|pair, leader, standby| {
        pair.contest.reload(standby, |host| host.election.as_mut().unwrap().rules.priority = 1);
        assert_holder(pair, standby, MS(100));
        pair.contest.reload(standby, |host| host.maintenance = Some("vip"));
        assert_holder(pair, leader, MS(100));
    });
}

#[test]
fn third_member_and_other_settings_get_a_warning() {
    let mut pair = Pair::settled(0, 0);
    let third = pair.contest.world.hosts[0].election.clone();
    let seed = pair.contest.world.hosts[0].addr;
    pair.contest.add_host("c", third, |host| host.seeds = vec![seed]);
    assert_holder(&mut pair, 0, Duration::ZERO);
    for at in 0..3 {
        let advice = r#"each pair its own name, or replace "pair" with "voters": 3"#;
        assert!(warnings(&pair, at).contains(advice), "{}", warnings(&pair, at));
    }

    let mut pair = Pair::settled(0, 0);
    pair.contest.reload(1, |host| host.election.as_mut().unwrap().rules.voters = Voters::Count(2));
    assert_holder(&mut pair, 0, Duration::ZERO);
    assert!(warnings(&pair, 0).contains(r#"'b' has "voters" 2"#), "{}", warnings(&pair, 0));
    assert!(warnings(&pair, 1).contains(r#"'a' has "pair""#), "{}", warnings(&pair, 1));
    pair.contest
        .reload(1, |host| host.election = Some(ElectionConfig { is_witness: true, ..election(None) }));
    assert_holder(&mut pair, 0, Duration::ZERO);
    assert!(warnings(&pair, 0).contains(r#"'b' has no "voters""#), "{}", warnings(&pair, 0));
}

/// The manual advises this way for three hosts that come from keepalived.
#[test]
fn pair_becomes_three_voters_without_an_outage() {
    for_each_leader(|pair, leader, _| {
        for at in BOTH {
            pair.contest.reload(at, |host| host.election.as_mut().unwrap().rules.voters = Voters::Count(3));
            assert_holder(pair, leader, Duration::ZERO);
        }
        let third = pair.contest.world.hosts[0].election.clone();
        pair.contest.add_host("c", third, |_| ());
        assert_holder(pair, leader, Duration::ZERO);
    });
}

/// An operator may add an address on only the preferred host. That address has no holder until this host leads.
#[test]
fn priority_also_counts_for_a_host_with_other_addresses() {
    let mut pair = Pair::settled(0, 0);
    pair.contest.reload(1, |host| {
        let election = host.election.as_mut().unwrap();
        let config = Arc::make_mut(election.address.as_mut().unwrap());
        config.addresses.push(Network::single([10, 0, 0, 101].into()));
        election.rules.priority = 1;
    });
    assert_holder(&mut pair, 1, MS(100));
}

/// After twelve misses, a host asks only once per second, and a late reply no longer arrives in the next round.
#[test]
fn distant_standby_that_has_long_missed_all_replies_notices_the_holder_behind_a_firewall() {
    for_each_leader(|pair, leader, standby| {
        pair.contest.world.set_sites(Sites::equidistant(&BOTH, MAX_ROUND_TRIP));
        pair.contest.reload(standby, |host| host.maintenance = Some("vip"));
        pair.block_gossip();
        pair.set_ports(PortState::Dead);
        pair.run_for(S(30));
        pair.set_ports(PortState::Working);
        pair.run_for(S(3));
        pair.contest.reload(standby, |host| host.maintenance = None);
        assert_holder(pair, leader, Duration::ZERO);
    });
}

#[test]
fn stalled_leader_does_not_resume_its_term_beside_a_leader_whose_requests_it_receives() {
    for_each_leader(|pair, leader, standby| {
        pair.contest.cut(&[leader], &[standby], S(1000));
        pair.contest.world.set_shortage(leader, Some(Shortage::Stall));
        while pair.holders() != [standby] {
            assert!(
                pair.run_for(STEP).two_holders.is_zero() && pair.contest.world.now < Moment::ZERO + S(60)
            );
        }
        pair.run_for(MS(300));
        pair.contest.world.set_shortage(leader, None);
        assert_holder(pair, standby, Duration::ZERO);
    });
}

#[test]
fn leader_that_has_yielded_during_a_stall_does_not_add_its_expired_address_again() {
    for stall in (3500..6000).step_by(250).map(MS) {
        let mut pair = Pair::settled(0, 1);
        pair.contest.reload(1, |host| {
            config(host).start = "start".into();
            config(host).stop = "stop".into();
            host.stop_takes = MS(800);
        });
        pair.contest.split(&[1], S(1000));
        pair.set_ports(PortState::Dead);
        pair.run_for(S(15));
        assert_eq!(pair.holders(), BOTH);
        pair.contest.world.set_shortage(1, Some(Shortage::Stall));
        pair.heal();
        pair.run_for(stall);
        pair.contest.world.set_shortage(1, None);
        assert_holder(&mut pair, 0, Duration::ZERO);
    }
}

#[test]
fn address_that_has_expired_during_a_handover_returns_while_the_successor_waits_for_stop() {
    for_each_leader(|pair, leader, standby| {
        pair.contest.reload(leader, |host| {
            config(host).start = "start".into();
            config(host).stop = "stop".into();
            host.stop_takes = MS(4500);
        });
        pair.contest.reload(standby, |host| config(host).rules.priority = 1);
        while pair.contest.status(leader).is_some_and(|status| status.role == Role::Active) {
            assert!(pair.run_for(STEP).vacant.is_zero() && pair.contest.world.now < Moment::ZERO + S(60));
        }
        pair.contest.world.set_shortage(leader, Some(Shortage::Stall));
        pair.run_for(MS(3200));
        assert_eq!(pair.holders(), [0; 0]);
        pair.contest.world.set_shortage(leader, None);
        assert_holder(pair, standby, MS(100));
    });
}

/// `serf help limits of a pair` states this limit. The agent votes again before it has removed its address.
#[test]
fn leader_that_wakes_up_with_stalled_scripts_shares_the_address_until_it_expires() {
    let mut longest = Duration::ZERO;
    for (seed, pause) in (0..).zip((1000..4500).step_by(50)) {
        for stop_time in [None, Some(Duration::ZERO)] {
            let leader = seed as usize % 2;
            let mut pair = Pair::settled(seed, leader);
            for (at, time) in BOTH.into_iter().filter_map(|at| Some((at, stop_time?))) {
                pair.contest.reload(at, |host| set_stop_time(config(host), time));
            }
            pair.run_for(S(5));
            pair.contest.world.set_shortage(leader, Some(Shortage::Stall));
            pair.contest.pause(leader, MS(pause));
            longest = longest.max(pair.run_for(S(15)).two_holders);
            assert_eq!(pair.holders(), [1 - leader], "{}", pair.contest.describe());
        }
    }
    assert!(!longest.is_zero() && longest <= MAX_ADDRESS_OVERHANG, "{longest:?}");
}

/// `serf help unusual pairs` states this limit.
#[test]
fn stalled_leader_behind_a_firewall_shares_the_address_for_at_most_six_seconds() {
    let mut longest = Duration::ZERO;
    for (seed, stall) in (0..).zip((3000..8000).step_by(250)) {
        let leader = seed as usize % 2;
        let mut pair = Pair::settled(seed, leader);
        pair.block_gossip();
        pair.run_for(S(10));
        pair.contest.world.set_shortage(leader, Some(Shortage::Stall));
        pair.run_for(MS(stall));
        pair.contest.world.set_shortage(leader, None);
        longest = longest.max(pair.run_for(S(15)).two_holders);
        assert_eq!(pair.holders().len(), 1, "{}", pair.contest.describe());
    }
    assert!(!longest.is_zero() && longest <= S(6), "{longest:?}");
}

/// `serf help unusual pairs` states this limit. The standby stalls just before its takeover, and the other host
/// boots and takes the address meanwhile. The unanswered ARP requests from before the stall still count afterwards, so
/// the standby takes over before the reply to its next request arrives.
#[test]
fn stalled_standby_of_a_distant_pair_can_become_a_second_leader_briefly() {
    let mut num_shared = 0;
    for (seed, delay) in (0..).zip((1500..4500).step_by(125)) {
        let (leader, standby) = (seed as usize % 2, 1 - seed as usize % 2);
        let mut pair = Pair::settled(seed, leader);
        pair.contest.world.set_sites(Sites::equidistant(&BOTH, MAX_ROUND_TRIP));
        pair.run_for(S(10));
        pair.contest.kill(leader);
        pair.block_gossip();
        pair.run_for(MS(delay));
        if pair.holders().contains(&standby) {
            continue;
        }
        pair.contest.world.set_shortage(standby, Some(Shortage::Stall));
        pair.contest.boot(leader, true);
        pair.run_for(S(12));
        assert_eq!(pair.holders(), [leader], "{}", pair.contest.describe());
        pair.contest.world.set_shortage(standby, None);
        let times = pair.run_for(S(30));
        num_shared += usize::from(!times.two_holders.is_zero());
        assert!(times.two_holders <= S(5), "{times:?}");
        assert!(pair.sole_announcer().is_ok(), "{}", pair.contest.describe());
    }
    assert!(num_shared > 0);
}

/// `serf help unusual pairs` states this limit. Both hosts boot during a cut, which ends when the first takes over.
/// The second is then still sending its ARP requests.
#[test]
fn distant_standby_can_take_over_after_a_cut_before_the_first_reply_arrives() {
    for round_trip in [Duration::ZERO, MAX_ROUND_TRIP] {
        let mut pair = Pair::switched_off(0, |_| ());
        pair.contest.world.set_sites(Sites::equidistant(&BOTH, round_trip));
        pair.block_gossip();
        pair.set_ports(PortState::Dead);
        pair.contest.boot(1, true);
        pair.run_for(MS(600));
        pair.contest.boot(0, true);
        while pair.holders().is_empty() {
            assert!(pair.contest.world.now < Moment::ZERO + S(60));
            pair.run_for(STEP);
        }
        pair.heal();
        let shared = pair.run_for(S(15)).two_holders;
        assert!(shared.is_zero() == round_trip.is_zero() && shared <= S(2), "{round_trip:?}: {shared:?}");
        assert!(pair.sole_announcer().is_ok(), "{}", pair.contest.describe());
    }
}

#[test]
fn distant_hosts_that_boot_together_never_both_take_over() {
    for round_trip in [MS(120), MS(250), MAX_ROUND_TRIP] {
        for delay in (0..400).step_by(50) {
            let mut pair = Pair::switched_off(delay, |_| ());
            pair.contest.world.set_sites(Sites::equidistant(&BOTH, round_trip));
            pair.contest.boot(0, true);
            pair.run_for(MS(delay));
            pair.contest.boot(1, true);
            let times = pair.run_for(S(10));
            assert!(
                times.two_holders.is_zero() && times.vacant < S(5),
                "{round_trip:?}, {delay} ms: {times:?}"
            );
        }
    }
}
