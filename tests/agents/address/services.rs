//! What a floating address does to the services on its hosts, and to other programs that manage the address.

use super::{move_to_first_host, start_agents, wait_for_holder, wait_for_state, wait_for_success};
use crate::harness::check_throughout;
use crate::harness::netns::Hosts;
use crate::harness::virtual_host::{Machine, boot};
use std::time::Duration;

const PAIR: &str = r#"{"leader": {"vip": {"pair": true, "address": "10.99.0.100/24"}}}"#;

#[test]
fn first_stop_waits_until_the_address_of_another_program_has_moved() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let machines: [Machine; 2] = boot(&hosts);
    machines[0].run("ip addr add 10.99.0.100/24 dev eth0; touch /run/service");
    let config = r#"{"leader": {"vip": {"pair": true, "address": "10.99.0.100/24",
        "start": "touch /run/service", "stop": "rm -f /run/service"}}}"#;
    let holders = hosts.watch_address(hosts.ip(100));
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
    let agents = start_agents(&hosts, &machines, PAIR);
    wait_for_state(&agents[0], "2 of 2 voters respond");
    move_to_first_host(&agents, &hosts.watch_address(hosts.ip(100)));
    wait_for_success(
        &machines[0],
        &format!("serf members -rpc-addr={} -tag vip=standby | grep n2", agents[0].rpc()),
    );
    machines[0].run("ip addr add 10.99.0.100/24 dev eth0");
    wait_for_state(&agents[0], "failed: 2 of 2 voters respond: another program");
    check_throughout(Duration::from_secs(3), "the second host lacks the address", || {
        machines[1].try_run("! ip addr | grep 10.99.0.100/").map(drop)
    });
}
