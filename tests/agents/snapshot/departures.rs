//! Members that have failed or left stay listed when agents restart.

use crate::harness::{
    Agent, Network, Scratch, Signal, check_exact_members, check_statuses, soon, wait_until,
};
use std::fs;
use std::path::Path;

/// Checks at once that the agent lists the failed member with its tag, so that a rollout is refused.
fn assert_rollout_is_refused(agent: &Agent) {
    let listed = agent.ctl(&["members", "-tag", "role=web", "-status=failed"]).stdout;
    assert!(listed.contains("n3"), "{listed}");
    let printed = agent.ctl(&["run", "-tag", "role=web", "-batch=1", "deploy"]).expect_failure();
    assert!(printed.contains("n3") || printed.contains("has not joined its cluster"), "{printed}");
}

#[test]
fn failed_member_stays_listed_after_restarts_until_it_is_pruned() {
    let net = Network::claim();
    let scratch = Scratch::new("departures");
    let spec = |name: &str, host| {
        let snapshot = format!("-snapshot={}", scratch.path().join(name).display());
        let spec = net.agent(name, host).flag(snapshot).flag("-rejoin").tag("role", "web");
        spec.flag("-event-handler=query:deploy=true")
    };
    let mut n1 = spec("n1", 1).start();
    let mut n2 = spec("n2", 2).join(net.gossip(1)).start();
    let mut n3 = spec("n3", 3).join(net.gossip(1)).start();
    let all = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "all agents agree", || check_exact_members(&[&n1, &n2, &n3], &all));

    // The member fails while all others are stopped, so only the snapshots can tell.
    n1.stop(Signal::Terminate);
    n2.stop(Signal::Terminate);
    n3.kill();
    let n1 = spec("n1", 1).start();
    assert_rollout_is_refused(&n1);
    let mut n2 = spec("n2", 2).start();
    assert_rollout_is_refused(&n2);

    let n4 = net.agent("n4", 4).join(net.gossip(1)).start();
    let listed = [("n1", "alive"), ("n2", "alive"), ("n3", "failed"), ("n4", "alive")];
    wait_until(soon(), "a new host lists the member", || check_exact_members(&[&n1, &n2, &n4], &listed));
    assert_eq!([&n1, &n2, &n4].map(|agent| agent.failures_reported("n3")), [0; 3]);

    n2.stop(Signal::Terminate);
    n1.ctl(&["force-leave", "-prune", "n3"]).expect_success();
    let n2 = spec("n2", 2).start();
    let rest = [("n1", "alive"), ("n2", "alive"), ("n4", "alive")];
    wait_until(soon(), "the member stays pruned", || check_exact_members(&[&n1, &n2, &n4], &rest));
}

#[test]
fn agent_that_was_stopped_last_finds_the_members_that_run_again() {
    let net = Network::claim();
    let scratch = Scratch::new("last");
    let spec = |name: &str, host| {
        let snapshot = format!("-snapshot={}", scratch.path().join(name).display());
        net.agent(name, host).flag(snapshot).flag("-rejoin").flag("-encrypt=enjTwAFRe4IE71bOFhirzQ==")
    };
    let mut n1 = spec("n1", 1).start();
    let mut n2 = net.agent("n2", 2).flag("-encrypt=enjTwAFRe4IE71bOFhirzQ==").join(net.gossip(1)).start();
    n2.stop(Signal::Interrupt);
    wait_until(soon(), "the member has left", || {
        check_exact_members(&[&n1], &[("n1", "alive"), ("n2", "left")])
    });
    n1.stop(Signal::Interrupt);

    // Neither agent has a seed.
    let n2 = spec("n2", 2).start();
    let n1 = spec("n1", 1).start();
    let all = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "the agents find each other", || check_exact_members(&[&n1, &n2], &all));
}

/// Moves all dates in a snapshot, as if the wall clock had been wrong by this number of days when they were written.
fn shift_dates(path: &Path, days: i64) {
    let shift = |word: &str| match word.parse::<i64>() {
        Ok(date) if word.len() == 13 => (date + days * 86_400_000).to_string(),
        _ => word.to_string(),
    };
    let text = fs::read_to_string(path).unwrap();
    let lines = text.lines().map(|line| line.split(' ').map(shift).collect::<Vec<_>>().join(" ") + "\n");
    fs::write(path, lines.collect::<String>()).unwrap();
}

#[test]
fn member_that_stays_off_is_listed_although_the_clock_was_behind() {
    let net = Network::claim();
    let scratch = Scratch::new("late");
    let path = scratch.path().join("n1");
    let spec = net
        .agent("n1", 1)
        .flag(format!("-snapshot={}", path.display()))
        .flag("-event-handler=query:deploy=true");
    let mut n1 = spec.start();
    let mut n3 = net.agent("n3", 3).tag("role", "web").join(net.gossip(1)).start();
    n1.wait_logged(1, "EventMemberJoin: n3");
    n1.stop(Signal::Terminate);
    n3.kill();
    shift_dates(&path, -3);
    assert_rollout_is_refused(&spec.start());
}

#[test]
fn host_whose_clock_is_behind_does_not_revive_a_member_that_was_removed_long_ago() {
    let net = Network::claim();
    let scratch = Scratch::new("clockless");
    let path = scratch.path().join("n2");
    let timeouts = r#"{"reconnect_timeout": "2s", "tombstone_timeout": "2s", "profile": "local"}"#;
    let n1 = net.agent("n1", 1).settings(&scratch, timeouts).start();
    let spec = net.agent("n2", 2).flag(format!("-snapshot={}", path.display())).join(net.gossip(1));
    let mut n2 = spec.start();
    let mut n3 = net.agent("n3", 3).join(net.gossip(1)).start();
    wait_until(soon(), "the members know each other", || check_statuses(&[&n1, &n2], &[("n3", "alive")]));
    n2.stop(Signal::Terminate);
    n3.kill();
    wait_until(soon(), "the first host has reaped both", || check_exact_members(&[&n1], &[("n1", "alive")]));

    shift_dates(&path, 3);
    let n2 = spec.settings(&scratch, timeouts).start();
    assert!(!n2.ctl(&["members"]).expect_success().contains("n3"));
}
