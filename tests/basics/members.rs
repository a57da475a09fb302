//! Joins, failures and leaves.

use crate::harness::{Agent, Network, Signal, check_exact_members, check_statuses, soon, wait_until};

/// A join at run time merges two clusters and reports addresses that cannot be reached.
#[test]
fn join_merges_clusters_and_names_unreachable_addresses() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let n2 = net.agent("n2", 2).start();
    let nobody = net.gossip(9).to_string();

    let said = n1.ctl(&["join", &nobody]).expect_failure();
    assert!(said.contains(&net.ip(9).to_string()), "the error names the address: {said}");
    assert_eq!(check_exact_members(&[&n1], &[("n1", "alive")]), Ok(()), "a failed join changes nothing");

    let joined = n1.ctl(&["join", &nobody, &net.gossip(2).to_string()]);
    assert_eq!(joined.expect_success().trim(), "Successfully joined cluster by contacting 1 nodes.");
    let all_alive = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "the two clusters have merged", || check_exact_members(&[&n1, &n2], &all_alive));
}

/// Tests five agents with a crash, a restart, a leave and a termination by SIGTERM.
#[test]
fn five_agents_agree_after_crash_restart_leave_and_termination() {
    let net = Network::claim();
    let [n1, n2, mut n3, mut n4, mut n5] = net.cluster(["n1", "n2", "n3", "n4", "n5"]);
    let all_alive = ["n1", "n2", "n3", "n4", "n5"].map(|name| (name, "alive"));
    wait_until(soon(), "five agents all list five members alive", || {
        check_exact_members(&[&n1, &n2, &n3, &n4, &n5], &all_alive)
    });
    let incarnation_before = incarnation(&n5);

    n5.kill();
    wait_until(soon(), "the other four see that n5 was killed", || {
        check_statuses(&[&n1, &n2, &n3, &n4], &[("n5", "failed")])
    });
    wait_until(soon(), "the other four report the failure of n5", || {
        match [&n1, &n2, &n3, &n4].map(|agent| agent.failures_reported("n5")) {
            [1, 1, 1, 1] => Ok(()),
            counts => Err(format!("EventMemberFailed lines: {counts:?}")),
        }
    });

    n5 = n5.spec().start();
    wait_until(soon(), "n5 is back", || check_exact_members(&[&n1, &n2, &n3, &n4, &n5], &all_alive));
    let incarnation_after = incarnation(&n5);

    n4.signal(Signal::Interrupt);
    wait_until(soon(), "the others see that n4 left after SIGINT", || {
        check_statuses(&[&n1, &n2, &n3, &n5], &[("n4", "left")])
    });
    assert_eq!(n4.wait_exit(soon()).code(), Some(0), "exit code after SIGINT");

    n3.signal(Signal::Terminate);
    assert_eq!(n3.wait_exit(soon()).code(), Some(1), "exit code after SIGTERM");
    wait_until(soon(), "the others see that n3 failed after SIGTERM", || {
        check_statuses(&[&n1, &n2, &n5], &[("n3", "failed")])
    });

    // By now, duplicate reports would have appeared in the logs.
    let statuses = [("n1", "alive"), ("n2", "alive"), ("n3", "failed"), ("n4", "left"), ("n5", "alive")];
    wait_until(soon(), "all agents agree on the final state", || {
        check_exact_members(&[&n1, &n2, &n5], &statuses)
    });
    for agent in [&n1, &n2] {
        assert_eq!(agent.failures_reported("n5"), 1, "{} reported the crash once", agent.name());
        assert_eq!(agent.failures_reported("n4"), 0, "{}: a member that left has not failed", agent.name());
        for member in ["n1", "n2"] {
            assert_eq!(agent.failures_reported(member), 0, "{}: {member} never failed", agent.name());
        }
    }

    let before = incarnation_before.unwrap();
    let after = incarnation_after.unwrap();
    assert!(after > before, "n5 came back with incarnation {after}, which must exceed {before}");
}

fn incarnation(agent: &Agent) -> Result<u64, String> {
    let text = agent.info("native", "incarnation")?;
    text.parse().map_err(|e| format!("incarnation '{text}': {e}"))
}
