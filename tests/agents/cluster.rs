//! Reused names, force-leave and IPv6. `tests/basics` has the plain join, failure and leave.

use crate::harness::machine::MachineLease;
use crate::harness::{
    AgentSpec, Network, Signal, check_exact_members, check_statuses, free_ipv6_addresses, soon, wait_until,
};

/// After a graceful leave, an agent with the same name may start immediately, at the same address or at a different
/// one.
#[test]
fn name_can_be_reused_immediately_after_a_leave() {
    let net = Network::claim();
    let [n1, n2, mut n3] = net.cluster(["n1", "n2", "n3"]);
    let all_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "three agents agree", || check_exact_members(&[&n1, &n2, &n3], &all_alive));

    let output = n3.ctl(&["leave"]);
    assert_eq!(output.expect_success().trim(), "Graceful leave complete");
    wait_until(soon(), "the others see that n3 left", || check_statuses(&[&n1, &n2], &[("n3", "left")]));
    assert_eq!(n3.wait_exit(soon()).code(), Some(0), "exit code after a leave");

    let mut again = n3.spec().start();
    wait_until(soon(), "n3 is back at its address", || check_exact_members(&[&n1, &n2, &again], &all_alive));
    again.signal(Signal::Interrupt);
    again.wait_exit(soon());
    wait_until(soon(), "n3 left again", || check_statuses(&[&n1, &n2], &[("n3", "left")]));

    let elsewhere = net.agent("n3", 9).join(net.gossip(2)).start();
    wait_until(soon(), "n3 is back at another address", || {
        check_exact_members(&[&n1, &n2, &elsewhere], &all_alive)?;
        for viewer in [&n1, &n2, &elsewhere] {
            let members = viewer.members()?;
            let addr = members.iter().find(|m| m.name == "n3").map(|m| m.addr.clone());
            if addr != Some(net.gossip(9).to_string()) {
                return Err(format!("{} has n3 at {addr:?}", viewer.name()));
            }
        }
        Ok(())
    });
    for agent in [&n1, &n2] {
        assert_eq!(agent.failures_reported("n3"), 0, "{}: n3 always left gracefully", agent.name());
        assert_eq!(agent.log_count("onflict"), 0, "{}: no name conflict is reported", agent.name());
    }
}

/// Removes a member that will not return.
#[test]
fn failed_member_can_be_forced_to_leave_and_pruned() {
    let net = Network::claim();
    let [n1, n2, mut n3] = net.cluster_with(["n1", "n2", "n3"], |spec| spec.flag("-profile=local"));
    let all_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "three agents agree", || check_exact_members(&[&n1, &n2, &n3], &all_alive));

    n3.kill();
    wait_until(soon(), "n3 is seen as failed", || check_statuses(&[&n1, &n2], &[("n3", "failed")]));
    n1.ctl(&["force-leave", "n3"]).expect_success();
    wait_until(soon(), "all agents list n3 as left", || check_statuses(&[&n1, &n2], &[("n3", "left")]));

    n2.ctl(&["force-leave", "-prune", "n3"]).expect_success();
    let without_n3 = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "no agent lists n3 any more", || check_exact_members(&[&n1, &n2], &without_n3));

    let back = n3.spec().start();
    wait_until(soon(), "a pruned name may come back", || check_exact_members(&[&n1, &n2, &back], &all_alive));
}

/// Failed members can be pruned without an earlier `force-leave`.
#[test]
fn failed_members_can_be_pruned_directly() {
    let net = Network::claim();
    let [n1, n2, mut n3, mut n4] =
        net.cluster_with(["n1", "n2", "n3", "n4"], |spec| spec.flag("-profile=local"));
    let all_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive"), ("n4", "alive")];
    wait_until(soon(), "the agents agree", || check_exact_members(&[&n1, &n2], &all_alive));

    n3.kill();
    n4.kill();
    wait_until(soon(), "both have failed", || {
        check_statuses(&[&n1, &n2], &[("n3", "failed"), ("n4", "failed")])
    });
    n1.ctl(&["force-leave", "-prune", "n3", "n4"]).expect_success();
    wait_until(soon(), "no agent lists them any more", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
}

#[test]
fn stopped_clone_does_not_make_the_original_leave() {
    let net = Network::claim();
    let [n1, _n2] = net.cluster(["n1", "n2"]);
    wait_until(soon(), "the original has the name", || check_statuses(&[&n1], &[("n2", "alive")]));
    let mut clone = net.agent("n2", 3).join(net.gossip(1)).start();
    wait_until(soon(), "the clone notices the conflict", || clone.logged("Node name conflicts"));
    clone.stop(Signal::Interrupt);
    assert_eq!(n1.log_count("EventMemberLeave"), 0, "{}", n1.log());
}

/// Force-leave does not remove a running member, because the member refutes the message.
#[test]
fn running_member_refutes_force_leave() {
    let net = Network::claim();
    let [n1, n2] = net.cluster(["n1", "n2"]);
    let all_alive = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "two agents agree", || check_exact_members(&[&n1, &n2], &all_alive));
    for (name, why) in
        [("n2", "counts as alive, and stays a member if it is"), ("n3", "is unknown to this agent")]
    {
        let output = n1.ctl(&["force-leave", name]);
        assert_eq!((output.expect_success(), &*output.stderr), ("", &*format!("Warning: '{name}' {why}\n")));
    }
    wait_until(soon(), "n2 is still a member", || check_exact_members(&[&n1, &n2], &all_alive));
}

/// Tests IPv6 addresses in flags, in gossip and in the list of members.
#[test]
fn agents_form_a_cluster_over_ipv6() {
    let _lease = MachineLease::shared();
    let (gossip1, rpc1) = free_ipv6_addresses();
    let (gossip2, rpc2) = free_ipv6_addresses();
    let six1 = AgentSpec::new("six1", gossip1, rpc1).start();
    let mut six2 = AgentSpec::new("six2", gossip2, rpc2).join(gossip1).start();
    let all_alive = [("six1", "alive"), ("six2", "alive")];
    wait_until(soon(), "two agents on [::1] agree", || check_exact_members(&[&six1, &six2], &all_alive));
    let mut addresses: Vec<String> = six1.members().unwrap().into_iter().map(|m| m.addr).collect();
    addresses.sort();
    let mut expected = [gossip1, gossip2].map(|a| a.to_string());
    expected.sort();
    assert_eq!(addresses, expected);

    six2.signal(Signal::Interrupt);
    wait_until(soon(), "the leave message arrives over IPv6", || {
        check_statuses(&[&six1], &[("six2", "left")])
    });
    assert_eq!(six2.wait_exit(soon()).code(), Some(0));
}
