//! The clients of the floating address in a drill.

use crate::harness::RunningCommand;
use crate::harness::netns::Hosts;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

/// Minimum time without a reply that counts as an outage. A planned handover is much shorter, and TCP hides it.
const MIN_OUTAGE: Duration = Duration::from_secs(1);

/// Client that sends twenty HTTP requests per second, each on a new connection.
const VISITOR: &str = r#"
import socket, sys, time
while True:
    time.sleep(0.05)
    try:
        with socket.create_connection((sys.argv[1], 80), 0.5) as server:
            server.send(b"HEAD / HTTP/1.0\r\n\r\n")
            print(server.recv(999)[:15], flush=True)
    except OSError: pass
"#;

/// Client that keeps its connection, and opens a new one only after an error. Its keep-alive probes provoke that error
/// from a new holder of the address, but do not end the connection by themselves during a drill.
const APPLICATION: &str = r#"
import socket, sys, time
while True:
    time.sleep(0.2)
    try:
        with socket.create_connection((sys.argv[1], 80), 0.5) as server:
            server.settimeout(None)
            server.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in (socket.TCP_KEEPIDLE, 2), (socket.TCP_KEEPINTVL, 2), (socket.TCP_KEEPCNT, 127):
                server.setsockopt(socket.IPPROTO_TCP, option, value)
            while server.send(b"HEAD / HTTP/1.1\r\nHost: web\r\n\r\n") and (reply := server.recv(999)):
                print(reply[:15], flush=True)
                time.sleep(0.2)
    except OSError: pass
"#;

/// Way in which a client uses the floating address.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Traffic {
    /// Twenty pings per second.
    Pings,
    /// See [`VISITOR`].
    Requests,
    /// See [`APPLICATION`].
    OpenConnection,
}

pub(super) struct Client {
    command: RunningCommand,
    /// Text in each line of the output that stands for a good reply.
    success: &'static str,
}

impl Client {
    pub(super) fn start(hosts: &Hosts, host: u8, address: IpAddr, traffic: Traffic) -> Client {
        let (arguments, success): (&[&str], _) = match traffic {
            Traffic::Pings => (&["ping", "-n", "-i", "0.05"], "bytes from"),
            Traffic::Requests => (&["python3", "-c", VISITOR], "200 OK"),
            Traffic::OpenConnection => (&["python3", "-c", APPLICATION], "200 OK"),
        };
        let [program, prefix @ ..] = &hosts.command_prefix(host);
        let address = address.to_string();
        let arguments = prefix.iter().map(String::as_str).chain(arguments.iter().copied()).chain([&*address]);
        Client { command: RunningCommand::watch(Path::new(program), &arguments.collect::<Vec<_>>()), success }
    }

    fn replies(&self) -> Vec<Instant> {
        let lines = self.command.timed_lines().into_iter();
        lines.filter(|(_, line)| line.contains(self.success)).map(|(at, _)| at).collect()
    }

    pub(super) fn is_served(&self) -> bool {
        self.replies().last().is_some_and(|at| at.elapsed() < MIN_OUTAGE)
    }

    /// Returns the length of each outage since `start`.
    pub(super) fn outages_since(&self, start: Instant) -> Vec<Duration> {
        let mut times = vec![start];
        times.extend(self.replies().into_iter().filter(|at| *at > start));
        times.push(Instant::now());
        times.windows(2).map(|pair| pair[1] - pair[0]).filter(|gap| *gap >= MIN_OUTAGE).collect()
    }
}
