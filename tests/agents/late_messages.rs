//! Messages that arrive late or a second time: a script runs when it should, and only then.

use crate::harness::fake_member::FakeMember;
use crate::harness::netns::Hosts;
use crate::harness::rpc::{client, counter};
use crate::harness::{
    Agent, AgentSpec, Network, Scratch, Signal, check_statuses, check_throughout, soon, wait_until, within,
};
use serf::model::Versions;
use serf::wire::Dialect;
use serf::wire::datagram::Packer;
use serf::wire::message::{Message, Query, Source};
use std::fs;
use std::time::Duration;

/// Files in which the event handlers of each member record the names of user events and queries.
struct Runs(Scratch);

impl Runs {
    fn new() -> Runs {
        Runs(Scratch::new("runs"))
    }

    fn configure(&self, spec: AgentSpec) -> AgentSpec {
        let file = format!("{}/$SERF_SELF_NAME", self.0.path().display());
        spec.flag(format!("-event-handler=user,query=echo $SERF_USER_EVENT$SERF_QUERY_NAME >> {file}"))
    }

    fn check(&self, agent: &Agent, expected: &[&str]) -> Result<(), String> {
        let text = fs::read_to_string(self.0.path().join(agent.name())).unwrap_or_default();
        if text.lines().eq(expected.iter().copied()) {
            Ok(())
        } else {
            Err(format!("{}: {text:?}", agent.name()))
        }
    }
}

fn wait_until_alive(agents: &[&Agent]) {
    let alive: Vec<_> = agents.iter().map(|agent| (agent.name(), "alive")).collect();
    wait_until(within(60), "the agents agree", || check_statuses(agents, &alive));
}

/// Waits until the agent has ignored a message as too old.
fn wait_until_ignored(agent: &Agent) {
    wait_until(soon(), "the agent ignores the query", || match counter(agent, "events_too_old") {
        0 => Err(agent.log()),
        _ => Ok(()),
    });
}

#[test]
fn ended_query_does_not_run_on_restarted_and_new_members() {
    let net = Network::claim();
    let runs = Runs::new();
    let [n1, mut n2] = net.cluster_with(["n1", "n2"], |spec| runs.configure(spec));
    wait_until_alive(&[&n1, &n2]);
    n1.ctl(&["query", "-timeout=30s", "reboot"]).expect_success();
    n2.kill();
    let n2 = n2.spec().start();
    let n3 = runs.configure(net.agent("n3", 3)).join(net.gossip(1)).start();
    wait_until_alive(&[&n1, &n2, &n3]);
    // Digests in pings reveal within two seconds that a member lacks a query.
    check_throughout(Duration::from_secs(4), "the query does not run again", || {
        runs.check(&n2, &["reboot"]).and(runs.check(&n3, &[]))
    });
    n1.ctl(&["query", "-timeout=30s", "next"]).expect_success();
    assert_eq!(runs.check(&n2, &["reboot", "next"]).and(runs.check(&n3, &["next"])), Ok(()));
}

#[test]
fn query_that_ends_while_a_member_is_stopped_does_not_run_there() {
    let net = Network::claim();
    let runs = Runs::new();
    let [n1, mut n2] = net.cluster_with(["n1", "n2"], |spec| runs.configure(spec));
    wait_until_alive(&[&n1, &n2]);
    n2.signal(Signal::Stop);
    n1.ctl(&["query", "-timeout=500ms", "reboot"]);
    wait_until(within(60), "n2 has failed", || check_statuses(&[&n1], &[("n2", "failed")]));
    n2.signal(Signal::Continue);
    wait_until_ignored(&n2);
    assert_eq!(runs.check(&n2, &[]), Ok(()));
}

#[test]
fn repeated_datagram_does_not_run_a_query_after_a_restart() {
    let net = Network::claim();
    let runs = Runs::new();
    let [n1, mut n2] = net.cluster_with(["n1", "n2"], |spec| runs.configure(spec));
    wait_until_alive(&[&n1, &n2]);
    let sender = FakeMember::start("sender", net.gossip(3), Versions::OURS.to_bytes());
    sender.join(n1.gossip(), Dialect::Native, Vec::new());
    let query = Message::from(Query {
        ltime: serf::model::LamportTime(1),
        id: 7,
        source: Source { node: sender.row().node, addr: net.gossip(3) },
        filters: Vec::new(),
        ack: false,
        no_broadcast: false,
        relay_factor: 0,
        timeout_ms: 60_000,
        name: "reboot".into(),
        payload: Vec::new(),
    });
    let mut packer = Packer::new(1400);
    assert!(packer.push(&serf::wire::encode(Dialect::Native, &query)));
    let datagram = packer.finish();
    sender.send_as_member(n2.gossip(), &datagram);
    wait_until(soon(), "the query runs", || runs.check(&n1, &["reboot"]).and(runs.check(&n2, &["reboot"])));
    wait_until(soon(), "n1 passes its clock on", || match n1.info("serf", "query_time")? {
        time if time == "2" => Ok(()),
        time => Err(time),
    });
    n2.kill();
    // The copy arrives before the join, when the new process has no means to recognize it.
    let n2 = runs.configure(net.agent("n2", 2)).start();
    sender.send_as_member(n2.gossip(), &datagram);
    n2.ctl(&["join", &n1.gossip().to_string()]).expect_success();
    n1.ctl(&["query", "-node=n2", "-timeout=30s", "next"]).expect_success();
    assert_eq!(runs.check(&n2, &["reboot", "next"]), Ok(()));
}

#[test]
fn query_that_ends_in_the_queue_of_a_handler_still_runs() {
    let net = Network::claim();
    let scratch = Scratch::new("queue");
    let directory = scratch.path().display();
    let script = format!("cd {directory}; until [ -e go ]; do sleep 0.1; done; echo $SERF_QUERY_NAME >> log");
    let n1 = net.agent("n1", 1).flag(format!("-event-handler=query={script}")).start();
    for name in ["stop", "start"] {
        n1.ctl(&["query", "-timeout=2s", name]).expect_success();
    }
    scratch.file("go", "");
    n1.ctl(&["query", "-timeout=30s", "next"]).expect_success();
    assert_eq!(std::fs::read_to_string(scratch.path().join("log")).unwrap(), "stop\nstart\nnext\n");
}

#[test]
fn member_that_joins_again_delivers_the_events_that_it_has_missed() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let runs = Runs::new();
    let scratch = Scratch::new("cut-off");
    // Only the join may end the partition.
    let spec = |name, host| hosts.agent(name, host).settings(&scratch, r#"{"reconnect_interval": "10h"}"#);
    let n1 = runs.configure(spec("n1", 1)).start();
    let n2 = spec("n2", 2).start();
    n2.ctl(&["join", &hosts.gossip(1).to_string()]).expect_success();
    wait_until_alive(&[&n1, &n2]);
    hosts.disconnect_switches();
    wait_until(within(60), "each agent lists the other as failed", || {
        check_statuses(&[&n1], &[("n2", "failed")]).and(check_statuses(&[&n2], &[("n1", "failed")]))
    });
    n2.ctl(&["event", "-coalesce=false", "deploy"]).expect_success();
    hosts.reconnect_switches();
    wait_until(within(60), "n1 joins", || {
        let output = n1.ctl(&["join", &hosts.gossip(2).to_string()]);
        if output.code() == Some(0) { Ok(()) } else { Err(output.to_string()) }
    });
    wait_until(soon(), "n1 delivers the event", || runs.check(&n1, &["deploy"]));
}

#[test]
fn member_that_joins_another_cluster_does_not_deliver_its_old_events() {
    let net = Network::claim();
    let runs = Runs::new();
    let [n1, n2] = net.cluster_with(["n1", "n2"], |spec| runs.configure(spec));
    wait_until_alive(&[&n1, &n2]);
    let other = net.agent("other", 3).start();
    client(&other).event("old", b"", false).unwrap();
    n1.ctl(&["join", &other.gossip().to_string()]).expect_success();
    client(&other).event("new", b"", false).unwrap();
    wait_until(soon(), "n1 delivers only the new event", || runs.check(&n1, &["new"]));
}

/// Each handler looks for its own event in the snapshot. A busy machine can delay the thread that writes it, but not
/// nearly always.
#[test]
fn events_in_quick_succession_are_in_the_snapshot_when_their_handlers_run() {
    const EVENTS: usize = 30;
    let net = Network::claim();
    let scratch = Scratch::new("written");
    let directory = scratch.path().display();
    let script =
        format!("grep -cx \"event-clock: $SERF_USER_LTIME\" {directory}/snapshot >> {directory}/found; :");
    let spec = net.agent("n1", 1).flag(format!("-snapshot={directory}/snapshot"));
    let n1 = spec.flag(format!("-event-handler=user={script}")).start();
    let mut client = client(&n1);
    let mut found = String::new();
    for sent in 1..=EVENTS {
        client.event("deploy", b"", false).unwrap();
        wait_until(soon(), "the handler runs", || {
            found = fs::read_to_string(scratch.path().join("found")).unwrap_or_default();
            if found.lines().count() == sent { Ok(()) } else { Err(found.clone()) }
        });
    }
    assert!(found.lines().filter(|line| *line == "1").count() >= EVENTS * 2 / 3, "{found}");
}

/// Datagrams for a host that does not respond to ARP requests stay in the send buffer for seconds.
#[test]
fn hosts_that_are_switched_off_do_not_block_datagrams_to_others() {
    let Some(hosts) = Hosts::claim(6) else { return };
    let start = |host: u8| {
        let spec = hosts.agent(&format!("n{host}"), host);
        if host == 1 { spec.start() } else { spec.join(hosts.gossip(1)).start() }
    };
    let agents = [1, 2, 4, 5, 6].map(start);
    wait_until_alive(&agents.each_ref());
    hosts.disconnect_switches();
    assert!(hosts.command("ip", 1).args(["neigh", "flush", "all"]).status().unwrap().success());
    for _ in 0..100 {
        agents[0].ctl(&["event", "-coalesce=false", "deploy", &"x".repeat(400)]).expect_success();
    }
    assert_eq!(agents[0].log_count("Failed to send a datagram"), 0, "{}", agents[0].log());
}
