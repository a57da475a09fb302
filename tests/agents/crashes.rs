//! Crash detection: a crashed process is recognised because its host refuses connections. A process that merely does
//! not respond is not considered crashed.

use crate::harness::mixed_cluster::MixedCluster;
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::counter;
use crate::harness::{
    Agent, Network, Scratch, Signal, check_exact_members, check_statuses, soon, wait_until,
};

const FIVE: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

fn sum_counter(name: &str, agents: &[&Agent]) -> u64 {
    agents.iter().map(|agent| counter(agent, name)).sum()
}

fn wait_for_agreement(agents: &[&Agent]) {
    let alive: Vec<(&str, &str)> = agents.iter().map(|agent| (agent.name(), "alive")).collect();
    wait_until(soon(), "all agents agree", || check_exact_members(agents, &alive));
}

/// Connects to a member over TCP from all others. An agent ignores a refusal if its connections to that member have only
/// ever failed, which a random push/pull right after the crash could cause.
fn connect_to(member: &Agent, others: &[&Agent]) {
    for agent in others {
        agent.ctl(&["join", &member.gossip().to_string()]).expect_success();
    }
}

#[test]
fn killed_process_is_detected_by_refused_connections() {
    let net = Network::claim();
    let [n1, n2, n3, n4, mut n5] = net.cluster(FIVE);
    wait_for_agreement(&[&n1, &n2, &n3, &n4, &n5]);
    let others = [&n1, &n2, &n3, &n4];
    connect_to(&n5, &others);
    n5.kill();
    wait_until(soon(), "the other members detect the failure", || {
        check_statuses(&others, &[("n5", "failed")])
    });
    assert!(sum_counter("crashes", &others) > 0, "no member detected the crash by refused connections");
    others.iter().for_each(|agent| agent.wait_logged(1, "EventMemberFailed: n5 "));
}

/// The kernel still accepts connections for a paused process, so the other members must not consider it crashed.
#[test]
fn paused_process_is_not_considered_crashed() {
    let net = Network::claim();
    let [n1, n2, n3, n4, mut n5] = net.cluster(FIVE);
    wait_for_agreement(&[&n1, &n2, &n3, &n4, &n5]);
    n5.signal(Signal::Stop);
    let others = [&n1, &n2, &n3, &n4];
    wait_until(soon(), "the other members detect the failure", || {
        check_statuses(&others, &[("n5", "failed")])
    });
    n5.signal(Signal::Continue);
    assert_eq!(sum_counter("crashes", &others), 0);
    wait_for_agreement(&[&n1, &n2, &n3, &n4, &n5]);
}

#[test]
fn refused_connections_are_ignored_without_crash_patience() {
    let net = Network::claim();
    let scratch = Scratch::new("off");
    let config = scratch.file("off.json", r#"{ "crash_patience": "0s" }"#);
    let [n1, n2, n3, n4, mut n5] = net.cluster_with(FIVE, |spec| spec.flag(format!("-config-file={config}")));
    wait_for_agreement(&[&n1, &n2, &n3, &n4, &n5]);
    n5.kill();
    let others = [&n1, &n2, &n3, &n4];
    wait_until(soon(), "the other members detect the failure", || {
        check_statuses(&others, &[("n5", "failed")])
    });
    assert_eq!(sum_counter("crashes", &others), 0);
}

/// No other HashiCorp agent is in the cluster, because it could start an ordinary suspicion that expires first.
#[test]
fn killed_hashicorp_agent_is_detected_by_refused_connections() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let mut mixed = MixedCluster::start(&hashicorp, &["o1", "h1", "o2", "o3", "o4"], &[]);
    connect_to(mixed.agent("h1"), &["o1", "o2", "o3", "o4"].map(|name| mixed.agent(name)));
    mixed.kill("h1");
    let others = mixed.running_agents();
    wait_until(soon(), "the other members detect the failure", || {
        check_statuses(&others, &[("h1", "failed")])
    });
    assert!(sum_counter("crashes", &others) > 0, "no member detected the crash by refused connections");
}
