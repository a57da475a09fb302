//! Runs the recipes of `serf help dns` with real resolvers, C libraries and load balancers. The resolvers run on
//! virtual hosts, which have no route to any other name server.

use super::{dns_addr, expect, wait_for, with_dns};
use crate::harness::fake_member::{FakeMember, row};
use crate::harness::netns::Hosts;
use crate::harness::peers::{systemd_resolved, tool};
use crate::harness::virtual_host::{Machine, boot, examples, responding_hosts};
use crate::harness::{Agent, Network, RunningCommand, Scratch, check_throughout, soon, wait_until};
use serf::model::{Tags, Versions};
use serf::wire::Dialect;
use serf::wire::message::PeerRow;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Prints the addresses that `getaddrinfo` returns. The C library asks for A and AAAA at once.
const LOOKUP_PROGRAM: &str = r#"
#include <netdb.h>
#include <stdio.h>
int main(int argc, char **argv) {
    struct addrinfo hints = { .ai_socktype = SOCK_STREAM }, *found;
    char text[64];
    if (getaddrinfo(argv[1], 0, &hints, &found)) return 1;
    for (; found; found = found->ai_next)
        if (!getnameinfo(found->ai_addr, found->ai_addrlen, text, sizeof text, 0, 0, NI_NUMERICHOST)) puts(text);
}
"#;

/// Configuration of a system bus that allows everything.
const OPEN_BUS: &str = r#"<busconfig><listen>unix:path=/run/dbus/system_bus_socket</listen><policy context="default">
<allow user="*"/><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>"#;

const BOTH: &str = "10.99.0.2 10.99.0.3";

/// Returns the configuration file below a heading.
fn recipe(heading: &str) -> String {
    examples("dns", heading).concat().lines().map(|line| format!("{}\n", &line[4..])).collect()
}

/// Three virtual hosts. The first one has the DNS server, and the others have the service `web`.
struct Cluster {
    agents: [Agent; 3],
    machines: [Machine; 3],
    hosts: Hosts,
}

impl Cluster {
    /// Returns `None` if one of the programs or network namespaces are not available.
    fn start(programs: &[&str]) -> Option<Cluster> {
        programs.iter().chain(&["dig"]).try_for_each(|program| tool(program).map(drop))?;
        let hosts = Hosts::claim(3)?;
        let machines: [Machine; 3] = boot(&hosts);
        let flags: [&[&str]; 3] = [
            &["-dns-addr=127.0.0.1:7353"],
            &["-check=web=true", "-tag=port=80", "-tag=role=db", "-tag=dc=east", "-tag=version=1.2"],
            &["-check=web=true", "-tag=web_port=80", "-tag=role=db", "-tag=dc=west"],
        ];
        let agents = [0, 1, 2].map(|at| machines[at].agent(&hosts, at as u8 + 1, flags[at]));
        let cluster = Cluster { agents, machines, hosts };
        cluster.wait_for("dig @127.0.0.1 -p 7353 +short web.service.serf", BOTH);
        Some(cluster)
    }

    /// Waits until a command on the first host prints these lines, in any order.
    #[track_caller]
    fn wait_for(&self, command: &str, expected: &str) {
        wait_until(soon(), &format!("`{command}` prints '{expected}'"), || {
            let output = self.machines[0].try_run(&format!("{command} | sort -u"))?;
            expect(output.lines().collect::<Vec<_>>().join(" "), expected)
        });
    }

    /// Checks the resolver in `/etc/resolv.conf` with glibc and `dig`, also after a change and a restart of the agent.
    fn check_resolver(&mut self) {
        let glibc = |name: &str| format!("getent ahosts {name} | cut -d' ' -f1");
        self.wait_for(&glibc("web.service.serf"), BOTH);
        self.wait_for(&glibc("N2.node.serf"), "10.99.0.2");
        self.wait_for(&glibc("west.dc.db.role.tag.serf"), "10.99.0.3");
        self.wait_for(&glibc("1.2.version.tag.serf"), "10.99.0.2");
        self.wait_for("dig +short _web._tcp.service.serf SRV", "1 1 80 n2.node.serf. 1 1 80 n3.node.serf.");
        self.wait_for("dig n2.node.serf HTTPS | grep -o 'status: [A-Z]*'", "status: NOERROR");
        self.wait_for("dig north.dc.tag.serf | grep -o 'status: [A-Z]*'", "status: NXDOMAIN");
        self.agents[2].ctl(&["tags", "-set", "dc=north"]).expect_success();
        self.wait_for(&glibc("north.dc.tag.serf"), "10.99.0.3");
        self.restart_first_agent(|cluster| {
            drop(cluster.machines[0].try_run("dig +tries=1 +time=2 n3.node.serf"))
        });
        self.wait_for(&glibc("web.service.serf"), BOTH);
    }

    /// Stops the agent with the DNS server, and starts it again without a running seed. `check` is called in both
    /// states. Then the agent joins the others.
    fn restart_first_agent(&mut self, check: impl Fn(&Cluster)) {
        self.agents[0].ctl(&["leave"]).expect_success();
        self.agents[0].wait_exit(soon());
        check(self);
        self.agents[0] =
            self.machines[0].agent(&self.hosts, 1, &["-dns-addr=127.0.0.1:7353", "-retry-join=10.99.0.1:1"]);
        check(self);
        self.agents[0].ctl(&["join", "10.99.0.2"]).expect_success();
    }
}

#[test]
fn dig_kdig_and_glibc_and_musl_through_dnsmasq() {
    let Some(mut cluster) = Cluster::start(&["kdig", "dnsmasq", "musl-gcc"]) else { return };
    let host = &cluster.machines[0];
    for client in ["dig", "dig +tcp", "dig +noedns", "dig +dnssec", "kdig", "kdig +tcp", "kdig +padding"] {
        let ask = format!("{client} @127.0.0.1 -p 7353");
        cluster.wait_for(&format!("{ask} +short web.service.serf"), BOTH);
        cluster.wait_for(&format!("{ask} +short -x 10.99.0.2"), "n2.node.serf.");
        let output = host.run(&format!("{ask} web.service.serf SRV n2.node.serf AAAA 2>&1")).to_lowercase();
        assert_eq!(output.matches("flags: qr aa rd;").count(), 2, "{output}");
        assert!(!output.contains("malformed") && output.contains("hostmaster.serf."), "{output}");
    }

    host.write("etc/dnsmasq.d/serf.conf", &recipe("dnsmasq").replace("10.0.0.0", "10.99.0.0"));
    // These are the options of OpenWrt.
    host.run(
        "dnsmasq -C /etc/dnsmasq.d/serf.conf --no-resolv --stop-dns-rebind --bogus-priv --domain-needed",
    );
    cluster.check_resolver();
    let host = &cluster.machines[0];
    cluster.wait_for("dig -x 10.99.0.77 | grep -o 'status: [A-Z]*'", "status: NXDOMAIN");
    cluster.wait_for("getent hosts 10.99.0.2 | tr -s ' '", "10.99.0.2 n2.node.serf");
    host.write("etc/lookup.c", LOOKUP_PROGRAM);
    host.run("musl-gcc -static -o /etc/lookup /etc/lookup.c");
    cluster.wait_for("/etc/lookup web.service.serf", BOTH);
    cluster.wait_for("/etc/lookup n3.node.serf", "10.99.0.3");
}

#[test]
fn unbound_with_strict_qname_minimisation_and_random_case() {
    let Some(mut cluster) = Cluster::start(&["unbound"]) else { return };
    let strict = "server:\n username: \"\"\n chroot: \"\"\n pidfile: \"\"\n use-syslog: no\n verbosity: 0\n use-caps-for-id: yes\n \
        qname-minimisation: yes\n qname-minimisation-strict: yes\n harden-below-nxdomain: yes\n \
        private-address: 10.0.0.0/8\n";
    cluster.machines[0].write("etc/unbound.conf", &format!("{strict}{}", recipe("unbound")));
    let _unbound = cluster.machines[0].start_recipe("exec unbound -d -c /etc/unbound.conf");
    cluster.check_resolver();
}

#[test]
fn systemd_resolved_forwards_the_domain() {
    let Some(resolved) = systemd_resolved() else { return };
    let Some(mut cluster) = Cluster::start(&["dbus-daemon"]) else { return };
    let host = &cluster.machines[0];
    host.run(
        "rm -rf /etc/systemd/resolved.conf*; mkdir -p /run/systemd
        id systemd-resolve || echo systemd-resolve:x:64999:64999::/:/bin/false >> /etc/passwd
        echo nameserver 127.0.0.53 > /etc/resolv.conf",
    );
    host.write("etc/bus.conf", OPEN_BUS);
    host.run("mkdir /run/dbus; dbus-daemon --config-file=/etc/bus.conf --fork");
    let _resolved = host.start_recipe(&format!("SYSTEMD_LOG_LEVEL=warning exec {resolved}"));
    let resolvectl = resolved.replace("systemd-resolved'", "resolvectl'");
    for command in recipe("systemd-resolved").lines().filter_map(|line| line.strip_prefix("ExecStart=")) {
        let command =
            command.trim_start_matches('-').replace("resolvectl", &resolvectl).replace("~serf", "'~serf'");
        // Some kernels for tests have no dummy interfaces.
        let command = format!("{command} || {}", command.replace("type dummy", "type bridge"));
        wait_until(soon(), &command, || host.try_run(&command));
    }
    cluster.check_resolver();
    cluster.machines[0].run("dig +tries=1 +time=1 other.example || true");
    cluster.machines[0].run("dig @127.0.0.1 -p 7353 direct.example");
    assert_eq!(cluster.agents[0].info("counters", "dns_refused_total").as_deref(), Ok("1"));
}

#[test]
fn haproxy_and_nginx_follow_three_servers() {
    let Some(mut cluster) = Cluster::start(&["haproxy", "nginx", "curl", "python3"]) else { return };
    cluster.machines.iter().for_each(Machine::serve_pages);
    cluster.agents[0].ctl(&["tags", "-set", "web=passing", "-set", "port=80"]).expect_success();
    let host = &cluster.machines[0];
    let defaults = "defaults\n mode http\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n";
    host.write("etc/haproxy.cfg", &format!("{defaults}{}", recipe("haproxy")));
    host.write("etc/nginx.conf", &format!("events {{}}\nhttp {{\n{}}}\n", recipe("nginx")));
    host.run("haproxy -q -D -f /etc/haproxy.cfg; nginx -c /etc/nginx.conf -e /var/log/nginx/error.log");
    let wait_for = |cluster: &Cluster, expected: &str| {
        for port in [8080, 8008] {
            let what = format!("'{expected}' respond at port {port}");
            wait_until(soon(), &what, || expect(responding_hosts(&cluster.machines[0], port)?, expected));
        }
    };
    wait_for(&cluster, "n1 n2 n3");
    // The web servers continue to run, so that only DNS can remove them.
    cluster.agents[2].kill();
    wait_for(&cluster, "n1 n2");
    cluster.agents[0].ctl(&["tags", "-set", "web=critical"]).expect_success();
    wait_for(&cluster, "n2");
    cluster.restart_first_agent(|cluster| {
        check_throughout(Duration::from_secs(5), "haproxy keeps its server", || {
            expect(responding_hosts(&cluster.machines[0], 8080)?, "n2")
        });
    });
    wait_for(&cluster, "n2");
}

#[test]
fn haproxy_falls_back_to_the_web_server_if_no_agent_is_healthy() {
    let Some(cluster) = Cluster::start(&["haproxy", "curl", "python3"]) else { return };
    let host = &cluster.machines[0];
    host.serve_pages();
    let defaults = "defaults\n mode http\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n";
    let recipe = examples("monitoring", "Health checks").concat().replace("10.0.0.1", "10.99.0.1");
    host.write("etc/haproxy.cfg", &format!("{defaults}{recipe}"));
    // The agent has no `http_addr`, so its check fails.
    host.run("haproxy -q -D -f /etc/haproxy.cfg");
    let responds = || expect(responding_hosts(host, 8080)?, "n1");
    wait_until(soon(), "the web server responds", responds);
    check_throughout(Duration::from_secs(3), "the web server responds", responds);
}

/// Returns the addresses and ports of the servers that haproxy uses.
fn haproxy_servers(admin: (std::net::Ipv4Addr, u16)) -> Result<BTreeSet<String>, String> {
    let mut state = String::new();
    let mut stream = TcpStream::connect(admin).map_err(|e| e.to_string())?;
    let read = stream.write_all(b"show servers state web\n").and_then(|()| stream.read_to_string(&mut state));
    read.map_err(|e| e.to_string())?;
    let rows = state.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    // The columns are the address, the state (2 is running), and the port.
    Ok(rows
        .filter(|row| row.len() > 18 && row[5] == "2")
        .map(|row| format!("{}:{}", row[4], row[18]))
        .collect())
}

#[test]
fn haproxy_uses_forty_servers_or_a_stable_subset_of_a_truncated_reply() {
    let Some(haproxy) = tool("haproxy") else { return };
    let net = Network::claim_isolated();
    let scratch = Scratch::new("dns-haproxy");
    // With these settings, the members below do not fail during the test, although they do not exist.
    let agent =
        with_dns(&net, "a", 1).settings(&scratch, r#"{"crash_patience": "0s", "profile": "wan"}"#).start();
    let server = |number: u8| PeerRow {
        meta: Tags::from_pairs(["web=passing", &format!("port=80{number:02}")]).unwrap().encode().unwrap(),
        ..row(&format!("Web-{number:02}"), net.gossip(100 + number), Versions::OURS)
    };
    let member = FakeMember::start("member", net.gossip(2), Versions::OURS.to_bytes());
    member.join(agent.gossip(), Dialect::Native, (0..40).map(server).collect());
    wait_for(dns_addr(&net, 1), "web-39.node.serf", "139");

    for (host, payload, count) in [(3, "8192", 40), (4, "512", 12)] {
        let admin = (net.ip(host), 9999);
        let config = recipe("haproxy")
            .replace("127.0.0.1", &net.ip(1).to_string())
            .replace(":8080", &format!("{}:8080", admin.0))
            .replace("8192", payload)
            .replace(" check", "");
        let global = format!("global\n stats socket {}:{}\n maxconn 10\n", admin.0, admin.1);
        let defaults = "defaults\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n";
        let file = scratch.file("haproxy.cfg", &format!("{global}{defaults}{config}"));
        let _haproxy = RunningCommand::watch(&haproxy, &["-q", "-db", "-f", &file]);
        let expected: BTreeSet<_> =
            (0..count).map(|number| format!("{}:80{number:02}", net.ip(100 + number))).collect();
        let check = || {
            haproxy_servers(admin).and_then(|found| expect(format!("{found:?}"), &format!("{expected:?}")))
        };
        wait_until(soon(), &format!("haproxy uses {count} servers"), check);
        check_throughout(Duration::from_secs(3), "the servers stay the same", check);
    }
}
