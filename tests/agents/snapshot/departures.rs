//! Members that have failed or left stay listed when agents restart.

use crate::harness::{Agent, Network, Scratch, Signal, check_exact_members, soon, wait_until};

/// Checks at once that the agent lists the failed member with its tag, so that a rollout is refused.
fn assert_rollout_is_refused(agent: &Agent) {
    let output = agent.ctl(&["run", "-tag", "role=web", "-batch=1", "deploy"]);
    assert!(output.to_string().contains("n3"), "{output}");
    output.expect_failure();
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
