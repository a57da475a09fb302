//! Checks that a cluster is healthy, which run after each attack in the attacked cluster. `n2`, the target of the
//! attacks, crashes during these checks, and `n3` leaves.

use super::cluster::Cluster;
use super::insider::KEY;
use super::{LONG, attack_time};
use crate::harness::notes::note;
use crate::harness::rpc::{Listener, client};
use crate::harness::{Agent, check_statuses, check_throughout, run, run_command, serf, wait_until, within};
use serde_json::Value;
use serf::rpc::QueryAnswer;
use serf::rpc::record::QueryCall;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Timeout of each check in seconds, much longer than a check takes, because the machine may be busy.
const TIMEOUT: u64 = 90;
/// Time in which a duplicate delivery of an event would be noticed.
const DUPLICATE_TIME: Duration = Duration::from_secs(2);
/// Timeout of a query, after which missing responses count as lost.
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);

/// Index of the agent that crashes.
const CRASHING: usize = 1;
/// Index of the agent that leaves.
const LEAVING: usize = 2;

/// Runs all health checks.
#[track_caller]
pub(super) fn check(cluster: &mut Cluster) {
    cluster.net.release_exclusive();
    let start = Instant::now();
    check_without_restarts(cluster);
    check_leave(cluster);
    check_crash(cluster);
    check_without_restarts(cluster);
    check_key_rotation(cluster);
    note(&format!("healthy afterwards; the checks took {:.0} s", start.elapsed().as_secs_f64()));
}

/// Runs the health checks after an attack that has added thousands of invented members. They take minutes then, because
/// most queries wait for responses of these members. After a short attack, only the list of members is checked.
#[track_caller]
pub(super) fn check_with_invented_members(cluster: &mut Cluster) {
    cluster.net.release_exclusive();
    if attack_time() >= LONG { check(cluster) } else { check_members(cluster) }
}

/// Runs the health checks for which no agent has to leave, crash or restart.
#[track_caller]
pub(super) fn check_without_restarts(cluster: &mut Cluster) {
    check_members(cluster);
    check_tags(cluster);
    check_events(cluster);
    check_queries(cluster);
}

#[track_caller]
fn check_members(cluster: &mut Cluster) {
    wait_until(within(TIMEOUT), "all agents run and list each other as alive", || {
        cluster.all_run().unwrap_or_else(|e| panic!("{e}"));
        cluster.all_alive()
    });
}

/// Checks that a changed tag of each agent reaches all others.
#[track_caller]
fn check_tags(cluster: &Cluster) {
    let change = unique("change");
    for agent in &cluster.agents {
        agent.ctl(&["tags", "-set", &format!("health={change}")]).expect_success();
    }
    wait_until(within(TIMEOUT), "a changed tag of each agent reaches all others", || {
        for viewer in &cluster.agents {
            let members = viewer.members()?;
            for name in cluster.names() {
                let tags = members.iter().find(|m| m.name == name).map(|m| m.tags.clone());
                let is_updated =
                    tags.is_some_and(|tags| tags.iter().any(|(k, v)| k == "health" && *v == change));
                if !is_updated {
                    return Err(format!("{} does not have the new tag of {name}", viewer.name()));
                }
            }
        }
        Ok(())
    });
}

/// Checks that each agent delivers an event of each other agent exactly once.
#[track_caller]
fn check_events(cluster: &Cluster) {
    let event = unique("event");
    let listeners: Vec<Listener> =
        cluster.agents.iter().map(|agent| Listener::new(agent, &format!("user:{event}"))).collect();
    for agent in &cluster.agents {
        client(agent).event(&event, agent.name().as_bytes(), false).expect("an event is sent");
    }
    wait_until(within(TIMEOUT), "each agent delivers an event of each other agent", || {
        check_delivery_counts(cluster, &listeners, |count| count >= 1)
    });
    check_throughout(DUPLICATE_TIME, "each event is delivered only once", || {
        check_delivery_counts(cluster, &listeners, |count| count == 1)
    });
}

fn check_delivery_counts(
    cluster: &Cluster,
    listeners: &[Listener],
    is_valid: fn(usize) -> bool,
) -> Result<(), String> {
    for (agent, listener) in cluster.agents.iter().zip(listeners) {
        let mut counts: BTreeMap<Vec<u8>, usize> = BTreeMap::new();
        for event in listener.user_events() {
            *counts.entry(event.payload).or_default() += 1;
        }
        for name in cluster.names() {
            let count = counts.get(name.as_bytes()).copied().unwrap_or(0);
            if !is_valid(count) {
                return Err(format!("{} has delivered the event of {name} {count} times", agent.name()));
            }
        }
    }
    Ok(())
}

/// Checks that all agents respond to a query of each agent.
#[track_caller]
pub(super) fn check_queries(cluster: &Cluster) {
    let names: BTreeSet<String> = cluster.names().into_iter().collect();
    for agent in &cluster.agents {
        wait_until(within(TIMEOUT), &format!("all agents respond to a query of {}", agent.name()), || {
            check_query(agent, &names)
        });
    }
}

/// Changes the encryption key as an operator does. Afterwards, processes of the attacker cannot send valid messages any
/// more, because they have the old key.
#[track_caller]
fn check_key_rotation(cluster: &Cluster) {
    let new = run(&serf(), ["keygen"]).expect_success().trim().to_string();
    for (step, key) in [("install", new.as_str()), ("use", &new), ("remove", KEY)] {
        wait_until(within(TIMEOUT), &format!("all agents {step} a key"), || {
            // The command exits with an error if invented members are listed.
            let mut command = Command::new(serf());
            command.args(["keys", &format!("-rpc-addr={}", cluster.agents[0].rpc())]);
            command.args([&format!("-{step}={key}"), "-format=json"]);
            command.args((step != "install").then(|| format!("-expect={}", cluster.agents.len())));
            // Among 50,000 members, each of the command's two queries waits for 16 s.
            let result = run_command(command, Duration::from_secs(60));
            let report: Value =
                serde_json::from_str(&result.stdout).map_err(|why| format!("{why}: {result}"))?;
            let is_done = report["answered"] == cluster.agents.len() && report["failed"] == 0;
            if is_done { Ok(()) } else { Err(result.to_string()) }
        });
    }
    check_events(cluster);
}

/// Checks that the agents with these names acknowledge a query and respond to it. Missing responses of other members
/// are ignored.
pub(super) fn check_query(agent: &Agent, names: &BTreeSet<String>) -> Result<(), String> {
    let timeout = i64::try_from(QUERY_TIMEOUT.as_nanos()).expect("15 seconds fit into 64 bits");
    // Members relay the responses as well, because some datagrams may be lost.
    let call = QueryCall {
        name: "health".into(),
        request_ack: true,
        timeout,
        relay_factor: 3,
        ..QueryCall::default()
    };
    let mut acks = BTreeSet::new();
    let mut responses = BTreeSet::new();
    let mut client = client(agent);
    for result in client.ask(&call, Some(2 * QUERY_TIMEOUT)).map_err(|e| e.to_string())? {
        match result.map_err(|e| e.to_string())? {
            QueryAnswer::Ack { from } => drop(acks.insert(from.to_lossy().into_owned())),
            QueryAnswer::Response { from, .. } => drop(responses.insert(from.to_lossy().into_owned())),
            QueryAnswer::Done => {}
        }
        if names.is_subset(&acks) && names.is_subset(&responses) {
            return Ok(());
        }
    }
    Err(format!("{} received acks from {acks:?} and responses from {responses:?}", agent.name()))
}

/// Checks that all other agents list an agent as left after it has left, and as alive after it has restarted.
#[track_caller]
fn check_leave(cluster: &mut Cluster) {
    let name = cluster.agents[LEAVING].name().to_string();
    cluster.agents[LEAVING].ctl(&["leave"]).expect_success();
    cluster.agents[LEAVING].wait_exit(within(TIMEOUT));
    let left = format!("all other agents list {name} as left");
    wait_until(within(TIMEOUT), &left, || check_statuses(&others(cluster, LEAVING), &[(&name, "left")]));
    restart(cluster, LEAVING);
}

/// Checks that all other agents list a killed agent as failed, as left after `force-leave`, and as alive after it has
/// restarted.
#[track_caller]
fn check_crash(cluster: &mut Cluster) {
    let name = cluster.agents[CRASHING].name().to_string();
    cluster.agents[CRASHING].kill();
    let start = Instant::now();
    let failed = format!("all other agents list {name} as failed");
    wait_until(within(TIMEOUT), &failed, || check_statuses(&others(cluster, CRASHING), &[(&name, "failed")]));
    note(&format!("all agents detected the crash within {:.1} s", start.elapsed().as_secs_f64()));
    cluster.agents[LEAVING].ctl(&["force-leave", &name]).expect_success();
    let left = format!("all other agents list {name} as left after force-leave");
    wait_until(within(TIMEOUT), &left, || check_statuses(&others(cluster, CRASHING), &[(&name, "left")]));
    restart(cluster, CRASHING);
}

#[track_caller]
fn restart(cluster: &mut Cluster, index: usize) {
    let restarted = cluster.agents[index].spec().clone().start();
    cluster.agents[index] = restarted;
    let is_alive = format!("all agents list {} as alive after its restart", cluster.agents[index].name());
    wait_until(within(TIMEOUT), &is_alive, || cluster.all_alive());
}

fn others(cluster: &Cluster, index: usize) -> Vec<&Agent> {
    let others = cluster.agents.iter().enumerate().filter(|(at, _)| *at != index);
    others.map(|(_, agent)| agent).collect()
}

/// Returns a text that is unique in this process.
fn unique(prefix: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("{prefix}-{}", COUNT.fetch_add(1, Ordering::Relaxed))
}
