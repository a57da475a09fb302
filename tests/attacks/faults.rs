//! Faults that occur without an attacker: hundreds of connections at once, and links with a small MTU.

use super::cluster::Cluster;
use super::health;
use super::insider::DIALECTS;
use crate::harness::netns::Hosts;
use crate::harness::{Agent, Network, Signal, check_statuses, check_throughout, wait_until, within};
use serf::wire::message::PushPull;
use serf::wire::stream::StreamMessage;
use std::assert_matches;
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

/// The test sends three times as many requests as an agent serves at once. The agent has to queue the others: a member
/// whose request is refused would retry only after 30 seconds.
#[test]
fn hundreds_of_push_pulls_at_once_all_succeed() {
    let mut cluster = Cluster::start(Network::claim(), 3);
    let agent_addr = cluster.agents[0].gossip();
    let insider = cluster.insider();
    for dialect in DIALECTS {
        let request = insider.request(dialect, &StreamMessage::PushPull(PushPull::default()));
        // All requests arrive while the agent is paused.
        cluster.agents[0].signal(Signal::Stop);
        let send_request = |_| {
            let mut stream = insider.connect(agent_addr).expect("the kernel takes the connection");
            stream.write_all(&request).map(|()| stream).expect("the kernel buffers the request")
        };
        let mut streams: Vec<TcpStream> = (0..400).map(send_request).collect();
        cluster.agents[0].signal(Signal::Continue);
        for (number, stream) in streams.iter_mut().enumerate() {
            let response = insider.read(stream);
            assert_matches!(response, Ok(StreamMessage::PushPull(_)), "{dialect:?}, {number}: {response:?}");
        }
    }
    health::check(&mut cluster);
}

/// IPv4 guarantees only datagrams of 576 bytes (RFC 791). Larger ones are fragmented.
#[test]
fn cluster_works_over_links_with_an_mtu_of_576_bytes() {
    let Some(hosts) = Hosts::claim(4) else { return };
    hosts.set_mtu(576);
    let spec = |host: u8| hosts.agent(&format!("n{host}"), host).tag("t", &"x".repeat(400));
    let first = spec(1).start();
    let mut agents = vec![first];
    agents.extend((2..=4).map(|host| spec(host).join(hosts.gossip(1)).start()));
    let alive: Vec<(&str, &str)> = ["n1", "n2", "n3", "n4"].map(|name| (name, "alive")).to_vec();
    let check_all_alive = |agents: &[Agent]| check_statuses(&agents.iter().collect::<Vec<_>>(), &alive);
    wait_until(within(60), "all agents list each other", || check_all_alive(&agents));
    agents[3].ctl(&["event", "large", &"y".repeat(400)]).expect_success();
    wait_until(within(30), "all agents receive the event", || {
        agents.iter().try_for_each(|agent| match agent.log_count("user-event: large") {
            1 => Ok(()),
            count => Err(format!("{} received the event {count} times", agent.name())),
        })
    });
    check_throughout(Duration::from_secs(5), "all agents stay alive", || check_all_alive(&agents));
}
