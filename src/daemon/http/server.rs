//! Listeners and connections of the HTTP server. The number of connections, the size of requests and the time for
//! each step are limited. Each connection serves a single request.

use super::request::{BadRequest, Request};
use super::response::{BodyStream, Response};
use super::router::{Router, Scope};
use crate::model::Moment;
use crate::system::acceptor::Acceptor;
use crate::system::sockets::{bind_with_retry, listen};
use crate::telemetry::counters;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Poll, Token};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::time::Duration;

/// Maximum number of connections. If there are more, the connection that has been idle for the longest time is
/// closed, so that idle clients cannot block others.
const MAX_CLIENTS: usize = 8;
/// Worst-case memory use for buffered requests and responses, in bytes. Each client may need 24 KiB for the largest
/// buffered response (the metrics page). Building the status page additionally needs a lookup table of the tags that
/// represent health checks and elections.
#[cfg(test)]
pub(crate) const MAX_BUFFERED_BYTES: usize =
    MAX_CLIENTS * (24 * 1024 + crate::rpc::attention::MAX_CLASSIFIED_BYTES);
/// Maximum time for a client to send its request, and to read each piece of the response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Poll token of the first listener. The other listeners and the clients have higher tokens.
const FIRST_LISTENER: usize = 1;

pub(crate) struct HttpServer {
    listeners: Vec<(TcpListener, Acceptor, Scope)>,
    clients: BTreeMap<Token, Client>,
    next_token: usize,
}

struct Client {
    stream: TcpStream,
    scope: Scope,
    deadline: Moment,
    /// Received part of the request.
    head: Vec<u8>,
    /// `None` until the request is complete.
    outgoing: Option<Outgoing>,
}

/// Response that is being sent.
struct Outgoing {
    piece: Cow<'static, str>,
    /// Number of bytes of `piece` that have been sent.
    sent: usize,
    /// Remaining pieces of the response.
    more: BodyStream,
}

impl HttpServer {
    /// Binds the listeners. The server uses [`FIRST_LISTENER`] and all higher mio tokens.
    pub(crate) fn bind(addrs: &[(SocketAddr, Scope)], poll: &Poll) -> io::Result<HttpServer> {
        let mut listeners = Vec::new();
        for (i, (addr, scope)) in addrs.iter().enumerate() {
            let what = if *scope == Scope::All { "HTTP" } else { "metrics" };
            let mut listener = bind_with_retry(|| listen(*addr))
                .map_err(|e| io::Error::new(e.kind(), format!("{what} listener on {addr}: {e}")))?;
            poll.registry().register(&mut listener, Token(FIRST_LISTENER + i), Interest::READABLE)?;
            listeners.push((listener, Acceptor::new("agent", "an HTTP client"), *scope));
        }
        let next_token = FIRST_LISTENER + listeners.len();
        Ok(HttpServer { listeners, clients: BTreeMap::new(), next_token })
    }

    /// Returns the time at which [`HttpServer::tick`] has to be called.
    pub(crate) fn deadline(&self) -> Moment {
        let listeners = self.listeners.iter().map(|(_, acceptor, _)| acceptor.deadline);
        self.clients.values().map(|client| client.deadline).chain(listeners).fold(Moment::NEVER, Moment::min)
    }

    pub(crate) fn handle_ready_socket(&mut self, token: Token, now: Moment, router: &Router) {
        if let Some((_, acceptor, _)) =
            token.0.checked_sub(FIRST_LISTENER).and_then(|at| self.listeners.get_mut(at))
        {
            acceptor.wake();
        }
        if let Some(client) = self.clients.get_mut(&token)
            && !client.serve_until_blocked(now, router)
        {
            self.clients.remove(&token);
        }
    }

    /// Closes connections whose deadline has passed, and accepts new ones.
    pub(crate) fn tick(&mut self, poll: &Poll, now: Moment, router: &Router) {
        self.clients.retain(|_, client| client.deadline > now);
        let first_client = FIRST_LISTENER + self.listeners.len();
        for (listener, acceptor, scope) in &mut self.listeners {
            while let Some((mut stream, _)) = acceptor.accept(now, || listener.accept()) {
                let token = Token(self.next_token);
                self.next_token = self.next_token.wrapping_add(1).max(first_client);
                let interest = Interest::READABLE | Interest::WRITABLE;
                if poll.registry().register(&mut stream, token, interest).is_err() {
                    continue;
                }
                let mut client = Client {
                    stream,
                    scope: *scope,
                    deadline: now + TIMEOUT,
                    head: Vec::new(),
                    outgoing: None,
                };
                // Serve the client at once if its request has already arrived. Otherwise a newer client could evict the
                // connection first.
                if !client.serve_until_blocked(now, router) {
                    continue;
                }
                if self.clients.len() >= MAX_CLIENTS
                    && let Some((&idle, _)) = self.clients.iter().min_by_key(|(_, client)| client.deadline)
                {
                    counters::METRICS_REFUSED.inc();
                    self.clients.remove(&idle);
                }
                self.clients.insert(token, client);
            }
        }
    }
}

impl Client {
    /// Reads and writes until the socket would block or the connection ends. Returns whether the connection stays open.
    fn serve_until_blocked(&mut self, now: Moment, router: &Router) -> bool {
        self.serve_request(now, router).is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock)
    }

    fn serve_request(&mut self, now: Moment, router: &Router) -> io::Result<()> {
        if self.outgoing.is_none() {
            let more = match self.read_request()? {
                Ok(request) if request.method == "HEAD" => router.respond(self.scope, &request).into_head(),
                Ok(request) => router.respond(self.scope, &request).into_stream(),
                Err(why) => Response::plain_text(why.status(), format!("{why}\n")).into_stream(),
            };
            self.head = Vec::new();
            self.outgoing = Some(Outgoing { piece: "".into(), sent: 0, more });
        }
        self.write_response(now)
    }

    /// Reads the request. Returns an error response if the request is invalid.
    fn read_request(&mut self) -> io::Result<Result<Request, BadRequest>> {
        let mut chunk = [0; 1024];
        loop {
            let read = self.stream.read(&mut chunk)?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.head.extend_from_slice(&chunk[..read]);
            if let Some(request) = Request::parse(&self.head).transpose() {
                return Ok(request);
            }
        }
    }

    /// Sends the response, then waits until the client closes the connection. The agent does not close first: closing a
    /// socket with unread input sends a TCP reset, and the client could then lose the response.
    fn write_response(&mut self, now: Moment) -> io::Result<()> {
        let Some(Outgoing { piece, sent, more }) = &mut self.outgoing else { return Ok(()) };
        loop {
            while *sent < piece.len() {
                *sent += self.stream.write(&piece.as_bytes()[*sent..])?;
            }
            let Some(next) = more.next() else { break };
            *piece = next;
            *sent = 0;
            self.deadline = now + TIMEOUT;
        }
        // The client may already have closed the connection.
        let _ = self.stream.shutdown(Shutdown::Write);
        // The number of reads is limited, so that a client cannot keep the connection busy by sending endlessly.
        for _ in 0..64 {
            if self.stream.read(&mut [0; 1024])? == 0 {
                break;
            }
        }
        Ok(())
    }
}
