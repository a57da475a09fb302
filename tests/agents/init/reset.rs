//! `serf init -reset`.

use super::{INIT_SCRIPT, LIST_FILES, install, wait_for_members};
use crate::harness::netns::Hosts;
use crate::harness::peers::{hashicorp_serf, tool};
use crate::harness::virtual_host::Machine;
use crate::harness::{soon, wait_until};

pub(super) const RESET: &str = "serf init -reset < /dev/null 2>&1";
pub(super) const IS_CLOSED: &str =
    "serf members | grep '127.0.0.1:7946 *alive'; serf info | grep 'encrypted = false'";

/// Replaces the program that disables an init script with one that records its calls.
pub(super) fn record_disabling(machine: &Machine) {
    machine.write("bin/update-rc.d", "#!/bin/sh\necho \"$@\" >> /var/log/disabled\n");
    machine.run(&format!("chmod +x {}/bin/update-rc.d", machine.files.path().display()));
}

#[test]
fn user_at_a_terminal_is_asked_first() {
    let (Some(_), Some(hosts)) = (tool("script"), Hosts::claim(1)) else { return };
    let [machine] = &install(&hosts);
    machine.run("serf init");
    let before = machine.run(LIST_FILES);
    let ask = |text, command| machine.try_run(&format!("echo {text} | script -qec '{command}' /dev/null"));
    for command in ["serf init -reset", "SERF_EVENT=user serf init -reset"] {
        assert!(ask("", command).unwrap_err().contains("Nothing has been changed"));
    }
    assert_eq!(machine.run(LIST_FILES), before);
    ask("y", "serf init -reset").unwrap();
    machine.run(IS_CLOSED);
}

#[test]
fn hashicorp_agent_runs_its_handler_for_a_retired_host() {
    let (Some(hashicorp), Some(hosts)) = (hashicorp_serf(), Hosts::claim(2)) else { return };
    let [retired] = &install(&hosts);
    retired.run("serf init");
    let balancer = Machine::boot(&hosts, 2);
    balancer.write("etc/keyring", &retired.run("cat /var/lib/serf/keyring"));
    let _agent = balancer.start_recipe(&format!(
        "exec {} agent -bind={} -join={} -keyring-file=/etc/keyring -event-handler='member-leave=cat > /etc/left'",
        hashicorp.display(),
        hosts.ip(2),
        hosts.ip(1)
    ));
    wait_for_members(retired, "", "n1 n2");

    let output = retired.run(RESET);
    assert!(output.contains("could not ask") && output.contains("serf force-leave -prune n1"), "{output}");
    wait_until(soon(), "the handler has run", || balancer.try_run("grep ^n1 /etc/left"));
}

#[test]
fn handlers_without_rpc_users_keep_the_service_disabled_until_the_next_init() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    record_disabling(machine);
    machine.write("etc/serf/run.json", r#"{"event_handlers": ["query:hello=true"]}"#);
    machine.run("serf init; test ! -e /var/log/disabled");
    let output = machine.run(RESET);
    assert!(output.contains("could run scripts, because of '/etc/serf/run.json'"), "{output}");
    assert!(machine.try_run("serf info").is_err());
    machine.run("serf init; serf init");
    assert_eq!(machine.run("cat /var/log/disabled"), "serf disable\nserf defaults\nserf enable\n");
}

#[test]
fn key_that_only_the_service_names_is_reported_and_starts_no_agent() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    record_disabling(machine);
    let key = machine.run("serf keygen");
    machine.write("etc/keys", &format!(r#"["{}"]"#, key.trim()));
    for (flag, expected) in [
        ("-keyring-file=/etc/keys".to_string(), "names: /etc/keys"),
        (format!("-encrypt={}", key.trim()), "The key of the agent is not in /etc/serf"),
    ] {
        machine.write("etc/init.d/serf", &INIT_SCRIPT.replace("serf agent", &format!("serf agent {flag}")));
        machine.run("/etc/init.d/serf restart");
        wait_for_members(machine, "", "n1");
        let why = machine.try_run(RESET).unwrap_err();
        assert!(why.contains(expected) && !why.contains("have been deleted"), "{why}");
        assert!(machine.try_run("serf info").is_err());
    }
}

#[test]
fn retired_host_of_a_pair_does_not_start_again() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    record_disabling(machine);
    machine.write("etc/serf/vip.json", r#"{"leader": {"vip": {"pair": true, "address": "10.99.0.100/24"}}}"#);
    machine.run("serf init");
    let output = machine.run(RESET);
    assert!(output.contains("'vip' alone, because of '/etc/serf/vip.json'"), "{output}");
    assert!(output.contains("belongs to the pair 'vip'") && !output.contains("'voters'"), "{output}");
    assert!(machine.try_run("serf info").is_err());
    assert_eq!(machine.run("cat /var/log/disabled"), "serf disable\n");
}
