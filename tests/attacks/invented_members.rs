//! Attacks with thousands of invented members, and messages about them. The attacked agents have to respond to pings in
//! the meantime. The simulation (`invented_members.rs`) tests queries and failure detection among invented members.

use super::attack_time;
use super::cluster::Cluster;
use super::health;
use super::insider::{Insider, claim, invented_name, invented_rows, name, pack_datagrams};
use super::measurements::Watch;
use crate::harness::notes::note;
use crate::harness::{Agent, Network, wait_until, within};
use serf::model::{Incarnation, LamportTime, Versions};
use serf::wire::message::{Dead, JoinIntent, LeaveIntent, Message, PeerRow, Suspect};
use serf::wire::{Dialect, encode};
use std::time::{Duration, Instant};

/// Messages per second to each agent.
const RATE: u32 = 1_500;

/// Starts three agents that list this number of invented members.
fn start_with_invented_members(count: u32) -> (Cluster, Insider) {
    start_with_rows(invented_rows(count, 10))
}

fn start_with_rows(rows: Vec<PeerRow>) -> (Cluster, Insider) {
    let cluster = Cluster::start(Network::claim_isolated_exclusive(), 3);
    let insider = cluster.insider();
    let count = rows.len() as u32;
    for agent in &cluster.agents {
        insider.push_rows(agent.gossip(), &rows);
    }
    for agent in &cluster.agents {
        wait_until(within(90), "the agent lists most of the invented members", || {
            lists_most_of(agent, count)
        });
    }
    (cluster, insider)
}

fn lists_most_of(agent: &Agent, count: u32) -> Result<(), String> {
    let members = agent.info("serf", "members")?;
    // The agent may already have declared some of them failed.
    if members.parse::<u32>().is_ok_and(|listed| listed >= count / 10 * 9) { Ok(()) } else { Err(members) }
}

/// Sends messages to all agents for the duration of the attack, and checks that they respond to pings in the meantime.
fn flood(attack: &str, cluster: &Cluster, insider: &Insider, message: impl Fn(u32) -> Message) {
    let watch = Watch::start(attack, cluster, 3);
    let next = |number| encode(Dialect::Native, &message(number));
    let sent = insider.send_at_rate(&cluster.addrs(), RATE, attack_time(), next);
    note(&format!("{attack}: {sent} messages to each agent"));
    for figures in watch.end() {
        figures.assert_responsive();
    }
}

/// Returns alternately a join intent and a leave intent, for one invented member after the other.
fn intent(number: u32, count: u32) -> Message {
    let ltime = LamportTime(u64::from(10 + number));
    let node = name(&invented_name(number * 7 % count));
    if number.is_multiple_of(2) {
        JoinIntent { ltime, node }.into()
    } else {
        LeaveIntent { ltime, node, prune: false }.into()
    }
}

#[test]
fn agents_respond_to_pings_during_intents_about_50_000_invented_members() {
    const COUNT: u32 = 50_000;
    let (mut cluster, insider) = start_with_invented_members(COUNT);
    flood("1,500 intents a second about 50,000", &cluster, &insider, |number| intent(number, COUNT));
    health::check_with_invented_members(&mut cluster);
}

/// A few members connect to each member that has left, to verify the leave.
#[test]
fn agents_respond_to_pings_during_leaves_of_50_000_invented_members() {
    const COUNT: u32 = 50_000;
    let (mut cluster, insider) = start_with_invented_members(COUNT);
    flood("1,500 of 50,000 leave each second", &cluster, &insider, |number| {
        let node = name(&invented_name(number % COUNT));
        Dead { incarnation: Incarnation(2), from: node.clone(), node }.into()
    });
    health::check_with_invented_members(&mut cluster);
}

/// Leaving members are skipped when an agent selects the members to which it sends a message.
#[test]
fn agents_respond_to_pings_during_intents_about_50_000_leaving_members() {
    const COUNT: u32 = 50_000;
    let rows = invented_rows(COUNT, 10).into_iter().map(|row| PeerRow { leaving: true, ..row }).collect();
    let (mut cluster, insider) = start_with_rows(rows);
    let attack = "1,500 intents a second about 50,000 leaving members";
    flood(attack, &cluster, &insider, |number| {
        let ltime = LamportTime(u64::from(10 + number));
        let node = name(&invented_name(number * 7 % COUNT));
        LeaveIntent { ltime, node, prune: false }.into()
    });
    health::check_with_invented_members(&mut cluster);
}

/// If only a few members support tree broadcast, all broadcasts are gossiped.
#[test]
fn agents_respond_to_pings_during_intents_about_50_000_members_without_tree_broadcast() {
    const COUNT: u32 = 50_000;
    let versions = Versions { protocol_max: Versions::MEMBERLIST_MAX, ..Versions::OURS };
    let rows = invented_rows(COUNT, 10).into_iter().map(|row| PeerRow { versions, ..row }).collect();
    let (mut cluster, insider) = start_with_rows(rows);
    let attack = "1,500 intents a second about 50,000 members without tree broadcast";
    flood(attack, &cluster, &insider, |number| intent(number, COUNT));
    // The agents need the longest time to list each other here. Waiting for that leaves enough time for all health
    // checks.
    health::check(&mut cluster);
}

#[test]
fn agents_respond_to_pings_during_claims_of_4_000_existing_names() {
    const COUNT: u32 = 4_000;
    let (mut cluster, insider) = start_with_invented_members(COUNT);
    let claimed_addr = cluster.claimed_addr();
    flood("claims of 4,000 existing names", &cluster, &insider, |number| {
        claim(&invented_name(number % COUNT), claimed_addr, Incarnation(2)).into()
    });
    health::check_with_invented_members(&mut cluster);
}

#[test]
fn agents_respond_to_pings_during_intents_about_unknown_members() {
    let (mut cluster, insider) = start_with_invented_members(20_000);
    flood("1,500 intents a second about unknown members", &cluster, &insider, |number| {
        JoinIntent { ltime: LamportTime(u64::from(10 + number)), node: name(&format!("unknown-{number}")) }
            .into()
    });
    health::check_with_invented_members(&mut cluster);
}

#[test]
fn agents_respond_to_pings_with_20_000_suspects() {
    const COUNT: u32 = 20_000;
    let (mut cluster, insider) = start_with_invented_members(COUNT);
    let start = Instant::now();
    // Several accusations share a datagram, so that all members are suspected before the first one is declared failed.
    let suspicions = (0..COUNT).map(|number| {
        let from = name("n3");
        Message::from(Suspect { incarnation: Incarnation(1), node: name(&invented_name(number)), from })
    });
    let datagrams = pack_datagrams(Dialect::Native, suspicions);
    let watch = Watch::start("20,000 suspects", &cluster, 3);
    insider.send_at_rate(&cluster.addrs(), 200, attack_time().max(Duration::from_secs(8)), |number| {
        datagrams[number as usize % datagrams.len()].clone()
    });
    note(&format!("the attack with 20,000 suspects took {:.1} s", start.elapsed().as_secs_f64()));
    for figures in watch.end() {
        figures.assert_responsive();
    }
    health::check_with_invented_members(&mut cluster);
}
