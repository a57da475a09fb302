//! User events on hosts that `serf init -join` moves to another cluster, or returns to their own.

use super::{install, join, wait_for_members};
use crate::harness::netns::Hosts;
use crate::harness::virtual_host::Machine;
use crate::harness::{soon, wait_until};

/// Installs hosts that record their events, and makes them a cluster.
fn install_cluster<const N: usize>(hosts: &Hosts) -> [Machine; N] {
    let machines = install(hosts);
    for machine in &machines {
        let handler = r#"{"event_handlers": ["user=echo $SERF_USER_EVENT >> /var/log/events"]}"#;
        machine.write("etc/serf/events.json", handler);
    }
    machines[0].run("serf init");
    for machine in &machines[1..] {
        join(machine, &machines[0].run("serf init -token")).unwrap();
    }
    machines
}

/// Sends an event, and waits until the agent no longer spreads it.
fn send(machine: &Machine, event: &str) {
    machine.run(&format!("serf event -coalesce=false {event}"));
    wait_for_event(machine, event);
    wait_until(soon(), "the event has been spread", || {
        machine.try_run("serf info | grep -q 'event_queue = 0'; serf info | grep -q 'news_unconfirmed = 0'")
    });
}

/// Waits until a host has run an event. Returns all events that the host has run, separated by spaces.
#[track_caller]
fn wait_for_event(machine: &Machine, event: &str) -> String {
    let script = format!("grep -qx {event} /var/log/events; echo $(cat /var/log/events)");
    wait_until(soon(), event, || machine.try_run(&script)).trim().to_string()
}

#[test]
fn hosts_that_move_one_after_another_run_no_past_events() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install_cluster(&hosts);
    // The new cluster has the names and the addresses of the former one.
    first.run("/etc/init.d/serf stop; rm /var/lib/serf/keyring /var/lib/serf/snapshot; serf init");
    let token = first.run("serf init -token");
    // This host has no service, and its agent writes the snapshot once more when it stops.
    second.run("mv /etc/init.d/serf /etc/by-hand; rm /var/lib/serf/keyring");
    let output = second.run(&format!("echo {} | serf init -join -bind=10.99.0.2:8000", token.trim()));
    assert!(output.contains("restart the agent yourself"), "{output}");
    second.run("/etc/by-hand restart");
    wait_for_members(first, "", "n1 n2");
    send(first, "past");

    third.run("/etc/init.d/serf stop; rm /var/lib/serf/keyring");
    join(third, &token).unwrap();
    send(first, "new");
    assert_eq!(wait_for_event(second, "new"), "past new");
    assert_eq!(wait_for_event(third, "new"), "new");
}

#[test]
fn host_that_joins_its_own_cluster_again_runs_the_missed_events() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install_cluster(&hosts);
    send(first, "seen");
    wait_for_event(second, "seen");
    // The host needs the key again, as after a change of the key that it has missed.
    second.run("/etc/init.d/serf stop; rm /var/lib/serf/keyring");
    send(first, "missed");

    join(second, &first.run("serf init -token")).unwrap();
    assert_eq!(wait_for_event(second, "missed"), "seen missed");
}
