//! Hosts on which `serf init` could do harm or report something untrue.

use super::{INIT_SCRIPT, LIST_FILES, install, wait_for_members};
use crate::harness::netns::Hosts;
use crate::harness::virtual_host::Machine;

/// Returns the number of agents that the service has started.
pub(super) fn count_starts(machine: &Machine) -> usize {
    machine.run("grep -c 'Starting Serf agent[.]' /var/log/serf").trim().parse().unwrap()
}

/// Restarts the service as the user `serf`, who is also in the group `ops`.
pub(super) fn run_service_as_user(machine: &Machine) {
    machine.run(
        "/etc/init.d/serf stop
        echo serf:x:64998:64998::/:/bin/false >> /etc/passwd; echo ops:x:64997:serf >> /etc/group
        chmod -R a+rX /etc/serf; chmod 755 /etc; chown -R serf /var/lib/serf; cp $(command -v serf) /usr/local/bin",
    );
    let as_user = "setpriv --reuid=64998 --regid=64998 --groups=64997 /usr/local/bin/serf agent";
    machine.write("etc/init.d/serf", &INIT_SCRIPT.replace("serf agent", as_user));
    machine.run("/etc/init.d/serf start");
    wait_for_members(machine, "", "n1");
}

#[test]
fn file_that_the_service_cannot_read_is_found_before_the_agent_is_stopped() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    run_service_as_user(machine);

    machine.run("umask 027; echo {} > /etc/serf/users.json");
    let before = machine.run(LIST_FILES);
    for command in ["serf agent -check-config -config-dir=/etc/serf", "serf init"] {
        let why = machine.try_run(command).unwrap_err();
        assert!(why.contains("'serf', who cannot read '/etc/serf/users.json', so"), "{why}");
    }
    assert_eq!(machine.run(LIST_FILES), before);
    assert_eq!(count_starts(machine), 2);
    machine.run("serf members; chgrp ops /etc/serf/users.json; serf init");
}

#[test]
fn tag_of_a_slow_check_is_not_reported_as_removed() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    wait_for_members(machine, "-tag=web=passing", "n1");
    machine.write("etc/serf/web.json", r#"{"checks": {"web": {"script": "sleep 60"}}}"#);
    let output = machine.run("serf init 2>&1");
    assert!(output.contains("removed the tag 'role'") && !output.contains("'web'"), "{output}");
}

#[test]
fn root_in_a_container_is_told_what_it_lacks() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let machine = Machine::boot(&hosts, 1);
    let without = |capability| format!("setpriv --inh-caps=-all --bounding-set=-{capability}");
    for (script, expected) in [
        (
            format!("{} serf leader -allow-addresses", without("net_admin")),
            "root, but without CAP_NET_ADMIN.",
        ),
        (
            format!("chown 1 /etc/serf; {} serf init", without("dac_override")),
            "root, but without CAP_DAC_OVERRIDE.",
        ),
        ("mount -t tmpfs -o ro none /etc/serf; serf init".into(), "Read-only file system"),
    ] {
        let why = machine.try_run(&script).unwrap_err();
        assert!(why.contains(expected) && !why.contains("Run "), "{why}");
    }
}

#[test]
fn running_agent_is_not_restarted_into_files_with_which_it_would_not_work() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    machine.write("etc/serf/http.json", r#"{"http_addr": "127.0.0.1:8080"}"#);
    machine.run("serf init");
    machine.run("setsid -f serf agent -bind=10.99.0.1:8001 -rpc-addr=127.0.0.1:8002 > /dev/null 2>&1");
    wait_for_members(machine, "-rpc-addr=127.0.0.1:8002", "n1");
    let starts = count_starts(machine);
    let refuse = |expected: &str| {
        let why = machine.try_run("serf init").unwrap_err();
        assert!(why.contains(expected) && why.contains("Nothing has been changed"), "{why}");
    };
    machine.write("etc/serf/more.json", r#"{"metrics_addr": "127.0.0.1:8002"}"#);
    refuse("'metrics_addr' is 127.0.0.1:8002, which another program uses");
    machine.write("etc/serf/more.json", r#"{"dns_addr": "10.99.0.77:8600"}"#);
    refuse("no such address");
    for (settings, expected) in [
        (r#"{"metrics_addr": "127.0.0.1:8080"}"#, "uses too"),
        (r#"{"interface": "eth7"}"#, "no such interface"),
        (r#"{"bind": "10.99.0.1:8001"}"#, "another program uses"),
        (r#"{"snapshot_path": "/var/lib/serf/other"}"#, "'snapshot_path' has changed"),
        (r#"{"tags_file": "/var/lib/serf/other"}"#, "'tags_file' has changed"),
    ] {
        machine.write("etc/serf/more.json", settings);
        refuse(expected);
    }
    machine.write("etc/serf/more.json", r#"{"enable_syslog": true}"#);
    let why = machine.try_run("[ ! -e /dev/log ] || mount --bind /dev/null /dev/log; serf init").unwrap_err();
    assert!(why.contains("no syslog daemon listens") && why.contains("Nothing has been changed"), "{why}");
    machine.write("etc/serf/more.json", r#"{"log_level": "debug"}"#);
    machine
        .run(r#"cp /var/lib/serf/keyring /etc/right; echo "[\"$(serf keygen)\"]" > /var/lib/serf/keyring"#);
    refuse("has other keys than those that are stored");
    assert_eq!(count_starts(machine), starts);

    // The ports of the agent itself are no obstacle.
    let output = machine.run("cat /etc/right > /var/lib/serf/keyring; serf init");
    assert!(output.contains("Restarted the agent, so that") && !output.contains("Wrote"), "{output}");
}
