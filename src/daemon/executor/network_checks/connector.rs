//! Connects to whichever address of a server accepts first. The connection attempts are staggered but overlap, as in
//! Happy Eyeballs, so that one unresponsive address does not use up the whole timeout.

use crate::daemon::executor::pipes::PIPES;
use crate::model::{HostPort, Moment, Problem, problem};
use mio::net::TcpStream;
use mio::{Interest, Registry};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum time to wait for a pending connection before the next address is tried in parallel (RFC 8305).
const MAX_HEAD_START: Duration = Duration::from_millis(250);
/// Maximum number of connections that are pending at the same time. At the limit, the oldest is closed to make room.
const MAX_SOCKETS: usize = 4;

pub(super) struct Connector {
    /// Address from the check's configuration, if the server is given as an IP address rather than a host name.
    configured: Option<SocketAddr>,
    untried: VecDeque<SocketAddr>,
    pending: VecDeque<(SocketAddr, TcpStream)>,
    head_start: Duration,
    next_start: Moment,
    /// Error of the first failed connection attempt. It is reported if all attempts fail, because later errors are
    /// often less helpful, such as "network unreachable" on a host without IPv6.
    first_error: Option<(SocketAddr, io::Error)>,
}

impl Connector {
    /// Creates a connector that staggers its attempts so that all addresses are tried within `time`.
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

    /// Appends the resolved address to an error message, unless it is the configured one. A host name can resolve to an
    /// unexpected address, such as 127.0.1.1 for the host's own name on Debian.
    fn add_address(&self, why: Problem, addr: Option<SocketAddr>) -> Problem {
        match addr.filter(|addr| Some(*addr) != self.configured) {
            Some(addr) => problem!("{why} ({addr})"),
            None => why,
        }
    }

    fn connect(&mut self, addr: SocketAddr, registry: &Registry) -> io::Result<()> {
        let mut stream = TcpStream::connect(addr)?;
        // Reuse the poll token of the script pipes. The thread checks all pipes and sockets after every wake-up, so it
        // does not need to know which one is ready.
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
    // Detect a TCP self-connection. If nothing listens on a local port in the ephemeral range, the kernel can pick that
    // same port as the source port and connect the socket to itself.
    if stream.local_addr()? == peer {
        // Close with a reset. A normal close would leave the socket in TIME_WAIT, and the real server could not bind
        // the port for a minute.
        rustix::net::sockopt::set_socket_linger(stream, Some(Duration::ZERO))?;
        return Err(ErrorKind::ConnectionRefused.into());
    }
    Ok(true)
}

/// Returns the error message in lower case and without the `(os error N)` suffix, for example "connection refused".
pub(super) fn describe_error(error: &io::Error) -> Problem {
    error.to_string().split(" (os error").next().unwrap_or_default().to_ascii_lowercase().into()
}
