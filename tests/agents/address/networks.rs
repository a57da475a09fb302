//! Effects of a floating address on the interfaces, routes and listeners of its host.

use super::{wait_for_state, wait_for_success};
use crate::harness::netns::Hosts;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{Agent, soon, wait_until};

/// Writes the configuration of elections with one voter. Each item has the name of one, and its further settings.
fn configure(machine: &Machine, elections: &[(&str, &str)]) {
    let elections: Vec<String> =
        elections.iter().map(|(name, keys)| format!(r#""{name}": {{"voters": 1, {keys}}}"#)).collect();
    machine.write("etc/serf/vip.json", &format!(r#"{{"leader": {{{}}}}}"#, elections.join(", ")));
}

fn reload(machine: &Machine, elections: &[(&str, &str)]) {
    configure(machine, elections);
    machine.run("kill -HUP $(pidof serf)");
}

fn start(hosts: &Hosts, machine: &Machine) -> Agent {
    machine.agent(hosts, 1, &["-config-dir=/etc/serf"])
}

#[track_caller]
fn wait_for_added_routes(machine: &Machine, expected: &[&str]) {
    wait_until(soon(), &format!("the agent's routes are {expected:?}"), || {
        let routes = machine.try_run("(ip -4 route; ip -6 route) | awk '/metric 4096/ {print $1}'")?;
        if routes.split_whitespace().eq(expected.iter().copied()) { Ok(()) } else { Err(routes) }
    });
}

#[test]
fn route_exists_only_while_an_address_needs_it() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    let first = ("vip", r#""address": ["10.60.0.100/24", "fd60::100/64"], "interface": "eth0""#);
    let second = ("web", r#""address": "10.60.0.101/24", "interface": "eth0""#);
    machine.run("ip route add 10.60.0.0/24 dev eth0 proto static metric 5000");
    configure(&machine, &[("vip", r#""address": "10.60.0.100/16", "interface": "eth0""#)]);
    let mut agent = start(&hosts, &machine);
    wait_for_added_routes(&machine, &["10.60.0.0/16"]);
    reload(&machine, &[first, second]);
    wait_for_success(&machine, "ip addr | grep 10.60.0.101/");
    wait_for_added_routes(&machine, &["10.60.0.0/24", "fd60::/64"]);
    reload(&machine, &[second]);
    agent.wait_logged(1, "removed the route to fd60::/64");
    assert_eq!(agent.log_count("removed the route to 10.60.0.0/24"), 0, "the other election needs it");

    machine.run("ip addr add 10.60.0.1/24 dev eth0");
    wait_for_added_routes(&machine, &[]);
    machine.run("ip addr del 10.60.0.1/24 dev eth0");
    wait_for_added_routes(&machine, &["10.60.0.0/24"]);

    agent.kill();
    let mut agent = start(&hosts, &machine);
    agent.wait_logged(1, "removed the route to 10.60.0.0/24");
    wait_for_added_routes(&machine, &["10.60.0.0/24"]);
    machine.run("kill -INT $(pidof serf)");
    agent.wait_exit(soon());
    wait_for_added_routes(&machine, &[]);
    machine.run("ip route | grep 'metric 5000'");
}

const PUBLIC: (&str, &str) = ("vip", r#""address": "192.0.2.100/24 dev eth1""#);

/// The provider on host 2 has no route to the private networks, so it answers only packets from the public address.
#[test]
fn router_and_its_masqueraded_lan_send_from_the_public_address() {
    let Some(hosts) = Hosts::claim(3) else { return };
    hosts.add_second_network();
    let [router, provider, client] = boot(&hosts);
    hosts.remove_address(2);
    provider.run("ip addr add 192.0.2.1/24 dev eth1");
    client.run("ip route replace default via 10.99.0.1");
    router.run(
        "ip addr add 10.255.0.1/30 dev eth1; echo 1 > /proc/sys/net/ipv4/ip_forward
         nft 'add table ip nat; add chain ip nat out { type nat hook postrouting priority 100; }
              add rule ip nat out oifname eth1 ip saddr 10.99.0.0/24 masquerade'",
    );
    configure(&router, &[PUBLIC]);
    let _agent = start(&hosts, &router);
    for machine in [&router, &client] {
        wait_for_success(machine, "ping -c 1 -W 1 192.0.2.1");
    }

    // The address of another election in the same network becomes the source when the first one leaves.
    let second = ("web", r#""address": "192.0.2.101/24 dev eth1""#);
    reload(&router, &[PUBLIC, second]);
    wait_for_addresses(&router, &["10.255.0.1/30", "192.0.2.100/24", "192.0.2.101/24"]);
    reload(&router, &[second]);
    wait_for_addresses(&router, &["10.255.0.1/30", "192.0.2.101/24"]);
    router.run("ip route get 192.0.2.1 | grep 'src 192.0.2.101'");
    wait_for_success(&client, "ping -c 1 -W 1 192.0.2.1");
    reload(&router, &[("web", r#""address": "192.0.2.101/25 dev eth1""#)]);
    wait_for_addresses(&router, &["10.255.0.1/30", "192.0.2.101/25"]);
    wait_for_added_routes(&router, &["192.0.2.0/25"]);
    router.run("ip route flush dev eth1");
    wait_for_success(&router, "ip route get 192.0.2.1 | grep 'dev eth1 src 192.0.2.101'");
    reload(&router, &[]);
    wait_for_addresses(&router, &["10.255.0.1/30"]);
    wait_for_added_routes(&router, &[]);
}

/// Waits until `eth1` has exactly these IPv4 addresses.
#[track_caller]
fn wait_for_addresses(machine: &Machine, expected: &[&str]) {
    wait_until(soon(), &format!("eth1 has the addresses {expected:?}"), || {
        let found = machine.try_run("ip -4 -o addr show eth1 | awk '{print $4}' | LC_ALL=C sort")?;
        if found.split_whitespace().eq(expected.iter().copied()) { Ok(()) } else { Err(found) }
    });
}

#[test]
fn address_with_a_prefix_takes_no_other_address_with_it() {
    const NO_PROMOTION: &str =
        "for it in all eth1; do echo 0 > /proc/sys/net/ipv4/conf/$it/promote_secondaries; done";
    const ADD_OWN: &str =
        "ip addr add 192.0.2.7/24 dev eth1; ip route add 10.70.0.0/24 via 192.0.2.1 src 192.0.2.7";
    let Some(hosts) = Hosts::claim(1) else { return };
    hosts.add_second_network();
    let [machine] = boot(&hosts);
    machine.run(NO_PROMOTION);
    configure(&machine, &[PUBLIC]);
    let mut agent = start(&hosts, &machine);
    wait_for_addresses(&machine, &["192.0.2.100/24"]);
    machine.run(ADD_OWN);
    wait_for_addresses(&machine, &["192.0.2.100/32", "192.0.2.7/24"]);
    machine.run("ip route get 10.70.0.1 | grep 'via 192.0.2.1 dev eth1 src 192.0.2.7'");

    // The kernel removes the address of a killed agent. The sysctl is turned off first, because the agent turns it on
    // as soon as it sees that the other address is gone.
    machine.run(&format!("{NO_PROMOTION}; ip addr del 192.0.2.7/24 dev eth1"));
    wait_for_addresses(&machine, &["192.0.2.100/24"]);
    agent.kill();
    machine.run(ADD_OWN);
    wait_for_addresses(&machine, &["192.0.2.7/24"]);
    machine.run("ip route get 10.70.0.1 | grep 'via 192.0.2.1 dev eth1 src 192.0.2.7'");
}

#[test]
fn address_on_the_loopback_interface_does_not_make_its_network_local() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    configure(&machine, &[("vip", r#""address": "10.99.0.100/24 dev lo""#)]);
    let agent = start(&hosts, &machine);
    wait_for_state(&agent, "active");
    machine.run("ip addr show lo | grep 10.99.0.100/32; ip route get 10.99.0.2 | grep 'dev eth0'");
}

#[test]
fn leftover_with_a_prefix_is_recognised_but_an_old_lease_is_not() {
    let Some(hosts) = Hosts::claim(1) else { return };
    hosts.add_second_network();
    let [machine] = boot(&hosts);
    configure(&machine, &[("vip", r#""address": "192.0.2.100/24 dev eth1", "stop_time": "10s""#)]);
    let mut agent = start(&hosts, &machine);
    wait_for_addresses(&machine, &["192.0.2.100/24"]);
    agent.kill();
    configure(&machine, &[PUBLIC]);
    let mut agent = start(&hosts, &machine);
    wait_for_state(&agent, "active");
    assert_eq!(agent.log_count("cannot lead"), 0, "{}", agent.log());

    agent.kill();
    machine.run("ip addr replace 192.0.2.100/24 dev eth1 valid_lft 600 preferred_lft 0");
    let agent = start(&hosts, &machine);
    agent.wait_logged(1, "cannot lead");
    wait_for_addresses(&machine, &["192.0.2.100/24"]);
}

#[test]
fn address_on_the_interface_of_another_network_causes_a_warning_whose_advice_works() {
    let Some(hosts) = Hosts::claim(1) else { return };
    hosts.add_second_network();
    let [machine] = boot(&hosts);
    configure(
        &machine,
        &[("vip", r#""address": ["192.0.2.100/24", "10.99.0.100/24"], "interface": "eth1""#)],
    );
    let agent = start(&hosts, &machine);
    let warning = "puts 10.99.0.100 on eth1, but its network is on eth0";
    wait_for_success(&machine, &format!("serf status | tr -s ' \\n' ' ' | grep '{warning}'"));
    reload(&machine, &[("vip", r#""address": ["192.0.2.100/24 dev eth1", "10.99.0.100/24"]"#)]);
    wait_for_success(
        &machine,
        "ip addr show eth0 | grep 10.99.0.100/ && ip addr show eth1 | grep 192.0.2.100/",
    );
    wait_for_added_routes(&machine, &["192.0.2.0/24"]);
    wait_for_success(&machine, "! serf status | grep vip: && ! ip addr show eth1 | grep 10.99.0.100/");
    reload(&machine, &[("vip", r#""address": ["192.0.2.100/24 dev eht1", "10.99.0.100/24"]"#)]);
    agent.wait_logged(1, "nothing has changed: the interface 'eht1' of the floating address 192.0.2.100");
    wait_for_state(&agent, "active");
}

#[test]
fn listener_at_the_own_floating_address_is_refused_unless_it_can_be_bound() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    configure(&machine, &[("vip", r#""address": "10.99.0.100/24""#)]);
    let mut agent = start(&hosts, &machine);
    wait_for_state(&agent, "active");
    let refusal = "is the floating address 10.99.0.100 of the election 'vip'";
    for setting in ["http_addr", "dns_addr"] {
        let json = format!(r#"{{"{setting}": "10.99.0.100:8053", "wait_for_address": true}}"#);
        machine.write("etc/serf/listener.json", &json);
        for flag in ["-check-config", ""] {
            let error =
                machine.try_run(&format!("timeout 20 serf agent {flag} -config-dir=/etc/serf")).unwrap_err();
            assert!(error.contains(&format!("{setting} {refusal}")), "{error}");
        }
    }
    machine.run("kill -HUP $(pidof serf)");
    agent.wait_logged_more(0, refusal);
    agent.kill();

    machine
        .run("echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind; serf agent -check-config -config-dir=/etc/serf");
    let _agent = start(&hosts, &machine);
    wait_for_success(&machine, "dig @10.99.0.100 -p 8053 +short +time=1 vip.leader.serf | grep 10.99.0.1");
}
