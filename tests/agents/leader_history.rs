//! What operators learn about a change of the leader. The drills check the reasons for all common troubles.

use crate::harness::netns::Hosts;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{soon, wait_until};

fn await_success(machine: &Machine, script: &str) -> String {
    wait_until(soon(), script, || machine.try_run(script))
}

/// Starts the pair of `n1` and `n2`, of which `n1` leads, and a third member.
fn start_pair() -> Option<([Machine; 3], Hosts)> {
    start_pair_through("")
}

/// Does the same with a command in front of each agent.
fn start_pair_through(launcher: &str) -> Option<([Machine; 3], Hosts)> {
    let hosts = Hosts::claim(3)?;
    let machines: [Machine; 3] = boot(&hosts);
    for (machine, priority) in machines.iter().zip([2, 1]) {
        let config = format!(
            r#"{{"checks": {{"web": {{"script": "test ! -e /run/broken || exit 2", "interval": "1s"}}}},
                "leader": {{"vip": {{"pair": true, "address": "10.99.0.100/24", "check": "web", "priority": {priority},
                                     "start": "echo >> /run/starts", "interval": "1h"}}}}}}"#
        );
        machine.write("etc/serf/vip.json", &config);
    }
    for machine in &machines {
        machine.run(
            &format!("{launcher} serf agent -config-dir=/etc/serf -retry-join=10.99.0.1 -retry-interval=1s > /run/log 2>&1 &"),
        );
    }
    await_success(&machines[0], "serf leader -self vip; serf members -tag vip=standby | grep n2");
    Some((machines, hosts))
}

#[test]
fn failed_check_shows_in_the_history_the_logs_the_status_and_the_watch() {
    let Some(([n1, n2, n3], _hosts)) = start_pair() else { return };
    n2.run("serf status -watch -leaders -for=1h > /run/reports 2>&1 &");
    await_success(&n2, "grep 'led by n1' /run/reports");
    n1.run("touch /run/broken");
    let change = "n2 took over from n1: its check 'web' was critical";
    for machine in [&n1, &n2] {
        let line = format!("[WARN] agent: Election 'vip' (10.99.0.100/24): {change}");
        assert_eq!(await_success(machine, &format!("grep -cF \"{line}\" /run/log")), "1\n");
        let history = machine.run("serf leader -history vip");
        assert!(
            history.contains(&format!(" UTC  {change}\nThis agent has been watching since 2")),
            "{history}"
        );
        machine.run(&format!("serf status | grep \"^Changed:   vip at .* UTC, {change}$\""));
    }
    await_success(&n2, &format!("grep \"{change}\" /run/reports"));
    n2.run("grep '^n2: A leader has changed. web is critical on n1' /run/reports");
    n1.run("rm /run/broken");
    await_success(&n2, "grep 'INFO.*n1 took over from n2: it had a lower priority' /run/log");

    await_success(&n3, "serf leader -history vip 2>&1 | grep 'Run this command on: n1, n2'");
    for (arguments, error) in
        [("typo", "no election 'typo'"), ("", "Exactly one"), ("-self vip", "cannot be combined")]
    {
        let output = n1.try_run(&format!("serf leader -history {arguments}")).unwrap_err();
        assert!(output.contains(error), "{output}");
    }
}

#[test]
fn lost_link_is_named_although_the_network_manager_has_removed_the_address() {
    let Some(([n1, ..], hosts)) = &start_pair() else { return };
    n1.run("pkill -STOP -x serf");
    hosts.set_port(1, "down");
    n1.run("ip address flush dev eth0; pkill -CONT -x serf");
    await_success(n1, "serf info | grep 'has no link'");
}

#[test]
fn leader_repeats_start_after_a_second_leader_has_given_way() {
    let Some(([n1, n2, _n3], hosts)) = start_pair() else { return };
    hosts.set_port(1, "nomaster");
    await_success(&n2, "serf leader -self vip");
    n1.run("rm /run/starts");
    hosts.set_port(1, "master left");
    await_success(&n1, "test -e /run/starts");
    await_success(&n2, "serf leader -history vip | grep 'two leaders met'");
}

#[test]
#[cfg(target_arch = "x86_64")]
fn handover_logs_no_error_on_a_kernel_without_sock_diag() {
    /// Makes `socket(AF_NETLINK, _, NETLINK_SOCK_DIAG)` fail with EPROTONOSUPPORT, by a seccomp filter.
    const WITHOUT_SOCK_DIAG: &str = r#"python3 -c '
import ctypes, os, struct, sys
LOAD, IF_EQUAL, RETURN, PR_SET_SECCOMP = 32, 21, 6, 22
rules = [(LOAD, 0, 0, 0), (IF_EQUAL, 0, 5, 41), (LOAD, 0, 0, 16), (IF_EQUAL, 0, 3, 16),
         (LOAD, 0, 0, 32), (IF_EQUAL, 0, 1, 4), (RETURN, 0, 0, 0x50000 + 93), (RETURN, 0, 0, 0x7fff0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
assert ctypes.CDLL(None).prctl(PR_SET_SECCOMP, 2, struct.pack("HP", len(rules), ctypes.addressof(code)), 0, 0) == 0
os.execvp(sys.argv[1], sys.argv[1:])'"#;
    let Some(_) = crate::harness::peers::tool("python3") else { return };
    let Some(([n1, ..], _)) = &start_pair_through(WITHOUT_SOCK_DIAG) else { return };
    n1.run("serf maintenance on");
    await_success(n1, "grep 'n2 took over from n1: it was put into maintenance' /run/log");
    n1.run("! grep 'ERR.*connections' /run/log");
}
