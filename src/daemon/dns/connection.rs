//! A TCP connection of a DNS client (RFC 7766). Each message has a length prefix of two bytes, and a client can send
//! several queries without waiting for the replies.

use super::server::Server;
use crate::dns::Transport;
use crate::model::Moment;
use crate::telemetry::counters;
use mio::net::TcpStream;
use std::io::{self, ErrorKind, Read, Write};
use std::time::Duration;

/// Maximum size of a query, in bytes. A query for the longest possible name, with the usual EDNS options, is less than
/// half this size.
pub(super) const MAX_QUERY_LEN: usize = 2048;
/// Time after which a connection is closed if no complete query has arrived. Partial queries do not restart the timer,
/// so a slow client cannot keep a connection open.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of reads, writes and queries on one connection in a row, before other clients are served.
const STEPS_PER_TURN: usize = 16;

pub(super) struct Connection {
    stream: TcpStream,
    /// Received bytes that have not been handled yet.
    input: Vec<u8>,
    /// Unsent part of the current reply. The next query is handled only after the reply has been sent, which limits the
    /// memory for a client that does not read.
    output: Vec<u8>,
    /// Time at which the connection is closed.
    pub deadline: Moment,
    /// Whether the socket may be readable or writable. The poll is edge-triggered and does not report this again.
    pub is_ready: bool,
}

impl Connection {
    pub(super) fn new(stream: TcpStream, now: Moment) -> Connection {
        // Disable Nagle's algorithm. If this fails, replies are only slower.
        let _ = stream.set_nodelay(true);
        Connection { stream, input: Vec::new(), output: Vec::new(), deadline: now + TIMEOUT, is_ready: true }
    }

    /// Reads queries and sends replies, for at most [`STEPS_PER_TURN`] steps. Returns whether the connection stays
    /// open.
    pub(super) fn serve(&mut self, server: &mut Server, now: Moment) -> bool {
        for _ in 0..if self.is_ready { STEPS_PER_TURN } else { 0 } {
            match self.advance_one_step(server, now).map_err(|e| e.kind()) {
                Ok(()) | Err(ErrorKind::Interrupted) => {}
                Err(ErrorKind::WouldBlock) => {
                    self.is_ready = false;
                    break;
                }
                Err(_) => return false,
            }
        }
        now < self.deadline
    }

    /// Does the first of these steps that is possible: send pending output, handle a buffered query, read from the
    /// socket. A client may half-close the connection right after its last query. Because reading comes last, all
    /// replies are sent before the end of file is noticed.
    fn advance_one_step(&mut self, server: &mut Server, now: Moment) -> io::Result<()> {
        if !self.output.is_empty() {
            let sent = self.stream.write(&self.output)?;
            self.output.drain(..sent);
            return Ok(());
        }
        if let Some((length, rest)) = self.input.split_first_chunk() {
            let length = usize::from(u16::from_be_bytes(*length));
            if length > MAX_QUERY_LEN {
                counters::DNS_MALFORMED.inc();
                return Err(ErrorKind::InvalidData.into());
            }
            if let Some(message) = rest.get(..length) {
                let reply = server.reply_to(message, Transport::Tcp).ok_or(ErrorKind::InvalidData)?;
                self.output = [&(reply.len() as u16).to_be_bytes(), reply].concat();
                self.input.drain(..size_of::<u16>() + length);
                self.deadline = now + TIMEOUT;
                return Ok(());
            }
        }
        let mut chunk = [0; MAX_QUERY_LEN];
        match self.stream.read(&mut chunk)? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            length => self.input.extend_from_slice(&chunk[..length]),
        }
        Ok(())
    }
}
