//! A deploy and a rollback of two instances on each of three hosts, with the manual's two recipes for haproxy.

use crate::harness::netns::Hosts;
use crate::harness::notes::note;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{Machine, boot, examples};
use crate::harness::{Agent, RunningCommand, soon, wait_until, within};
use crate::recipes::{DEPLOY, steps};

const SERVERS: [&str; 3] = ["n2", "n3", "n4"];
const PORTS: [u16; 2] = [8001, 8002];

/// Restarts both instances with a version. In the version `bad`, the second instance responds only with errors.
const INSTALL_VERSION: &str = r#"#!/bin/sh
for port in 8001 8002; do
    [ ! -e /run/pid-$port ] || kill $(cat /run/pid-$port)
    while curl -s localhost:$port > /dev/null; do sleep 0.1; done
    mkdir -p /run/$1/$port; cd /run/$1/$port
    [ $1-$port = bad-8002 ] || { printf $(hostname):$port:$1 > name; echo well > health; }
    setsid python3 -m http.server $port > /dev/null 2>&1 &
    echo $! > /run/pid-$port
done
until curl -s localhost:8001 && curl -s localhost:8002; do sleep 0.2; done > /dev/null"#;

const DEFAULTS: &str = "defaults
    mode http
    retries 0
    timeout connect 20s
    timeout client 20s
    timeout server 20s
";

const CLIENT: &str =
    r"while sleep 0.05; do curl -s -m 30 -o /dev/null -w '%{http_code}\n' localhost:8080/name || true; done";

/// Removes haproxy's own checks and repetitions from a recipe, so that each mistake in the pool reaches the client.
fn without_safety_net(recipe: &str) -> String {
    recipe.replace(" check", "").replace("option redispatch 1", "")
}

#[test]
fn no_request_fails_with_srv_records() {
    deploy_and_roll_back(|balancer| {
        let recipe = without_safety_net(&examples("dns", "haproxy").concat());
        balancer.write("etc/haproxy.cfg", &format!("{DEFAULTS}{recipe}"));
        balancer.start_recipe("exec haproxy -q -db -f /etc/haproxy.cfg")
    });
}

#[test]
fn no_request_fails_with_a_file() {
    deploy_and_roll_back(|balancer| {
        let [_, prepare, script] = steps("haproxy").map(|step| without_safety_net(&step));
        balancer
            .run(&format!("echo '{DEFAULTS}' >> /etc/haproxy/haproxy.cfg\n{prepare}\nservice haproxy start"));
        balancer.start_recipe(&script)
    });
}

fn start_server(hosts: &Hosts, number: u8, server: &Machine) -> Agent {
    let [script, install_script, handler, _] = steps(DEPLOY);
    server.write("etc/serf/web.json", &examples("checks", "Several instances of a service")[0]);
    server.write("etc/serf/deploy.json", &handler);
    server.write("etc/deploy", &script);
    server.write("etc/install", INSTALL_VERSION);
    server.run(&format!("cd /etc; mkdir -m 755 serf/root\n{install_script}"));
    server.run("install /etc/install /usr/local/bin/install-version; /usr/local/bin/install-version v1");
    server.agent(hosts, number, &["-config-dir=/etc/serf"])
}

/// Waits until exactly those instances respond through haproxy for which `is_expected` is true, all with this version.
#[track_caller]
fn wait_for_pool(balancer: &Machine, version: &str, is_expected: fn(&str, u16) -> bool) {
    let instances = SERVERS.into_iter().flat_map(|host| PORTS.map(|port| (host, port)));
    let instances = instances.filter(|(host, port)| is_expected(host, *port));
    let expected: String = instances.map(|(host, port)| format!("{host}:{port}:{version}\n")).collect();
    wait_until(within(120), &format!("these respond: {expected}"), || {
        let found = balancer
            .try_run("for i in $(seq 18); do curl -s -m 5 localhost:8080/name; echo; done | sort -u")?;
        if found == expected { Ok(()) } else { Err(found) }
    });
}

/// Runs a rollout, and returns its report.
fn deploy(balancer: &Machine, arguments: &str) -> String {
    let command = format!("serf run -tag role=web -check=web -drain=5s {arguments} || true");
    let rollout = balancer.start_recipe(&command);
    wait_until(within(200), "the rollout ends", || rollout.shows("members succeeded"));
    rollout.text()
}

fn deploy_and_roll_back(start_haproxy: fn(&Machine) -> RunningCommand) {
    if ["haproxy", "curl", "python3"].iter().any(|program| tool(program).is_none()) {
        return;
    }
    let Some(hosts) = Hosts::claim(4) else { return };
    let machines: [Machine; 4] = boot(&hosts);
    let [balancer, servers @ ..] = &machines;
    let _observer = balancer.agent(&hosts, 1, &["-dns-addr=127.0.0.1:7353"]);
    let _agents: Vec<_> = (2..).zip(servers).map(|(number, it)| start_server(&hosts, number, it)).collect();
    let _haproxy = start_haproxy(balancer);
    wait_for_pool(balancer, "v1", |_, _| true);
    let client = balancer.start_recipe(CLIENT);
    wait_until(soon(), "the client is served", || client.shows("200"));

    assert_eq!(deploy(balancer, "deploy v2"), "n2, n3, n4: ok\n3 of 3 members succeeded\n");
    wait_for_pool(balancer, "v2", |_, _| true);

    // One broken instance stops the rollout, and its whole host stays drained.
    let report = deploy(balancer, "-timeout=30s deploy bad");
    assert!(report.contains("n3, n4: skipped\n") && report.contains("port 8002: 404"), "{report}");
    wait_for_pool(balancer, "v2", |host, _| host != "n2");

    assert_eq!(deploy(balancer, "deploy v1"), "n2, n3, n4: ok\n3 of 3 members succeeded\n");
    wait_for_pool(balancer, "v1", |_, _| true);

    // Outside a rollout, only the instance whose check fails leaves the pool.
    servers[1].run("rm /run/v1/8001/health");
    wait_for_pool(balancer, "v1", |host, port| (host, port) != ("n3", 8001));

    let replies = client.text();
    let failures: Vec<&str> = replies.lines().filter(|status| *status != "200").collect();
    let count = replies.lines().count();
    note(&format!("{} of {count} requests have failed", failures.len()));
    assert!(failures.is_empty(), "of {count} requests, these have failed: {failures:?}");
}
