//! Effects of a floating address on the services of its hosts, and on other programs that manage the address.

use super::{move_to_first_host, start_agents, wait_for_holder, wait_for_state, wait_for_success};
use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{Signal, check_throughout, soon, wait_until};
use std::time::Duration;

const PAIR: &str = r#"{"leader": {"vip": {"pair": true, "address": "10.99.0.100/24"}}}"#;

/// Program that connects to a server on its own host at several addresses, and prints those whose connection ends.
const LOCAL_CLIENT: &str = r#"
import select, socket
server = socket.create_server(("::", 5000), family=socket.AF_INET6, dualstack_ipv6=True)
hosts = ["10.99.0.100", "::ffff:10.99.0.100", "fd00::100", "10.99.0.1"]
clients = {socket.create_connection((host, 5000)): host for host in hosts}
print("connected", flush=True)
while clients:
    for client in select.select(clients, [], [])[0]:
        print(f"<{clients.pop(client)}>", flush=True)
"#;

#[test]
fn local_connections_to_the_address_end_after_a_handover_and_after_a_pause() {
    let Some(_) = tool("python3") else { return };
    let Some(hosts) = Hosts::claim(2) else { return };
    let machines: [Machine; 2] = boot(&hosts);
    for (number, machine) in (1..).zip(&machines) {
        machine.run(&format!("ip addr add fd00::{number}/64 dev eth0 nodad"));
    }
    machines[0].write("etc/client.py", LOCAL_CLIENT);
    let config = PAIR.replace(r#""10.99.0.100/24""#, r#"["10.99.0.100/24", "fd00::100/64"]"#);
    let mut agents = start_agents(&hosts, &machines, &config);
    wait_for_state(&agents[0], "2 of 2 voters respond");
    let has_both = "test $(ip addr | grep -c -e 10.99.0.100/ -e fd00::100/) = 2";
    for is_paused in [true, false] {
        agents[1].ctl(&["tags", "-set=vip=maintenance"]).expect_success();
        wait_for_success(&machines[0], has_both);
        agents[1].ctl(&["tags", "-delete=vip"]).expect_success();
        wait_for_success(&machines[0], "! pidof python3");
        let client = machines[0].start_recipe("exec python3 /etc/client.py");
        wait_until(soon(), "the client is connected", || client.shows("connected"));
        if is_paused {
            machines[0].run("kill -STOP $(pidof serf)");
            wait_for_success(&machines[1], has_both);
            agents[0].signal(Signal::Continue);
        } else {
            agents[0].ctl(&["tags", "-set=vip=maintenance"]).expect_success();
        }
        for host in ["<10.99.0.100>", "<::ffff:10.99.0.100>", "<fd00::100>"] {
            wait_until(soon(), host, || client.shows(host));
        }
        assert!(!client.text().contains("<10.99.0.1>"), "other connections stay");
    }
}

#[test]
fn first_stop_waits_until_the_address_of_another_program_has_moved() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let machines: [Machine; 2] = boot(&hosts);
    let holders = hosts.watch_address(hosts.ip(100));
    machines[0].run("ip addr add 10.99.0.100/24 dev eth0; touch /run/service");
    let config = r#"{"leader": {"vip": {"pair": true, "address": "10.99.0.100/24",
        "start": "touch /run/service", "stop": "rm -f /run/service"}}}"#;
    let agents = start_agents(&hosts, &machines, config);
    wait_for_state(&agents[0], "failed: 2 of 2 voters respond: another program");
    agents[0].ctl(&["tags", "-set=vip=maintenance"]).expect_success();
    wait_for_state(&agents[0], "maintenance: ");
    machines[0].run("test -e /run/service; ip addr del 10.99.0.100/24 dev eth0");
    wait_for_holder(&holders, &[2]);
    wait_for_success(&machines[0], "test ! -e /run/service");
}

#[test]
fn other_host_of_a_pair_leaves_the_address_to_a_program_on_the_former_leader() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let machines: [Machine; 2] = boot(&hosts);
    let holders = hosts.watch_address(hosts.ip(100));
    let agents = start_agents(&hosts, &machines, PAIR);
    move_to_first_host(&agents, &holders);
    wait_for_success(
        &machines[0],
        &format!("serf members -rpc-addr={} -tag vip=standby | grep n2", agents[0].rpc()),
    );
    // keepalived reacts in this way when the agent removes its own entry of the address.
    machines[0].run(
        "ip addr add 10.99.0.100/24 dev eth0
        while ip addr | grep -q 10.99.0.100/32; do sleep 0.01; done
        ip addr del 10.99.0.100/24 dev eth0; sleep 0.8; ip addr add 10.99.0.100/24 dev eth0",
    );
    wait_for_state(&agents[0], "failed: 2 of 2 voters respond: another program");
    check_throughout(Duration::from_secs(3), "the second host lacks the address", || {
        machines[1].try_run("! ip addr | grep 10.99.0.100/").map(drop)
    });
}

#[test]
fn handover_for_a_higher_priority_is_no_lapse() {
    let Some(_) = tool("curl") else { return };
    let Some(hosts) = Hosts::claim(2) else { return };
    let machines: [Machine; 2] = boot(&hosts);
    let config = PAIR.replace(r#"{"leader""#, r#"{"http_addr": "127.0.0.1:7374", "leader""#);
    let holders = hosts.watch_address(hosts.ip(100));
    let agents = start_agents(&hosts, &machines, &config);
    move_to_first_host(&agents, &holders);
    let count_lapses =
        || machines[0].run("curl -s 127.0.0.1:7374/metrics | grep ^serf_election_address_lapses");
    let before = count_lapses();
    machines[1].write("etc/serf/vip.json", &config.replace(r#""pair""#, r#""priority": 1, "pair""#));
    machines[1].run("kill -HUP $(pidof serf)");
    wait_for_state(&agents[1], "active: ");
    assert_eq!(count_lapses(), before);
}
