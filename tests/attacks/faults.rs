//! Faults that occur without an attacker: members that are paused for a long time, many joins at once, merges of two
//! clusters, and links with a small MTU. The cluster has to recover completely.

use super::cluster::{Cluster, with_health};
use super::health;
use super::insider::DIALECTS;
use crate::harness::netns::Hosts;
use crate::harness::notes::note;
use crate::harness::rpc::client;
use crate::harness::{Agent, Network, Signal, check_statuses, check_throughout, wait_until, within};
use serf::wire::message::PushPull;
use serf::wire::stream::StreamMessage;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Returns how long members are paused: longer than it takes to declare them failed, or two minutes if `SERF_TEST_LONG`
/// is 1.
fn pause_duration() -> Duration {
    let long = std::env::var("SERF_TEST_LONG").is_ok_and(|value| value == "1");
    Duration::from_secs(if long { 120 } else { 30 })
}

#[test]
fn members_rejoin_after_a_long_pause() {
    let mut cluster = Cluster::start(Network::claim(), 7);
    for agent in &mut cluster.agents[4..] {
        agent.signal(Signal::Stop);
    }
    let start = Instant::now();
    let failed: Vec<(&str, &str)> = ["n5", "n6", "n7"].map(|name| (name, "failed")).to_vec();
    let others: Vec<&Agent> = cluster.agents[..4].iter().collect();
    wait_until(within(90), "the other members list them as failed", || check_statuses(&others, &failed));
    check_throughout(pause_duration().saturating_sub(start.elapsed()), "they stay failed", || {
        check_statuses(&others, &failed)
    });
    for agent in &mut cluster.agents[4..] {
        agent.signal(Signal::Continue);
    }
    let start = Instant::now();
    wait_until(within(60), "all members list each other as alive", || cluster.all_alive());
    note(&format!(
        "three members paused for {:?} were alive again after {:?}",
        pause_duration(),
        start.elapsed()
    ));
    // The paused members must not accuse others because of the acks that they have missed.
    check_throughout(Duration::from_secs(3), "all stay alive", || cluster.all_alive());
    health::check(&mut cluster);
}

#[test]
fn hundred_members_can_join_through_one_agent_at_once() {
    let net = Network::claim_quiet();
    let first = net.agent("first", 1).start();
    let start = Instant::now();
    let spec = |number: u8| net.agent(&format!("n{number}"), 1 + number).join(first.gossip());
    let agents: Vec<Agent> = (1..=100).map(|number| spec(number).spawn()).collect();
    wait_until(within(120), "all agents list all others", || {
        let mut agents = agents.iter().chain([&first]);
        agents.try_for_each(|agent| match agent.info("serf", "members")?.as_str() {
            "101" => Ok(()),
            members => Err(format!("{} lists {members} members", agent.name())),
        })
    });
    note(&format!(
        "a hundred members joined through one agent within {:.1} s",
        start.elapsed().as_secs_f64()
    ));
    for agent in agents.iter().chain([&first]) {
        assert_eq!(agent.info("serf", "failed").as_deref(), Ok("0"), "{}", agent.name());
    }
}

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
            assert!(
                matches!(response, Ok(StreamMessage::PushPull(_))),
                "{dialect:?}, {number}: {response:?}"
            );
        }
    }
    health::check(&mut cluster);
}

/// The Lamport clocks of the clusters are far apart, and one cluster has events that the other has not received. After
/// the merge, members receive them once, as after a partition. The exception is the member that joins: a joining member
/// ignores past events, because their latest ones may still be on their way to it. It also ignores new events whose
/// Lamport time is in that past, so that the health checks have to wait until the clocks agree.
#[test]
fn two_clusters_merge_when_a_member_joins_the_other_one() {
    let mut cluster = Cluster::start(Network::claim(), 6);
    let net = &cluster.net;
    let others: Vec<Agent> = (11..=13)
        .map(|host| {
            let spec = with_health(net.agent(&format!("m{host}"), host));
            if host == 11 { spec.start() } else { spec.join(net.gossip(11)).start() }
        })
        .collect();
    let second_cluster: Vec<(&str, &str)> = ["m11", "m12", "m13"].map(|name| (name, "alive")).to_vec();
    wait_until(within(60), "the members of the second cluster list each other", || {
        check_statuses(&others.iter().collect::<Vec<_>>(), &second_cluster)
    });
    for number in 0..300 {
        client(&others[0]).event(format!("past-{number}"), b"", false).expect("an event is sent");
    }
    wait_until(within(60), "the second cluster has received the events", || {
        others.iter().try_for_each(|agent| match agent.log_count("user-event: past-") {
            300 => Ok(()),
            count => Err(format!("{} has received {count} events", agent.name())),
        })
    });
    cluster.agents[2].ctl(&["join", &others[1].gossip().to_string()]).expect_success();
    cluster.agents.extend(others);
    let start = Instant::now();
    wait_until(within(60), "all members list each other", || cluster.all_alive());
    wait_until(within(60), "all event clocks have caught up", || {
        cluster.agents.iter().try_for_each(|agent| match agent.info("serf", "event_time")?.parse() {
            Ok(300..) => Ok(()),
            time => Err(format!("the event clock of {} is at {time:?}", agent.name())),
        })
    });
    note(&format!("the event clocks had caught up after {:.1} s", start.elapsed().as_secs_f64()));
    let joined = &cluster.agents[2];
    assert_eq!(
        joined.log_count("user-event: past-1"),
        0,
        "{} delivered an event from before its join",
        joined.name()
    );
    for agent in &cluster.agents[..6] {
        let times = agent.log().lines().filter(|line| line.ends_with("user-event: past-7")).count();
        assert!(times <= 1, "{} delivered the event {times} times", agent.name());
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
