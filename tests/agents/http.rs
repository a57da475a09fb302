//! The HTTP interface of an agent, tested with plain sockets and Prometheus's `promtool`. `status_page` has a browser.

use crate::harness::netns::Hosts;
use crate::harness::notes::skip;
use crate::harness::virtual_host::boot;
use crate::harness::{Agent, Network, Scratch, Signal, check_throughout, run, soon, wait_until, within};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const PORT: u16 = 7374;

/// Sends a request and returns the complete response.
pub(crate) fn send(addr: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(15))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Requests a path and returns the status line, headers and body of the response.
pub(crate) fn get(addr: SocketAddr, path: &str) -> (String, String, String) {
    let response = send(addr, &format!("GET {path} HTTP/1.1\r\nHost: {addr}\r\n\r\n"));
    let (head, body) = response.split_once("\r\n\r\n").expect("the response has a body");
    let (status, headers) = head.split_once("\r\n").expect("the response has headers");
    (status.to_string(), headers.to_string(), body.to_string())
}

pub(crate) fn json(addr: SocketAddr, path: &str) -> Value {
    let (status, headers, body) = get(addr, path);
    assert_eq!(status, "HTTP/1.1 200 OK", "{body}");
    assert!(headers.contains("Content-Type: application/json"), "{headers}");
    serde_json::from_str(&body).unwrap_or_else(|e| panic!("{e}: {body}"))
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|member| member["name"].as_str().unwrap()).collect()
}

/// Starts an agent that serves HTTP on its own address.
pub(crate) fn start_with_http(net: &Network, name: &str, host: u8) -> (Agent, SocketAddr) {
    let addr = SocketAddr::new(net.ip(host).into(), PORT);
    (net.agent(name, host).flag(format!("-http-addr={}", net.ip(host))).tag("role", "web").start(), addr)
}

#[test]
fn members_are_served_as_json() {
    let net = Network::claim();
    let (n1, addr) = start_with_http(&net, "n1", 1);
    let mut n2 = net.agent("n2", 2).join(net.gossip(1)).tag("role", "db").start();
    wait_until(soon(), "n1 lists both", || match names(&json(addr, "/members")["members"])[..] {
        ["n1", "n2"] => Ok(()),
        ref other => Err(format!("{other:?}")),
    });
    let printed: Value = serde_json::from_str(n1.ctl(&["members", "-format=json"]).expect_success()).unwrap();
    assert_eq!(json(addr, "/members"), printed, "the JSON is the same as that of the command");
    assert_eq!(names(&json(addr, "/members?tag.role=w.b&status=alive")["members"]), ["n1"]);
    assert_eq!(names(&json(addr, "/members?name=n%5B2-9%5D+")["members"]), ["n2"]);
    assert_eq!(names(&json(addr, "/members?status=left")["members"]), [""; 0]);
    assert_eq!(get(addr, "/healthz").0, "HTTP/1.1 200 OK");

    let targets = json(addr, "/prometheus/sd?port=9100&tag.role=db");
    let target = format!("{}:9100", net.ip(2));
    assert_eq!(
        targets,
        serde_json::json!([{ "targets": [target], "labels": {
        "__meta_serf_name": "n2", "__meta_serf_status": "alive", "__meta_serf_tag_role": "db" } }])
    );

    // Prometheus still has to scrape failed members. An agent that loses all other members in silence is unhealthy.
    let mut n3 = net.agent("n3", 3).join(net.gossip(1)).start();
    [&mut n2, &mut n3].into_iter().for_each(|agent| agent.signal(Signal::Stop));
    wait_until(soon(), "n1 is isolated", || {
        match (get(addr, "/healthz"), n1.info("serf", "failed")?.as_str()) {
            ((status, _, why), "2") if status.contains(" 503 ") && why.contains("isolated") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(send(addr, "OPTIONS / HTTP/1.0\r\n\r\n").starts_with("HTTP/1.1 503 "), "as with GET /healthz");
    let labels = &json(addr, "/prometheus/sd?port=9100&tag.role=db")[0]["labels"];
    assert_eq!(labels["__meta_serf_status"], "failed");
}

#[test]
fn isolation_outlasts_reaping_and_a_refusing_seed_until_the_user_gives_the_members_up() {
    let net = Network::claim();
    let scratch = Scratch::new("reaped");
    let settings = format!(
        r#"{{"http_addr": "{}", "reconnect_interval": "1s", "reconnect_timeout": "2s", "retry_interval": "1s",
            "retry_join": ["{}", "{}"]}}"#,
        net.ip(1),
        net.gossip(2),
        net.gossip(9)
    );
    let n1 = net.agent("n1", 1).settings(&scratch, &settings).start();
    let mut others = [2, 3].map(|host| net.agent(&format!("n{host}"), host).join(net.gossip(1)).start());
    others.iter_mut().for_each(|agent| agent.signal(Signal::Stop));
    let health = || get((net.ip(1), PORT).into(), "/healthz").2;
    let is_isolated = || match (n1.info("serf", "members")?, health()) {
        (members, why) if members == "1" && why.contains("cannot reach the other members") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_until(within(120), "the others are reaped", is_isolated);
    check_throughout(Duration::from_secs(3), "n1 is isolated", is_isolated);
    let file = scratch.file("members", "n2\nn3\n");
    for (name, contact) in [("typo", "isolated"), ("n2", "lost-only-peer"), ("n3", "connected")] {
        n1.ctl(&["force-leave", name]).expect_success();
        assert_eq!(n1.info("serf", "contact").unwrap(), contact, "{name}");
    }
    assert_eq!(health(), "ok\n");
    n1.ctl(&["members", "-name=n[23]", "-format=names", &format!("-output={file}")]).expect_success();
    assert_eq!(std::fs::read_to_string(file).unwrap(), "");
}

#[test]
fn survivor_whose_last_peer_refuses_connections_is_not_isolated() {
    let net = Network::claim();
    let scratch = Scratch::new("survivor");
    let (n1, addr) = start_with_http(&net, "n1", 1);
    let mut others = [2, 3].map(|host| net.agent(&format!("n{host}"), host).join(net.gossip(1)).start());
    let file = scratch.file("members", "old");
    for (other, failed) in others.iter_mut().zip(["1", "2"]) {
        other.kill();
        wait_until(soon(), "n1 lists the failure", || {
            n1.info("serf", "failed").and_then(|it| if it == failed { Ok(()) } else { Err(it) })
        });
    }
    assert_eq!(get(addr, "/healthz").0, "HTTP/1.1 200 OK");
    n1.ctl(&["members", "-status=alive", "-format=names", &format!("-output={file}")]).expect_success();
    assert_eq!(std::fs::read_to_string(file).unwrap(), "n1\n");
}

#[test]
fn survivor_of_a_pair_is_healthy_and_a_refused_reconnect_ends_its_doubts() {
    let net = Network::claim();
    let scratch = Scratch::new("pair");
    let settings = format!(r#"{{"http_addr": "{}", "reconnect_interval": "1s"}}"#, net.ip(1));
    let n1 = net.agent("n1", 1).settings(&scratch, &settings).start();
    let mut n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    let wait_for = |expected: &str| {
        wait_until(soon(), expected, || {
            n1.info("serf", "contact").and_then(|it| if it == expected { Ok(()) } else { Err(it) })
        });
    };
    n2.signal(Signal::Stop);
    wait_until(soon(), "n2 has failed", || n1.logged("EventMemberFailed"));
    wait_for("lost-only-peer");
    assert_eq!(get((net.ip(1), PORT).into(), "/healthz").0, "HTTP/1.1 200 OK");
    n2.kill();
    wait_for("connected");
}

#[test]
fn health_is_served_while_the_lookup_of_statsd_hangs() {
    let (Some(_), Some(hosts)) = (crate::harness::peers::tool("curl"), Hosts::claim(1)) else { return };
    let [machine] = boot(&hosts);
    machine.write("etc/serf/agent.json", r#"{"statsd_addr": "statsd.example", "http_addr": "127.0.0.1"}"#);
    // Opening this pipe blocks for ever.
    machine.run("rm /etc/hosts; mkfifo /etc/hosts");
    let _agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    check_throughout(Duration::from_secs(3), "/healthz responds", || {
        machine.try_run("curl -sm 20 --noproxy '*' 127.0.0.1:7374/healthz").map(drop)
    });
}

#[test]
fn requests_get_the_correct_http_status() {
    let net = Network::claim();
    let (n1, addr) = start_with_http(&net, "n1", 1);
    for (request, status) in [
        ("GET /nothing HTTP/1.0\r\n\r\n", "404 Not Found"),
        ("POST /members HTTP/1.0\r\n\r\n", "405 Method Not Allowed"),
        ("OPTIONS /healthz HTTP/1.0\r\n\r\n", "200 OK"),
        ("OPTIONS / HTTP/1.0\r\n\r\n", "200 OK"),
        ("OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n", "200 OK"),
        ("GET /members?colour=red HTTP/1.0\r\n\r\n", "400 Bad Request"),
        ("GET /members?name=%28 HTTP/1.0\r\n\r\n", "400 Bad Request"),
        ("GET /prometheus/sd HTTP/1.0\r\n\r\n", "400 Bad Request"),
        ("nonsense\r\n\r\n", "400 Bad Request"),
        // DNS rebinding: the domain of a malicious web page that resolves to the agent's address.
        ("GET /members HTTP/1.1\r\nHost: evil.example:7374\r\n\r\n", "421 Misdirected Request"),
        ("GET http://evil.example/members HTTP/1.1\r\nHost: localhost\r\n\r\n", "421 Misdirected Request"),
        ("GET /members HTTP/1.1\r\nHost: localhost:7374\r\n\r\n", "200 OK"),
        ("GET http://localhost:7374/members HTTP/1.1\r\nHost: x\r\n\r\n", "200 OK"),
        ("GET /members HTTP/1.1\r\n\r\n", "400 Bad Request"),
    ] {
        let response = send(addr, request);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}\r\nDate: ")), "{request}: {response}");
    }
    for path in ["/", "/healthz", "/members", "/metrics"] {
        let response = send(addr, &format!("HEAD {path} HTTP/1.0\r\n\r\n"));
        assert!(response.starts_with("HTTP/1.1 200 OK\r\n") && response.ends_with("\r\n\r\n"), "{response}");
        assert_eq!(response.matches("\r\n\r\n").count(), 1, "the response has no body: {response}");
    }

    // Silent connections must not delay other requests until they time out.
    let silent: Vec<_> = (0..40).map(|_| TcpStream::connect(addr).unwrap()).collect();
    assert!(get(addr, "/metrics").2.contains("\nserf_build_info{"));
    drop(silent);
    assert_eq!(n1.log_count("HTTP is served at"), 0, "a loopback address needs no warning");
}

#[test]
fn foreign_host_names_get_only_the_paths_for_probes_at_any_address() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    let _agent = machine.agent(&hosts, 1, &["-http-addr=0.0.0.0"]);
    let host_name = machine.run("uname -n");
    for (host, path, status) in [
        ("www.example.com", "/", "421"),
        ("www.example.com", "/members", "421"),
        ("www.example.com", "/prometheus/sd?port=1", "421"),
        ("n1.example.com", "/status", "421"),
        ("www.example.com", "/metrics", "200"),
        ("www.example.com", "/healthz", "200"),
        ("www.example.com", "/readyz", "200"),
        ("10.0.0.1:7374", "/members", "200"),
        ("N1:7374", "/members", "200"),
        ("n1.local", "/members", "200"),
        (host_name.trim(), "/members", "200"),
    ] {
        let curl = format!(
            "curl -s --noproxy '*' -o /dev/null -w '%{{http_code}}' -H 'Host: {host}' '127.0.0.1:7374{path}'"
        );
        assert_eq!(machine.run(&curl), status, "{host}{path}");
    }
}

#[test]
fn prometheus_gets_no_targets_before_the_first_join() {
    let net = Network::claim();
    let addr = SocketAddr::new(net.ip(1).into(), PORT);
    let seed = format!("-retry-join={}", net.gossip(2));
    let _n1 = net.agent("n1", 1).flag(format!("-http-addr={}", net.ip(1))).flag(seed).start();
    assert_eq!(get(addr, "/prometheus/sd?port=9100").0, "HTTP/1.1 503 Service Unavailable");
    let _n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    wait_until(soon(), "both hosts are targets", || {
        let (_, _, body) = get(addr, "/prometheus/sd?port=9100");
        if body.matches(":9100").count() == 2 { Ok(()) } else { Err(body) }
    });
}

#[test]
fn configured_key_is_required() {
    let net = Network::claim();
    let scratch = Scratch::new("http-key");
    let settings = r#"{"http_addr": "0.0.0.0:7375", "rpc_auth": "s3cret"}"#;
    let n1 = net.agent("n1", 1).settings(&scratch, settings).env("SERF_RPC_AUTH", "s3cret").start();
    let addr = SocketAddr::new(net.ip(1).into(), 7375);
    for path in ["/members", "/metrics", "/status", "/prometheus/sd?port=1"] {
        let asks = |header: &str| send(addr, &format!("GET {path} HTTP/1.0\r\n{header}\r\n"));
        for wrong in ["", "Authorization: Bearer s3cre\r\n", "Authorization: Basic s3cret\r\n"] {
            assert!(asks(wrong).starts_with("HTTP/1.1 401 "), "{path} {wrong}");
        }
        assert!(asks("Authorization: Bearer s3cret\r\n").starts_with("HTTP/1.1 200 "), "{path}");
    }
    // The status page and the health check do not require the key. The page asks for the key before it shows data.
    assert!(["/", "/healthz"].iter().all(|path| get(addr, path).0 == "HTTP/1.1 200 OK"));
    wait_until(soon(), "the agent warns about the public address", || {
        n1.logged("HTTP is served at 0.0.0.0:7375, beyond")
    });
}

#[test]
fn reload_adds_replaces_and_removes_the_auth_key() {
    let net = Network::claim();
    let scratch = Scratch::new("http-reload");
    let mut n1 =
        net.agent("n1", 1).flag(format!("-http-addr={}", net.ip(1))).settings(&scratch, "{}").start();
    let addr = SocketAddr::new(net.ip(1).into(), PORT);
    let is_accepted = |key: &&str| {
        let request = format!("GET /members HTTP/1.0\r\nAuthorization: Bearer {key}\r\n\r\n");
        send(addr, &request).starts_with("HTTP/1.1 200 ")
    };
    for (auth_key, expected) in [("one", &["one"][..]), ("two", &["two"]), ("", &["one", "two"])] {
        scratch.file("serf.json", &format!(r#"{{"rpc_auth": "{auth_key}"}}"#));
        n1.signal(Signal::Hangup);
        wait_until(soon(), &format!("only {expected:?} is accepted"), || {
            let accepted: Vec<&str> = ["one", "two"].into_iter().filter(is_accepted).collect();
            if accepted == expected { Ok(()) } else { Err(format!("{accepted:?}")) }
        });
    }
}

#[test]
fn status_page_shows_a_client_without_the_auth_key_only_what_other_users_can_read() {
    let net = Network::claim();
    let scratch = Scratch::new("http-readers");
    let spec = net.agent("n1", 1).flag(format!("-http-addr={}", net.ip(1)));
    let addr = SocketAddr::new(net.ip(1).into(), PORT);
    let web = format!(r#"{{"checks": {{"web": {{"http": "http://{addr}/absent", "interval": "1s"}}}}}}"#);
    let spec = spec.flag(format!("-config-file={}", scratch.file("web.json", &web)));
    let mut n1 = spec.flag("-check=db=echo password=hunter2").settings(&scratch, "{}").start();
    n1.ctl(&["event", "-coalesce=false", "secret-event"]).expect_success();
    n1.ctl(&["query", "-timeout=100ms", "secret-query"]).expect_success();
    let secrets = ["hunter2", "404 Not Found", "secret-event", "secret-query"];
    for (settings, expected) in [
        (r#"{"rpc_auth": "key"}"#, &secrets[..]),
        ("{}", &[]),
        (r#"{"rpc_users": [], "rpc_auth": "key"}"#, &secrets),
        (r#"{"rpc_users": ["*"]}"#, &[]),
        (r#"{"rpc_users": []}"#, &[]),
    ] {
        scratch.file("serf.json", settings);
        n1.signal(Signal::Hangup);
        wait_until(soon(), &format!("{settings} shows {expected:?}"), || {
            let response = send(addr, "GET /status HTTP/1.0\r\nAuthorization: Bearer key\r\n\r\n");
            let shown: Vec<&str> = secrets.into_iter().filter(|secret| response.contains(secret)).collect();
            if shown == expected && response.contains("agent started") { Ok(()) } else { Err(response) }
        });
    }
    assert_eq!(json(addr, "/status")["checks"]["db"], "(hidden; see rpc_users)");
}

/// Returns the first of these programs that is installed, or skips the test.
pub(crate) fn installed(programs: &[&str]) -> Option<String> {
    let runs = |program: &&&str| Command::new(program).arg("--version").output().is_ok();
    let found = programs.iter().find(runs).map(|program| program.to_string());
    found.or_else(|| skip(&format!("none of {programs:?} is installed")))
}

#[test]
fn status_page_runs_only_its_own_script() {
    let net = Network::claim();
    let (_n1, addr) = start_with_http(&net, "n1", 1);
    let (_, headers, page) = get(addr, "/");
    let nonce = page.split("<script type=\"module\" nonce=\"").nth(1).unwrap().split('"').next().unwrap();
    assert!(headers.contains(&format!("script-src 'nonce-{nonce}'")), "{headers}");
    assert!(headers.contains("default-src 'none'"), "{headers}");
    assert_ne!(get(addr, "/").2, page, "each page has a new nonce");
    assert!(!page.contains("innerHTML") && !page.contains("NONCE"));
}

#[test]
fn data_of_the_status_page_names_failing_checks_and_leaders() {
    let net = Network::claim();
    let (n1, addr) = start_with_http(&net, "n1", 1);
    n1.ctl(&["tags", "-set=web=critical", "-set=primary=active"]).expect_success();
    // This voter declares the tag `primary` as an election.
    let scratch = Scratch::new("page-data");
    let n2 = net.agent("n2", 2).settings(&scratch, r#"{"leader": {"primary": {"voters": 3}}}"#);
    n2.tag("web", "passing").join(net.gossip(1)).start().kill();
    wait_until(within(60), "n2 has failed", || {
        let data = json(addr, "/status");
        if data["members"][1]["status"] == "failed" { Ok(()) } else { Err(data.to_string()) }
    });
    let data = json(addr, "/status");
    assert_eq!(data["attention"][0]["kind"], "failed-member");
    assert_eq!(data["attention"][1]["message"], "web is critical on n1");
    assert_eq!(data["leadership"][0]["name"], "primary");
    assert_eq!(
        data["members"][0]["highlights"],
        serde_json::json!({ "primary": "leader", "web": "critical" })
    );
    assert_eq!(data["members"][1]["outdated"], serde_json::json!(["web"]));
    assert_eq!(data["members"][1]["tags"]["web"], "passing", "the list of tags stays complete");
}

#[test]
fn prometheus_accepts_metrics_and_alert_rules() {
    let Some(promtool) = installed(&["promtool"]) else { return };
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/monitoring/alerts.yml");
    let checked = Command::new(&promtool).args(["check", "rules"]).arg(rules).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/agents/alert_rules.yml");
    run(Path::new(&promtool), [Path::new("test"), Path::new("rules"), &cases]).expect_success();

    let net = Network::claim();
    let (_n1, addr) = start_with_http(&net, "n1", 1);
    let mut check = Command::new(&promtool);
    let check = check.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut check = check.spawn().unwrap();
    check.stdin.take().unwrap().write_all(get(addr, "/metrics").2.as_bytes()).unwrap();
    let checked = check.wait_with_output().unwrap();
    // promtool also criticises metric names, which are given by Serf. Exit code 1 means that it cannot parse the
    // metrics.
    assert_ne!(checked.status.code(), Some(1), "{}", String::from_utf8_lossy(&checked.stderr));
}
