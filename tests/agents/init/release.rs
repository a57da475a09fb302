//! `serf init -join` beside the program of the previous release, which `SERF_TEST_PEER` names.

mod changes;
mod clusters;

use super::{LIST_FILES, install, join, wait_for_members};
use crate::harness::netns::Hosts;
use crate::harness::peers::earlier_release;
use crate::harness::virtual_host::Machine;
use std::path::Path;

/// Replaces the program of a host, and restarts its service.
fn install_program(machine: &Machine, program: &Path) {
    let link = machine.files.path().join("bin/serf");
    machine.run(&format!("ln -sf '{}' '{}'; /etc/init.d/serf restart", program.display(), link.display()));
    wait_for_members(machine, "", &machine.name);
}

#[track_caller]
fn expect_refusal(machine: &Machine, token: &str, expected: &str) {
    let before = machine.run(LIST_FILES);
    let why = join(machine, token).unwrap_err();
    assert!(why.contains(expected) && why.contains("Nothing has been changed"), "{why}");
    assert_eq!(machine.run(LIST_FILES), before);
}

/// Makes `second` run into each refusal of `first`, and then join it.
fn join_after_each_refusal(first: &Machine, second: &Machine) {
    let mut token = first.run("serf init -token");
    second.run("hostname n1");
    expect_refusal(second, &token, "the name 'n1' belongs to the member at 10.99.0.1:7946");
    second.run("hostname n2");

    second.write("etc/serf/nat.json", r#"{"advertise": "10.99.0.9"}"#);
    expect_refusal(second, &token, "the connection comes from 10.99.0.2, not from 10.99.0.9");
    second.run("rm /etc/serf/nat.json");

    // The first two steps change the checksum of the keys. After the last one, the oldest token cannot be decrypted.
    let oldest_token = token.clone();
    let old = first.run("tr -d '[]\" \\n' < /var/lib/serf/keyring");
    let new = first.run("serf keygen");
    for step in [format!("-install={new}"), format!("-use={new}"), format!("-remove={old}")] {
        first.run(&format!("serf keys {step}"));
        expect_refusal(second, &token, "has other keys");
        token = first.run("serf init -token");
    }
    expect_refusal(second, &oldest_token, "has other keys");

    join(second, &token).unwrap();
    wait_for_members(first, "", "n1 n2");
    // A member may repeat the command.
    join(second, &token).unwrap();
    let moved = format!(
        "ip addr add 10.99.0.22/24 dev eth0; echo {} | serf init -join -bind=10.99.0.22",
        token.trim()
    );
    assert!(second.try_run(&moved).unwrap_err().contains("leave out -join"));
}

#[test]
fn host_joins_a_member_of_an_earlier_release() {
    let Some(earlier) = earlier_release() else { return };
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    install_program(first, &earlier);
    join_after_each_refusal(first, second);
}

#[test]
fn host_of_an_earlier_release_joins_a_member() {
    let Some(earlier) = earlier_release() else { return };
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    second.run("rm /etc/serf/web.json");
    install_program(second, &earlier);
    first.run("serf init");
    join_after_each_refusal(first, second);
}
