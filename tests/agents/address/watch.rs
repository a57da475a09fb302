//! Floating addresses as other hosts see them. The simulation tests the rules (`tests/simulation/leader/ports.rs`).

use super::{start_agents, wait_for_state, wait_for_success};
use crate::harness::netns::Hosts;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{Agent, check_throughout, last_logs, soon, wait_until};
use std::time::{Duration, Instant};

fn hardware_address(machine: &Machine) -> String {
    machine.run("ip -br link show eth0").split_whitespace().nth(2).unwrap().to_string()
}

#[track_caller]
fn wait_for_metric(machine: &Machine, line: &str) {
    let request =
        r#"bash -c 'exec 3<>/dev/tcp/127.0.0.1/7374; printf "GET /metrics HTTP/1.0\r\n\r\n" >&3; cat <&3'"#;
    wait_for_success(machine, &format!("{request} | grep -Fx '{line}'"));
}

#[track_caller]
fn wait_for_warning(agent: &Agent, expected: &str) {
    wait_until(soon(), expected, || {
        agent
            .info("leader_warnings", "vip")
            .and_then(|it| if it.contains(expected) { Ok(()) } else { Err(it) })
    });
    agent.wait_logged(1, expected);
}

/// Breaks and repairs the switch port of the leader.
fn check_broken_port(address: &str) {
    let Some(hosts) = Hosts::claim(3) else { return };
    let machines: [Machine; 3] = boot(&hosts);
    hosts.add_second_network();
    for (number, machine) in (1..).zip(&machines) {
        machine.run(&format!("ip addr add 10.50.0.{number}/24 dev eth1"));
    }
    let config =
        format!(r#"{{"leader": {{"vip": {{"voters": 3, "address": "{address}", "interface": "eth1"}}}}}}"#);
    let agents = start_agents(&hosts, &machines, &config);
    let find_leader = |except| {
        let leads = |at: &usize| agents[*at].info("leader", "vip").is_ok_and(|it| it.starts_with("active"));
        wait_until(soon(), "a member leads", || {
            (0..3).filter(|at| Some(*at) != except).find(leads).ok_or(String::new())
        })
    };
    let old = find_leader(None);
    // The address has to answer first.
    check_throughout(Duration::from_secs(5), "the leader stays", || {
        if find_leader(None) == old { Ok(()) } else { Err(last_logs()) }
    });
    hosts.set_second_port(old as u8 + 1, "nomaster");
    wait_for_state(&agents[old], "do not reach this host in the network of the address");
    let new = find_leader(Some(old));
    wait_for_success(&machines[new], &format!("ip addr show eth1 | grep ' {address}/'"));
    wait_for_state(&agents[old], "failed: ");
    hosts.set_second_port(old as u8 + 1, "master second");
    wait_for_state(&agents[old], "standby: ");
    assert!(agents.iter().all(|agent| agent.log_count("is not the leader; remove") == 0));
}

#[test]
fn lapse_runs_start_again_and_another_host_with_the_address_is_named() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [machine, stranger] = boot(&hosts);
    machine.write(
        "etc/serf/vip.json",
        r#"{"leader": {"vip": {"voters": 1, "address": "10.99.0.100/24", "interval": "1h",
            "start": "ip route replace 10.8.0.0/24 dev eth0 src 10.99.0.100"}}}"#,
    );
    stranger.run("ip addr add 10.99.0.100/24 dev eth0");
    let agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf", "-http-addr=127.0.0.1:7374"]);
    wait_for_state(&agent, "active");
    // The kernel deletes the route together with its source address.
    machine.run("ip route | grep 10.8.0.0 && ip addr del 10.99.0.100/32 dev eth0");
    wait_for_success(&machine, "ip route | grep 10.8.0.0");
    wait_for_metric(&machine, r#"serf_election_address_lapses_total{name="vip"} 1"#);

    wait_for_warning(&agent, &format!("{} answers for 10.99.0.100", hardware_address(&stranger)));
    wait_for_metric(&machine, r#"serf_election_address_conflict{name="vip"} 1"#);
}

#[test]
fn link_local_address_of_a_gateway_belongs_to_its_interface() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [machine, client] = boot(&hosts);
    machine.run(
        "echo 1 > /proc/sys/net/ipv6/conf/all/forwarding; ip link add spare up type veth peer name plug; \
         ip link set plug up; ip addr add fe80::1/64 dev plug nodad",
    );
    client.run("ip neigh add fe80::1 dev eth0 lladdr 02:00:00:00:00:01 router nud stale");
    let election = |name, interface| {
        format!(r#""{name}": {{"voters": 1, "address": "fe80::1/64", "interface": "{interface}"}}"#)
    };
    let configure = |elections: &[String]| {
        machine.write("etc/serf/vip.json", &format!(r#"{{"leader": {{{}}}}}"#, elections.join(",")));
    };
    configure(&[election("vip", "eth0"), election("other", "spare")]);
    let agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    wait_for_success(&client, &format!("ip neigh | grep '^fe80::1 .*{} router'", hardware_address(&machine)));
    wait_for_success(&machine, "ip addr show spare | grep fe80::1/128");

    configure(&[election("vip", "eth0")]);
    machine.run("kill -HUP $(pidof serf)");
    wait_for_success(&machine, "! ip addr show spare | grep fe80::1/");
    client.run("ip addr add fe80::1/64 dev eth0 nodad");
    wait_for_warning(&agent, &format!("{} answers for fe80::1", hardware_address(&client)));
    machine.run("ip addr show plug | grep fe80::1/64");
    assert_eq!(agent.log_count("the address was gone"), 0);
}

#[test]
fn link_local_address_is_removed_from_an_interface_that_has_been_renamed() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    machine.run("ip link add spare up type veth peer name plug; ip link set plug up");
    machine.write(
        "etc/serf/vip.json",
        r#"{"leader": {"vip": {"voters": 1, "address": "fe80::1/64", "interface": "spare"}}}"#,
    );
    let agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    wait_for_success(&machine, "ip addr show spare | grep fe80::1/128");
    // Older kernels rename only an interface that is down, which loses its IPv6 addresses anyway.
    machine.run("ip link set spare name other || { ip link set spare down; ip link set spare name other; }");
    wait_for_state(&agent, "failed: ");
    machine.run("! ip addr show other | grep fe80::1/");
}

#[test]
fn address_goes_to_the_interface_of_the_route() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    machine.run(
        "ip link add wired up type veth peer name radio; ip link set radio up
         ip addr add 10.50.0.101/24 dev wired metric 100; ip addr add 10.50.0.2/24 dev radio metric 600",
    );
    machine.write("etc/serf/vip.json", r#"{"leader": {"vip": {"voters": 1, "address": "10.50.0.100/24"}}}"#);
    let _agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    wait_for_success(&machine, "ip addr show wired | grep 10.50.0.100/");
    machine.run("ip route add 10.50.0.0/24 dev radio metric 50");
    wait_for_success(
        &machine,
        "ip addr show radio | grep 10.50.0.100/ && ! ip addr show wired | grep 10.50.0.100/",
    );
}

#[test]
fn host_without_an_address_in_the_network_sends_no_probes_and_warns() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let machines: [Machine; 1] = boot(&hosts);
    hosts.add_second_network();
    let config = r#"{"leader": {"vip": {"voters": 1, "address": "10.50.0.100", "interface": "eth1"}}}"#;
    let agents = start_agents(&hosts, &machines, config);
    wait_for_warning(&agents[0], "cannot verify 10.50.0.100, because it has no address");
}

#[test]
fn elections_share_the_budget_for_arp() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let machines: [Machine; 1] = boot(&hosts);
    hosts.add_second_network();
    machines[0].run("echo 1 > /proc/sys/net/ipv6/conf/eth1/disable_ipv6; ip addr add 10.50.0.1/24 dev eth1");
    let count_packets = || -> u64 {
        let packets = machines[0].run("sed -n 's/^ *eth1://p' /proc/net/dev");
        packets.split_whitespace().nth(9).unwrap().parse().unwrap()
    };
    let elections = (101..=108).map(|n| format!(r#""vip{n}": {{"voters": 1, "address": "10.50.0.{n}"}}"#));
    let config = format!(r#"{{"leader": {{{}}}}}"#, elections.collect::<Vec<_>>().join(","));
    let _agents = start_agents(&hosts, &machines, &config);
    wait_for_success(&machines[0], "test $(ip addr show eth1 | grep -c /32) = 8");
    // In each second, there is at most one announcement of each address, and one question for all of them.
    let (start_of_term, first) = (Instant::now(), count_packets());
    check_throughout(Duration::from_secs(3), "the rate stays low", || {
        let sent = count_packets() - first;
        let limit = 9 * (start_of_term.elapsed().as_secs() + 1);
        if sent <= limit { Ok(()) } else { Err(format!("{sent} packets")) }
    });
}

mod release {
    use super::*;

    #[test]
    fn unanswered_standby_listens_again_after_its_interface_has_returned() {
        let Some(hosts) = Hosts::claim(2) else { return };
        let machines: [Machine; 2] = boot(&hosts);
        hosts.add_second_network();
        hosts.set_second_port(1, "nomaster");
        let config = r#"{"leader": {"vip": {"voters": 2, "address": "fd50::100", "interface": "eth1"}}}"#;
        let agents = start_agents(&hosts, &machines, config);
        let waits =
            |at: &usize| agents[*at].info("leader", "vip").is_ok_and(|it| it.contains("another member"));
        let machine =
            &machines[wait_until(soon(), "a member leads", || (0..2).find(waits).ok_or(String::new()))];
        let is_listening = "ip maddr show eth1 | grep ff02::1:ff00:100";
        wait_for_success(machine, is_listening);
        // An interface with such a small MTU loses IPv6 with all its groups, like one that is removed.
        machine.run(&format!("ip link set eth1 mtu 1000 && ! {is_listening} && ip link set eth1 mtu 1500"));
        wait_for_success(machine, is_listening);
    }

    #[test]
    fn priority_counts_on_an_interface_that_cannot_ask() {
        let Some(hosts) = Hosts::claim(2) else { return };
        let machines: [Machine; 2] = boot(&hosts);
        hosts.add_second_network();
        let config = |priority| {
            format!(
                r#"{{"leader": {{"vip": {{"voters": 2, "address": "fd50::100", "interface": "eth1", "priority": {priority}}}}}}}"#
            )
        };
        for machine in &machines {
            machine.run("ip -6 addr flush dev eth1");
        }
        let agents = start_agents(&hosts, &machines, &config(0));
        let leads = |at: &usize| agents[*at].info("leader", "vip").is_ok_and(|it| it.starts_with("active"));
        let standby = 1 - wait_until(soon(), "a member leads", || (0..2).find(leads).ok_or(String::new()));
        machines[standby].write("etc/serf/vip.json", &config(9));
        machines[standby].run("kill -HUP $(pidof serf)");
        wait_for_state(&agents[standby], "active");
        assert!(agents.iter().all(|agent| agent.log_count("check the switch ports") == 0));
    }

    #[test]
    fn leader_that_does_not_answer_in_the_network_of_the_address_hands_over() {
        check_broken_port("10.50.0.100");
    }

    #[test]
    fn leader_that_does_not_answer_for_an_ipv6_address_hands_over() {
        check_broken_port("fd50::100");
    }
}
