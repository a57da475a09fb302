//! Metrics for statsd, statsite and Prometheus, and on standard error after SIGUSR1.

use crate::harness::{Network, Scratch, Signal, soon, wait_until, within};
use crate::http::send;
use serf::telemetry::metric_types::{Metric, Value};
use serf::telemetry::metrics;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::time::Duration;

/// Returns the names in one column of the table of metrics in `man serf-agent`.
fn documented(column: usize) -> BTreeSet<String> {
    let table = metrics::markdown_table();
    let rows = table.iter().filter(|line| line.starts_with("| `"));
    let names = rows.filter_map(|row| row.split('`').nth(2 * column + 1));
    let names: BTreeSet<String> = names.map(str::to_string).collect();
    assert!(names.len() > 50, "the documentation contains a table of metrics: {names:?}");
    names
}

/// Checks whether the documentation contains a name, either exactly or as a family whose last part is chosen by the
/// user.
fn is_documented(reference: &BTreeSet<String>, name: &str) -> bool {
    let family = name.rsplit_once('.').map(|(family, _)| format!("{family}.NAME"));
    reference.contains(name) || family.is_some_and(|family| reference.contains(&family))
}

fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap().trim().replace([':', ' '], "_")
}

/// Checks lines in statsd format: the syntax, and that each name is documented. Returns the names.
fn statsd_names(lines: &str) -> BTreeSet<String> {
    let reference = documented(1);
    let host = format!("serf-agent.{}.", host_name());
    let mut names = BTreeSet::new();
    for line in lines.lines() {
        let (name, rest) = line.split_once(':').unwrap_or_else(|| panic!("no value: '{line}'"));
        let mut parts = rest.split('|');
        let value: f64 = parts.next().unwrap().parse().unwrap_or_else(|e| panic!("{e}: '{line}'"));
        let kind = parts.next().unwrap_or_else(|| panic!("no kind: '{line}'"));
        assert!(value >= 0.0 && ["c", "g", "ms"].contains(&kind), "'{line}'");
        let name = match kind {
            "g" => name.replacen(&host, "serf-agent.", 1),
            _ => name.to_string(),
        };
        assert!(is_documented(&reference, &name), "the reference has no '{name}'");
        names.insert(name);
    }
    names
}

/// Metrics that every report contains.
const COMMON_METRICS: [&str; 4] = [
    "serf-agent.memberlist.health.score",
    "serf-agent.runtime.num_goroutines",
    "serf-agent.serf.member.join",
    "serf-agent.agent.ipc.command",
];

#[track_caller]
fn check_names(names: &BTreeSet<String>, expected: &[&str]) -> Result<(), String> {
    let missing: Vec<_> = expected.iter().filter(|name| !names.contains(**name)).collect();
    if missing.is_empty() { Ok(()) } else { Err(format!("no {missing:?} among {names:?}")) }
}

#[test]
fn metrics_are_sent_to_statsd_and_statsite() {
    let net = Network::claim();
    let scratch = Scratch::new("sinks");
    let statsd = UdpSocket::bind((net.ip(2), 8125)).unwrap();
    statsd.set_nonblocking(true).unwrap();
    let statsite = TcpListener::bind((net.ip(2), 8125)).unwrap();
    statsite.set_nonblocking(true).unwrap();
    let ip = net.ip(2);
    let settings = format!(r#"{{"statsd_addr": "{ip}:8125", "statsite_addr": "{ip}:8125"}}"#);
    let n1 = net.agent("n1", 1).settings(&scratch, &settings).start();
    n1.ctl(&["event", "deploy", "payload"]).expect_success();
    assert!(n1.thread_names().iter().any(|name| name == "serf-metrics"));

    let expected =
        [&COMMON_METRICS[..], &["serf-agent.serf.events", "serf-agent.serf.events.deploy"]].concat();
    let mut received = String::new();
    wait_until(within(40), "statsd receives the event counter", || {
        let mut datagram = [0; 65536];
        while let Ok(n) = statsd.recv(&mut datagram) {
            assert!(n <= 1400, "a datagram of {n} bytes");
            received += std::str::from_utf8(&datagram[..n]).unwrap();
        }
        check_names(&statsd_names(&received), &expected)
    });

    let (mut stream, _) =
        wait_until(soon(), "the agent connects to statsite", || statsite.accept().map_err(|e| e.to_string()));
    stream.set_nonblocking(true).unwrap();
    let mut bytes = Vec::new();
    wait_until(within(40), "statsite receives the event counter", || {
        let _ = stream.read_to_end(&mut bytes);
        let whole = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        check_names(&statsd_names(std::str::from_utf8(&bytes[..whole]).unwrap()), &expected)
    });

    // The agent has to reconnect after the receiver closed the connection.
    drop(stream);
    let (mut stream, _) = wait_until(within(60), "the agent reconnects to statsite", || {
        statsite.accept().map_err(|e| e.to_string())
    });
    stream.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
    stream.set_nonblocking(false).unwrap();
    let mut byte = [0];
    assert_eq!(stream.read(&mut byte).unwrap(), 1, "statsite receives metrics again");
}

#[test]
fn prometheus_sees_the_checks_and_the_concerns() {
    let net = Network::claim();
    let scratch = Scratch::new("prometheus-concerns");
    let addr = SocketAddr::new(net.ip(1).into(), 9102);
    let settings = serde_json::json!({
        "metrics_addr": addr,
        "checks": {"web": {"script": "exit 2", "failures": 1}, "api": {"script": "true"}},
        "leader": {"vip": {"voters": 1, "start": "true", "stop": "true", "check": "web"}},
    });
    let agent = net.agent("n1", 1).settings(&scratch, &settings.to_string()).start();
    let wait_for_gauges = |expected: &[&str]| {
        wait_until(soon(), &format!("only {expected:?} are not 0"), || {
            let response = send(addr, "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n");
            assert!(!response.contains("no-key") && response.contains("serf_concerns{kind=\"drain\"} 0\n"));
            let is_new =
                |line: &&str| line.starts_with("serf_check_state") || line.starts_with("serf_concerns");
            let found: Vec<&str> =
                response.lines().filter(is_new).filter(|line| !line.ends_with(" 0")).collect();
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        })
    };
    wait_for_gauges(&[
        r#"serf_check_state{name="api",state="passing"} 1"#,
        r#"serf_check_state{name="web",state="critical"} 1"#,
        r#"serf_concerns{kind="leader"} 1"#,
        r#"serf_concerns{kind="critical-check"} 1"#,
        r#"serf_concerns{kind="election"} 1"#,
    ]);
    agent.ctl(&["maintenance", "on", "-force"]).expect_success();
    wait_for_gauges(&[
        r#"serf_check_state{name="api",state="maintenance"} 1"#,
        r#"serf_check_state{name="web",state="maintenance"} 1"#,
        r#"serf_concerns{kind="leader"} 1"#,
        r#"serf_concerns{kind="maintenance"} 1"#,
    ]);
}

#[test]
fn prometheus_can_scrape_all_documented_metrics() {
    let net = Network::claim();
    let scratch = Scratch::new("prometheus");
    let addr = SocketAddr::new(net.ip(1).into(), 9102);
    let n1 = net.agent("n1", 1).settings(&scratch, &format!(r#"{{"metrics_addr": "{addr}"}}"#)).start();
    n1.ctl(&["event", "deploy", "payload"]).expect_success();

    let response = send(addr, "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n");
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    assert!(head.contains("Content-Type: text/plain; version=0.0.4\r\n"), "{head}");
    assert!(head.contains("Connection: close"), "{head}");
    let reference = documented(0);
    let mut seen = BTreeSet::new();
    for line in body.lines().filter(|line| !line.starts_with('#')) {
        let (name, value) = line.rsplit_once(' ').unwrap();
        let value: f64 = value.parse().unwrap_or_else(|e| panic!("{e}: '{line}'"));
        assert!(value >= 0.0, "'{line}'");
        let name = name.split('{').next().unwrap();
        let plain = name.trim_end_matches("_sum").trim_end_matches("_count");
        assert!(reference.contains(name) || reference.contains(plain), "the reference has no '{name}'");
        seen.insert(plain.to_string());
    }
    // A family has no values until it has a member, such as an election or a check.
    let is_family = |metric: &&Metric| {
        matches!(metric.value, Value::CounterFamily(_) | Value::GaugeFamily(_) | Value::ScrapedFamily(_))
    };
    let names = metrics::all().filter(|metric| !is_family(metric)).map(Metric::prometheus_name);
    let missing: Vec<_> = names.filter(|name| !seen.contains(name)).collect();
    assert!(missing.is_empty(), "not served: {missing:?}");
    assert!(body.contains("\nserf_user_events_total 1\n"), "{body}");
    assert!(body.contains("\nserf_user_events_by_name_total{name=\"deploy\"} 1\n"), "{body}");
    assert!(body.contains("\nserf_members_alive 1\n"), "{body}");

    assert!(send(addr, "GET / HTTP/1.0\r\n\r\n").starts_with("HTTP/1.1 404 "));
    assert!(send(addr, "POST /metrics HTTP/1.0\r\n\r\n").starts_with("HTTP/1.1 405 "));
    assert!(send(addr, "nonsense\r\n\r\n").starts_with("HTTP/1.1 400 "));

    // Silent connections have to time out, so that new clients can connect again.
    let silent: Vec<_> = (0..40).map(|_| TcpStream::connect(addr).unwrap()).collect();
    wait_until(within(30), "the silent connections have timed out", || {
        let mut stream = TcpStream::connect(addr).map_err(|e| e.to_string())?;
        stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        let mut result = String::new();
        let asked = stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n");
        let read = asked.and_then(|()| stream.read_to_string(&mut result));
        if result.contains(" 200 OK") { Ok(()) } else { Err(format!("{read:?}")) }
    });
    drop(silent);

    if let Ok(curl) = Command::new("curl").args(["-sf", &format!("http://{addr}/metrics")]).output() {
        assert!(curl.status.success());
        assert!(String::from_utf8_lossy(&curl.stdout).contains("\nserf_threads "));
    }
    assert!(!n1.log().contains("Metrics are served at"), "a loopback address needs no warning");
}

#[test]
fn public_metrics_cause_a_warning_and_a_used_port_is_named() {
    let net = Network::claim();
    let scratch = Scratch::new("warned");
    // Port 0 lets the system choose a free port.
    let n1 = net.agent("n1", 1).settings(&scratch, r#"{"metrics_addr": "0.0.0.0:0"}"#).start();
    wait_until(soon(), "the agent warns about the public address", || {
        n1.logged("Metrics are served at 0.0.0.0")
    });
    let occupied = TcpListener::bind((net.ip(2), 0)).unwrap();
    let addr = occupied.local_addr().unwrap();
    let result = net.agent("n1", 2).settings(&scratch, &format!(r#"{{"metrics_addr": "{addr}"}}"#)).run();
    assert!(result.expect_failure().contains(&format!("metrics listener on {addr}")), "{result}");
}

#[test]
fn sigusr1_prints_the_metrics() {
    let net = Network::claim();
    let mut n1 = net.agent("n1", 1).start();
    n1.ctl(&["event", "deploy", "payload"]).expect_success();
    n1.signal(Signal::User1);
    let expected =
        [&COMMON_METRICS[..], &["serf-agent.serf.events", "serf-agent.serf.events.deploy"]].concat();
    let reference = documented(1);
    wait_until(soon(), "the metrics are on standard error", || {
        let mut names = BTreeSet::new();
        for line in n1.log().lines().filter(|line| line.starts_with('[')) {
            // Example: `[2026-11-22 19:02:20 +0000 UTC][C] 'serf-agent.serf.events': Count: 1 Sum: 1.000`
            let name = line.split('\'').nth(1).ok_or_else(|| format!("no name in '{line}'"))?;
            let kind = &line[line.find("][").unwrap_or(0)..];
            assert!(["][G] '", "][C] '", "][S] '"].iter().any(|k| kind.starts_with(k)), "'{line}'");
            assert!(is_documented(&reference, name), "the reference has no '{name}'");
            names.insert(name.to_string());
        }
        check_names(&names, &expected)
    });
    assert!(n1.is_running());
}

/// If standard error is a pipe without a reader, only the dump may be lost.
#[test]
fn unread_metrics_dump_does_not_block_the_agent() {
    let net = Network::claim();
    let scratch = Scratch::new("unread");
    let fifo = scratch.path().join("stderr");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    // Opening the pipe for reading and writing does not require a reader.
    let spec = net.agent("n1", 1).stderr_to(&fifo);
    let mut n1 = spec.start();
    for _ in 0..40 {
        n1.signal(Signal::User1);
        assert!(n1.members().is_ok());
    }
    wait_until(soon(), "the agent reports that standard error has no reader", || {
        n1.signal(Signal::User1);
        n1.logged("Nobody reads standard error")
    });
    n1.signal(Signal::Interrupt);
    assert_eq!(n1.wait_exit(within(20)).code(), Some(0));
}
