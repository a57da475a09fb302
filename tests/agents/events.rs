//! User events in clusters of agents: delivery to all members, duplicates and order.

use crate::harness::event_records::{EventRecords, wait_until_spread};
use crate::harness::netns::Hosts;
use crate::harness::notes::note;
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::{Listener, client, counter};
use crate::harness::{AgentSpec, Network, Signal, check_exact_members, poll_until, soon, wait_until, within};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::time::{Duration, Instant};

/// Number of events that are sent as fast as one RPC connection permits.
const BURST: usize = 2000;

#[test]
fn burst_of_events_reaches_all_members_without_duplicates() {
    let net = Network::claim();
    let names: [String; 20] = std::array::from_fn(|n| format!("n{n:02}"));
    let agents = net.cluster(names.each_ref().map(String::as_str));
    let all_alive = names.each_ref().map(|name| (name.as_str(), "alive"));
    wait_until(within(30), "the twenty agents agree", || check_exact_members(&agents.each_ref(), &all_alive));
    let listeners = agents.each_ref().map(|agent| Listener::new(agent, "user"));

    let start = Instant::now();
    let mut sender = client(&agents[0]);
    for n in 0..BURST {
        sender.event("burst", n.to_string().as_bytes(), false).expect("the agent accepts the event");
    }
    let sent = start.elapsed();
    // Waits as long as events still arrive. Lost events are counted afterwards.
    let mut received = 0;
    let mut last_arrival = Instant::now();
    poll_until(Duration::from_secs(60), || {
        let now: usize = listeners.iter().map(Listener::count).sum();
        if now > received {
            received = now;
            last_arrival = Instant::now();
        }
        now == BURST * agents.len() || last_arrival.elapsed() > Duration::from_secs(10)
    });
    let arrived = last_arrival.duration_since(start);

    let mut lost = 0;
    for (agent, listener) in agents.iter().zip(&listeners) {
        let mut times = BTreeMap::<Vec<u8>, usize>::new();
        for event in listener.user_events() {
            *times.entry(event.payload).or_default() += 1;
        }
        let duplicates: Vec<_> = times.iter().filter(|(_, times)| **times > 1).collect();
        assert!(duplicates.is_empty(), "{} received duplicates: {duplicates:?}", agent.name());
        lost += BURST - times.len();
    }
    let total = BURST * agents.len();
    let counted: Vec<String> =
        ["broadcasts_dropped", "news_dropped", "events_too_old", "rpc_records_dropped"]
            .map(|name| format!("{name} {}", agents.iter().map(|a| counter(a, name)).sum::<u64>()))
            .into();
    note(&format!(
        "{BURST} events: sent in {:.2} s, at all twenty after {:.2} s, {lost} of {total} lost ({})",
        sent.as_secs_f64(),
        arrived.as_secs_f64(),
        counted.join(", "),
    ));
    assert!(lost * 50 <= total, "{lost} of {total} lost events are more than two percent");
    for agent in &agents {
        assert_eq!(agent.log_count("EventMemberFailed"), 0, "{} reports a failure", agent.name());
    }
}

#[test]
fn join_with_replay_delivers_past_events_in_order() {
    let net = Network::claim();
    let records = EventRecords::new();
    let first = net.agent("first", 1).start();
    let second = net.agent("second", 2).join(net.gossip(1)).start();
    let both = [("first", "alive"), ("second", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&first, &second], &both));
    let listener = Listener::new(&second, "user");
    let past = ["one", "two", "three", "four", "five", "six"];
    for (n, name) in past.iter().enumerate() {
        // The events come from both agents. To define their order, each event is sent after the previous one has
        // arrived.
        let from = if n < 4 { &first } else { &second };
        client(from).event(name, b"p", false).expect("the agent accepts the event");
        listener.wait_for(n + 1, soon());
    }
    wait_until_spread(&[&first, &second]);

    let joins = |name, host: u8| records.configure(net.agent(name, host)).join(net.gossip(2));
    let with_replay = joins("curious", 3).flag("-replay").start();
    wait_until(soon(), "the past events are replayed", || {
        records.check_last_event(std::slice::from_ref(&with_replay), "six p")
    });
    // A member offers replayed events to its neighbours, in no particular order. These offers must not overtake the
    // response to the next join.
    wait_until_spread(&[&with_replay]);
    let without_replay = joins("aloof", 4).start();
    let [joined_with_replay, joined_without_replay] = [("later", 5), ("indifferent", 6)]
        .map(|(name, host)| records.configure(net.agent(name, host)).start());
    joined_with_replay.ctl(&["join", "-replay", &net.gossip(1).to_string()]).expect_success();
    joined_without_replay.ctl(&["join", &net.gossip(1).to_string()]).expect_success();
    let joined = [with_replay, without_replay, joined_with_replay, joined_without_replay];
    let names = ["first", "second", "curious", "aloof", "later", "indifferent"];
    wait_until(soon(), "the six agents agree", || {
        check_exact_members(&joined.each_ref(), &names.map(|name| (name, "alive")))
    });
    client(&first).event("now", b"p", false).expect("the agent accepts the event");
    wait_until(soon(), "all four new members receive the new event", || {
        records.check_last_event(&joined, "now p")
    });

    for name in ["curious", "later"] {
        let (times, events): (Vec<u64>, Vec<String>) = records.timed_events(name).into_iter().unzip();
        let expected: Vec<String> = past.iter().chain(&["now"]).map(|name| format!("{name} p")).collect();
        assert_eq!(events, expected, "{name}");
        assert!(times.is_sorted(), "{name}: {times:?}");
    }
    for name in ["aloof", "indifferent"] {
        assert_eq!(records.events(name), ["now p"], "{name} did not request past events");
    }
}

#[test]
fn seed_that_a_reload_adds_delivers_past_events_only_with_replay() {
    let net = Network::claim();
    let records = EventRecords::new();
    let seed = net.agent("seed", 1).start();
    let listener = Listener::new(&seed, "user");
    client(&seed).event("past", b"p", false).expect("the agent accepts the event");
    listener.wait_for(1, soon());
    let file = records.directory.path().join("serf.json");
    fs::write(&file, r#"{"reconnect_interval": "1s"}"#).unwrap();
    let mut joined = [("aloof", 2, false), ("curious", 3, true)].map(|(name, host, replay)| {
        let spec = records.configure(net.agent(name, host)).flag(format!("-replay={replay}"));
        spec.flag(format!("-config-file={}", file.display())).start()
    });

    fs::write(&file, format!(r#"{{"reconnect_interval": "1s", "retry_join": ["{}"]}}"#, seed.gossip()))
        .unwrap();
    // The agents reload in turn, so that each agent first syncs with the seed.
    let all = [("seed", "alive"), ("aloof", "alive"), ("curious", "alive")];
    for (agent, known) in joined.iter_mut().zip([&all[..2], &all]) {
        agent.signal(Signal::Hangup);
        wait_until(soon(), "the agent has joined", || check_exact_members(&[&seed, agent], known));
    }
    wait_until(soon(), "the past event is replayed", || records.check_last_event(&joined[1..], "past p"));
    client(&seed).event("now", b"p", false).expect("the agent accepts the event");
    wait_until(soon(), "both receive the new event", || records.check_last_event(&joined, "now p"));
    assert_eq!(records.events("aloof"), ["now p"]);
}

/// Other members may already know a restarted agent and start a push/pull before the agent's own join
/// succeeds. The old events from this push/pull must not be delivered.
#[test]
fn member_that_others_contact_before_its_join_gets_no_past_events() {
    let net = Network::claim();
    let records = EventRecords::new();
    let first = net.agent("first", 1).start();
    client(&first).event("old", b"p", false).expect("the agent accepts the event");
    wait_until_spread(&[&first]);

    let _silent = TcpListener::bind(net.gossip(2)).expect("the address is free");
    let newcomer = records.configure(net.agent("newcomer", 3)).flag(format!("-retry-join={}", net.gossip(2)));
    let newcomers = [newcomer.start()];
    first.ctl(&["join", &net.gossip(3).to_string()]).expect_success();
    client(&first).event("now", b"p", false).expect("the agent accepts the event");
    wait_until(soon(), "the new member receives the new event", || {
        records.check_last_event(&newcomers, "now p")
    });
    assert_eq!(records.events("newcomer"), ["now p"]);
}

/// The only member in the snapshot is gone, so the agent finds its cluster by the join without replay.
#[test]
fn restart_with_snapshot_and_seed_delivers_exactly_the_missed_events() {
    let net = Network::claim();
    let records = EventRecords::new();
    let mut first = net.agent("first", 1).start();
    client(&first).event("before", b"p", false).expect("the agent accepts the event");
    wait_until_spread(&[&first]);
    let snapshot = records.directory.path().join("snapshot");
    let spec = records.configure(net.agent("crashing", 2)).flag(format!("-snapshot={}", snapshot.display()));
    let mut crashing = spec.clone().join(first.gossip()).start();
    wait_until(soon(), "the snapshot is written", || {
        match fs::read_to_string(&snapshot).unwrap_or_default() {
            text if text.contains("alive: first") && text.contains("event-clock: 1") => Ok(()),
            text => Err(text),
        }
    });
    crashing.kill();

    let successor = net.agent("successor", 3).join(first.gossip()).start();
    let listener = Listener::new(&successor, "user");
    client(&successor).event("missed", b"p", false).expect("the agent accepts the event");
    listener.wait_for(1, soon());
    first.kill();
    let restarted = [spec.join(successor.gossip()).start()];
    client(&successor).event("now", b"p", false).expect("the agent accepts the event");
    wait_until(soon(), "the new event is delivered", || records.check_last_event(&restarted, "now p"));
    assert_eq!(records.events("crashing"), ["missed p", "now p"]);
}

#[test]
fn rejoin_delivers_missed_events_if_a_new_member_has_the_stored_address() {
    let net = Network::claim();
    let records = EventRecords::new();
    let successor = net.agent("successor", 1).start();
    // The events of an agent that has never been in a cluster reach nobody else.
    let other = net.agent("other", 3).join(successor.gossip()).start();
    client(&successor).event("missed", b"p", false).expect("the agent accepts the event");
    wait_until_spread(&[&successor, &other]);
    let lines = format!("alive: n2 {}\nalive: former {}\n", net.gossip(2), successor.gossip());
    let snapshot = records.directory.file("snapshot", &lines);
    let restarted = [records.configure(net.agent("n2", 2)).flag(format!("-snapshot={snapshot}")).start()];
    wait_until(soon(), "the event is delivered", || records.check_last_event(&restarted, "missed p"));
}

/// An agent and its cluster discover each other at the same time, so the cluster may be the first to join.
#[test]
fn discovering_agent_that_the_cluster_contacts_gets_no_past_events() {
    let Some(lan) = Hosts::claim(2) else { return };
    let records = EventRecords::new();
    let first = lan.agent("first", 1).start();
    first.ctl(&["event", "-coalesce=false", "old", "p"]).expect_success();
    let newcomers = [records.configure(lan.agent("newcomer", 2)).flag("-discover=home").start()];
    first.ctl(&["join", &newcomers[0].gossip().to_string()]).expect_success();
    first.ctl(&["event", "-coalesce=false", "now", "p"]).expect_success();
    wait_until(soon(), "the new event is delivered", || records.check_last_event(&newcomers, "now p"));
    assert_eq!(records.events("newcomer"), ["now p"]);
}

#[test]
fn oversized_events_are_rejected_with_the_same_error() {
    let net = Network::claim();
    let refused = |spec: AgentSpec| {
        let agent = spec.start();
        // HashiCorp's agent also limits the encoded event to 512 bytes, so the accepted payload has to be smaller.
        agent.ctl(&["event", "large", &"x".repeat(440)]).expect_success();
        let output = agent.ctl(&["event", "large", &"x".repeat(508)]).expect_failure();
        let largest = "y".repeat(1024);
        (output, agent.ctl(&["query", "-timeout=100ms", "q", &largest]).expect_failure())
    };
    let ours = refused(net.agent("n", 1));
    assert_eq!(
        ours.0.trim(),
        "Error sending event: user event exceeds configured limit of 512 bytes before encoding"
    );
    assert!(ours.1.contains("query exceeds limit of 1024 bytes"), "{}", ours.1);
    let Some(program) = hashicorp_serf() else { return };
    assert_eq!(refused(net.agent("n", 1).program(&program)), ours);
}
