//! RPC client with its socket and the state of its connection.

use super::socket::SessionSocket;
use crate::model::Moment;
use crate::rpc::server::Connection;
use mio::event::Event;
use std::io;

/// Maximum number of reads that are used to discard unread input before a socket is closed.
const DISCARDED_READS: usize = 64;
/// Maximum number of bytes to send to one client before the next client is served. Long lists are encoded while they
/// are sent, so without this limit one large reply could keep all other clients waiting.
const MAX_WRITE_PER_TURN: usize = 256 * 1024;
/// Threshold of unsent bytes at which the output is flushed to the socket before more records are queued.
const FLUSH_THRESHOLD: usize = 16 * 1024;

pub(super) struct Session {
    pub(super) socket: Box<dyn SessionSocket>,
    /// Address of the client, for log messages.
    pub(super) peer: String,
    pub(super) connection: Connection,
    /// Whether the socket may have input. Reset when a read returns less than the buffer can hold.
    readable: bool,
    /// Whether the client has closed its side of the connection. If so, the socket is read until end of file, even
    /// after a short read.
    ending: bool,
    /// Whether the socket may accept output.
    writable: bool,
    /// Whether a socket call has failed, so that nothing can be delivered any more.
    pub(super) failed: bool,
}

impl Session {
    pub(super) fn new(socket: Box<dyn SessionSocket>, peer: String, connection: Connection) -> Session {
        Session { socket, peer, connection, readable: true, ending: false, writable: true, failed: false }
    }

    /// Updates the readiness of the socket from an event of the poll.
    pub(super) fn update_readiness(&mut self, event: &Event) {
        self.ending |= event.is_read_closed() || event.is_error();
        self.readable |= event.is_readable() || self.ending;
        self.writable |= event.is_writable() || event.is_write_closed() || event.is_error();
    }

    /// Reads input from the socket. Returns whether anything has been received.
    pub(super) fn read(&mut self, chunk: &mut [u8]) -> bool {
        if !self.readable || self.failed || !self.connection.wants_input() {
            return false;
        }
        match self.socket.read(chunk) {
            Ok(0) => {
                self.readable = false;
                self.connection.handle_peer_closed();
                true
            }
            Ok(len) => {
                // A short read means that the socket is drained, which saves another read. The poll reports when more
                // input arrives.
                self.readable = len == chunk.len() || self.ending;
                self.connection.receive(chunk.get(..len).unwrap_or_default());
                true
            }
            Err(e) => {
                self.readable = self.handle_io_error(&e);
                self.readable
            }
        }
    }

    /// Writes the buffered output to the socket if it has grown to [`FLUSH_THRESHOLD`] bytes. Without this early write,
    /// a burst of events or log lines could overflow the buffer, even for a client that reads fast enough.
    pub(super) fn flush_if_large(&mut self, now: Moment) {
        if self.connection.unsent_output().len() >= FLUSH_THRESHOLD {
            self.write(now);
        }
    }

    /// Writes as much output as the socket accepts. Returns whether any was written.
    pub(super) fn write(&mut self, now: Moment) -> bool {
        let mut has_written = false;
        let mut remaining = MAX_WRITE_PER_TURN;
        loop {
            let output = self.connection.unsent_output();
            if remaining == 0 || output.is_empty() || !self.writable || self.failed {
                break;
            }
            match self.socket.write(output) {
                Ok(len) => {
                    remaining = remaining.saturating_sub(len);
                    self.connection.handle_sent(len, now);
                    has_written |= len > 0;
                    self.writable = len > 0;
                }
                Err(e) => self.writable = self.handle_io_error(&e),
            }
        }
        // Call `handle_sent` even if nothing was written. That call is where the connection notices that all output has
        // been sent, or that the client has stopped reading.
        self.connection.handle_sent(0, now);
        has_written
    }

    /// Reads and discards a limited amount of input.
    pub(super) fn discard_input(&mut self, chunk: &mut [u8]) {
        for _ in 0..DISCARDED_READS {
            if !matches!(self.socket.read(chunk), Ok(len) if len > 0) {
                break;
            }
        }
    }

    /// Handles a socket error, and returns whether the call should be retried. Marks the client as failed if the
    /// connection is broken.
    fn handle_io_error(&mut self, e: &io::Error) -> bool {
        match e.kind() {
            io::ErrorKind::Interrupted => true,
            io::ErrorKind::WouldBlock => false,
            _ => {
                self.failed = true;
                false
            }
        }
    }
}
