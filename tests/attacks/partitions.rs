//! Forged messages that divide a cluster into halves. The halves have to merge again.

use super::cluster::Cluster;
use super::health;
use super::insider::{claim, invented_name, name, pack_datagrams};
use crate::harness::notes::note;
use crate::harness::rpc::counter;
use crate::harness::{Network, check_statuses, wait_until, within};
use serf::model::{Incarnation, LamportTime, Versions};
use serf::wire::Dialect;
use serf::wire::datagram::Packer;
use serf::wire::encode;
use serf::wire::message::{Alive, Dead, LeaveIntent, Message};
use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

#[test]
fn halves_reunite_after_forged_leaves() {
    let mut cluster = Cluster::start(Network::claim(), 6);
    split_cluster(&cluster);
    health::check(&mut cluster);
}

/// Number of silent members, more than an agent opens streams at once.
const SILENT: u32 = 150;
/// Interval between the announcements of two silent members.
const INTERVAL: Duration = Duration::from_millis(8);

/// Each agent connects to members that have left, to verify the leave. The invented members accept these connections,
/// but never respond.
#[test]
fn halves_reunite_while_silent_members_delay_the_verification_of_leaves() {
    let mut cluster = Cluster::start(Network::claim(), 6);
    let insider = cluster.insider();
    let addr = cluster.insider_addr();
    let _silent = TcpListener::bind(addr).expect("the address is free");
    for number in 0..SILENT {
        let node = name(&invented_name(number));
        let joined = Message::from(claim(&invented_name(number), addr, Incarnation(1)));
        let forged_leave =
            Message::from(Dead { incarnation: Incarnation(1), node: node.clone(), from: node });
        for datagram in pack_datagrams(Dialect::Native, [joined, forged_leave]) {
            cluster.addrs().into_iter().for_each(|to| insider.send(to, &datagram));
        }
        thread::sleep(INTERVAL);
    }
    split_cluster(&cluster);
    health::check(&mut cluster);
}

/// Sends each half messages in the names of the other half: its members support only an old protocol version, have
/// left, and are to be pruned.
fn split_cluster(cluster: &Cluster) {
    let insider = cluster.insider();
    let names = cluster.names();
    let forged_leave = |name_of_member: &String| {
        let row = insider.row_of(name_of_member, cluster.agents[0].gossip());
        let node = name(name_of_member);
        let incarnation = Incarnation(row.incarnation.0 + 1);
        let versions = Versions { protocol_max: 2, protocol_cur: 2, ..Versions::OURS };
        let pruned = LeaveIntent { ltime: LamportTime(1 << 40), node: node.clone(), prune: true };
        [
            Message::from(Alive { incarnation, versions, ..row.alive_message() }),
            Message::from(Dead { incarnation, node: node.clone(), from: node }),
            Message::from(pruned),
        ]
    };
    let halves = names.split_at(3);
    let forged_messages = [halves.1, halves.0].map(|others| {
        let mut packer = Packer::new(1400);
        assert!(
            others
                .iter()
                .flat_map(forged_leave)
                .all(|message| packer.push(&encode(Dialect::Native, &message))),
            "the messages fit into one datagram"
        );
        packer.finish()
    });
    let start = Instant::now();
    let before = counter(&cluster.agents[0], "members_left");
    for (at, agent) in cluster.agents.iter().enumerate() {
        insider.send(agent.gossip(), &forged_messages[at / 3]);
    }
    wait_until(within(10), "the agents accept the forged leaves", || {
        match counter(&cluster.agents[0], "members_left") {
            count if count == before => Err("no member has left".into()),
            _ => Ok(()),
        }
    });
    let alive: Vec<_> = names.iter().map(|name| (name.as_str(), "alive")).collect();
    wait_until(within(90), "all agents list each other as alive", || check_statuses(&cluster.refs(), &alive));
    note(&format!("the halves had reunited after {:.1} s", start.elapsed().as_secs_f64()));
}
