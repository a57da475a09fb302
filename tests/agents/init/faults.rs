//! Hosts on which `serf init` could do harm or report something untrue.

use super::{INIT_SCRIPT, LIST_FILES, install, join, wait_for_members};
use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::Machine;
use crate::harness::{soon, wait_until};

/// Returns the number of agents that the service has started.
fn count_starts(machine: &Machine) -> usize {
    machine.run("grep -c 'Starting Serf agent[.]' /var/log/serf").trim().parse().unwrap()
}

#[test]
fn file_that_the_service_cannot_read_is_found_before_the_agent_is_stopped() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    machine.run(
        "/etc/init.d/serf stop; sed -i /^serf:/d /etc/passwd /etc/group
        echo serf:x:64998:64998::/:/bin/false >> /etc/passwd; echo ops:x:64997:serf >> /etc/group
        chmod -R a+rX /etc/serf; chmod 755 /etc; chown -R serf /var/lib/serf; cp $(command -v serf) /usr/local/bin",
    );
    let as_user = "setpriv --reuid=64998 --regid=64998 --groups=64997 /usr/local/bin/serf agent";
    machine.write("etc/init.d/serf", &INIT_SCRIPT.replace("serf agent", as_user));
    machine.run("/etc/init.d/serf start");
    wait_for_members(machine, "", "n1");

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
fn former_name_of_a_host_is_no_seed() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    wait_until(soon(), "the snapshot", || first.try_run("grep 'alive: n1' /var/lib/serf/snapshot"));
    first.run("hostname web-1; serf init");
    assert!(!first.run("cat /etc/serf/init.json").contains("127.0.0.1"));
    first.run("serf info | grep 'has_seeds = false'");
    join(second, &first.run("serf init -token")).unwrap();
    assert_eq!(second.run("serf members -format=names"), "n2\nweb-1\n");

    // 1.2.0 has written this seed. It must not hide that the host has missed a change of the key.
    wait_until(soon(), "the snapshot", || first.try_run("grep 'alive: n2' /var/lib/serf/snapshot"));
    first.write("etc/serf/seed.json", r#"{"retry_join": ["127.0.0.1:7946"]}"#);
    first.run("/etc/init.d/serf stop");
    second.run("serf keygen > /etc/new; serf keys -install=- < /etc/new; serf keys -use=- < /etc/new");
    first.run("/etc/init.d/serf start");
    wait_for_members(first, "", "web-1");
    assert!(first.try_run("serf init -token").unwrap_err().contains("This host is alone, because"));
}

#[test]
fn repeated_call_restarts_only_an_agent_with_other_settings_or_keys() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install(&hosts);
    first.run("serf init");
    let token = first.run("serf init -token");
    join(second, &token).unwrap();
    // The seeds of the second host lack this member.
    join(third, &token).unwrap();
    let starts = count_starts(second);
    second.run("serf init");
    assert!(join(second, &token).unwrap().contains("Nothing has been changed"));
    assert_eq!(count_starts(second), starts);

    let reload = |settings: &str, logged: &str| {
        second.write("etc/serf/more.json", settings);
        second.run("kill -HUP $(grep -o '[0-9]*)' /var/lib/serf/snapshot.lock | tr -d ')')");
        wait_until(soon(), logged, || second.try_run(&format!("grep '{logged}' /var/log/serf")));
    };
    reload(r#"{"tags": {"rack": "7"}}"#, "changed: tags");
    second.run("serf init");
    assert_eq!(count_starts(second), starts);
    reload(r#"{"tags": {"rack": "7"}, "reconnect_interval": "9s"}"#, "after a restart");
    second.run("serf init");
    assert_eq!(count_starts(second), starts + 1);
    second.run(r#"sed -i "s|]|, \"$(serf keygen)\"]|" /var/lib/serf/keyring; serf init; serf init"#);
    assert_eq!(count_starts(second), starts + 2);
}

#[test]
fn temporary_ipv6_address_is_not_written() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("ip addr add fd99::1/64 dev eth0 nodad; serf init -bind=fd99::1");
    second.run(
        "cd /proc/sys/net/ipv6/conf/eth0; echo 0 > accept_dad; echo 2 > use_tempaddr
        ip addr add fd99::2/64 dev eth0 mngtmpaddr nodad",
    );
    wait_until(soon(), "the kernel prefers the temporary address", || {
        second.try_run("ip route get fd99::1 | grep 'src fd99::' | grep -v 'src fd99::2 '")
    });
    join(second, &first.run("serf init -token")).unwrap();
    let settings = second.run("cat /etc/serf/init.json");
    assert!(settings.contains("[fd99::2]:7946"), "{settings}");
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
fn reachability_names_the_silent_member_and_blames_no_address_translation() {
    let (Some(_), Some(hosts)) = (tool("nft"), Hosts::claim(2)) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    // This is a container whose port is published only for TCP.
    second.run("nft 'table ip t { chain c { type filter hook input priority 0; udp dport 7946 drop; }; }'");
    second.run("nft 'table ip t { chain o { type filter hook output priority 0; udp dport 7946 drop; }; }'");
    let why = first.try_run("serf reachability").unwrap_err();
    assert!(why.contains("'n2' announces 10.99.0.2:7946") && !why.contains("translation"), "{why}");
}
