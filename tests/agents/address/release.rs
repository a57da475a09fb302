//! The times of floating addresses on real hosts. These tests are slow, or need the machine for themselves.

use super::{start_agents, wait_for_holder, wait_for_state, wait_for_success};
use crate::harness::netns::{AddressHolders, Hosts};
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{check_throughout, last_logs, soon, wait_until};
use std::time::Duration;

/// Pauses the agent of the host that does not have the address, and checks that the address stays meanwhile and for
/// the time `afterwards`. The third voter is missing, so the leader depends on the paused one.
fn expect_no_lapse(machines: &[Machine; 2], holders: &AddressHolders, seconds: &str, afterwards: Duration) {
    let voter = &machines[2 - usize::from(wait_for_holder(holders, &[1, 2]))];
    let before = holders.history();
    voter.run(&format!("agent=$(pidof serf); kill -STOP $agent; sleep {seconds}; kill -CONT $agent"));
    check_throughout(afterwards, "the address stays", || {
        let history = holders.history();
        if history == before { Ok(()) } else { Err(format!("{history:?}\n{}", last_logs())) }
    });
}

#[test]
fn address_outlasts_a_short_pause_of_the_other_voters_by_default() {
    let Some(hosts) = Hosts::claim_exclusive(2) else { return };
    let machines = boot(&hosts);
    let holders = hosts.watch_address(hosts.ip(100));
    let config = r#"{"leader": {"vip": {"voters": 3, "address": "10.99.0.100"}}}"#;
    let _agents = start_agents(&hosts, &machines, config);
    // The first votes of a term can be held for longer than the later ones.
    wait_until(soon(), "the address has been renewed for a while", || {
        let changes = holders.num_changes();
        if changes > 6 { Ok(()) } else { Err(format!("{changes} changes")) }
    });
    expect_no_lapse(&machines, &holders, "1.4", Duration::from_millis(600));
}

#[test]
fn address_with_a_long_stop_time_is_renewed_rarely_and_outlasts_a_long_pause() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let machines = boot(&hosts);
    let holders = hosts.watch_address(hosts.ip(100));
    let config = r#"{"leader": {"vip": {"voters": 3, "address": "10.99.0.100", "stop_time": "8s"}}}"#;
    let _agents = start_agents(&hosts, &machines, config);
    wait_for_holder(&holders, &[1, 2]);
    check_throughout(Duration::from_secs(2), "ntpd sees no change of an address", || {
        let changes = holders.num_changes();
        if changes == 1 { Ok(()) } else { Err(format!("{changes} changes")) }
    });
    expect_no_lapse(&machines, &holders, "5", Duration::from_secs(1));
}

/// No test can make a processor idle, so this one delays the kernel in another way: after a change of any address, the
/// kernel does not check the lifetimes for a second.
#[test]
fn ipv6_address_of_a_frozen_or_killed_agent_does_not_wait_for_the_timer_of_the_kernel() {
    let Some(hosts) = Hosts::claim_exclusive(1) else { return };
    let machines: [Machine; 1] = boot(&hosts);
    let config = r#"{"leader": {"vip": {"voters": 1, "address": "fd00::100", "interface": "eth0"}}}"#;
    let agents = start_agents(&hosts, &machines, config);
    let expect_removal_after = |signal: &str| {
        wait_for_state(&agents[0], "active");
        wait_for_success(&machines[0], "ip addr | grep fd00::100");
        machines[0].run(&format!(
            "kill -{signal} $(pidof serf); sleep 0.1
             ip addr replace fd00::100 dev eth0 nodad noprefixroute valid_lft 1 preferred_lft 0; sleep 0.85
             ip addr replace fd00::1 dev eth0 nodad valid_lft 100 preferred_lft 100; sleep 0.7
             ! ip addr | grep fd00::100"
        ));
    };
    expect_removal_after("STOP");
    // The agent replaces a sweeper that has ended.
    machines[0].run("kill -KILL $(pidof serf-sweeper); kill -CONT $(pidof serf)");
    wait_for_success(&machines[0], "pidof serf-sweeper");
    expect_removal_after("KILL");
    wait_for_success(&machines[0], "! pidof serf-sweeper");
}
