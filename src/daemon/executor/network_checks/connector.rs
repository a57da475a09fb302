//! Connects to the first address of a server that accepts. The addresses start one after the other, but overlap, so that
//! a silent one does not use up the timeout.

use crate::daemon::executor::pipes::PIPES;
use crate::model::{Moment, Problem};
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
    untried: VecDeque<SocketAddr>,
    pending: VecDeque<TcpStream>,
    head_start: Duration,
    next_start: Moment,
    /// The first error is reported, because a later one often only means that this host has no IPv6.
    first_error: Option<io::Error>,
}

impl Connector {
    /// Prepares to try all addresses within `time`.
    pub(super) fn new(addresses: Vec<SocketAddr>, time: Duration) -> Connector {
        Connector {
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
        for stream in std::mem::take(&mut self.pending) {
            match is_connected(&stream) {
                Ok(true) => return Some(Ok(stream)),
                Ok(false) => self.pending.push_back(stream),
                Err(why) => self.record_error(why),
            }
        }
        while now >= self.next_start
            && let Some(addr) = self.untried.pop_front()
        {
            self.next_start = now + self.head_start;
            if let Err(why) = self.connect(addr, registry) {
                self.record_error(why);
            }
        }
        let explain = || self.first_error.as_ref().map_or("the name has no address".into(), describe_error);
        self.pending.is_empty().then(explain).map(Err)
    }

    fn connect(&mut self, addr: SocketAddr, registry: &Registry) -> io::Result<()> {
        let mut stream = TcpStream::connect(addr)?;
        // The thread polls everything after each event, so sockets need no token of their own.
        registry.register(&mut stream, PIPES, Interest::READABLE | Interest::WRITABLE)?;
        if self.pending.len() == MAX_SOCKETS {
            self.pending.pop_front();
        }
        self.pending.push_back(stream);
        Ok(())
    }

    fn record_error(&mut self, why: io::Error) {
        self.first_error.get_or_insert(why);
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
