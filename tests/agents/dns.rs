//! The DNS server of real agents: sockets, limits and the life of a cluster. `clients` tests it with other programs,
//! and the unit tests of `dns/` cover the content of replies.

mod clients;
mod release;

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::rpc::counter;
use crate::harness::{
    AgentSpec, Network, Scratch, Signal, check_statuses, check_throughout, run_command, soon, wait_until,
    within,
};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, RCODE, TYPE};
use std::assert_matches;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

fn dns_addr(net: &Network, host: u8) -> SocketAddr {
    (net.ip(host), 7353).into()
}

/// Returns an agent with a DNS server at the default port.
fn with_dns(net: &Network, name: &str, host: u8) -> AgentSpec {
    net.agent(name, host).flag(format!("-dns-addr={}", net.ip(host)))
}

fn query(id: u16, name: &str) -> Vec<u8> {
    let mut packet = Packet::new_query(id);
    packet.questions.push(Question::new(Name::new_unchecked(name), TYPE::A.into(), CLASS::IN.into(), false));
    packet.build_bytes_vec().unwrap()
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&(message.len() as u16).to_be_bytes(), message].concat()
}

/// Returns the last bytes of the addresses in a reply in ascending order, or the response code of an error.
fn summary(reply: &[u8]) -> String {
    let packet = Packet::parse(reply).unwrap();
    let host = |data: &RData<'_>| match data {
        RData::A(a) => Ipv4Addr::from(a.address).octets()[3].to_string(),
        other => panic!("{other:?}"),
    };
    let mut hosts: Vec<String> = packet.answers.iter().map(|record| host(&record.rdata)).collect();
    hosts.sort();
    if packet.rcode() == RCODE::NoError { hosts.join(" ") } else { format!("{:?}", packet.rcode()) }
}

fn udp_client(server: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind((server.ip(), 0)).unwrap();
    socket.connect(server).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    socket
}

fn tcp_client(server: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(server).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

fn read_reply(stream: &mut TcpStream) -> Vec<u8> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).unwrap();
    let mut reply = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut reply).unwrap();
    reply
}

/// Waits until the agent closes the connection without sending anything.
#[track_caller]
fn assert_closed(stream: &mut TcpStream) {
    let read = stream.read(&mut [0]).map_err(|e| e.kind());
    assert_matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset));
}

fn expect(found: String, expected: &str) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(found) }
}

#[track_caller]
fn wait_for(server: SocketAddr, name: &str, expected: &str) {
    wait_until(soon(), &format!("{name} is '{expected}'"), || {
        let socket = udp_client(server);
        let mut reply = [0; 512];
        let length = socket.send(&query(1, name)).and_then(|_| socket.recv(&mut reply));
        expect(summary(&reply[..length.map_err(|e| e.to_string())?]), expected)
    });
}

#[test]
fn names_follow_checks_tags_leaders_crashes_and_leaves() {
    let net = Network::claim();
    let scratch = Scratch::new("dns");
    let dns = dns_addr(&net, 1);
    let health = scratch.file("health", "");
    let settings = format!(
        r#"{{"checks": {{"web": {{"script": "test -e {health}", "interval": "1s", "failures": 1}}}},
            "leader": {{"primary": {{"start": "", "stop": ""}}}}}}"#
    );
    let mut a = with_dns(&net, "a", 1).tag("primary", "witness").start();
    let [mut b, mut c] = [("b", 2), ("c", 3)]
        .map(|(name, host)| net.agent(name, host).settings(&scratch, &settings).join(a.gossip()).start());
    wait_for(dns, "web.service.serf", "2 3");
    assert!(a.thread_names().contains(&"serf-dns".into()) && !b.thread_names().contains(&"serf-dns".into()));
    std::fs::remove_file(&health).unwrap();
    wait_for(dns, "web.service.serf", "");
    std::fs::write(&health, "").unwrap();
    wait_for(dns, "db.role.tag.serf", "NameError");
    b.ctl(&["tags", "-set", "role=db", "-set", "primary=maintenance"]).expect_success();
    wait_for(dns, "db.role.tag.serf", "2");
    wait_for(dns, "primary.leader.serf", "3");
    assert_eq!(a.ctl(&["leader", "primary"]).expect_success(), "c\n");

    b.ctl(&["tags", "-delete", "primary"]).expect_success();
    a.signal(Signal::Hangup);
    wait_for(dns, "web.service.serf", "2 3");
    c.kill();
    wait_for(dns, "web.service.serf", "2");
    wait_for(dns, "primary.leader.serf", "2");
    wait_for(dns, "c.node.serf", "3");
    b.signal(Signal::Interrupt);
    wait_for(dns, "b.node.serf", "NameError");
    assert_eq!(a.log_count("beyond loopback"), 0);
}

#[test]
fn agent_denies_no_name_until_it_has_found_its_seeds_or_the_members_of_its_snapshot() {
    let net = Network::claim();
    let scratch = Scratch::new("dns-join");
    let dns = dns_addr(&net, 1);
    let snapshot = scratch.path().join("snapshot");
    let spec = with_dns(&net, "a", 1).flag(format!("-snapshot={}", snapshot.display()));
    let mut a =
        spec.clone().flag(format!("-retry-join={}", net.gossip(2))).flag("-retry-interval=1s").start();
    wait_for(dns, "b.node.serf", "ServerFailure");
    assert!(counter(&a, "dns_failed") > 0);
    let mut b = net.agent("b", 2).start();
    wait_for(dns, "b.node.serf", "2");
    wait_for(dns, "c.node.serf", "NameError");

    // The port is free at once although a client is still connected.
    let _client = tcp_client(dns);
    a.signal(Signal::Terminate);
    a.wait_exit(soon());
    b.kill();
    let mut a = spec.start();
    wait_for(dns, "b.node.serf", "ServerFailure");
    a.kill();
    let _a = with_dns(&net, "a", 1).start();
    wait_for(dns, "b.node.serf", "NameError");
}

#[test]
fn unknown_services_and_tags_are_denied_only_when_other_members_had_time_to_reconnect() {
    let net = Network::claim();
    let scratch = Scratch::new("dns-new-list");
    let _patient = with_dns(&net, "a", 1).start();
    let quick = with_dns(&net, "b", 2).settings(&scratch, r#"{"reconnect_interval": "1s"}"#);
    let _quick = quick.join(net.gossip(1)).start();
    wait_for(dns_addr(&net, 1), "b.node.serf", "2");
    for name in ["web.service.serf", "web.role.tag.serf"] {
        wait_for(dns_addr(&net, 1), name, "ServerFailure");
        wait_for(dns_addr(&net, 2), name, "NameError");
    }
}

#[test]
fn invalid_settings_and_a_port_in_use_stop_the_start() {
    let net = Network::claim();
    for (flag, expected) in [
        ("-dns-domain=my domain", "'my domain' (expected a name such as 'serf'"),
        ("-dns-ttl=1500ms", "1.5s (expected whole seconds, at most 24h)"),
        ("-dns-ttl=25h", "(expected whole seconds, at most 24h)"),
        ("-dns-addr=127.0.0.1:99999", "Invalid dns_addr address"),
    ] {
        let said = net.agent("a", 1).flag(flag).run();
        assert!(said.expect_failure().contains(expected), "{said}");
    }
    let _taken = UdpSocket::bind(dns_addr(&net, 1)).unwrap();
    let said = with_dns(&net, "a", 1).run();
    let expected =
        format!("Failed to start DNS: UDP listener on {}: the address is in use", dns_addr(&net, 1));
    assert!(said.expect_failure().contains(&expected), "{said}");
}

#[test]
fn refusals_are_counted_but_not_logged_and_replies_get_no_reply() {
    let net = Network::claim();
    let a = with_dns(&net, "a", 1).flag("-log-level=trace").flag("-dns-domain=cluster.test").start();
    let socket = udp_client(dns_addr(&net, 1));
    let mut reply = [0; 512];
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    for (id, name, expected) in
        [(1, "example.com", "Refused"), (2, "a.node.serf", "Refused"), (3, "a.node.cluster.test", "1")]
    {
        socket.send(&query(id, name)).unwrap();
        let length = socket.recv(&mut reply).unwrap();
        assert_eq!((reply[1], summary(&reply[..length]).as_str()), (id as u8, expected));
        // A reply to this reply would arrive before the reply to the next query.
        if id < 3 {
            socket.send(&reply[..length]).unwrap();
        }
    }
    assert_eq!(["dns_queries", "dns_refused", "dns_malformed"].map(|name| counter(&a, name)), [3, 2, 2]);
    a.ctl(&["event", "last-line"]).expect_success();
    wait_until(soon(), "the log is complete", || a.logged("last-line"));
    assert_eq!(a.log_count("example") + a.log_count("[WARN]"), 0, "{}", a.log());
}

#[test]
fn tcp_takes_several_queries_and_has_limits_and_deadlines() {
    let net = Network::claim();
    let a = with_dns(&net, "a", 1).start();
    let dns = dns_addr(&net, 1);
    let mut client = tcp_client(dns);
    client.set_nodelay(true).unwrap();
    framed(&query(7, "a.node.serf")).iter().for_each(|byte| client.write_all(&[*byte]).unwrap());
    assert_eq!(summary(&read_reply(&mut client)), "1");
    client.write_all(&(0..500).flat_map(|id| framed(&query(id, "a.node.serf"))).collect::<Vec<_>>()).unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    (0..500u16).for_each(|id| assert_eq!(read_reply(&mut client)[..2], id.to_be_bytes()));
    assert_closed(&mut client);

    for invalid in [&b"\xff\xff"[..], b"\0\0"] {
        let mut client = tcp_client(dns);
        client.write_all(invalid).unwrap();
        assert_closed(&mut client);
    }
    assert_eq!(counter(&a, "dns_malformed"), 2);

    let mut idle: Vec<TcpStream> = (0..70).map(|_| tcp_client(dns)).collect();
    let mut client = tcp_client(dns);
    client.write_all(&framed(&query(1, "a.node.serf"))).unwrap();
    assert_eq!(summary(&read_reply(&mut client)), "1");
    assert_eq!(counter(&a, "dns_evicted"), 71 - 64);
    // Single bytes of a long query do not extend the deadline.
    client.write_all(b"\x07\xff").unwrap();
    wait_until(soon(), "the slow client is disconnected", || {
        client.write_all(b"x").err().map(drop).ok_or("still connected".into())
    });
    idle.iter_mut().for_each(assert_closed);
    assert_eq!(counter(&a, "dns_malformed"), 2, "the query was never complete");
}

/// Runs `dig` on a virtual host, and returns the sorted answers.
fn dig(hosts: &Hosts, host: u8, server: &str, name: &str) -> Result<String, String> {
    let mut dig = hosts.command("dig", host);
    dig.args([&format!("@{server}"), "-p", "7353", "+short", name]);
    let output = run_command(dig, TIMEOUT);
    let mut lines: Vec<&str> = output.stdout.lines().collect();
    lines.sort_unstable();
    if output.code() == Some(0) { Ok(lines.join(" ")) } else { Err(output.to_string()) }
}

#[test]
fn wildcard_address_gets_a_warning_and_replies_come_from_the_address_that_was_asked() {
    let (Some(_), Some(hosts)) = (tool("dig"), Hosts::claim(2)) else { return };
    hosts.add_address(1, hosts.ip(11));
    hosts.add_ipv6(2);
    let ipv6 = hosts.add_ipv6(1).to_string();
    let a = hosts.agent("a", 1).flag("-dns-addr=0.0.0.0").start();
    a.wait_logged(1, "[WARN] agent: DNS is served at 0.0.0.0:7353, beyond loopback");
    for (host, server) in [(2, "10.99.0.1"), (2, "10.99.0.11"), (2, &ipv6), (1, "127.0.0.9")] {
        assert_eq!(dig(&hosts, host, server, "a.node.serf").as_deref(), Ok("10.99.0.1"), "{server}");
    }
}

#[test]
fn isolated_agent_keeps_its_answers_but_names_no_leader() {
    let (Some(_), Some(hosts)) = (tool("dig"), Hosts::claim(3)) else { return };
    let scratch = Scratch::new("dns-isolated");
    let settings = r#"{"dns_addr": "127.0.0.1", "reconnect_interval": "1s", "profile": "local",
        "tags": {"web": "passing"}}"#;
    let spec = |name, host| hosts.agent(name, host).settings(&scratch, settings);
    let a = spec("a", 1).start();
    let b = spec("b", 2).tag("primary", "active").tag("db", "passing").join(a.gossip()).start();
    let _c = spec("c", 3).join(a.gossip()).start();
    let is = |host, name, expected| expect(dig(&hosts, host, "127.0.0.1", name)?, expected);
    let all = "10.99.0.1 10.99.0.2 10.99.0.3";
    wait_until(soon(), "all are listed", || {
        is(1, "web.service.serf", all).and(is(2, "web.service.serf", all))
    });
    assert_eq!(is(1, "primary.leader.serf", "10.99.0.2"), Ok(()));

    hosts.disconnect_switches();
    wait_until(within(120), "a is isolated", || {
        assert_eq!(is(1, "db.service.serf", "10.99.0.2"), Ok(()));
        check_statuses(&[&a], &[("b", "failed"), ("c", "failed")])?;
        check_statuses(&[&b], &[("a", "failed")])
    });
    check_throughout(Duration::from_secs(1), "a keeps its answers", || {
        is(1, "db.service.serf", "10.99.0.2")?;
        is(1, "web.service.serf", "10.99.0.1").and(is(1, "primary.leader.serf", ""))
    });
    wait_until(soon(), "the others drop a", || is(2, "web.service.serf", "10.99.0.2 10.99.0.3"));

    hosts.reconnect_switches();
    wait_until(soon(), "a names the leader again", || {
        is(1, "web.service.serf", all)?;
        is(1, "primary.leader.serf", "10.99.0.2").and(is(2, "web.service.serf", all))
    });
}
