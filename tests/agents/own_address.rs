//! Hosts whose addresses appear after the agent starts, or change while the agent runs.

use crate::harness::netns::Hosts;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, AgentSpec, Scratch, check_alive_at, check_exact_members, check_throughout, soon, wait_until,
};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// Creates the specification of an agent that determines its own address, from any interface or from the given one.
fn spec_with_automatic_address(hosts: &Hosts, name: &str, host: u8, interface: Option<&str>) -> AgentSpec {
    let spec = hosts.agent(name, host).flag("-bind=0.0.0.0");
    match interface {
        Some(interface) => spec.flag(format!("-iface={interface}")),
        None => spec,
    }
}

#[test]
fn agent_waits_for_its_address_if_configured() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let scratch = Scratch::new("waiting");
    let specs = [
        (hosts.agent("n1", 1), "this host has no such address"),
        (spec_with_automatic_address(&hosts, "n1", 1, None), "No private IP address found"),
        (
            spec_with_automatic_address(&hosts, "n1", 1, Some("eth0")),
            "Failed to find usable address for interface 'eth0'",
        ),
    ];
    for (at, (spec, why)) in specs.into_iter().enumerate() {
        hosts.remove_address(1);
        let said = spec.run().expect_failure();
        assert!(said.contains(why), "{said}");
        let notify = scratch.path().join(at.to_string());
        let manager = UnixDatagram::bind(&notify).unwrap();
        let spec = spec.flag("-wait-for-address").env("NOTIFY_SOCKET", notify.to_str().unwrap());
        let mut n1 = spec.spawn();
        wait_until(soon(), "the agent waits for its address", || n1.logged("==> Waiting for an address: "));
        let mut said = [0; 1024];
        let len = manager.recv(&mut said).unwrap();
        let said = String::from_utf8_lossy(&said[..len]);
        assert!(said.starts_with("EXTEND_TIMEOUT_USEC=30000000\nSTATUS=Waiting for an address: "), "{said}");
        hosts.add_address(1, hosts.ip(1));
        n1.wait_ready();
        assert_eq!(check_alive_at(&[&n1], "n1", &hosts.gossip(1).to_string()), Ok(()));
        n1.wait_logged(1, "Waiting for an address");
    }
}

#[test]
fn an_agent_waits_for_the_addresses_of_its_other_listeners() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let scratch = Scratch::new("waiting-listeners");
    for setting in ["rpc_addr", "http_addr", "metrics_addr"] {
        hosts.remove_address(1);
        let listener = format!("{}:8080", hosts.ip(1));
        let spec = hosts.agent("n1", 1).flag("-bind=127.0.0.1");
        let spec = match setting {
            "rpc_addr" => spec.flag(format!("-rpc-addr={listener}")),
            _ => spec.settings(&scratch, &format!(r#"{{"{setting}": "{listener}"}}"#)),
        };
        let said = spec.run();
        assert!(said.expect_failure().contains("this host has no such address"), "{setting}: {said}");
        let n1 = spec.flag("-wait-for-address").spawn();
        wait_until(soon(), "it waits", || n1.logged("==> Waiting for an address: "));
        hosts.add_address(1, hosts.ip(1));
        wait_until(soon(), "it starts", || n1.logged("Serf agent running!"));
    }
}

/// Other hosts would add it as a member that they cannot reach.
#[test]
fn an_agent_at_a_loopback_address_does_not_join_other_hosts() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let reason = "run 'serf init -join'; otherwise set 'bind' to an address of this host";
    let n2 = hosts.agent("n2", 2).start();
    let loopback = hosts.agent("n1", 1).flag("-bind=127.0.0.1");
    for flag in ["-join", "-retry-join"] {
        let said = loopback.clone().flag(format!("{flag}={}", hosts.gossip(2))).run();
        assert!(said.expect_failure().contains(reason), "{said}");
    }
    let n1 = loopback.start();
    let said = n1.ctl(&["join", &hosts.gossip(2).to_string()]);
    assert!(said.expect_failure().contains(reason), "{said}");
    assert_eq!(check_exact_members(&[&n2], &[("n2", "alive")]), Ok(()));

    // Another agent of the same host can reach it.
    let beside = hosts.agent("beside", 1).flag("-rpc-addr=127.0.0.2:7373").spawn();
    wait_until(soon(), "the other agent starts", || beside.logged("Serf agent running!"));
    n1.ctl(&["join", &hosts.gossip(1).to_string()]).expect_success();
    wait_until(soon(), "they meet", || check_exact_members(&[&n1], &[("n1", "alive"), ("beside", "alive")]));
}

/// The three agents are bound to all addresses, to the address of an interface, and to a configured address.
#[test]
fn agent_adopts_and_advertises_a_new_address() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let n3 = hosts.agent("n3", 3).start();
    let any = spec_with_automatic_address(&hosts, "any", 1, None).join(hosts.gossip(3)).start();
    let iface = spec_with_automatic_address(&hosts, "iface", 2, Some("eth0")).join(hosts.gossip(3)).start();
    let all = [&n3, &any, &iface];
    let alive = [("n3", "alive"), ("any", "alive"), ("iface", "alive")];
    wait_until(soon(), "all agents agree", || check_exact_members(&all, &alive));

    for (host, agent) in [(1, &any), (2, &iface)] {
        let new = Ipv4Addr::new(10, 99, 0, 100 + host);
        hosts.remove_address(host);
        wait_until(soon(), "the agent reports the lost address", || {
            agent.logged("This host has lost the address")
        });
        hosts.add_address(host, new);
        wait_until(soon(), "all agents list the new address", || {
            check_alive_at(&all, agent.name(), &format!("{new}:7946"))?;
            check_exact_members(&all, &alive)
        });
        n3.ctl(&["event", &format!("to-{}", agent.name())]).expect_success();
        agent.ctl(&["event", &format!("from-{}", agent.name())]).expect_success();
        wait_until(soon(), "events pass in both directions", || {
            agent.logged(&format!("user-event: to-{}", agent.name()))?;
            n3.logged(&format!("user-event: from-{}", agent.name()))
        });
        let query = n3.ctl(&["query", "-timeout=20s", "who"]);
        assert!(query.expect_success().contains(&format!("Ack from '{}'", agent.name())), "{query}");
    }

    hosts.remove_address(3);
    wait_until(soon(), "the agent reports the lost address", || {
        n3.logged("others reach this agent: the configuration names it")
    });
    hosts.add_address(3, hosts.ip(3));
    wait_until(soon(), "the agent reports that the address is back", || {
        n3.logged("This host has the address 10.99.0.3 again")
    });
    wait_until(soon(), "all agents agree again", || check_exact_members(&all, &alive));
    n3.wait_logged(1, "This host has lost the address");
}

#[track_caller]
fn change(hosts: &Hosts, host: u8, script: &str) {
    let done = hosts.command("sh", host).args(["-ec", script]).status();
    assert!(done.is_ok_and(|status| status.success()), "{script}");
}

const ADD_DOCKER: &str = "ip link add docker0 up type bridge; ip addr add 172.17.0.1/16 dev docker0";
const MOVED: &str = "This host has another address";

/// Starts an agent beside `peer`, and waits until a ping of `peer` has reached it.
fn start_reached(spec: AgentSpec, peer: &Agent) -> Agent {
    let agent = spec.join(peer.gossip()).start();
    // A member gets the coordinate of another one with the ack to its own ping.
    wait_until(soon(), "the peer has pinged the agent", || {
        let estimate = peer.ctl(&["rtt", agent.name()]);
        if estimate.code() == Some(0) { Ok(()) } else { Err(estimate.to_string()) }
    });
    agent
}

#[test]
fn reached_agent_waits_for_its_address_instead_of_taking_a_bridge_or_ipv6() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let n3 = hosts.agent("n3", 3).start();
    for (host, interface) in [(1, Some("eth0")), (2, None)] {
        hosts.add_ipv6(host);
        change(&hosts, host, ADD_DOCKER);
        let agent =
            start_reached(spec_with_automatic_address(&hosts, &format!("n{host}"), host, interface), &n3);
        hosts.remove_address(host);
        agent.wait_logged(1, "This host has lost the address");
        hosts.add_address(host, hosts.ip(host));
        agent.wait_logged(1, &format!("This host has the address {} again", hosts.ip(host)));
        assert_eq!(agent.log_count(MOVED), 0, "{}", agent.log());
    }
}

#[test]
fn reached_agent_ignores_a_new_default_route_until_it_loses_its_address_and_then_returns() {
    let Some(hosts) = Hosts::claim(2) else { return };
    hosts.add_second_network();
    change(&hosts, 2, "ip addr add 10.50.0.2/24 dev eth1");
    let n2 = hosts.agent("n2", 2).start();
    // With this sysctl, a socket can be bound to an address that the host has lost.
    change(&hosts, 1, "echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind");
    let n1 = start_reached(spec_with_automatic_address(&hosts, "n1", 1, None), &n2);
    change(&hosts, 1, "ip route replace default dev eth1; ip addr add 10.50.0.1/24 dev eth1");
    check_throughout(Duration::from_secs(2), "the agent stays", || {
        check_alive_at(&[&n1], "n1", "10.99.0.1:7946")
    });
    hosts.remove_address(1);
    wait_until(soon(), "the agent moves", || check_alive_at(&[&n1, &n2], "n1", "10.50.0.1:7946"));
    change(&hosts, 1, "ip addr add 10.99.0.1/24 dev eth0");
    wait_until(soon(), "the agent returns", || check_alive_at(&[&n1, &n2], "n1", "10.99.0.1:7946"));
}

/// The interface `eth0` stands for the cable, and `eth1` for the Wi-Fi, which is first in the network of the peer.
#[test]
fn agent_stays_on_the_cable_when_its_first_interface_joins_another_network() {
    let Some(hosts) = Hosts::claim(2) else { return };
    hosts.add_second_network();
    hosts.set_second_port(1, "master left");
    let n2 = hosts.agent("n2", 2).start();
    hosts.remove_address(1);
    change(&hosts, 1, "ip addr add 10.99.0.101/24 dev eth1; ip route add default dev eth1 metric 600");
    let n1 = start_reached(spec_with_automatic_address(&hosts, "n1", 1, None), &n2);
    let wait_for = |addr| wait_until(soon(), "the agent moves", || check_alive_at(&[&n1, &n2], "n1", addr));
    hosts.add_address(1, hosts.ip(1));
    change(&hosts, 1, "ip -4 addr flush dev eth1");
    wait_for("10.99.0.1:7946");

    hosts.set_second_port(1, "master second");
    change(&hosts, 1, "ip addr add 192.168.77.9/24 dev eth1; ip route add default dev eth1 metric 600");
    check_throughout(Duration::from_secs(2), "the agent stays", || {
        check_alive_at(&[&n1], "n1", "10.99.0.1:7946")
    });

    hosts.set_second_port(1, "master left");
    change(&hosts, 1, "ip -4 addr flush dev eth1; ip addr add 10.99.0.102/24 dev eth1");
    hosts.remove_address(1);
    wait_for("10.99.0.102:7946");
}

/// The peer is in another network, which the backup link does not reach. So the agent has no live member when it
/// gets a new lease, and the route follows without a notification.
#[test]
fn agent_returns_from_a_backup_link_when_the_route_to_its_failed_members_is_back() {
    let Some(hosts) = Hosts::claim(2) else { return };
    hosts.add_second_network();
    hosts.set_second_port(2, "down");
    hosts.remove_address(2);
    hosts.add_address(2, Ipv4Addr::new(10, 50, 0, 2));
    let peer = SocketAddr::from(([10, 50, 0, 2], 7946));
    let n2 = AgentSpec::new("n2", peer, SocketAddr::from(([127, 0, 0, 1], 7373)));
    let n2 = n2.run_through(hosts.command_prefix(2).to_vec()).start();
    change(&hosts, 1, "ip addr add 10.64.0.2/24 dev eth1; ip route add default dev eth1 metric 700");
    let n1 = start_reached(spec_with_automatic_address(&hosts, "n1", 1, None), &n2);
    hosts.remove_address(1);
    wait_until(soon(), "the agent is alone on the backup link", || {
        check_alive_at(&[&n1], "n1", "10.64.0.2:7946")?;
        check_exact_members(&[&n1], &[("n1", "alive"), ("n2", "failed")])
    });
    change(&hosts, 1, "ip addr add 10.99.0.101/24 dev eth0");
    check_throughout(Duration::from_secs(1), "the agent waits for the route", || {
        check_alive_at(&[&n1], "n1", "10.64.0.2:7946")
    });
    change(&hosts, 1, "ip route add default dev eth0");
    wait_until(soon(), "the agent returns", || check_alive_at(&[&n1, &n2], "n1", "10.99.0.101:7946"));
}

/// The default route arrives only after the agent has joined with the address of the bridge.
#[test]
fn agent_that_starts_before_dhcp_leaves_the_bridge_of_docker() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let n2 = hosts.agent("n2", 2).start();
    hosts.remove_address(1);
    change(&hosts, 1, &format!("ip -6 route del default; {ADD_DOCKER}"));
    let n1 = spec_with_automatic_address(&hosts, "n1", 1, None).start();
    change(&hosts, 1, "ip addr add 10.99.0.1/24 dev eth0");
    n1.ctl(&["join", &hosts.gossip(2).to_string()]).expect_success();
    change(&hosts, 1, "ip route add default dev eth0");
    wait_until(soon(), "the agent moves", || check_alive_at(&[&n1, &n2], "n1", "10.99.0.1:7946"));
}

/// The same link-local address can exist on several interfaces, so the interface is a part of it.
#[test]
fn agent_binds_to_a_link_local_address_of_an_interface() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let added = hosts.command("ip", 1).args(["addr", "add", "fe80::1/64", "dev", "eth0", "nodad"]).status();
    assert!(added.is_ok_and(|status| status.success()));
    let spec = hosts.agent("n1", 1).flag("-bind=[fe80::1%eth0]:7946");
    let n1 = spec.flag(format!("-advertise={}", hosts.gossip(1))).spawn();
    wait_until(soon(), "the agent starts", || n1.logged("Serf agent running!"));
}

#[test]
fn agent_on_all_addresses_uses_ipv4_and_ipv6() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let v6 = [1, 2].map(|host| hosts.add_ipv6(host))[0];
    // This system setting restricts IPv6 sockets to IPv6. The agents must handle both protocols nevertheless.
    let restricted = hosts.command("sh", 1).args(["-c", "echo 1 > /proc/sys/net/ipv6/bindv6only"]).status();
    assert!(restricted.is_ok_and(|status| status.success()));
    let n1 = spec_with_automatic_address(&hosts, "n1", 1, None).flag(format!("-advertise={v6}")).start();
    let n2 = spec_with_automatic_address(&hosts, "n2", 2, None).join(SocketAddr::new(v6, 7946)).start();
    let all = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &all));
    assert_eq!(check_alive_at(&[&n1, &n2], "n2", &hosts.gossip(2).to_string()), Ok(()));
    for agent in [&n1, &n2] {
        agent.ctl(&["reachability"]).expect_success();
        assert_eq!(agent.log_count("Failed to send a datagram"), 0, "{}", agent.log());
    }
}

/// HashiCorp's agent encodes IPv4 addresses differently when it is bound to all addresses, and treats the two
/// encodings as different addresses.
#[test]
fn restarted_agent_causes_no_address_conflict_among_hashicorps_agents() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let Some(hosts) = Hosts::claim(3) else { return };
    let n1 = spec_with_automatic_address(&hosts, "n1", 1, None).start();
    let peer = |name, host| {
        spec_with_automatic_address(&hosts, name, host, None)
            .program(&hashicorp)
            .join(hosts.gossip(1))
            .start()
    };
    let h2 = peer("h2", 2);
    let mut h3 = peer("h3", 3);
    let all = [("n1", "alive"), ("h2", "alive"), ("h3", "alive")];
    wait_until(soon(), "all agents agree", || check_exact_members(&[&n1, &h2, &h3], &all));
    // The restarted agent has an additional tag, which shows whether its alive message has arrived.
    h3.kill();
    let next =
        spec_with_automatic_address(&hosts, "h3", 3, None).tag("run", "2").join(hosts.gossip(1)).start();
    wait_until(soon(), "the tag of the restarted agent has arrived", || {
        let members = h2.members()?;
        if members.iter().any(|member| member.name == "h3" && !member.tags.is_empty()) {
            Ok(())
        } else {
            Err(format!("{members:?}\n{}", h2.log()))
        }
    });
    wait_until(soon(), "all agents agree", || check_exact_members(&[&n1, &h2, &next], &all));
    for agent in [&h2, &h3] {
        assert_eq!(
            agent.log_count(&format!("Conflicting address for {}", agent.name())),
            0,
            "{}",
            agent.log()
        );
    }
}
