//! Tests of the harness that need Python or IPv6. They are apart from their code, which `tests/basics` also includes.

use super::log_thread::await_logged_lines;
use super::network::{HOST_COUNT, is_free, is_taken};
use super::{Network, Scratch, free_ipv6_addresses, kernel, soon, wait_until};
use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::path::PathBuf;

#[test]
fn late_log_thread_is_awaited() {
    const LATE_WRITER: &str = "import sys, threading, time
open('/proc/self/comm', 'w').write('serf-log')
time.sleep(1)
open(sys.argv[1], 'w').write('late line')
threading.Event().wait(60)";
    let Some(python) = super::peers::tool("python3") else { return };
    let scratch = Scratch::new("late-log");
    let log = scratch.path().join("log");
    let mut writer = super::command(&python).args(["-c", LATE_WRITER]).arg(&log).spawn().unwrap();
    let folder = PathBuf::from(format!("/proc/{}", writer.id()));
    wait_until(soon(), "the writer has started", || match fs::read_to_string(folder.join("comm")) {
        Ok(name) if name == "serf-log\n" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    await_logged_lines(writer.id());
    let text = fs::read_to_string(log).unwrap_or_default();
    writer.kill().and_then(|()| writer.wait()).unwrap();
    assert_eq!(text, "late line");
}

#[test]
fn addresses_in_use_are_not_free() {
    let net = Network::claim();
    let [_, first, second, _] = net.ip(1).octets();
    let is_still_free = |gossip_port, rpc_port| is_free((first, second), gossip_port, rpc_port);
    let (udp_port, tcp_port) = (net.gossip(1).port(), net.rpc(1).port());
    let unused = 1;
    let _sockets = (UdpSocket::bind(net.gossip(1)).unwrap(), TcpListener::bind(net.rpc(HOST_COUNT)).unwrap());
    let ipv6 = TcpListener::bind(free_ipv6_addresses().0).unwrap();
    // A table that changes while it is read can lack a row.
    wait_until(soon(), "the kernel lists the sockets", || {
        let ipv6_taken = is_taken(ipv6.local_addr().unwrap(), &kernel::bound_addresses());
        match (is_still_free(udp_port, unused), is_still_free(unused, tcp_port), ipv6_taken) {
            (false, false, true) => Ok(()),
            seen => Err(format!("{seen:?}")),
        }
    });
    assert!(is_still_free(unused, unused));
}
