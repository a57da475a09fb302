//! Links and named pipes in the state folder, which belongs to the agent's user. Root must not use them, but follows
//! the links of all other users.

use super::reset::{RESET, record_disabling};
use super::{install, join, wait_for_members};
use crate::harness::netns::Hosts;
use crate::harness::virtual_host::Machine;
use crate::harness::{soon, wait_until};

const CHECK: &str = "serf agent -check-config -config-dir=/etc/serf";
const LIST_PRIVATE: &str = "ls -lAR /etc/private; grep -r . /etc/private";

/// Boots a host without a service. Its state folder belongs to another user, and `/etc/private` has files of root that
/// would be valid in the state folder.
fn prepare(hosts: &Hosts) -> Machine {
    let machine = Machine::boot(hosts, 1);
    machine.run(
        r#"rm -rf /etc/serf/* /etc/init.d/serf; chown 1 /var/lib/serf; serf init
        mkdir -m 700 /etc/private; cd /etc/private
        cp /var/lib/serf/keyring .; echo {} > tags; echo 'clock: 1' > snapshot"#,
    );
    machine
}

/// Runs each command with each file replaced by `plant`, and expects a refusal that names the file.
fn expect_refusals(plant: &str, cases: &[(&str, &str)]) {
    let Some(hosts) = Hosts::claim(1) else { return };
    let machine = prepare(&hosts);
    let before = machine.run(LIST_PRIVATE);
    let mut faults = Vec::new();
    for (name, command) in cases {
        let output = machine.run(&format!(
            "cd /var/lib/serf; rm -f *; cp /etc/private/keyring .; name={name}; rm -f $name; {plant}
            timeout -s KILL 40 {command} 2>&1 || echo status $?"
        ));
        if !output.contains(&format!("/var/lib/serf/{name} is ")) || !output.ends_with("status 1\n") {
            faults.push(format!("{name}, {command}: {output}"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    assert_eq!(machine.run(LIST_PRIVATE), before);
}

#[test]
fn link_in_the_place_of_a_stored_file_is_refused() {
    let mut cases =
        vec![("keyring", "serf init"), ("keyring", "serf init -token"), ("snapshot", "serf init")];
    for name in ["keyring", "snapshot", "tags"] {
        cases.extend([(name, CHECK), (name, "serf agent -config-dir=/etc/serf")]);
    }
    let outputs = ["/var/lib/serf/members", "/run/state/members"].map(|path| {
        format!(
            "sh -c 'serf agent -bind=127.0.0.1 > /dev/null 2>&1 & ln -sfn /var/lib/serf /run/state
            serf ready -wait=30s; serf members -format=names -output={path}'"
        )
    });
    cases.extend(outputs.iter().map(|command| ("members", command.as_str())));
    expect_refusals("ln -s /etc/private/$name .; chown -h 1 $name", &cases);
}

#[test]
fn named_pipe_blocks_no_command() {
    let cases =
        [("keyring", "serf init"), ("keyring", "serf init -token"), ("keyring", CHECK), ("tags", CHECK)];
    expect_refusals("mkfifo $name; chown 1 $name", &cases);
    let Some(hosts) = Hosts::claim(1) else { return };
    let machine = prepare(&hosts);
    machine
        .run("cd /var/lib/serf; mkfifo snapshot snapshot.lock snapshot.jobs; timeout -s KILL 40 serf init");
    machine.run(&format!("cd /var/lib/serf; rm keyring; mkfifo keyring; timeout -s KILL 40 {RESET}"));
}

#[test]
fn link_in_the_place_of_a_folder_is_not_followed() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let machine = prepare(&hosts);
    machine.run("cd /var/lib/serf; ln -s /etc/private sub; ln -s /etc/private snapshot.jobs; chown -h 1 *");
    let before = machine.run(&format!("touch /etc/private/0badc0de-0; {LIST_PRIVATE}"));
    let output = machine.run(&format!("flock /etc/private/0badc0de-0 {RESET}"));
    assert_eq!(machine.run(LIST_PRIVATE), before);
    let mut faults = Vec::from_iter(output.contains("0badc0de").then_some(output));
    for (name, command) in [("new", "serf init"), ("keyring", RESET)] {
        machine.write("etc/serf/keys.json", &format!(r#"{{"keyring_file": "/var/lib/serf/sub/{name}"}}"#));
        let output = machine.run(&format!("{command} 2>&1 || true"));
        if !output.contains("/var/lib/serf/sub is a link") || machine.run(LIST_PRIVATE) != before {
            faults.push(format!("{command}: {output}"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn socket_is_neither_used_nor_created_through_a_link() {
    let cases = [
        ("rpc.sock", "serf members -rpc-addr=unix:/var/lib/serf/rpc.sock"),
        ("sub", "serf agent -rpc-addr=unix:/var/lib/serf/sub/rpc.sock"),
    ];
    expect_refusals("ln -s /etc/private $name", &cases);
}

#[test]
fn agent_of_root_reads_no_record_of_jobs_through_a_link() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let machine = prepare(&hosts);
    machine.run(
        "cd /var/lib/serf; echo {} > /etc/private/drains
        ln -s /etc/private snapshot.jobs; ln -s /etc/private/tags snapshot.history
        setsid -f serf agent -config-dir=/etc/serf > /var/log/serf 2>&1",
    );
    wait_for_members(&machine, "", "n1");
    for name in ["snapshot.jobs", "snapshot.history"] {
        wait_until(soon(), name, || machine.try_run(&format!("grep '{name} is a link' /var/log/serf")));
    }
}

#[test]
fn failed_join_restores_no_snapshot_through_a_link() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    second.run("/etc/init.d/serf stop; chmod 666 /var/lib/serf/snapshot*; chown 1 /var/lib/serf");
    second.run("echo private > /etc/private");
    second.write("etc/init.d/serf", "#!/bin/sh\nln -sf /etc/private /var/lib/serf/snapshot; exit 1");
    let why = join(second, &first.run("serf init -token")).unwrap_err();
    assert_eq!(second.run("cat /etc/private"), "private\n");
    assert!(why.contains("/var/lib/serf/snapshot is a link"), "{why}");
}

#[test]
fn links_of_root_in_its_own_folders_are_followed() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    record_disabling(machine);
    machine.run(
        "/etc/init.d/serf stop; mv /etc/serf /etc/moved; ln -s moved /etc/serf
        mv /etc/serf/web.json /etc; ln -s ../web.json /etc/serf
        mount -t tmpfs -o mode=755 none /var/lib; mkdir /etc/state; chown 1 /etc/state; ln -s /etc/state /var/lib/serf",
    );
    machine.run(&format!(
        "serf init; serf init -token; {CHECK}; serf tags -set rack=7; grep rack /etc/state/tags"
    ));
    machine.run("cat /etc/state/keyring | serf agent -check-config -keyring-file=/dev/stdin");
    machine.run(&format!("{RESET}; test ! -e /etc/state/keyring"));
}

#[test]
fn only_the_users_of_the_service_are_distrusted_outside_the_state_folder() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let machine = prepare(&hosts);
    machine.run(
        "printf 'serf:x:64990:64990::/:\\n_serf:x:64991:64991::/:\\n' >> /etc/passwd
        chmod 755 /run; mkdir -p /run/app/releases/1; cd /run/app; ln -s releases/1 current
        (umask 077; serf keygen > current/key)",
    );
    machine.write(
        "etc/app.json",
        r#"{"encrypt_key_file": "/run/app/current/key", "snapshot_path": "/run/app/current/snapshot",
            "tags_file": "/run/app/current/tags", "rpc_addr": "unix:/run/app/current/rpc.sock"}"#,
    );
    // The user 1 owns the state folder.
    for user in ["1", "serf", "_serf"] {
        let check = format!("chown -hR {user} /run/app; serf agent -check-config -config-file=/etc/app.json");
        let why = machine.try_run(&check).unwrap_err();
        assert!(why.contains("/run/app/current is a link"), "{user}: {why}");
    }
    machine.run(
        "chown -hR 1000 /run/app; setsid -f serf agent -config-file=/etc/app.json > /var/log/serf 2>&1
        export SERF_RPC_ADDR=unix:/run/app/current/rpc.sock
        serf ready -wait=30s || cat /var/log/serf >&2
        serf info | grep 'encrypted = true'; serf tags -set rack=7; grep rack /run/app/releases/1/tags",
    );
}

/// The user 2 stands for a hand-written service with a user and a folder of its own.
#[test]
fn reset_deletes_nothing_through_the_link_of_any_user() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let machine = prepare(&hosts);
    let before = machine.run(LIST_PRIVATE);
    machine.run("chmod 755 /run; mkdir /run/own; ln -s /etc/private /run/own/state; chown -hR 2 /run/own");
    machine.write(
        "etc/serf/own.json",
        r#"{"keyring_file": "/run/own/state/keyring", "tags_file": "/run/own/state/tags"}"#,
    );
    let why = machine.try_run(RESET).unwrap_err();
    assert!(why.contains("/run/own/state is a link"), "{why}");
    assert_eq!(machine.run(LIST_PRIVATE), before);
}
