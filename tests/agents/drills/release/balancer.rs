//! A rollout with `-drain` and `-reboot` behind haproxy, whose pool two event handlers keep behind a slow notifier.

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{Machine, responding_hosts};
use crate::harness::{Agent, Scratch, soon, wait_until, within};
use serde_json::json;

const SERVERS: [u8; 3] = [2, 3, 4];

/// haproxy neither checks its servers nor repeats requests, so each mistake in the pool reaches the client.
const HAPROXY_CONFIG: &str = "global
    stats socket ipv4@127.0.0.1:9999 level admin
listen web
    mode http
    bind :8080
    retries 0
    timeout connect 20s
    timeout client 20s
    timeout server 20s
";

/// Handler that puts the members of an event into the pool if their check passes, and otherwise takes them out.
const FOLLOW: &str = r#"
while read -r name _ _ tags; do
    [[ $SERF_EVENT = member-@(join|update) && $tags = *web=passing* ]] && state=ready || state=maint
    exec 3<> /dev/tcp/127.0.0.1/9999
    echo "set server web/$name state $state" >&3
    cat <&3
done"#;

const CLIENT: &str =
    r"while sleep 0.05; do curl -s -m 30 -o /dev/null -w '%{http_code}\n' localhost:8080/name || true; done";

struct Server {
    agent: Agent,
    machine: Machine,
}

impl Server {
    /// Boots a web server. Its snapshot is in `disk`, and thus outlasts a reboot.
    fn boot(hosts: &Hosts, number: u8, disk: &Scratch) -> Server {
        let machine = Machine::boot(hosts, number);
        machine.serve_pages();
        let config = json!({
            "snapshot_path": disk.path().join(&machine.name),
            "rejoin_after_leave": true,
            "tags": {"role": "web"},
            "checks": {"web": {"http": "http://127.0.0.1/health"}},
            "event_handlers": ["query:reboot=: > /run/reboot"],
        });
        machine.write("etc/serf/web.json", &config.to_string());
        Server { agent: machine.agent(hosts, number, &["-config-dir=/etc/serf"]), machine }
    }
}

fn start_balancer(hosts: &Hosts, machine: &Machine, notified_events: &str) -> Agent {
    let servers = SERVERS.map(|number| format!("    server n{number} {}:80 disabled\n", hosts.ip(number)));
    machine.write("etc/haproxy.cfg", &format!("{HAPROXY_CONFIG}{}", servers.concat()));
    machine.run("haproxy -D -f /etc/haproxy.cfg");
    machine.write("etc/follow", FOLLOW);
    let handlers = [
        &format!("-event-handler={notified_events}=sleep 8"),
        "-event-handler=member-join,member-update=bash /etc/follow",
        "-event-handler=member-leave,member-failed=sleep 2; bash /etc/follow",
    ];
    machine.agent(hosts, 1, &handlers)
}

#[track_caller]
fn wait_for_full_pool(balancer: &Machine) {
    wait_until(within(120), "all servers respond, and no handler runs", || {
        balancer.try_run("! pgrep -fx 'sleep [28]'")?;
        let names = responding_hosts(balancer, 8080)?;
        if names == "n2 n3 n4" { Ok(()) } else { Err(names) }
    });
}

#[test]
fn no_request_fails_behind_a_notifier_for_departures() {
    reboot_all_servers("member-leave,member-failed");
}

#[test]
fn no_request_fails_behind_a_notifier_for_all_changes() {
    reboot_all_servers("member-join,member-update,member-leave,member-failed");
}

fn reboot_all_servers(notified_events: &str) {
    if ["haproxy", "curl", "python3", "pgrep"].iter().any(|program| tool(program).is_none()) {
        return;
    }
    let Some(hosts) = Hosts::claim(4) else { return };
    let disk = Scratch::new("disks");
    let balancer = Machine::boot(&hosts, 1);
    let observer = start_balancer(&hosts, &balancer, notified_events);
    let servers = SERVERS.map(|number| Server::boot(&hosts, number, &disk));
    wait_for_full_pool(&balancer);

    let client = balancer.start_recipe(CLIENT);
    wait_until(soon(), "the client is served", || client.shows("200"));
    let rollout =
        balancer.start_recipe("serf run -tag role=web -batch=1 -check=web -drain=3s -reboot reboot");
    let mut rebooted = Vec::new();
    for (number, Server { mut agent, machine }) in SERVERS.into_iter().zip(servers) {
        wait_until(within(120), "the next host reboots", || machine.try_run("test -e /run/reboot"));
        agent.ctl(&["leave"]).expect_success();
        agent.wait_exit(soon());
        observer.wait_logged(rebooted.len() + 1, "Received event: member-leave");
        drop(machine);
        rebooted.push(Server::boot(&hosts, number, &disk));
    }
    wait_until(within(120), "the rollout ends", || rollout.shows("members succeeded"));
    assert_eq!(rollout.text(), "n2, n3, n4: ok\n3 of 3 members succeeded\n");
    wait_for_full_pool(&balancer);

    let replies = client.text();
    let failures: Vec<&str> = replies.lines().filter(|status| *status != "200").collect();
    assert!(failures.is_empty(), "of {} requests, these have failed: {failures:?}", replies.lines().count());
}
