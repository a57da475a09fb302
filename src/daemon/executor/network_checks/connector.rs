//! Connects to the first address of a server that accepts. The addresses start one after the other, but overlap, so that
//! a silent one does not use up the timeout.

use crate::daemon::executor::pipes::PIPES;
use crate::model::{HostPort, Moment, Problem, problem};
use mio::net::TcpStream;
use mio::{Interest, Registry};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum time after which the next address is tried beside a silent one (RFC 8305).
const MAX_HEAD_START: Duration = Duration::from_millis(250);
/// Maximum number of sockets of one attempt. At this limit, a new socket replaces the oldest.
const MAX_SOCKETS: usize = 4;

pub(super) struct Connector {
    /// Address that the check's setting gives instead of a name.
    configured: Option<SocketAddr>,
    untried: VecDeque<SocketAddr>,
    pending: VecDeque<(SocketAddr, TcpStream)>,
    head_start: Duration,
    next_start: Moment,
    /// The first error is reported, because a later one often only means that this host has no IPv6.
    first_error: Option<(SocketAddr, io::Error)>,
}

impl Connector {
    /// Prepares to try all addresses within `time`.
    pub(super) fn new(server: &HostPort, addresses: Vec<SocketAddr>, time: Duration) -> Connector {
        Connector {
            configured: server.socket_addr(),
            head_start: MAX_HEAD_START.min(time / addresses.len().max(1) as u32),
            untried: addresses.into(),
            pending: VecDeque::new(),
            next_start: Moment::ZERO,
            first_error: None,
        }
    }

    pub(super) fn deadline(&self) -> Moment {
        if self.untried.is_empty() { Moment::NEVER } else { self.next_start }
    }

    /// Returns the connection, or an error when all addresses have failed.
    pub(super) fn poll(&mut self, registry: &Registry, now: Moment) -> Option<Result<TcpStream, Problem>> {
        for (addr, stream) in std::mem::take(&mut self.pending) {
            match is_connected(&stream) {
                Ok(true) => return Some(Ok(stream)),
                Ok(false) => self.pending.push_back((addr, stream)),
                Err(why) => self.record_error(addr, why),
            }
        }
        while now >= self.next_start
            && let Some(addr) = self.untried.pop_front()
        {
            self.next_start = now + self.head_start;
            if let Err(why) = self.connect(addr, registry) {
                self.record_error(addr, why);
            }
        }
        self.pending.is_empty().then(|| match &self.first_error {
            Some((addr, why)) => Err(self.add_address(describe_error(why), Some(*addr))),
            None => Err("the name has no address".into()),
        })
    }

    pub(super) fn explain_timeout(&self, time: &str) -> Problem {
        let silent = self.pending.front().map(|(addr, _)| *addr);
        self.add_address(problem!("cannot connect: no response within {time}"), silent)
    }

    /// A name can lead to an unexpected address, such as 127.0.1.1 for the host's own name on Debian.
    fn add_address(&self, why: Problem, addr: Option<SocketAddr>) -> Problem {
        match addr.filter(|addr| Some(*addr) != self.configured) {
            Some(addr) => problem!("{why} ({addr})"),
            None => why,
        }
    }

    fn connect(&mut self, addr: SocketAddr, registry: &Registry) -> io::Result<()> {
        let mut stream = TcpStream::connect(addr)?;
        // The thread polls everything after each event, so sockets need no token of their own.
        registry.register(&mut stream, PIPES, Interest::READABLE | Interest::WRITABLE)?;
        if self.pending.len() == MAX_SOCKETS {
            self.pending.pop_front();
        }
        self.pending.push_back((addr, stream));
        Ok(())
    }

    fn record_error(&mut self, addr: SocketAddr, why: io::Error) {
        self.first_error.get_or_insert((addr, why));
        self.next_start = Moment::ZERO;
    }
}

fn is_connected(stream: &TcpStream) -> io::Result<bool> {
    match stream.take_error()? {
        // The server has accepted the connection, and has already closed it again.
        Some(why) if matches!(why.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
            return Ok(true);
        }
        Some(why) => return Err(why),
        None => {}
    }
    let Ok(peer) = stream.peer_addr() else { return Ok(false) };
    // If nothing listens at a high local port, the kernel can choose it as the source, and connect the socket to itself.
    if stream.local_addr()? == peer {
        // Without a reset, the port would stay closed to its server for a minute.
        rustix::net::sockopt::set_socket_linger(stream, Some(Duration::ZERO))?;
        return Err(ErrorKind::ConnectionRefused.into());
    }
    Ok(true)
}

/// Returns the words of an error without its number, such as "connection refused".
pub(super) fn describe_error(error: &io::Error) -> Problem {
    error.to_string().split(" (os error").next().unwrap_or_default().to_ascii_lowercase().into()
}
