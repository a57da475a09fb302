//! Floating addresses on virtual hosts. The simulation tests the times (`tests/simulation/leader.rs`).

mod networks;
mod release;
mod services;
mod upkeep;
mod watch;

use crate::harness::netns::{AddressHolders, Hosts};
use crate::harness::virtual_host::{Machine, boot, examples};
use crate::harness::{Agent, Signal, last_logs, serf, soon, wait_until};

fn start_agents(hosts: &Hosts, machines: &[Machine], config: &str) -> Vec<Agent> {
    let start = |(number, machine): (u8, &Machine)| {
        machine.write("etc/serf/vip.json", config);
        machine.agent(hosts, number, &["-config-dir=/etc/serf"])
    };
    (1..).zip(machines).map(start).collect()
}

/// Waits until one of these hosts has the address, and returns it. Two hosts must never have had it at once.
#[track_caller]
fn wait_for_holder(holders: &AddressHolders, expected: &[u8]) -> u8 {
    wait_until(soon(), &format!("one of the hosts {expected:?} has the address"), || {
        let history = holders.history();
        assert!(history.iter().all(|hosts| hosts.len() < 2), "two holders: {history:?}\n{}", last_logs());
        let found = history.last().and_then(|hosts| hosts.first().copied());
        found.filter(|host| expected.contains(host)).ok_or(format!("{found:?}"))
    })
}

#[track_caller]
fn wait_for_success(machine: &Machine, script: &str) {
    wait_until(soon(), script, || machine.try_run(script));
}

#[track_caller]
fn wait_for_state(agent: &Agent, expected: &str) {
    wait_until(soon(), expected, || {
        agent.info("leader", "vip").and_then(|it| if it.contains(expected) { Ok(()) } else { Err(it) })
    });
}

/// Moves the address to the first host, and makes the others candidates again.
fn move_to_first_host(agents: &[Agent], holders: &AddressHolders) {
    let change_tags = |flag| {
        for other in &agents[1..] {
            other.ctl(&["tags", flag]).expect_success();
        }
    };
    change_tags("-set=vip=maintenance");
    wait_for_holder(holders, &[1]);
    change_tags("-delete=vip");
}

/// `tests/packages/deploy readme` also runs the commands around this file, with systemd and nginx.
#[test]
fn address_of_the_readme_leaves_a_host_whose_web_server_stops() {
    let Some(hosts) = crate::harness::peers::tool("busybox").and_then(|_| Hosts::claim(3)) else { return };
    let machines: [Machine; 3] = boot(&hosts);
    let mut paragraphs = include_str!("../../README.md").split("\n\n");
    let config = paragraphs.find(|text| text.starts_with("    {")).unwrap().replace("10.0.0.", "10.99.0.");
    for machine in &machines {
        machine.run("touch /run/index.html; busybox httpd -f -h /run > /dev/null 2>&1 &");
    }
    let holders = hosts.watch_address(hosts.ip(100));
    let _agents = start_agents(&hosts, &machines, &config);
    let first = wait_for_holder(&holders, &[1, 2, 3]);
    machines[usize::from(first) - 1].run("kill $(pidof busybox)");
    let others: Vec<u8> = (1..=3).filter(|host| *host != first).collect();
    wait_for_holder(&holders, &others);
}

#[test]
fn address_moves_after_each_kind_of_failure_and_the_neighbours_learn_of_it() {
    let Some(hosts) = Hosts::claim(4) else { return };
    let machines: [Machine; 4] = boot(&hosts);
    let (client, servers) = machines.split_last().unwrap();
    for (number, machine) in (1..).zip(&machines) {
        machine.run(&format!("ip addr add fd00::{number}/64 dev eth0 nodad"));
    }
    let config = examples("addresses", "A floating address").remove(0);
    let config = config.replace(r#""10.0.0.100/24""#, r#"["10.99.0.100/24", "fd00::100/64"]"#);
    let holders = hosts.watch_address(hosts.ip(100));
    let mut agents = start_agents(&hosts, servers, &config);
    // The client sends nothing, so only an announcement can change its entries.
    for ip in ["10.99.0.100", "fd00::100"] {
        client.run(&format!("ip neigh add {ip} dev eth0 lladdr 02:00:00:00:00:01 nud stale"));
    }
    let wait_for = |expected: &[u8]| {
        let holder = wait_for_holder(&holders, expected);
        let link = servers[usize::from(holder) - 1].run("ip -br link show eth0");
        let hardware = link.split_whitespace().nth(2).unwrap();
        wait_for_success(client, &format!("test $(ip neigh | grep -c '100 dev.*{hardware}') = 2"));
        holder
    };
    move_to_first_host(&agents, &holders);
    wait_for(&[1]);
    assert!(servers[0].run("ip route get 10.99.0.4").contains("src 10.99.0.1 "));
    assert!(servers[0].run("ip route get fd00::101").contains("src fd00::1 "));
    wait_for_success(&servers[0], "ip addr del 10.99.0.100/32 dev eth0");
    wait_until(soon(), "the leader repairs it", || agents[0].logged("because another program removed it"));

    servers[0].run("ip link set eth0 down");
    let second = wait_for(&[2, 3]);
    wait_for_state(&agents[0], "failed: ");
    servers[0].run("ip link set eth0 up; ip addr replace fd00::1/64 dev eth0 nodad");
    wait_for_state(&agents[0], "standby: 3 of 3");

    // The process of the `Agent` is `nsenter`, which passes on only SIGCONT and SIGKILL.
    servers[usize::from(second) - 1].run("kill -STOP $(pidof serf)");
    let third = wait_for(&[1, 5 - second]);
    agents[usize::from(second) - 1].signal(Signal::Continue);
    agents[usize::from(third) - 1].kill();
    wait_for(&[1, 2, 3].into_iter().filter(|host| *host != third).collect::<Vec<_>>());
}

#[test]
fn scripts_run_while_the_address_is_there_but_cannot_keep_it_in_a_split() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let machines: [Machine; 3] = boot(&hosts);
    let config = r#"{"leader": {"vip": {"voters": 3, "address": "10.99.0.100", "timeout": "10m",
        "start": "ip addr | grep -q 0.100/ && echo $SERF_LEASE_MS > /run/started",
        "stop": "ip addr | grep 0.100/ > /run/stopped; while test -e /run/slow; do sleep 0.1; done"}}}"#;
    let holders = hosts.watch_address(hosts.ip(100));
    let agents = start_agents(&hosts, &machines, config);
    move_to_first_host(&agents, &holders);
    wait_for_success(&machines[0], "test $(cat /run/started) -gt 2000 -a $(cat /run/started) -le 3000");
    machines[0].run("touch /run/slow");
    agents[0].ctl(&["tags", "-set=vip=maintenance"]).expect_success();
    wait_until(soon(), "`stop` is overdue", || agents[0].logged("'stop' takes longer than stop_time (1s)"));
    wait_for_holder(&holders, &[1]);
    machines[0].run("test -s /run/stopped");
    hosts.disconnect_switches();
    wait_for_holder(&holders, &[2, 3]);
    machines[0].run("rm /run/slow");
}

#[test]
fn member_that_cannot_hold_the_address_says_why_and_harms_no_other_address() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [machine] = boot(&hosts);
    let configure = |keys: &str| {
        machine.write("etc/serf/vip.json", &format!(r#"{{"leader": {{"vip": {{"voters": 1, {keys}}}}}}}"#))
    };
    configure(r#""address": "10.99.0.100""#);
    let mut prefix = machine.command_prefix();
    prefix.extend(["setpriv", "--bounding-set=-net_admin"].map(String::from));
    let mut agent = hosts.agent("n1", 1).run_through(prefix).flag("-config-dir=/etc/serf").start();
    wait_for_state(&agent, "serf leader -allow-addresses");
    machine.run("ip addr add 10.99.0.100/24 dev eth0");
    wait_for_state(&agent, "another program has put the address on this host");
    machine.run("ip addr del 10.99.0.100/24 dev eth0");
    agent.kill();

    let mut agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    machine.run("ip addr add 10.99.0.50/24 dev eth0; ip link add spare up type veth peer name plug");
    let reload = |keys, expected| {
        configure(keys);
        machine.run("kill -HUP $(pidof serf)");
        wait_for_state(&agent, expected);
    };
    // A reload refuses these mistakes in a running election, but accepts them in a new one.
    let add_anew = |keys, expected| {
        machine.run("rm /etc/serf/vip.json; kill -HUP $(pidof serf)");
        wait_until(soon(), "the election is gone", || agent.info("leader", "vip").map_or(Ok(()), Err));
        reload(keys, expected);
    };
    reload(r#""address": "10.99.0.50/24""#, "another program has put the address on this host");
    machine.run("ip addr add 10.99.0.51/24 dev spare");
    configure(r#""address": "10.99.0.100/16""#);
    machine.run("kill -HUP $(pidof serf)");
    wait_for_success(&machine, "ip addr show eth0 | grep 0.100/");
    machine.run("ip addr flush dev spare; ! ip route | grep /16");
    let member = hosts.agent("n2", 2).join(agent.gossip()).start();
    add_anew(r#""address": "10.99.0.2""#, "belongs to a member");
    reload(r#""address": "10.7.0.1/24""#, "belongs to a member");
    agent.wait_logged(
        1,
        "nothing has changed: no interface is in the network of the floating address 10.7.0.1",
    );
    machine.run("echo 1 > /proc/sys/net/ipv6/conf/spare/disable_ipv6");
    reload(r#""address": "fd00::7", "interface": "spare""#, "disable_ipv6");
    drop(member);
    add_anew(r#""address": "10.7.0.1/24", "interface": "none""#, "does not exist");
    reload(r#""address": "10.7.0.1/24", "interface": "spare""#, "has no link");
    machine.run("ip link set plug up");
    wait_for_success(
        &machine,
        "ip addr show spare | grep 10.7.0.1 && ip route get 10.7.0.9 | grep 'dev spare'",
    );

    machine.run("ip route del 10.7.0.0/24; ip addr add 10.7.0.3/32 dev spare");
    wait_for_success(&machine, "ip route get 10.7.0.9 | grep 'dev spare'");
    machine.run("ip addr del 10.7.0.3/32 dev spare");

    // An agent that chooses its address passes over the floating one.
    let other = format!(
        "timeout 20 {} agent -iface=spare -bind=0.0.0.0:1 -rpc-addr=127.0.0.1:2 2>&1 || true",
        serf().display()
    );
    machine.run("ip -6 addr flush dev spare");
    assert!(machine.run(&other).contains("Interface 'spare' has no addresses"));

    machine.run("ip addr add 10.7.0.2/24 dev spare; kill $(pidof serf)");
    agent.wait_exit(soon());
    let addresses = machine.run("ip -4 -br addr");
    assert!(
        addresses.contains("10.7.0.2/")
            && addresses.contains("10.99.0.50/")
            && !addresses.contains("10.7.0.1/"),
        "{addresses}"
    );
}

#[test]
fn reloads_interrupt_no_address_that_stays_and_announcements_need_no_file_descriptor() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [machine, client] = boot(&hosts);
    let configure = |keys: &str| {
        machine.write("etc/serf/vip.json", &format!(r#"{{"leader": {{"vip": {{"voters": 1, {keys}}}}}}}"#))
    };
    let reload = |keys: &str| {
        configure(keys);
        machine.run("kill -HUP $(pidof serf)");
    };
    let scripts = r#""start": "", "stop": "sleep 0.2; ip addr | grep 0.100/ > /run/stopped""#;
    configure(
        r#""start": "ip addr replace 10.99.0.100 dev eth0", "stop": "ip addr del 10.99.0.100/32 dev eth0""#,
    );
    let agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    wait_for_state(&agent, "active");
    reload(&format!(r#"{scripts}, "address": ["10.99.0.100", "10.99.0.101"]"#));
    wait_for_success(&machine, "ip addr | grep 0.101/");
    assert_eq!(agent.log_count("another program"), 0);
    // The kernel deletes this route together with its source address.
    machine.run("ip route add 10.8.0.0/24 dev eth0 src 10.99.0.100");
    reload(&format!(r#"{scripts}, "address": ["10.99.0.102", "10.99.0.100"]"#));
    wait_for_success(&machine, "ip addr | grep 0.102/ && ! ip addr | grep 0.101/");
    machine.run("ip route | grep 10.8.0.0");

    client.run("ip neigh add 10.99.0.102 dev eth0 lladdr 02:00:00:00:00:01 nud stale");
    machine.run("prlimit --pid $(pidof serf) --nofile=8:; ip addr del 10.99.0.102/32 dev eth0");
    wait_for_success(&client, "! ip neigh | grep 02:00:00:00:00:01");
    machine.run("prlimit --pid $(pidof serf) --nofile=1000:");

    reload(r#""witness": true"#);
    wait_for_success(&machine, "test -s /run/stopped && ! ip addr | grep 0.100/");
}

#[test]
fn renamed_election_waits_for_the_old_leader_whose_stop_keeps_its_timeout() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let machines: [Machine; 3] = boot(&hosts);
    let config = r#"{"leader": {"vip": {"voters": 3, "address": "10.99.0.100", "start": "touch /run/on",
        "stop": "test ! -e /run/on || sleep 2; rm -f /run/on", "stop_time": "3s", "timeout": "60s"}}}"#;
    let holders = hosts.watch_address(hosts.ip(100));
    let agents = start_agents(&hosts, &machines, config);
    move_to_first_host(&agents, &holders);
    wait_for_state(&agents[0], "active");
    let reload = |machine: &Machine, config: &str| {
        machine.write("etc/serf/vip.json", config);
        machine.run("kill -HUP $(pidof serf)");
    };
    machines.iter().rev().for_each(|machine| reload(machine, &config.replace("vip", "web")));
    let leader = wait_until(soon(), "the new election has a leader", || {
        agents
            .iter()
            .position(|agent| agent.info("leader", "web").is_ok_and(|it| it.starts_with("active")))
            .ok_or(String::new())
    });
    wait_for_holder(&holders, &[leader as u8 + 1]);
    reload(&machines[leader], r#"{"leader": {"web": {"voters": 3, "witness": true, "timeout": "1s"}}}"#);
    wait_for_success(&machines[leader], "test ! -e /run/on");
}
