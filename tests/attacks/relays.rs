//! Query responses that are also sent through other members (`relay_factor`). The number of copies that one member
//! sends is limited.

use super::cluster::Cluster;
use super::health;
use super::insider::member;
use super::measurements::Watch;
use crate::harness::fake_member::FakeMember;
use crate::harness::notes::note;
use crate::harness::{Network, check_statuses, check_throughout, wait_until, within};
use serf::model::LamportTime;
use serf::wire::Dialect;
use serf::wire::message::{Message, Query, SerfMessage, Source};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Number of simulated members that count the relay requests that they receive. Each of them costs only a socket.
const RELAYS: u8 = 9;
/// Host number of the first simulated member.
const FIRST_HOST: u8 = 5;
/// Maximum number of relayed copies of one response.
const MAX_COPIES: usize = 5;

#[test]
fn relay_factor_of_255_causes_only_a_few_copies() {
    let mut cluster = Cluster::start(Network::claim(), 3);
    let copies = Arc::<AtomicUsize>::default();
    let members: Vec<FakeMember> = (0..RELAYS)
        .map(|number| {
            let addr = cluster.net.gossip(FIRST_HOST + number);
            let member = member(&format!("s{number}"), addr);
            member.join(cluster.agents[0].gossip(), Dialect::Native, vec![]);
            let copies = Arc::clone(&copies);
            member.set_handler(Box::new(move |_, message| {
                if let Message::Serf(SerfMessage::Relay(_)) = message {
                    copies.fetch_add(1, Ordering::Relaxed);
                }
                vec![]
            }));
            member
        })
        .collect();
    let names: Vec<String> = (0..RELAYS).map(|number| format!("s{number}")).collect();
    let alive: Vec<_> = names.iter().map(|name| (name.as_str(), "alive")).collect();
    wait_until(within(90), "all agents list all members", || check_statuses(&cluster.refs(), &alive));

    let source = members[0].row();
    let query = |ltime| Query {
        ltime: LamportTime(ltime),
        id: 7,
        source: Source { node: source.node.clone(), addr: source.addr },
        filters: vec![],
        ack: true,
        no_broadcast: true,
        relay_factor: 255,
        timeout_ms: 10_000,
        name: "load".into(),
        payload: vec![],
    };
    const QUERIES: usize = 10;
    let watch = Watch::start("a relay factor of 255", &cluster, 1);
    let insider = cluster.insider();
    for ltime in 1..=QUERIES as u64 {
        insider.send_message(cluster.agents[0].gossip(), Dialect::Native, query(ltime));
    }
    // Copies that go through the other two agents are not counted.
    let copies_are_limited = || {
        let count = copies.load(Ordering::Relaxed);
        if count <= QUERIES * MAX_COPIES {
            Ok(())
        } else {
            Err(format!("{count} copies of {QUERIES} responses"))
        }
    };
    check_throughout(Duration::from_secs(3), "each response is copied only a few times", copies_are_limited);
    watch.end();
    let count = copies.load(Ordering::Relaxed);
    note(&format!("{count} copies of {QUERIES} responses went to {RELAYS} members"));
    // Responses are relayed only through members that have acknowledged a ping. So far, these may have been only the
    // other two agents.
    let mut last_ltime = QUERIES as u64;
    wait_until(within(90), "responses are relayed through the simulated members", || {
        last_ltime += 1;
        insider.send_message(cluster.agents[0].gossip(), Dialect::Native, query(last_ltime));
        if copies.load(Ordering::Relaxed) > 0 {
            Ok(())
        } else {
            Err(format!("no copies after {last_ltime} queries"))
        }
    });
    drop(members);
    health::check(&mut cluster);
}
