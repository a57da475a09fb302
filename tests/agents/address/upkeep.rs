//! A leader does no needless work while nothing changes, and still notices each change of its host.

use super::{wait_for_state, wait_for_success};
use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{Agent, soon, wait_until};
use crate::shortages::{END_DELAY, attach_strace};

/// Type and flags of the netlink requests that list all addresses, and that renew one, as `strace -xx` prints them.
const LISTING: &str = r"\x16\x00\x01\x03";
const RENEWAL: &str = r"\x14\x00\x05\x05";

fn start_leader(hosts: &Hosts, machine: &Machine, keys: &str) -> Agent {
    machine.write("etc/serf/vip.json", &format!(r#"{{"leader": {{"vip": {{"voters": 1, {keys}}}}}}}"#));
    let agent = machine.agent(hosts, 1, &["-config-dir=/etc/serf"]);
    wait_for_state(&agent, "active");
    agent
}

/// Returns the folder in `/proc` of a thread of the agent.
fn thread_folder(machine: &Machine, name: &str) -> String {
    machine.run(&format!("dirname $(grep -lx {name} /proc/$(pidof serf)/task/*/comm)")).trim().to_string()
}

#[test]
fn renewals_neither_list_the_addresses_nor_wake_another_thread() {
    const RENEWALS: usize = 20;
    let Some(hosts) = tool("strace").and_then(|_| Hosts::claim(1)) else { return };
    let [machine] = boot(&hosts);
    machine.run("ip addr add fd00::1/64 dev eth0 nodad");
    let _agent = start_leader(&hosts, &machine, r#""address": ["10.99.0.100/24", "fd00::100/64"]"#);
    let lifecycle = thread_folder(&machine, "serf-lifecycle");
    let count_wake_ups = || -> usize {
        let line = machine.run(&format!("awk '/^voluntary/ {{ print $2 }}' {lifecycle}/status"));
        line.trim().parse().unwrap()
    };
    let handlers = thread_folder(&machine, "serf-handlers");
    machine.run(&attach_strace(&format!("-xx -s 8 -e trace=write -p $(basename {handlers})")));
    let before = count_wake_ups();
    let trace = wait_until(soon(), "the addresses are renewed", || {
        let trace = machine.run("cat /run/trace");
        if trace.matches(RENEWAL).count() >= 2 * RENEWALS { Ok(trace) } else { Err(trace) }
    });
    machine.run(END_DELAY);
    // On a busy machine, a lapse can cause some of both.
    assert!(count_wake_ups() - before < RENEWALS / 2);
    assert!(trace.matches(LISTING).count() < RENEWALS / 2, "{trace}");
}

#[test]
fn leader_notices_each_change_also_behind_thousands_of_others() {
    const OVERFLOW: &str = "seq 2000 | awk '{ print \"addr add 172.20.\" int($1 / 250) \".\" $1 % 250 \" dev lo\" }' \
                            | ip -batch -";
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    // With this lifetime, no expiry of the address reveals a change that the agent has missed.
    let agent = start_leader(&hosts, &machine, r#""address": "10.99.0.100/24", "stop_time": "8s""#);
    for noise in [":", OVERFLOW] {
        for (change, state, repair) in [
            // Unlike `del`, `flush` also succeeds if the address has expired during the noise on a busy machine.
            ("addr flush dev eth0 to 10.99.0.100/32", "active", ""),
            ("addr replace 10.99.0.100/32 dev eth0", "another program", "addr del 10.99.0.100/32 dev eth0"),
            ("addr add 10.99.0.100/24 dev lo", "another program", "addr del 10.99.0.100/24 dev lo"),
            (
                "addr add 10.99.0.100/24 dev lo valid_lft 15 preferred_lft 0",
                "another program",
                "addr del 10.99.0.100/24 dev lo",
            ),
            ("link set eth0 down", "has no link", "link set eth0 up"),
        ] {
            machine.run(&format!("kill -STOP $(pidof serf); {noise}; ip {change}; kill -CONT $(pidof serf)"));
            wait_for_state(&agent, state);
            machine
                .run(&format!("echo {repair} | ip -batch - || true; ip addr flush dev lo to 172.20.0.0/16"));
            wait_for_state(&agent, "active");
            wait_for_success(&machine, "ip addr show eth0 | grep '10.99.0.100/32 .* deprecated'");
        }
    }
}
