//! The thread `serf-dns`, which replies to DNS queries over UDP and TCP. The `dns` module builds the replies. The
//! thread exists only if `dns_addr` is set.
//!
//! Architecture invariant: DNS queries cause no work for other threads. This thread locks the membership table only to
//! fetch pending changes. It fetches them just before it builds a reply, so a change does not need to wake the thread.

mod connection;
mod server;
mod socket;

use crate::agent::Handle;
use crate::config::AgentConfig;
use crate::dns::{Transport, ZoneConfig};
use crate::model::Moment;
use crate::system::acceptor::Acceptor;
use crate::system::clock::Clock;
use crate::system::sockets::{bind_with_retry, listen};
use crate::system::thread::{Actor, StopFlag, Thread, wait_for_events};
use crate::telemetry::counters;
use connection::{Connection, MAX_QUERY_LEN};
use fastrand::Rng;
use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Token, Waker};
use server::Server;
use socket::Socket;
use std::io::{self, ErrorKind};
use std::time::Duration;

const WAKER: Token = Token(0);
const SOCKET: Token = Token(1);
const LISTENER: Token = Token(2);
/// Poll token of the first TCP connection. Later connections are numbered consecutively.
const FIRST_CONNECTION: usize = 3;

/// Maximum number of TCP connections. If there are more, the connection that has been idle for the longest time is
/// closed.
const MAX_CONNECTIONS: usize = 64;
/// Maximum number of datagrams that are handled in a row, before TCP clients are served.
const DATAGRAMS_PER_TURN: usize = 256;

/// Starts the DNS thread if `dns_addr` is set. `has_seeds` is true if the agent has addresses of other members to join.
pub(crate) fn spawn(config: &AgentConfig, has_seeds: bool, handle: Handle) -> io::Result<Option<Thread>> {
    let Some(addr) = config.dns_addr else { return Ok(None) };
    let explain =
        |what| move |e: io::Error| io::Error::new(e.kind(), format!("{what} listener on {addr}: {e}"));
    let mut listener = bind_with_retry(|| listen(addr)).map_err(explain("TCP"))?;
    // If the configured port is 0, UDP uses the port that the system has chosen for TCP.
    let port = listener.local_addr()?.port();
    let mut socket = Socket::bind((addr.ip(), port).into()).map_err(explain("UDP"))?;
    let poll = Poll::new()?;
    let waker = Waker::new(poll.registry(), WAKER)?;
    poll.registry().register(&mut socket.udp, SOCKET, Interest::READABLE)?;
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    if !addr.ip().is_loopback() {
        log::warn!(
            target: "agent",
            "DNS is served at {addr}, beyond loopback: anyone who reaches it can look up the members of this cluster, \
             and can direct large replies at other hosts; allow only your clients in the firewall"
        );
    }
    let own_name = config.node_name.clone();
    let services = config.checks.iter().map(|check| check.name.clone()).collect();
    let zone =
        ZoneConfig { domain: config.dns_domain.clone(), ttl: config.dns_ttl, own_name, has_seeds, services };
    let clock = handle.clock();
    let rng = Rng::with_seed(getrandom::u64().unwrap_or_default());
    let build = move || DnsActor {
        poll,
        socket,
        has_datagrams: false,
        listener,
        acceptor: Acceptor::new("agent", "a DNS client"),
        connections: Vec::new(),
        next_token: FIRST_CONNECTION,
        server: Server::new(zone, handle, rng),
        clock,
    };
    // Waking fails only if the poll is closed. In this case the thread has already ended.
    Thread::spawn(build, move || drop(waker.wake())).map(Some)
}

struct DnsActor {
    poll: Poll,
    socket: Socket,
    /// Whether the socket may have more datagrams. The poll is edge-triggered and does not report them again.
    has_datagrams: bool,
    listener: TcpListener,
    acceptor: Acceptor,
    connections: Vec<(Token, Connection)>,
    next_token: usize,
    server: Server,
    clock: Clock,
}

impl Actor for DnsActor {
    const NAME: &'static str = "serf-dns";

    /// Serves the UDP socket, the TCP listener and each connection round-robin, so that a flood on one of them does not
    /// starve the others.
    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut events = Events::with_capacity(MAX_CONNECTIONS);
        let mut datagram = vec![0; MAX_QUERY_LEN];
        loop {
            let timeout = self.poll_timeout();
            if !wait_for_events(Self::NAME, &mut self.poll, &mut events, timeout) || stop.is_raised() {
                return;
            }
            for event in &events {
                match event.token() {
                    SOCKET => self.has_datagrams = true,
                    LISTENER => self.acceptor.wake(),
                    token => {
                        let found = self.connections.iter_mut().find(|(known, _)| *known == token);
                        found.into_iter().for_each(|(_, connection)| connection.is_ready = true);
                    }
                }
            }
            self.serve_datagrams(&mut datagram);
            if self.acceptor.deadline != Moment::NEVER || !self.connections.is_empty() {
                let now = self.clock.now();
                self.accept_connections(now);
                let server = &mut self.server;
                self.connections.retain_mut(|(_, connection)| connection.serve(server, now));
            }
        }
    }
}

impl DnsActor {
    fn poll_timeout(&self) -> Option<Duration> {
        if self.has_datagrams || self.connections.iter().any(|(_, connection)| connection.is_ready) {
            return Some(Duration::ZERO);
        }
        let deadlines = self.connections.iter().map(|(_, connection)| connection.deadline);
        self.clock.time_until(deadlines.fold(self.acceptor.deadline, Moment::min))
    }

    fn serve_datagrams(&mut self, datagram: &mut [u8]) {
        for _ in 0..DATAGRAMS_PER_TURN {
            if !self.has_datagrams {
                return;
            }
            let server = &mut self.server;
            if let Err(e) =
                self.socket.receive_and_reply(datagram, move |query| server.reply_to(query, Transport::Udp))
            {
                self.has_datagrams = e.kind() == ErrorKind::Interrupted;
            }
        }
    }

    fn accept_connections(&mut self, now: Moment) {
        while let Some((mut stream, _)) = self.acceptor.accept(now, || self.listener.accept()) {
            let token = Token(self.next_token);
            self.next_token = self.next_token.wrapping_add(1).max(FIRST_CONNECTION);
            let interest = Interest::READABLE | Interest::WRITABLE;
            if self.poll.registry().register(&mut stream, token, interest).is_err() {
                continue;
            }
            if self.connections.len() >= MAX_CONNECTIONS
                && let Some(idle) = (0..MAX_CONNECTIONS).min_by_key(|at| self.connections[*at].1.deadline)
            {
                counters::DNS_EVICTED.inc();
                self.connections.remove(idle);
            }
            self.connections.push((token, Connection::new(stream, now)));
        }
    }
}
