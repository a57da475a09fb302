//! The checks `http` and `tcp` with real servers, and with servers that misbehave.

use super::wait_for_reason;
use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::Machine;
use crate::harness::{Agent, check_throughout, soon, wait_until};
use serde_json::{Map, json};
use std::time::Duration;

const NGINX_CONF: &str = "pid /run/nginx.pid; error_log /run/nginx.log info; events {}
    http { access_log off; server {
        listen 80; root /run;
        location /moved { return 301 https://example.com/?token=1; }
        location /proxy { proxy_pass http://127.0.0.1:9; error_log /dev/null; }
    } }";
const HAPROXY_CONF: &str = "listen web\n mode http\n bind :81\n monitor-uri /health\n";

fn boot(programs: &[&str]) -> Option<(Hosts, Machine)> {
    programs.iter().try_for_each(|name| tool(name).map(drop))?;
    let hosts = Hosts::claim(1)?;
    let machine = Machine::boot(&hosts, 1);
    Some((hosts, machine))
}

/// Starts an agent with a check for each URL or address, and waits for the expected states and reasons.
fn check_table(hosts: &Hosts, machine: &Machine, table: &[(&str, &str)]) -> Agent {
    let mut checks = Map::new();
    for (number, (target, _)) in table.iter().enumerate() {
        let key = if target.starts_with("http:") { "http" } else { "tcp" };
        checks.insert(
            format!("c{number}"),
            json!({key: target, "interval": "1s", "timeout": "1s", "failures": 1}),
        );
    }
    machine.write("etc/serf/checks.json", &json!({"checks": checks}).to_string());
    let agent = machine.agent(hosts, 1, &["-config-dir=/etc/serf"]);
    for (number, (_, expected)) in table.iter().enumerate() {
        wait_for_reason(&agent, &format!("c{number}"), expected);
    }
    agent
}

#[test]
fn real_servers_give_plain_reasons_and_log_no_errors() {
    let Some((hosts, machine)) = boot(&["nginx", "haproxy", "busybox", "python3"]) else { return };
    machine.write("etc/nginx.conf", NGINX_CONF);
    machine.write("etc/haproxy.cfg", HAPROXY_CONF);
    machine.run(
        "exec > /dev/null 2>&1; cd /run; rm /etc/hosts; seq 10000 > health; chmod 644 health
         nginx -c /etc/nginx.conf; haproxy -D -n 50 -f /etc/haproxy.cfg; busybox httpd -p '[::1]:82'
         ip addr add fe80::7/64 dev eth0 nodad; busybox httpd -p 85
         python3 -m http.server 83 2> python.log &",
    );
    let table = [
        ("http://localhost/health", "passing: 200 OK"),
        (
            "http://localhost/moved",
            "critical: 301 Moved Permanently, a redirect to https://example.com/?...;",
        ),
        ("http://localhost/proxy", "critical: 502 Bad Gateway"),
        ("http://10.99.0.1:81/health", "passing: 200 OK"),
        ("http://localhost:81", "critical: 503 Service Unavailable"),
        ("http://localhost:82/health", "passing: 200 OK"),
        ("http://[::1]:82/absent", "critical: 404 Not Found"),
        ("http://localhost:83/health", "passing: 200 OK"),
        ("http://localhost:84", "critical: connection refused (127.0.0.1:84)"),
        ("localhost:81", "passing: connection accepted"),
        ("tcp://localhost:81", "passing: connection accepted"),
        ("http://[fe80::7%25eth0]:85/health", "passing: 200 OK"),
        ("localhost:82", "passing: connection accepted"),
        ("127.0.0.1:82", "critical: connection refused"),
    ];
    let agent = check_table(&hosts, &machine, &table);
    agent.wait_logged(1, "Check 'c4' is critical: 503 Service Unavailable");
    machine.run("! grep -i -e 'broken pipe' -e reset -e prematurely /run/nginx.log /run/python.log");
}

#[test]
fn bad_servers_delay_neither_other_checks_nor_the_shutdown() {
    let Some((hosts, machine)) = boot(&["python3"]) else { return };
    machine.write("etc/bad_server.py", include_str!("bad_server.py"));
    machine.run("echo options timeout:30 attempts:5 >> /etc/resolv.conf; python3 /etc/bad_server.py > /dev/null 2>&1 &");
    let table = [
        ("http://localhost/hang", "critical: no response within 1s"),
        ("http://localhost/drip", "critical: no response within 1s"),
        ("http://localhost/flood", "critical: the headers exceed 64 KiB"),
        ("http://localhost/interim", "critical: the headers exceed 64 KiB"),
        ("http://localhost/close", "critical: connection closed without"),
        ("http://localhost/ssh", "critical: the response is not valid HTTP"),
        ("http://localhost/odd", "critical: 302 Go, a redirect to /??2J;"),
        ("silent.test:80", "critical: cannot resolve 'silent.test': no response within 1s"),
        ("http://localhost/hints", "passing: 200 OK"),
        ("http://localhost/late", "passing: 200 OK"),
        ("http://localhost/endless", "passing: 200 OK"),
    ];
    let mut agent = check_table(&hosts, &machine, &table);
    check_throughout(Duration::from_secs(5), "at most one lookup", || {
        let threads = machine.run("cat /proc/$(pidof serf)/task/*/comm || true");
        if threads.matches("serf-check-dns").count() <= 1 { Ok(()) } else { Err(threads) }
    });
    machine.run("kill -INT $(pidof serf)");
    assert!(agent.wait_exit(soon()).success());
}

#[test]
fn name_is_resolved_for_each_attempt_and_all_its_addresses_are_tried() {
    let Some((hosts, machine)) = boot(&["busybox", "nft"]) else { return };
    machine.run(
        "nft 'table ip t { chain c { type filter hook input priority 0; ip daddr 127.0.0.2-127.0.0.7 drop; }; }'
         echo multi on > /etc/host.conf; seq -f '127.0.0.%g app' 2 9 > /etc/hosts
         touch /run/index.html; busybox httpd -h /run -p 127.0.0.9:80 > /dev/null 2>&1",
    );
    let agent = check_table(&hosts, &machine, &[("http://app", "passing"), ("app:80", "passing")]);
    machine.write("etc/hosts", "127.0.0.8 app\n");
    wait_for_reason(&agent, "c0", "critical: connection refused (127.0.0.8:80)");
    machine.write("etc/hosts", "127.0.0.7 APP");
    wait_for_reason(&agent, "c0", "critical: cannot connect: no response within 1s (127.0.0.7:80)");
    // No name server answers on this host.
    machine.write("etc/hosts", "127.0.0.9 app");
    wait_for_reason(&agent, "c0", "passing");
    machine.write("etc/hosts", "");
    wait_for_reason(&agent, "c0", "critical: cannot resolve 'app'");
}

#[test]
fn check_outlasts_its_name_servers_until_they_deny_the_name() {
    const NAME_SERVER: &str =
        "dnsmasq -C /dev/null -u root -x /run/dnsmasq.pid --no-resolv --no-hosts --local=/#/";
    const SILENCE: &str = "nft add rule ip t c udp dport 53 ip daddr";
    let Some((hosts, machine)) = boot(&["busybox", "nft", "dnsmasq"]) else { return };
    machine.write(
        "etc/resolv.conf",
        "nameserver 127.0.0.53\nnameserver 127.0.0.54\noptions timeout:2 attempts:1\n",
    );
    machine.run(&format!(
        "nft 'table ip t {{ chain c {{ type filter hook input priority 0; }}; }}'; {SILENCE} 127.0.0.53 drop
         {NAME_SERVER} --host-record=app.test,127.0.0.9
         touch /run/index.html; busybox httpd -h /run -p 127.0.0.9:80 > /dev/null 2>&1"
    ));
    // Each answer comes after the timeout of the check.
    let agent = check_table(&hosts, &machine, &[("http://app.test", "passing")]);
    for trouble in [
        ":".into(),
        format!("{SILENCE} 127.0.0.54 drop"),
        "nft flush chain ip t c; kill $(cat /run/dnsmasq.pid)".into(),
    ] {
        machine.run(&trouble);
        check_throughout(Duration::from_secs(5), "the check passes", || {
            machine.try_run("serf members | grep c0=passing").map(drop)
        });
    }
    assert_eq!(
        agent.log_count("Checks use its last addresses until a name server answers"),
        1,
        "{}",
        agent.log()
    );
    machine.run(NAME_SERVER);
    wait_for_reason(&agent, "c0", "critical: cannot resolve 'app.test'");
}

/// The root has only the program and, unless that is the packaged one, its libraries.
#[test]
fn both_kinds_work_in_an_empty_root() {
    let Some((_hosts, machine)) = boot(&["busybox"]) else { return };
    machine.run(
        r#"exec > /dev/null 2>&1; touch /run/index.html; busybox httpd -h /run
        mkdir /run/root; cd /run/root; cp "$(command -v serf)" .
        for library in $(ldd serf | grep -o '/[^ ]*'); do cp --parents "$library" .; done
        echo '{"checks": {"a": {"http": "http://localhost"}, "b": {"tcp": "localhost:80"}}}' > checks.json
        chroot . /serf agent -config-file=checks.json &"#,
    );
    wait_until(soon(), "both pass", || machine.try_run("serf members | grep a=passing,b=passing"));
}
