//! Two agents with the same name: which of them continues, and what both report.

use crate::harness::netns::Hosts;
use crate::harness::{
    Agent, AgentSpec, Network, Scratch, check_alive_at, check_exact_members, check_throughout, soon,
    wait_until, within,
};
use std::net::Ipv4Addr;
use std::time::Duration;

/// Uses the local profile, in which the vote about a name conflict starts after nine seconds.
fn local(spec: AgentSpec) -> AgentSpec {
    spec.flag("-profile=local")
}

/// Counts the lines of an agent's log that contain all of these texts.
fn count_lines(agent: &Agent, parts: &[&str]) -> usize {
    agent.log().lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
}

#[test]
fn majority_keeps_the_existing_agent_and_the_new_one_quits() {
    let net = Network::claim();
    let [n1, n2, n3, mut first] = net.cluster_with(["n1", "n2", "n3", "twin"], local);
    let all = [("n1", "alive"), ("n2", "alive"), ("n3", "alive"), ("twin", "alive")];
    wait_until(soon(), "four agents agree", || check_exact_members(&[&n1, &n2, &n3, &first], &all));

    let first_addr = net.gossip(4).to_string();
    let second_addr = net.gossip(9).to_string();
    let mut second = local(net.agent("twin", 9)).join(net.gossip(2)).start();
    wait_until(soon(), "the new agent is not ready", || match second.ctl(&["ready"]).all_output() {
        output if output.contains("Another agent claims the name") => Ok(()),
        output => Err(output),
    });
    let status = second.wait_exit(within(60));
    assert_eq!(status.code(), Some(1), "exit code of the agent in the minority");
    for place in ["[ERR] serf: Name conflict for 'twin'", "==> Name conflict for 'twin'"] {
        assert_eq!(
            count_lines(&second, &[place, &first_addr, &second_addr, "minority"]),
            1,
            "{}",
            second.log()
        );
    }

    assert!(first.is_running());
    wait_until(within(30), "the existing agent logs that it won its vote", || {
        match count_lines(&first, &["majority in name conflict resolution"]) {
            1 => Ok(()),
            n => Err(format!("{n} lines")),
        }
    });
    check_alive_at(&[&n1, &n2, &n3, &first], "twin", &first_addr).unwrap();
    first.ctl(&["ready", "-wait=30s"]).expect_success();
    for agent in [&n1, &n2, &n3, &first] {
        assert_eq!(agent.failures_reported("twin"), 0, "{}", agent.name());
        // A member logs the conflict at most once, after it has received both addresses.
        let lines = count_lines(agent, &["onflict", &first_addr, &second_addr, "claim"]);
        assert!(lines <= 1, "{} lines at {}:\n{}", lines, agent.name(), agent.log());
    }
    assert_eq!(count_lines(&n2, &["Name conflict for 'twin'", &first_addr, &second_addr]), 1, "{}", n2.log());
    assert_eq!(
        count_lines(&first, &["Node name conflicts", &first_addr, &second_addr]),
        1,
        "{}",
        first.log()
    );
}

#[test]
fn both_agents_continue_if_no_other_member_can_vote() {
    let net = Network::claim();
    let mut first = local(net.agent("twin", 1)).start();
    let mut second = local(net.agent("twin", 2)).join(net.gossip(1)).start();
    for agent in [&first, &second] {
        wait_until(within(60), "the vote has ended", || agent.logged("decided nothing"));
        let a = net.gossip(1).to_string();
        let b = net.gossip(2).to_string();
        assert_eq!(count_lines(agent, &["Node name conflicts", &a, &b]), 1, "{}", agent.log());
    }
    assert!(first.is_running() && second.is_running());
}

#[test]
fn both_agents_continue_if_conflict_resolution_is_disabled() {
    let net = Network::claim();
    let scratch = Scratch::new("conflict");
    let file = scratch.file("serf.json", r#"{"disable_name_resolution": true}"#);
    let disabled = |spec: AgentSpec| local(spec).flag(format!("-config-file={file}"));
    let [n1, n2, mut first] = net.cluster_with(["n1", "n2", "twin"], disabled);
    let all = [("n1", "alive"), ("n2", "alive"), ("twin", "alive")];
    wait_until(soon(), "three agents agree", || check_exact_members(&[&n1, &n2, &first], &all));

    let first_addr = net.gossip(3).to_string();
    let second_addr = net.gossip(9).to_string();
    let mut second = disabled(net.agent("twin", 9)).join(net.gossip(1)).start();
    for agent in [&first, &second] {
        wait_until(soon(), "both agents log the conflict", || {
            match count_lines(
                agent,
                &["Node name conflicts", &first_addr, &second_addr, "Resolution enabled: false; both stay"],
            ) {
                1 => Ok(()),
                n => Err(format!("{n} lines")),
            }
        });
    }
    // This time is longer than a complete vote.
    check_throughout(Duration::from_secs(14), "both agents continue", || {
        check_alive_at(&[&n1, &n2, &first], "twin", &first_addr)?;
        check_alive_at(&[&second], "twin", &second_addr)
    });
    assert!(first.is_running() && second.is_running());
}

/// Restarts a killed agent at a different address, as containers do. The other members still consider the old address
/// alive, but the new agent must not lose a vote against its own earlier run.
#[test]
fn restarted_member_keeps_its_name_at_a_new_address() {
    let net = Network::claim();
    let [n1, n2, mut old] = net.cluster_with(["n1", "n2", "phoenix"], local);
    let all = [("n1", "alive"), ("n2", "alive"), ("phoenix", "alive")];
    wait_until(soon(), "three agents agree", || check_exact_members(&[&n1, &n2, &old], &all));
    old.kill();

    let mut new = local(net.agent("phoenix", 9)).join(net.gossip(1)).start();
    let addr = net.gossip(9).to_string();
    wait_until(soon(), "all members list the new address", || {
        if !new.is_running() {
            panic!("the restarted agent has quit:\n{}", new.log());
        }
        check_alive_at(&[&n1, &n2, &new], "phoenix", &addr)
    });
    assert_eq!(new.log_count("minority"), 0);
    check_throughout(Duration::from_secs(2), "the new address remains", || {
        check_alive_at(&[&n1, &n2, &new], "phoenix", &addr)
    });
}

/// Each host advertises its second address, but sends its datagrams from the first one, as behind a port proxy.
#[test]
fn leave_after_a_conflict_is_announced_although_pings_come_from_other_addresses() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let advertised = |host: u8| Ipv4Addr::new(10, 99, 0, 10 + host);
    let start = |name: &str, host: u8| {
        hosts.add_address(host, advertised(host));
        let spec = local(hosts.agent(name, host)).flag("-bind=0.0.0.0");
        spec.flag(format!("-advertise={}", advertised(host))).flag(format!("-join={}", advertised(1))).start()
    };
    let n1 = start("n1", 1);
    let original = start("twin", 2);
    let mut copy = start("twin", 3);
    original.wait_logged(1, "Node name conflicts");
    copy.kill();
    original.ctl(&["ready", "-wait=30s"]).expect_success();
    original.ctl(&["leave"]).expect_success();
    wait_until(soon(), "the leave is known", || {
        check_exact_members(&[&n1], &[("n1", "alive"), ("twin", "left")])
    });
}
