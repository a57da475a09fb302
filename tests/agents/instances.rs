//! Checks with `ports`, and the readers of their instances: `serf members -service`, DNS, Prometheus and `serf status`.

use crate::harness::peers::{hashicorp_serf, tool};
use crate::harness::{
    Agent, AgentSpec, Network, RunningCommand, Scratch, has_tags, run, serf_ctl, soon, wait_until,
};
use crate::http::{get, json};
use serde_json::{Value, json};
use std::fs;
use std::net::{SocketAddr, TcpListener};

const LINE: &str = "-line={name}:{port}";

/// Returns the settings of a check whose instance fails while `directory` has the file `sick-PORT`.
fn script_check(directory: &Scratch, ports: &[u16]) -> String {
    let script = format!("! ls {}/sick-$SERF_CHECK_PORT 2> /dev/null", directory.path().display());
    json!({"checks": {"web": {"script": script, "ports": ports, "interval": "1s"}}}).to_string()
}

fn with_instances(spec: AgentSpec, directory: &Scratch) -> AgentSpec {
    spec.settings(directory, &script_check(directory, &[8001, 8002]))
}

/// Runs `serf members -service=web` with further flags, and returns its lines joined by spaces.
fn list(agent: &Agent, flags: &[&str]) -> String {
    let output = agent.ctl(&[&["members", "-service=web"], flags].concat());
    output.expect_success().split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn wait_for(what: &str, expected: &str, find: impl Fn() -> String) {
    wait_until(soon(), &format!("{what} is '{expected}'"), || {
        let found = find();
        if found == expected { Ok(()) } else { Err(found) }
    });
}

#[test]
fn all_readers_follow_a_broken_instance_a_maintenance_and_a_crash() {
    let Some(dig) = tool("dig") else { return };
    let net = Network::claim();
    let [second, third] = ["n2", "n3"].map(Scratch::new);
    let own = net.ip(1);
    let n1 = net.agent("n1", 1).flag("-check=web=true").tag("web_port", "80");
    let n1 = n1.flag(format!("-dns-addr={own}")).flag(format!("-http-addr={own}")).start();
    let mut n2 = with_instances(net.agent("n2", 2), &second).join(net.gossip(1)).start();
    let n3 = with_instances(net.agent("n3", 3), &third).join(net.gossip(1)).start();
    let _n4 = net.agent("n4", 4).tag("port", "22").join(net.gossip(1)).start();
    let srv_records = || {
        let output = run(&dig, [&format!("@{own}"), "-p7353", "+short", "_web._tcp.service.serf", "SRV"]);
        let rows = output.stdout.lines().map(|line| line.split([' ', '.']).collect::<Vec<_>>());
        rows.map(|row| format!("{}:{}", row[3], row[2])).collect::<Vec<_>>().join(" ")
    };
    let wait_for_pool = |expected: &str| {
        wait_for("the list", expected, || list(&n1, &[LINE]));
        wait_for("the DNS reply", expected, srv_records);
    };
    wait_for_pool("n1:80 n2:8001 n2:8002 n3:8001 n3:8002");

    let sick = second.file("sick-8002", "");
    wait_for_pool("n1:80 n2:8001 n3:8001 n3:8002");
    let status = n1.ctl(&["status"]).all_output();
    assert!(status.contains("web has a warning on n2 (port 8002)."), "{status}");
    let status = n2.ctl(&["status"]).all_output();
    assert!(status.contains(&format!("Reason: port 8002: {sick}, exit status 1")), "{status}");

    n3.ctl(&["maintenance", "on"]).expect_success();
    wait_for_pool("n1:80 n2:8001");
    let http = SocketAddr::from((own, 7374));
    let groups = json(http, "/prometheus/sd?service=web");
    let mut targets: Vec<_> = groups.as_array().unwrap().iter().map(|group| &group["targets"]).collect();
    targets.sort_by_key(ToString::to_string);
    let both = |host| json!([format!("{}:8001", net.ip(host)), format!("{}:8002", net.ip(host))]);
    assert_eq!(targets, [&json!([format!("{own}:80")]), &both(2), &both(3)]);
    assert_eq!(json(http, "/prometheus/sd?service=web&name=n4"), json!([]));
    for (query, reason) in [("service=web&port=80", "exclude each other"), ("service=", "needs the name")] {
        let (status, _, body) = get(http, &format!("/prometheus/sd?{query}"));
        assert!(status.contains(" 400 ") && body.contains(reason), "{status}: {body}");
    }

    n3.ctl(&["maintenance", "off"]).expect_success();
    fs::remove_file(sick).unwrap();
    wait_for_pool("n1:80 n2:8001 n2:8002 n3:8001 n3:8002");
    n2.kill();
    wait_for_pool("n1:80 n3:8001 n3:8002");
}

#[test]
fn last_host_with_a_working_instance_is_spared() {
    let net = Network::claim();
    let directory = Scratch::new("last");
    directory.file("sick-8002", "");
    let start = |name, host| {
        with_instances(net.agent(name, host), &directory).flag("-event-handler=query:deploy=true")
    };
    let n1 = start("n1", 1).start();
    let n2 = start("n2", 2).join(net.gossip(1)).start();
    let n3 = net.agent("n3", 3).join(net.gossip(1)).start();
    let wait_for_pool = |expected| {
        for agent in [&n1, &n2, &n3] {
            wait_for("the list", expected, || list(agent, &[LINE]));
        }
    };
    wait_for_pool("n1:8001 n2:8001");

    // The deploy does not mend the instance, so the first host stays drained.
    let rollout =
        ["run", "-node=n1", "-node=n2", "-batch=2", "-check=web", "-drain=10ms", "-timeout=5s", "deploy"];
    let report = n3.ctl(&rollout).expect_failure();
    assert!(report.contains("n2: skipped"), "{report}");
    wait_for_pool("n2:8001");
    let refusal = n2.ctl(&["maintenance", "on"]).expect_failure();
    assert!(refusal.contains("n1 is drained"), "{refusal}");

    n1.ctl(&["tags", "-delete=web"]).expect_success();
    wait_for_pool("n1:8001 n2:8001");
    n2.ctl(&["maintenance", "on"]).expect_success();
    wait_for_pool("n1:8001");
}

#[test]
fn each_format_has_the_instances_or_their_members_and_names_those_without_a_port() {
    let net = Network::claim();
    let directory = Scratch::new("formats");
    let n1 = with_instances(net.agent("n1", 1), &directory).start();
    let _n2 = net.agent("n2", 2).tag("web", "passing").tag("web_port", "80;x").join(net.gossip(1)).start();
    wait_for("the list", "n1:8001 n1:8002", || list(&n1, &[LINE]));
    wait_until(soon(), "n2 is listed", || n1.logged("EventMemberJoin: n2"));
    let ip = net.ip(1);
    let row = |port| format!("n1 {ip}:{port} alive web=passing,web_port=8001,8002");
    for (flag, expected) in [
        ("-format=text", format!("{} {}", row(8001), row(8002))),
        ("-format=names", "n1".into()),
        ("-format=addresses", ip.to_string()),
        ("-format=hosts", format!("{ip} n1")),
        ("-line={addr}:{port}", format!("{ip}:8001 {ip}:8002")),
    ] {
        assert_eq!(list(&n1, &[flag]), expected);
        let warning = n1.ctl(&["members", "-service=web", flag]).stderr;
        assert!(
            warning.contains("left out: n2 (the check passes, but has no valid port"),
            "{flag}: {warning}"
        );
    }
    let output = n1.ctl(&["members", "-service=web", "-format=json"]);
    let listed: Value = serde_json::from_str(output.expect_success()).unwrap();
    assert_eq!(listed["members"][1]["addr"], format!("{ip}:8002"));
    assert_eq!(listed["members"][1]["port"], 8002);
    assert!(output.stderr.starts_with(r#"{"warning":"left out: n2"#), "{output}");
    assert_eq!(list(&n1, &[LINE, "-name=n2"]), "");
    assert!(n1.ctl(&["members", "-service="]).expect_failure().contains("needs the name of a check"));
}

#[test]
fn watch_and_file_follow_single_instances_and_reloads() {
    let net = Network::claim();
    let directory = Scratch::new("watch");
    let agent = with_instances(net.agent("n1", 1), &directory).start();
    let _other = net.agent("n2", 2).join(net.gossip(1)).start();
    wait_for("the list", "n1:8001 n1:8002", || list(&agent, &[LINE]));
    let watch = |flags: &[&str]| {
        let rpc = format!("-rpc-addr={}", agent.rpc());
        RunningCommand::watch(&serf_ctl(), &[&["members", "-watch", "-service=web", &rpc], flags].concat())
    };
    let [file, copy] = ["pool", "copy"].map(|name| directory.path().join(name).display().to_string());
    let _writer = watch(&[LINE, &format!("-output={file}"), &format!("-run=cp {file} {copy}")]);
    let changes = watch(&[]);
    let wait_for_both = |expected: &str, change: &str, port: u16| {
        wait_for("the file", expected, || fs::read_to_string(&copy).unwrap_or_default().replace('\n', " "));
        let line = format!("{change} n1 {}:{port}", net.ip(1));
        wait_until(soon(), &line, || {
            let printed = changes.text().split_whitespace().collect::<Vec<_>>().join(" ");
            if printed.contains(&line) { Ok(()) } else { Err(printed) }
        });
    };
    wait_for_both("n1:8001 n1:8002 ", "added", 8002);
    directory.file("sick-8001", "");
    wait_for_both("n1:8002 ", "removed", 8001);
    directory.file("serf.json", &script_check(&directory, &[8003, 8002]));
    agent.ctl(&["reload"]).expect_success();
    wait_for_both("n1:8002 n1:8003 ", "added", 8003);
    assert_eq!(changes.text().matches("removed").count(), 1, "{}", changes.text());

    let refusal = agent.ctl(&["tags", "-set", "web_port=80"]).expect_failure();
    assert!(refusal.contains("has the ports of a check"), "{refusal}");
    has_tags(&agent, "web=passing,web_port=8002,8003").unwrap();
}

#[test]
fn tcp_check_tests_the_maximum_number_of_ports() {
    let net = Network::claim();
    let directory = Scratch::new("many");
    let ports: Vec<u16> = (8001..=8032).collect();
    let check = json!({"tcp": format!("{}:{{port}}", net.ip(1)), "ports": ports, "interval": "1s"});
    let listen = |port: &u16| TcpListener::bind((net.ip(1), *port)).unwrap();
    let _listeners: Vec<_> = ports[1..].iter().map(listen).collect();
    let agent =
        net.agent("n1", 1).settings(&directory, &json!({"checks": {"web": check}}).to_string()).start();
    let listed = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
    wait_until(soon(), "one port fails", || has_tags(&agent, &format!("web=warning,web_port=!{listed}")));
}

#[test]
fn instances_are_listed_through_an_agent_that_does_not_know_them() {
    let Some(program) = hashicorp_serf() else { return };
    let net = Network::claim();
    let directory = Scratch::new("peer");
    directory.file("sick-8001", "");
    let _n1 = with_instances(net.agent("n1", 1), &directory).start();
    let peer = net.agent("n2", 2).program(&program).join(net.gossip(1)).start();
    wait_for("the list", "n1:8002", || list(&peer, &[LINE]));
}
