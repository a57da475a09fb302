//! Crash detection: a crashed process is recognised because its host refuses connections. A process that merely does
//! not respond is not considered crashed.

use crate::harness::mixed_cluster::{Kind, MixedCluster};
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::counter;
use crate::harness::{
    Agent, AgentSpec, Network, Scratch, Signal, check_exact_members, check_statuses, check_throughout, soon,
    wait_until,
};
use std::time::Duration;

const FIVE: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

fn sum_counter(name: &str, agents: &[&Agent]) -> u64 {
    agents.iter().map(|agent| counter(agent, name)).sum()
}

fn wait_for_agreement(agents: &[&Agent]) {
    let alive: Vec<(&str, &str)> = agents.iter().map(|agent| (agent.name(), "alive")).collect();
    wait_until(soon(), "all agents agree", || check_exact_members(agents, &alive));
}

#[test]
fn killed_process_is_detected_by_refused_connections() {
    let net = Network::claim();
    let [n1, n2, n3, n4, mut n5] = net.cluster(FIVE);
    wait_for_agreement(&[&n1, &n2, &n3, &n4, &n5]);
    n5.kill();
    let others = [&n1, &n2, &n3, &n4];
    wait_until(soon(), "the other members detect the failure", || {
        check_statuses(&others, &[("n5", "failed")])
    });
    assert!(sum_counter("crashes", &others) > 0, "no member detected the crash by refused connections");
    assert_eq!(others.map(|agent| agent.failures_reported("n5")), [1; 4]);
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
}

/// Restarts a killed agent as soon as its host has refused one connection. The other members must not report a
/// failure.
#[test]
fn process_that_restarts_immediately_is_not_reported_as_failed() {
    let net = Network::claim_quiet();
    let scratch = Scratch::new("anew");
    let snapshot = |spec: AgentSpec| {
        let path = scratch.path().join(spec.gossip().ip().to_string());
        spec.flag(format!("-snapshot={}", path.display()))
    };
    let [n1, n2, n3, n4, mut n5] = net.cluster_with(FIVE, snapshot);
    let others = [&n1, &n2, &n3, &n4];
    for _ in 0..3 {
        wait_for_agreement(&[&n1, &n2, &n3, &n4, &n5]);
        let before = sum_counter("streams_failed", &others);
        n5.kill();
        wait_until(soon(), "a connection is refused", || match sum_counter("streams_failed", &others) {
            failed if failed > before => Ok(()),
            _ => Err("none yet".to_string()),
        });
        n5 = n5.spec().start();
        check_throughout(Duration::from_secs(4), "no member reports a failure", || {
            match others.map(|agent| agent.failures_reported("n5")) {
                [0, 0, 0, 0] => Ok(()),
                reported => Err(format!("{reported:?}")),
            }
        });
    }
    assert_eq!(sum_counter("crashes", &others), 0);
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

/// HashiCorp's agents cannot detect crashes by refused connections. The test checks that the Rust agents detect
/// crashes of both implementations, and that this causes no warnings on HashiCorp's agents.
#[test]
fn crashes_of_both_implementations_are_detected_in_a_mixed_cluster() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let mut mixed = MixedCluster::start(&hashicorp, &["o1", "h1", "o2", "h2", "o3", "o4", "o5"], &[]);
    let count_crashes = |mixed: &MixedCluster| {
        sum_counter("crashes", &["o1", "o2", "o3", "o4"].map(|name| mixed.agent(name)))
    };
    for crashed in ["h2", "o5"] {
        let before = count_crashes(&mixed);
        // An ordinary suspicion can expire first, if a HashiCorp agent has started it. Then the crash is repeated.
        wait_until(
            soon(),
            &format!("a Rust agent detects the crash of {crashed} by refused connections"),
            || {
                mixed.kill(crashed);
                wait_until(soon(), "all members list the crashed agent as failed", || {
                    check_statuses(&mixed.running_agents(), &[(crashed, "failed")])
                });
                if count_crashes(&mixed) > before {
                    return Ok(());
                }
                mixed.restart(crashed, Kind::from_name(crashed));
                wait_until(soon(), "the restarted agent is listed as alive", || {
                    check_statuses(&mixed.running_agents(), &[(crashed, "alive")])
                });
                Err("an ordinary suspicion expired first".to_string())
            },
        );
    }
    mixed.assert_no_warnings();
}
