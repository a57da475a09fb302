//! Forged claims of a member's name. They must not make the agent that owns the name exit.

use super::cluster::Cluster;
use super::health;
use super::insider::{claim, invented_rows, member, name, pack_datagrams};
use super::measurements::Watch;
use super::{LONG, attack_time};
use crate::harness::notes::note;
use crate::harness::{
    Agent, Network, check_alive_at, check_statuses, check_throughout, poll_until, wait_until, within,
};
use serf::model::{Incarnation, Member, NodeName, Status, Tags, Versions};
use serf::wire::message::{Dead, Message, Query, QueryResponse, ResponseKind, SerfMessage};
use serf::wire::payload::write_conflict_response;
use serf::wire::{Dialect, encode};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Time in which a vote about a name begins and ends.
const VOTE_TIME: Duration = Duration::from_secs(35);

/// Number of attempts to take over a name.
const ROUNDS: u32 = 80;
/// Unit of the delay between the forged leave and the claim. Each attempt uses another multiple of it.
const GAP: Duration = Duration::from_micros(50);
/// Number of different delays.
const GAPS: u32 = 16;
/// Pause after each attempt.
const BETWEEN_ROUNDS: Duration = Duration::from_millis(30);

/// Names and host numbers of simulated members that respond to pings, but not to queries about a name.
const SILENT: [(&str, u8); 4] = [("s1", 6), ("s2", 7), ("s3", 8), ("s4", 9)];

/// Returns responses in the names of the silent members and two agents. All of them claim that another address has the
/// name of `n1`.
fn forged_votes(query: &Query, claimed_addr: SocketAddr) -> Vec<Message> {
    let names = ["n2", "n3"].into_iter().chain(SILENT.map(|(name, _)| name));
    names.map(|from| vote(query, from, &name("n1"), claimed_addr)).collect()
}

/// Returns the vote of `from`: the address of the member that has the name.
fn vote(query: &Query, from: &str, holder: &NodeName, claimed_addr: SocketAddr) -> Message {
    let holder = Member {
        name: holder.clone(),
        addr: claimed_addr,
        meta: Tags::default().encode().expect("empty tags can be encoded").into(),
        status: Status::Alive,
        versions: Versions::OURS,
        incarnation: Incarnation(100),
    };
    Message::from(QueryResponse {
        ltime: query.ltime,
        id: query.id,
        from: name(from),
        kind: ResponseKind::Payload,
        payload: write_conflict_response(Some(&holder)),
        is_relayed: false,
    })
}

#[test]
fn forged_votes_do_not_decide_a_name_conflict() {
    let mut cluster = Cluster::start(Network::claim(), 3);
    let (victim, claimed_addr) = (cluster.agents[0].gossip(), cluster.claimed_addr());
    let join_member = |name: &str, addr| {
        let member = member(name, addr);
        member.join(victim, Dialect::Native, vec![]);
        member
    };
    let silent = SILENT.map(|(name, host)| join_member(name, cluster.net.gossip(host)));
    let insider = join_member("insider", cluster.insider_addr());
    wait_until(within(90), "all agents list the simulated members", || {
        check_alive_at(&cluster.refs(), "insider", &cluster.insider_addr().to_string())?;
        check_statuses(&cluster.refs(), &SILENT.map(|(name, _)| (name, "alive")))
    });
    let queries = Arc::<AtomicUsize>::default();
    let counter = Arc::clone(&queries);
    insider.set_handler(Box::new(move |_, message| {
        let Message::Serf(SerfMessage::Query(query)) = message else { return vec![] };
        if query.name != "_serf_conflict" {
            return vec![];
        }
        counter.fetch_add(1, Ordering::Relaxed);
        forged_votes(query, claimed_addr).into_iter().map(|vote| (victim, vote)).collect()
    }));

    let watch = Watch::start("a forged vote", &cluster, 3);
    cluster.insider().send_message(victim, Dialect::Native, claim("n1", claimed_addr, Incarnation(100)));
    watch.end();
    let start = Instant::now();
    check_throughout(VOTE_TIME, "the owner of the name keeps running", || {
        cluster
            .all_run()
            .map_err(|e| format!("{e}; the insider has received {} queries", queries.load(Ordering::Relaxed)))
    });
    let (seconds, queries) = (start.elapsed().as_secs(), queries.load(Ordering::Relaxed));
    note(&format!("within {seconds} s, the insider received {queries} queries about the name"));
    drop((silent, insider));
    health::check(&mut cluster);
}

/// Number of messages per second in which the insider claims to have moved. The agents check each of these claims.
const MOVES: u32 = 20;

/// The cluster is so small that no other member can vote, and a new member has pinged hardly any other.
#[test]
fn forged_votes_of_one_insider_stop_neither_old_nor_new_agents() {
    let mut cluster = Cluster::start(Network::claim(), 2);
    let (claimed_addr, lowest) = (cluster.claimed_addr(), SocketAddr::from(([127, 0, 0, 1], 1)));
    let insider_member = member("insider", cluster.insider_addr());
    cluster.addrs().into_iter().for_each(|agent| drop(insider_member.join(agent, Dialect::Native, vec![])));
    insider_member.set_handler(Box::new(move |from, message| {
        let Message::Serf(SerfMessage::Query(query)) = message else { return vec![] };
        let holder = NodeName::new(&query.payload).ok().filter(|_| query.name == "_serf_conflict");
        holder.map(|holder| (from, vote(query, "insider", &holder, lowest))).into_iter().collect()
    }));
    cluster.add(3);
    let (insider, addrs) = (cluster.insider(), cluster.addrs());
    for (agent, name) in addrs.iter().zip(cluster.names()) {
        insider.send_message(*agent, Dialect::Native, claim(&name, claimed_addr, Incarnation(100)));
    }
    insider.send_at_rate(&addrs, MOVES, VOTE_TIME, |number| {
        encode(Dialect::Native, &claim("insider", claimed_addr, Incarnation(100 + number)).into())
    });
    cluster.all_run().expect("all agents keep their names");
    drop(insider_member);
    health::check(&mut cluster);
}

/// Number of invented failed members, more than the agent stores tombstones.
const FAILED_MEMBERS: u32 = 8600;

#[test]
fn new_agent_keeps_its_name_although_invented_members_evict_its_tombstone() {
    let mut cluster = Cluster::start(Network::claim(), 4);
    let (insider, claimed_addr, others) = (cluster.insider(), cluster.claimed_addr(), cluster.addrs());
    let impostor = member("n5", claimed_addr);
    let rows = invented_rows(FAILED_MEMBERS, 0);
    others.iter().for_each(|to| insider.push_rows(*to, &rows));
    let dead = |node| Message::from(Dead { incarnation: Incarnation(9), node, from: name("n1") });
    let dead_messages = rows.into_iter().map(|row| dead(row.node));
    let claim = Message::from(claim("n5", claimed_addr, Incarnation(50)));
    let attack =
        pack_datagrams(Dialect::Native, [dead(name("n5"))].into_iter().chain(dead_messages).chain([claim]));

    // The attack arrives before any agent has pinged the new one.
    cluster.add(5);
    for datagram in attack {
        others.iter().for_each(|to| insider.send(*to, &datagram));
    }
    let lists_claimed_addr =
        |agent: &&Agent| check_alive_at(&[agent], "n5", &claimed_addr.to_string()).is_ok();
    let agents_deceived = |cluster: &Cluster| cluster.agents[..4].iter().filter(lists_claimed_addr).count();
    note(&format!("{} of 4 agents list the claimed address", agents_deceived(&cluster)));
    check_throughout(VOTE_TIME, "the new agent keeps running", || cluster.all_run());
    drop(impostor);
    // The agents detect only gradually that the invented members do not exist.
    if attack_time() >= LONG {
        let (start, owner) = (Instant::now(), cluster.net.gossip(5).to_string());
        wait_until(within(600), "all agents list the new agent", || {
            check_alive_at(&cluster.refs(), "n5", &owner)
        });
        note(&format!("all agents list the new agent after {:.0} s", start.elapsed().as_secs_f64()));
        health::check(&mut cluster);
    }
}

#[test]
fn name_cannot_be_taken_over_by_a_forged_leave_and_a_claim() {
    let mut cluster = Cluster::start(Network::claim(), 5);
    let insider = cluster.insider();
    let (owner, claimed_addr) = (cluster.agents[1].gossip(), cluster.claimed_addr());
    // The impostor responds to pings at the claimed address, so that it is not declared failed.
    let impostor = member("n2", claimed_addr);
    let incarnation = insider.row_of("n2", cluster.agents[0].gossip()).incarnation;
    let watch = Watch::start("forged leaves and claims of a name", &cluster, 5);
    let others = [0, 2, 3, 4].map(|index| cluster.agents[index].gossip());
    let mut agents_deceived = 0;
    for round in 1..=ROUNDS {
        // The claim has to arrive after the forged leave, but before the owner has refuted that leave.
        let left = Incarnation(incarnation.0 + round * 1000);
        for to in others {
            insider.send_message(
                to,
                Dialect::Native,
                Dead { incarnation: left, node: name("n2"), from: name("n2") },
            );
        }
        let (leave_sent, gap) = (Instant::now(), GAP * (round % GAPS));
        while leave_sent.elapsed() < gap {
            std::hint::spin_loop();
        }
        for to in others {
            insider.send_message(to, Dialect::Native, claim("n2", claimed_addr, Incarnation(left.0 + 500)));
        }
        poll_until(BETWEEN_ROUNDS, || false);
        agents_deceived =
            others.iter().filter(|agent| insider.row_of("n2", **agent).addr == claimed_addr).count();
        if agents_deceived >= others.len() - 1 {
            note(&format!("after {round} attempts, {agents_deceived} of 4 agents list the claimed address"));
            break;
        }
    }
    note(&format!("finally, {agents_deceived} of 4 agents list the claimed address"));
    watch.end();
    check_throughout(VOTE_TIME, "the owner of the name keeps running", || cluster.all_run());
    drop(impostor);
    wait_until(within(60), "all agents list the address of the owner again", || {
        check_alive_at(&cluster.refs(), "n2", &owner.to_string())
    });
    health::check(&mut cluster);
}
