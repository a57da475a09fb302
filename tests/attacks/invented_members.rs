//! Attacks with thousands of invented members, and messages about them. The attacked agents have to respond to pings in
//! the meantime. These tests do not limit the time until a crash is detected, because the invented members are probed
//! as well.

use super::attack_time;
use super::cluster::Cluster;
use super::health;
use super::insider::{Insider, claim, invented_name, invented_rows, name, pack_datagrams, row};
use super::measurements::Watch;
use crate::harness::notes::note;
use crate::harness::{Agent, Network, check_statuses, wait_until, within};
use serf::model::{Incarnation, LamportTime, Versions};
use serf::wire::message::{Dead, JoinIntent, LeaveIntent, Message, PeerRow, Ping, Source, Suspect};
use serf::wire::{Dialect, encode};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

/// Messages per second to each agent.
const RATE: u32 = 1_500;

/// Starts three agents that list this number of invented members.
fn start_with_invented_members(count: u32) -> (Cluster, Insider) {
    start_with_rows(invented_rows(count, 10))
}

fn start_with_rows(rows: Vec<PeerRow>) -> (Cluster, Insider) {
    let cluster = Cluster::start(Network::claim_isolated_exclusive(), 3);
    let (insider, count) = (cluster.insider(), rows.len() as u32);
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

/// The insider sends no more messages once it has added the invented members. The agents probe them and declare them
/// failed.
#[test]
fn queries_and_crash_detection_work_among_2_000_invented_members() {
    let cluster = Cluster::start(Network::claim(), 4);
    let (insider, rows) = (cluster.insider(), invented_rows(2_000, 0));
    cluster.addrs().into_iter().for_each(|agent| insider.push_rows(agent, &rows));
    health::check_queries(&cluster);
    let (mut agents, start) = (cluster.agents, Instant::now());
    agents.pop().expect("there are four").kill();
    let others: Vec<&Agent> = agents.iter().collect();
    wait_until(within(120), "the other agents list n4 as failed", || {
        check_statuses(&others, &[("n4", "failed")])
    });
    note(&format!(
        "among 2,000 invented members, all agents detected the crash within {:.1} s",
        start.elapsed().as_secs_f64()
    ));
}

/// The invented members are at ports of one host, which accepts all messages. Each of them sends a single ping and
/// never responds.
#[test]
fn queries_reach_agents_despite_silent_members_that_have_pinged_once() {
    const PORTS: u16 = 200;
    let mut cluster = Cluster::start(Network::claim(), 4);
    let (insider, host) = (cluster.insider(), cluster.insider_addr().ip());
    let bound_sockets = (0..)
        .map(|port| SocketAddr::new(host, 10_000 + port))
        .filter_map(|addr| Some((addr, UdpSocket::bind(addr).ok()?, TcpListener::bind(addr).ok()?)));
    let silent: Vec<_> = bound_sockets.take(PORTS.into()).collect();
    let rows: Vec<PeerRow> =
        silent.iter().zip(0..).map(|((addr, ..), number)| row(&invented_name(number), *addr)).collect();
    for agent in &cluster.agents {
        insider.push_rows(agent.gossip(), &rows);
        for (row, (addr, socket, _)) in rows.iter().zip(&silent) {
            let source = Source { node: row.node.clone(), addr: *addr };
            let ping = Message::from(Ping { seq_no: 1, node: name(agent.name()), source });
            let _ = socket.send_to(&insider.seal(&encode(Dialect::Native, &ping)), agent.gossip());
        }
    }
    health::check_queries(&cluster);
    health::check_with_invented_members(&mut cluster);
}

/// In addition, the insider declares each agent failed once. The agent refutes this, and is alive again at its address.
#[test]
fn invented_members_at_the_addresses_of_agents_do_not_replace_them() {
    const PER_AGENT: u32 = 20;
    let mut cluster = Cluster::start(Network::claim(), 4);
    let insider = cluster.insider();
    // A version that belongs to a native agent without tree broadcast.
    let versions = Versions { protocol_max: 64, ..Versions::OURS };
    let addrs = cluster.addrs();
    let at_agent_addrs = addrs.iter().zip(cluster.names()).flat_map(|(addr, owner)| {
        (0..PER_AGENT).map(move |number| PeerRow { versions, ..row(&format!("!{owner}-{number}"), *addr) })
    });
    let rows: Vec<PeerRow> = invented_rows(2_000, 0).into_iter().chain(at_agent_addrs).collect();
    addrs.iter().for_each(|agent| insider.push_rows(*agent, &rows));
    for (agent, owner) in
        addrs.iter().flat_map(|agent| cluster.names().into_iter().map(move |owner| (agent, owner)))
    {
        let dead = Dead { incarnation: Incarnation(9), node: name(&owner), from: name("n1") };
        insider.send_message(*agent, Dialect::Native, dead);
    }
    health::check_queries(&cluster);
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
        let (ltime, node) = (LamportTime(u64::from(10 + number)), name(&invented_name(number * 7 % COUNT)));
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
