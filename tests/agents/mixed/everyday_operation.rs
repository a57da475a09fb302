//! Typical events in the life of clusters with Rust and HashiCorp agents: queries, events, tag changes,
//! crashes and leaves.

use super::{KEY, THREE_OF_EACH, check_handled_once, check_query_responses};
use crate::harness::mixed_cluster::{Kind, MixedCluster, run_in_parallel};
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Agent, check_exact_members, check_statuses, soon, wait_until, within};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

const HANDLERS: [&str; 2] =
    ["-event-handler=query:load=cat >/dev/null; echo up", "-event-handler=user:deploy=echo handled: `cat`"];

/// Sends queries to all members, by tag, and by name with relays, and then checks the reachability of all members.
fn check_queries(from: &Agent) {
    check_query_responses(from, &["load"], &["h1", "h2", "h3", "o1", "o2", "o3"]);
    check_query_responses(from, &["-tag=kind=h", "load"], &["h1", "h2", "h3"]);
    check_query_responses(from, &["-node=o2", "-node=h2", "-relay-factor=2", "load"], &["h2", "o2"]);
    wait_until(within(30), "all members are reachable", || {
        let reached = from.ctl(&["reachability"]);
        let all_reached = reached.stdout.contains("Successfully contacted all live nodes");
        if all_reached { Ok(()) } else { Err(reached.to_string()) }
    });
}

fn check_changed_tag(mixed: &MixedCluster, member: &str) -> Result<(), String> {
    for agent in mixed.running_agents() {
        let members = agent.members()?;
        let changed = ("role".to_string(), "changed".to_string());
        if !members.iter().any(|m| m.name == member && m.tags.contains(&changed)) {
            return Err(format!("{} does not list the tag", agent.name()));
        }
    }
    Ok(())
}

#[test]
fn three_agents_of_each_implementation_work_together() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let encrypted = format!("-encrypt={KEY}");
    let configurations: [&[&str]; 3] =
        [&[], &[&encrypted, "-profile=local"], &["-disable-compression", "-profile=local"]];
    run_in_parallel(&configurations, |flags| check_cluster_operations(&hashicorp, flags));
}

/// Tests events, queries, tag changes, crashes, force-leave, prune and leave, each from both implementations.
fn check_cluster_operations(hashicorp: &Path, flags: &[&str]) {
    let mut mixed = MixedCluster::start(hashicorp, &THREE_OF_EACH, &[&HANDLERS, flags].concat());

    mixed.agent("h1").ctl(&["event", "deploy", "theirs"]).expect_success();
    mixed.agent("o1").ctl(&["event", "-coalesce=false", "deploy", "ours"]).expect_success();
    for payload in ["theirs", "ours"] {
        wait_until(soon(), "each handler runs once", || check_handled_once(&mixed.running_agents(), payload));
    }
    thread::scope(|scope| {
        for from in ["h1", "o1"].map(|name| mixed.agent(name)) {
            scope.spawn(move || check_queries(from));
        }
    });
    // A Rust agent must not wait for messages that only native members send.
    for tagged in ["h2", "o2"] {
        mixed.agent(tagged).ctl(&["tags", "-set", "role=changed"]).expect_success();
        wait_until(soon(), "all members list the changed tag", || check_changed_tag(&mixed, tagged));
    }
    assert_eq!(mixed.agent("o1").info("native", "speaking_native").as_deref(), Ok("3"));
    assert_eq!(mixed.agent("o1").info("native", "speaking_hashicorp").as_deref(), Ok("3"));
    let detailed = mixed.agent("o1").ctl(&["members", "-detailed"]);
    let is_native =
        |name: &str| detailed.stdout.lines().any(|l| l.starts_with(name) && l.ends_with("native"));
    assert!(is_native("o2") && !is_native("h2"), "{detailed}");

    // With the local profile, HashiCorp's agent sends its leave only twice, and also to members that have just failed.
    // It has to leave before the crashes, or the leave could be lost for good.
    mixed.leave("h2");
    wait_until(soon(), "both implementations list HashiCorp's agent as left", || {
        check_statuses(&mixed.running_agents(), &[("h2", "left")])
    });

    for name in ["h3", "o3"] {
        mixed.kill(name);
    }
    let rest = |status| [("h1", "alive"), ("h3", status), ("o1", "alive"), ("o3", status)];
    wait_until(soon(), "both implementations detect the crashes", || {
        check_statuses(&mixed.running_agents(), &rest("failed"))
    });
    mixed.agent("h1").ctl(&["force-leave", "o3"]).expect_success();
    mixed.agent("o1").ctl(&["force-leave", "h3"]).expect_success();
    wait_until(soon(), "force-leave reaches both implementations", || {
        check_statuses(&mixed.running_agents(), &rest("left"))
    });
    mixed.agent("h1").ctl(&["force-leave", "-prune", "h3"]).expect_success();
    mixed.agent("o1").ctl(&["force-leave", "-prune", "o3"]).expect_success();
    let remaining = |status| [("h1", "alive"), ("h2", "left"), ("o1", "alive"), ("o2", status)];
    // With the local profile, HashiCorp's agent sends a prune message only twice. If both copies go to failed
    // members, the message is lost and the command has to be repeated. The Rust agent sends it often enough.
    let mut last_prune = Instant::now();
    wait_until(soon(), "both implementations remove the pruned members", || {
        if last_prune.elapsed() > Duration::from_secs(5) {
            mixed.agent("h1").ctl(&["force-leave", "-prune", "h3"]).expect_success();
            last_prune = Instant::now();
        }
        check_exact_members(&mixed.running_agents(), &remaining("alive"))
    });
    mixed.leave("o2");
    wait_until(soon(), "both implementations list the Rust agent as left", || {
        check_exact_members(&mixed.running_agents(), &remaining("left"))
    });
}

/// HashiCorp's agents forget their state when they are killed and restart with the first incarnation.
#[test]
fn killed_agent_can_return_with_either_implementation() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    run_in_parallel(&["h2", "o2"], |&name| {
        let kind = Kind::from_name(name);
        let other = if kind == Kind::Rust { Kind::Hashicorp } else { Kind::Rust };
        let mut mixed = MixedCluster::start(&hashicorp, &["h1", "o1", name, "h3", "o3"], &["-profile=local"]);
        // Several tag changes increase the incarnation, so that the restarted agent's first incarnation is clearly
        // outdated.
        for value in ["1", "2", "3"] {
            mixed.agent(name).ctl(&["tags", "-set", &format!("life={value}")]).expect_success();
        }
        // The last two restarts change the implementation while name and address stay the same.
        for kind in [kind, other, kind] {
            mixed.kill(name);
            wait_until(soon(), "the killed agent is listed as failed", || {
                check_statuses(&mixed.running_agents(), &[(name, "failed")])
            });
            mixed.restart(name, kind);
            wait_until(soon(), "the restarted agent is listed as alive", || {
                check_statuses(&mixed.running_agents(), &[(name, "alive")])
            });
            let natives = if kind == Kind::Rust { "3" } else { "2" };
            wait_until(soon(), "the dialect of the restarted agent is known", || {
                match mixed.agent("o1").info("native", "speaking_native") {
                    Ok(n) if n == natives => Ok(()),
                    other => Err(format!("{other:?}, not {natives}")),
                }
            });
        }
    });
}

/// A Rust agent gives the name to the new address only after a delay, and lists the member as left until then. If its
/// push/pull presented the new join intent as a leave, a HashiCorp agent would list the member as leaving for good.
#[test]
fn member_that_has_left_can_return_at_another_address() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    run_in_parallel(&["h2", "o2"], |&name| {
        let mut mixed = MixedCluster::start(&hashicorp, &["o1", "h1", name], &[]);
        mixed.leave(name);
        wait_until(soon(), "the member is listed as left", || {
            check_statuses(&mixed.running_agents(), &[(name, "left")])
        });
        mixed.start_and_join(name, |spec| spec);
        wait_until(soon(), "the member has joined", || {
            check_statuses(&[mixed.agent("h1")], &[(name, "alive")])
        });
        let rust_addr = mixed.agent("o1").gossip().to_string();
        wait_until(soon(), "the name has moved", || {
            // Each join causes a push/pull.
            mixed.agent("h1").ctl(&["join", &rust_addr]).expect_success();
            check_statuses(&[mixed.agent("o1")], &[(name, "alive")])
        });
        mixed.wait_for_agreement();
    });
}
