//! Mistakes in the configuration of a service that the real init script runs. `tests/packages/mistakes` runs the same
//! table with the other service managers, and with the installers.

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{command, run, run_command, serf, soon, wait_until};
use std::path::Path;
use std::time::Duration;

const SETUP: &str = r#"
    touch /usr/local/bin/serf; mount --bind "$(command -v serf)" /usr/local/bin/serf
    [ ! -S /dev/log ] || mount --bind /dev/null /dev/log
    chmod 755 /etc /etc/serf /etc/init.d/serf; chmod 644 /etc/serf/*
    echo serf:x:64990:64990::/: >> /etc/passwd; echo serf:x:64990: >> /etc/group"#;

fn install_service() -> Option<(Hosts, Machine)> {
    let hosts = tool("start-stop-daemon").and_then(|_| Hosts::claim(1))?;
    let machine = Machine::boot(&hosts, 1);
    install_service_on(&machine);
    Some((hosts, machine))
}

fn install_service_on(machine: &Machine) {
    let script = include_str!("../../scripts/packaging/serf.init").replace("@BIN@", "/usr/local/bin");
    machine.run("mkdir -p /etc/init.d");
    machine.write("etc/init.d/serf", &script);
    machine.write("etc/serf/agent.json", include_str!("../../scripts/packaging/agent.json"));
    machine.run(SETUP);
}

fn check_entrances(entrances: &[&str]) {
    let Some((_hosts, machine)) = install_service() else { return };
    let prefix = machine.command_prefix();
    let mut table = command(Path::new(&prefix[0]));
    table.args(&prefix[1..]).args(["env", "--default-signal"]);
    table.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/packages/entrances"));
    table.args(["/etc/init.d/serf", "10.99.0.1"]).args(entrances);
    run_command(table, Duration::from_secs(300)).expect_success();
}

#[test]
fn commands_follow_the_table() {
    check_entrances(&["check=serf agent -check-config", "init=serf init"]);
}

#[test]
fn check_refuses_a_file_without_its_flag() {
    let printed = run(&serf(), ["agent", "-check-config", "broken.json"]).expect_failure();
    assert!(printed.contains("with -config-file") && !printed.contains("is valid"), "{printed}");
}

#[test]
fn reload_follows_the_table() {
    check_entrances(&["reload=/etc/init.d/serf reload"]);
}

/// This mistake is not in the table, because it needs a second host.
#[test]
fn reload_that_adds_the_address_of_a_member_is_refused() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [machine, other] = boot(&hosts);
    let save = |addresses: &[&str]| {
        let config = serde_json::json!({"leader": {"vip": {"voters": 1, "address": addresses}}});
        machine.write("etc/serf/vip.json", &config.to_string());
    };
    save(&["10.99.0.100/24"]);
    let agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    let _other = other.agent(&hosts, 2, &[]);
    agent.wait_logged(1, "EventMemberJoin: n2");
    for (added, expected, held) in [
        (
            "10.99.0.2/24",
            "nothing has changed: the floating address 10.99.0.2 belongs to the member 'n2'",
            100,
        ),
        ("10.99.0.101/24", "Reloaded configuration", 101),
    ] {
        save(&["10.99.0.100/24", added]);
        machine.run("kill -HUP $(pidof serf)");
        agent.wait_logged(1, expected);
        wait_until(soon(), "the address", || machine.try_run(&format!("ip address | grep 10.99.0.{held}/")));
    }
}

#[test]
fn restart_follows_the_table() {
    check_entrances(&["restart=/etc/init.d/serf restart"]);
}

#[test]
fn upgrade_that_leaves_the_old_agent_running_is_a_concern_until_a_restart() {
    let Some((_hosts, machine)) = install_service() else { return };
    machine.write("etc/installations", include_str!("../../scripts/packaging/installations"));
    let wait_for_status = |text: &str| {
        wait_until(soon(), text, || machine.try_run(&format!("serf status | grep '{text}'")));
    };
    machine.run("/etc/init.d/serf start");
    for mistake in [r#"{"tag": {"role": "web"}}"#, r#"{"dns_addr": "192.0.2.7"}"#] {
        wait_for_status("Nothing needs attention");
        machine.write("etc/serf/web.json", mistake);
        machine.run("chmod 644 /etc/serf/web.json; . /etc/installations; ! may_restart /usr/local/bin/serf");
        wait_for_status("left the old agent running");
        machine.run("rm /etc/serf/web.json; serf reload; serf status | grep 'left the old agent running'");
        machine.run("/etc/init.d/serf restart");
    }
    wait_for_status("Nothing needs attention");
}

#[test]
fn restart_with_the_settings_of_the_package_keeps_the_cluster_and_a_maintenance() {
    let Some(hosts) = tool("start-stop-daemon").and_then(|_| Hosts::claim(2)) else { return };
    let [other, machine] = boot(&hosts);
    let _other = other.agent(&hosts, 1, &[]);
    install_service_on(&machine);
    machine.write("etc/serf/own.json", r#"{"bind": "10.99.0.2", "checks": {"web": {"script": "true"}}}"#);
    machine.run(
        "chmod 644 /etc/serf/own.json; /etc/init.d/serf start; serf ready -wait=1m; serf join 10.99.0.1",
    );
    machine.run("serf tags -set web=maintenance; /etc/init.d/serf restart");
    wait_until(soon(), "the cluster", || machine.try_run("serf members -status=alive | grep 10.99.0.1"));
    machine.run("serf members -status=alive | grep web=maintenance");
}

#[test]
fn text_that_was_ignored_at_the_start_is_a_concern_but_prevents_no_reload() {
    let Some((_hosts, machine)) = install_service() else { return };
    machine.write("etc/serf/web.json", r#"{"checks": {"web": {"script": "true"}}}, "leader": {}}"#);
    machine.run("chmod 644 /etc/serf/web.json; /etc/init.d/serf start");
    wait_until(soon(), "the concern", || machine.try_run("serf status | grep 'ignores checks or elections'"));
    machine.write("etc/serf/web.json", "{},\n    \"leader\": {}\n}");
    machine.run("/etc/init.d/serf reload; serf status | grep 'ignores checks or elections'");
}

#[test]
fn check_reads_no_pipe_and_uses_the_working_folder_of_the_agent() {
    let Some((_hosts, machine)) = install_service() else { return };
    // Debian's start-stop-daemon runs the agent in the root folder.
    machine.write("etc/default/serf", "DAEMON_ARGS='-config-dir=etc/serf -keyring-file=/run/keys'");
    machine
        .run(r#"mkfifo -m 644 /run/keys; /etc/init.d/serf start; echo "[\"$(serf keygen)\"]" > /run/keys"#);
    wait_until(soon(), "the agent", || machine.try_run("serf info | grep 'encrypted = true'"));
    machine.run("/etc/init.d/serf reload; serf status");

    machine.write("etc/default/serf", "DAEMON_ARGS=-config-file=/run/keys");
    let output = machine.run("/etc/init.d/serf restart 2>&1; cat /etc/serf/agent.json > /run/keys");
    assert!(output.contains("has not been checked"), "{output}");
    wait_until(soon(), "the new agent", || machine.try_run("serf info | grep 'encrypted = false'"));
}

#[test]
fn agent_that_has_lost_its_network_is_restarted_and_waits() {
    let Some((_hosts, machine)) = install_service() else { return };
    for settings in ["{}", r#"{"bind": "10.99.0.1"}"#, r#"{"interface": "eth0"}"#] {
        machine.write("etc/serf/agent.json", settings);
        machine.run("/etc/init.d/serf restart; serf ready -wait=1m; ip address flush dev eth0");
        let status = machine.run("/etc/init.d/serf reload; serf status -format=json || true");
        assert!(!status.contains("start-obstacle"), "{settings}: {status}");
        let output = machine.run("/etc/init.d/serf restart 2>&1");
        assert!(output.contains("could not start on this host now"), "{settings}: {output}");
        machine.run("ip address add 10.99.0.1/24 dev eth0; serf ready -wait=1m");
    }
}

#[test]
fn folder_may_appear_while_the_agent_waits_for_its_address() {
    let Some((_hosts, machine)) = install_service() else { return };
    machine.write("etc/serf/agent.json", r#"{"bind": "10.99.0.9", "snapshot_path": "/run/late/snapshot"}"#);
    machine.run("/etc/init.d/serf start; install -d -o serf /run/late");
    machine.run("ip address add 10.99.0.9/24 dev eth0; serf ready -wait=1m");
}

#[test]
fn reload_directly_after_a_restart_succeeds() {
    let Some((_hosts, machine)) = install_service() else { return };
    for _ in 0..3 {
        machine.run("/etc/init.d/serf restart && /etc/init.d/serf reload && serf members");
    }
}

/// Makes the process in the pid file look like one whose program the kernel is still loading.
const HIDE_COMMAND_LINE: &str = "mount --bind /dev/null /proc/$(cat /run/serf.pid)/cmdline";

#[test]
fn each_action_finds_an_agent_whose_program_is_being_loaded() {
    for (action, result) in [
        ("status", "cmp /run/old /run/serf.pid"),
        ("start", "cmp /run/old /run/serf.pid"),
        ("reload", "grep -x applied /run/serf.reload"),
        ("restart", "[ ! -e /proc/$(cat /run/old)/exe ]; serf ready -wait=1m"),
        ("stop", "[ ! -e /proc/$(cat /run/old)/exe ]"),
    ] {
        let Some((_hosts, machine)) = install_service() else { return };
        machine.run("/etc/init.d/serf start; serf ready -wait=1m; cp /run/serf.pid /run/old");
        machine.run(&format!("{HIDE_COMMAND_LINE}; /etc/init.d/serf {action}; {result}"));
    }
}

#[test]
fn process_that_still_has_the_name_of_its_launcher_is_the_agent() {
    let Some((_hosts, machine)) = install_service() else { return };
    machine.run("ln -s /bin/sh /run/start-stop-daemon");
    machine.run("/run/start-stop-daemon -c 'echo $$ > /run/serf.pid; kill -STOP $$' > /dev/null 2>&1 &");
    wait_until(soon(), "the launcher", || machine.try_run("[ -s /run/serf.pid ]"));
    machine.run(&format!("{HIDE_COMMAND_LINE}; /etc/init.d/serf status"));
}

#[test]
fn other_processes_without_a_command_line_are_not_the_agent() {
    let Some((_hosts, machine)) = install_service() else { return };
    let expect_no_agent = || {
        for (action, code) in [("status", 3), ("reload", 1)] {
            let output = machine.run(&format!("/etc/init.d/serf {action} 2>&1 || echo $?"));
            assert_eq!(output, format!("serf does not run\n{code}\n"), "{action}");
        }
    };
    // Process 1 of this host reaps no orphans, so the killed agent remains as a zombie.
    machine.run("/etc/init.d/serf start; serf ready -wait=1m; kill -KILL $(cat /run/serf.pid)");
    wait_until(soon(), "the zombie", || machine.try_run("grep zombie /proc/$(cat /run/serf.pid)/status"));
    expect_no_agent();

    // In gVisor's containers, a zombie has a line for the size of its memory.
    machine.run("printf 'Name:\\tserf\\nVmSize:\\t0 kB\\n' > /run/status");
    machine.run("mount --bind /run/status /proc/$(cat /run/serf.pid)/status");
    expect_no_agent();

    machine.run(&format!("sleep 600 > /dev/null 2>&1 & echo $! > /run/serf.pid; {HIDE_COMMAND_LINE}"));
    expect_no_agent();
}

#[test]
fn reload_during_the_wait_for_an_address_is_applied_after_the_start() {
    let Some((_hosts, machine)) = install_service() else { return };
    machine.write("etc/serf/agent.json", r#"{"bind": "10.99.0.9"}"#);
    machine.run("serf agent -config-dir=/etc/serf -wait-for-address > /run/out 2>&1 & echo $! > /run/pid");
    wait_until(soon(), "the wait", || machine.try_run("grep 'Waiting for an address' /run/out"));
    machine.write("etc/serf/tags.json", r#"{"tags": {"role": "late"}}"#);
    machine
        .run("kill -HUP $(cat /run/pid); kill -USR1 $(cat /run/pid); ip address add 10.99.0.9/24 dev eth0");
    wait_until(soon(), "the new tag", || machine.try_run("serf members | grep role=late"));
}
