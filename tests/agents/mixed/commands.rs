//! HashiCorp's commands `event`, `monitor`, `query` and `reachability` with our agents.

use super::versions::HASHICORP_VERSIONS;
use crate::harness::fake_member::FakeMember;
use crate::harness::peers::installed_hashicorp_serf;
use crate::harness::rpc::Listener;
use crate::harness::{Network, RunningCommand, check_statuses, soon, wait_until};
use serf::model::NodeName;
use serf::wire::Dialect;
use serf::wire::message::{Message, Query, QueryResponse, ResponseKind, SerfMessage};
use std::sync::mpsc::{Receiver, channel};

/// Adds the member `fake` to the cluster of the first host. It passes the queries that it receives to the test.
fn add_fake_member(net: &Network) -> (FakeMember, Receiver<Query>) {
    let member = FakeMember::start("fake", net.gossip(9), HASHICORP_VERSIONS);
    let (sender, queries) = channel();
    member.set_handler(Box::new(move |_, message| {
        if let Message::Serf(SerfMessage::Query(query)) = message {
            // The test may have ended.
            let _ = sender.send(Query::clone(query));
        }
        Vec::new()
    }));
    member.join(net.gossip(1), Dialect::Hashicorp, Vec::new());
    (member, queries)
}

fn next_query(queries: &Receiver<Query>) -> Query {
    wait_until(soon(), "a query arrives", || queries.try_recv().map_err(|why| why.to_string()))
}

#[test]
fn hashicorp_event_and_monitor_commands_work() {
    let Some(theirs) = installed_hashicorp_serf() else { return };
    let net = Network::claim();
    let agent = net.agent("a", 1).start();
    let listener = Listener::new(&agent, "user");
    let monitor = RunningCommand::watch(&theirs, &["monitor", &format!("-rpc-addr={}", agent.rpc())]);
    // The command subscribes to the events before the log.
    wait_until(soon(), "the log arrives", || monitor.shows("[INFO]"));
    let sent = agent.ctl_with(&theirs, &["event", "-coalesce=false", "deploy", "v2"]);
    assert_eq!(sent.expect_success(), "Event 'deploy' dispatched! Coalescing enabled: false\n");
    listener.wait_for(1, soon());
    let event = listener.user_events().remove(0);
    assert_eq!((&*event.name.to_lossy(), &event.payload[..], event.coalesce), ("deploy", &b"v2"[..], false));
    let _query = RunningCommand::watch(&theirs, &["query", &format!("-rpc-addr={}", agent.rpc()), "load"]);
    for line in
        [r#"Event: "user""#, r#"Name: "deploy""#, "Payload: []byte{0x76, 0x32}", r#"Name: "load""#, "ID: 1"]
    {
        wait_until(soon(), line, || monitor.shows(&format!("\t{line}\n")));
    }
}

#[test]
fn hashicorp_query_command_prints_acks_and_responses() {
    let Some(theirs) = installed_hashicorp_serf() else { return };
    let net = Network::claim();
    let a = net.agent("a", 1).tag("role", "web").flag("-event-handler=query:load=cat").start();
    let _others = [("b", 2, "web"), ("unnamed", 3, "web"), ("db", 4, "db")]
        .map(|(name, host, role)| net.agent(name, host).tag("role", role).join(a.gossip()).start());
    let (_fake, queries) = add_fake_member(&net);
    let all_alive = ["b", "unnamed", "db", "fake"].map(|name| (name, "alive"));
    wait_until(soon(), "all have joined", || check_statuses(&[&a], &all_alive));
    let words =
        "query -node=a -node=b -node=db -node=fake -tag role=w.* -timeout=10s -relay-factor=2 load now";
    let output = a.ctl_with(&theirs, &words.split(' ').collect::<Vec<_>>());
    // HashiCorp's program prints acks and responses from separate channels, so their order varies.
    let mut lines: Vec<&str> = output.expect_success().lines().collect();
    lines[1..4].sort_unstable();
    assert_eq!(
        lines[..4],
        ["Query 'load' dispatched", "Ack from 'a'", "Ack from 'b'", "Response from 'a': now"]
    );
    assert_eq!(lines[4..], ["Total Acks: 2", "Total Responses: 1"]);
    let query = next_query(&queries);
    assert!(query.relay_factor == 2 && (5_000..=10_000).contains(&query.timeout_ms), "{query:?}");
    let refused = a.ctl_with(&theirs, &["query", "-tag", "role=[", "load"]).expect_failure();
    assert!(refused.starts_with("Error sending query: Invalid filter for tag 'role': "), "{refused}");
}

#[test]
fn hashicorp_reachability_command_reports_missing_and_unexpected_members() {
    let Some(theirs) = installed_hashicorp_serf() else { return };
    for (acks, code, line) in [
        (&["fake"][..], 0, "Successfully contacted all live nodes"),
        (&[], 1, "\tfake"),
        (&["late", "fake"], 1, "\tlate"),
    ] {
        let net = Network::claim();
        // This profile gives the query more time.
        let agent = net.agent("a", 1).flag("-profile=wan").start();
        let (fake, queries) = add_fake_member(&net);
        wait_until(soon(), "the join", || check_statuses(&[&agent], &[("fake", "alive")]));
        let output = std::thread::scope(|scope| {
            let command = scope.spawn(|| agent.ctl_with(&theirs, &["reachability"]));
            let Query { ltime, id, .. } = next_query(&queries);
            // The command has listed the members before this one joins.
            let late = FakeMember::start("late", net.gossip(10), HASHICORP_VERSIONS);
            late.join(agent.gossip(), Dialect::Hashicorp, Vec::new());
            wait_until(soon(), "the late join", || check_statuses(&[&agent], &[("late", "alive")]));
            for name in acks {
                let from = NodeName::new(name).unwrap();
                let ack = QueryResponse {
                    ltime,
                    id,
                    from,
                    kind: ResponseKind::Ack,
                    payload: Vec::new(),
                    is_relayed: false,
                };
                let sender = if *name == "late" { &late } else { &fake };
                sender.send_as_member(agent.gossip(), &serf::wire::encode(Dialect::Hashicorp, &ack.into()));
            }
            command.join().unwrap()
        });
        assert!(output.code() == Some(code) && output.stdout.lines().any(|it| it == line), "{output}");
    }
}
