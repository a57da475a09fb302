//! Slow tests of `serf init` and `serf init -reset` on a host that has changed since its agent was started.

use crate::harness::netns::Hosts;
use crate::harness::{soon, wait_until};
use crate::init::faults::{count_starts, run_service_as_user};
use crate::init::reset::{RESET, record_disabling};
use crate::init::{INIT_SCRIPT, install, join, wait_for_members};

/// Stops the agent with a signal, which works whatever its RPC settings are.
const SIGNALLING_SCRIPT: &str = r#"#!/bin/sh
lock=/var/lib/serf/snapshot.lock
flock -n $lock true || { kill -INT $(sed 's/.*process //; s/)//' $lock); flock $lock true; }
[ "$1" = stop ] || exec setsid -f serf agent -config-dir=/etc/serf >> /var/log/serf 2>&1
"#;

#[test]
fn agent_that_cannot_be_asked_is_not_taken_for_stopped() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    record_disabling(second);
    second.write("etc/init.d/serf", SIGNALLING_SCRIPT);
    // The agent of a new installation is restarted all the same.
    second.write("etc/serf/rpc.json", r#"{"rpc_addr": "127.0.0.1:7474"}"#);
    join(second, &first.run("serf init -token")).unwrap();

    let starts = count_starts(second);
    second.write("etc/serf/rpc.json", r#"{"rpc_addr": "127.0.0.1:7575"}"#);
    let why = second.try_run("serf init").unwrap_err();
    assert!(why.contains("changed 'rpc_addr'") && why.contains("Nothing has been changed"), "{why}");
    assert_eq!(count_starts(second), starts);
    let output = second.run(RESET);
    assert!(output.contains("could not ask the other") && !output.contains("not running"), "{output}");
}

#[test]
fn agent_is_not_stopped_if_its_user_could_not_start_it_again() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    run_service_as_user(machine);
    machine.run("echo 1024 > /proc/sys/net/ipv4/ip_unprivileged_port_start; serf init");
    let starts = count_starts(machine);
    let refuse = |settings: &str, expected: &str| {
        machine.write("etc/serf/z.json", settings);
        let why = machine.try_run("chmod 644 /etc/serf/z.json; serf init").unwrap_err();
        assert!(why.contains(expected) && why.contains("Nothing has been changed"), "{why}");
    };
    refuse(r#"{"dns_addr": "127.0.0.1:53"}"#, "needs CAP_NET_BIND_SERVICE");
    refuse(r#"{"snapshot_path": "/etc/snapshot"}"#, "cannot write to '/etc'");
    machine.run("cd /var/lib/serf; chown root snapshot; chmod 644 snapshot");
    refuse("{}", "cannot write to '/var/lib/serf/snapshot'");
    machine.run("cd /var/lib/serf; chown serf snapshot; install -m 600 /dev/null snapshot.history");
    refuse("{}", "cannot read '/var/lib/serf/snapshot.history'");
    assert_eq!(count_starts(machine), starts);

    machine.run(
        "rm /var/lib/serf/snapshot.history
        sed -i 's/setpriv/& --inh-caps=+net_bind_service --ambient-caps=+net_bind_service/' /etc/init.d/serf
        /etc/init.d/serf restart",
    );
    wait_for_members(machine, "", "n1");
    machine.write("etc/serf/z.json", r#"{"dns_addr": "127.0.0.1:53"}"#);
    machine.run("chmod 644 /etc/serf/z.json; serf init");
}

#[test]
fn repeated_reset_fails_until_the_keyring_of_a_flag_is_gone() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    record_disabling(machine);
    machine
        .write("etc/init.d/serf", &INIT_SCRIPT.replace("serf agent", "serf agent -keyring-file=/etc/keys"));
    machine.run(r#"echo "[\"$(serf keygen)\"]" > /etc/keys; /etc/init.d/serf restart"#);
    wait_for_members(machine, "", "n1");
    for _ in 0..2 {
        assert!(machine.try_run(RESET).unwrap_err().contains("names: /etc/keys"));
    }
    machine.run(&format!("rm /etc/keys; {RESET} && test ! -e /etc/serf/left-by-reset"));
}

#[test]
fn reset_names_a_script_that_keeps_running() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    record_disabling(machine);
    let handler = "query:slow=touch /etc/runs; while [ -e /etc/runs ]; do sleep 0.1; done";
    machine.write("etc/serf/run.json", &format!(r#"{{"event_handlers": ["{handler}"]}}"#));
    machine.run("serf init; setsid -f serf run -node=n1 -timeout=60s slow > /dev/null 2>&1");
    wait_until(soon(), "the script", || machine.try_run("test -e /etc/runs"));
    let output = machine.run(&format!("{RESET}; rm /etc/runs"));
    assert!(output.contains("a script of 'serf run' (run "), "{output}");
}
