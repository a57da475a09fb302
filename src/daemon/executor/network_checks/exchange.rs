//! Sends the request of an HTTP check and receives the reply. The reply size is capped, so a server that sends endless
//! data cannot keep the thread in a read loop.

use super::connector::describe_error;
use super::reply::{Reply, Verdict};
use mio::net::TcpStream;
use std::io::{self, ErrorKind, Read, Write};

const READ_BYTES: usize = 4096;

pub(super) struct Exchange {
    stream: TcpStream,
    unsent: Vec<u8>,
    reply: Reply,
}

impl Exchange {
    pub(super) fn new(stream: TcpStream, request: &str) -> Exchange {
        Exchange { stream, unsent: request.into(), reply: Reply::new() }
    }

    /// Sends and receives as much as possible without blocking. Returns the result of the check as soon as the response
    /// headers are complete.
    pub(super) fn poll(&mut self) -> Option<Verdict> {
        // Write errors are ignored, because the server may have replied and closed the connection without reading the
        // request. The read below returns either that reply or the error.
        while !self.unsent.is_empty()
            && let Ok(count @ 1..) = self.stream.write(&self.unsent)
        {
            self.unsent.drain(..count);
        }
        let mut buffer = [0; READ_BYTES];
        loop {
            let verdict = match self.read(&mut buffer)? {
                Ok([]) => Some(Err("connection closed without a complete response".into())),
                Ok(bytes) => self.reply.add_head(bytes),
                Err(why) => Some(Err(describe_error(&why))),
            };
            if verdict.is_some() {
                return verdict;
            }
        }
    }

    /// Reads and discards the available bytes of the response body. Returns whether more bytes are expected.
    pub(super) fn discard_body(&mut self) -> bool {
        let mut buffer = [0; READ_BYTES];
        while self.reply.wanted_bytes() > 0 {
            match self.read(&mut buffer) {
                None => return true,
                Some(Ok([]) | Err(_)) => break,
                Some(Ok(bytes)) => self.reply.count(bytes),
            }
        }
        false
    }

    /// Reads from the socket without blocking. Returns `None` if no data is available.
    fn read<'a>(&mut self, buffer: &'a mut [u8; READ_BYTES]) -> Option<io::Result<&'a [u8]>> {
        let room = self.reply.wanted_bytes().min(READ_BYTES);
        match self.stream.read(&mut buffer[..room]) {
            Err(why) if why.kind() == ErrorKind::WouldBlock => None,
            result => Some(result.map(|count| &buffer[..count])),
        }
    }
}
