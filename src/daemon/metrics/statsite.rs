//! Sends reports to statsite as lines over a TCP connection. The connection is opened again after an error.

use super::receiver::resolve;
use crate::telemetry::counters;
use mio::net::TcpStream;
use std::io::{self, Read, Write};

/// Maximum size of the unsent lines, in bytes. Further lines are dropped and counted.
const MAX_UNSENT_BYTES: usize = 64 * 1024;

/// Connection to a statsite server. Lines that cannot be sent immediately are sent with the next report.
pub(super) struct Statsite {
    receiver: String,
    stream: Option<TcpStream>,
    unsent: Vec<u8>,
}

impl Statsite {
    /// Creates a client for `receiver` (`host:port`).
    pub(super) fn new(receiver: String) -> Statsite {
        Statsite { receiver, stream: None, unsent: Vec::new() }
    }

    /// Queues lines, connects if necessary, and sends as much as possible without waiting. After an error, the
    /// connection is closed and the queued lines are dropped.
    pub(super) fn send(&mut self, lines: &[String]) -> io::Result<()> {
        for line in lines {
            if self.unsent.len() + line.len() < MAX_UNSENT_BYTES {
                self.unsent.extend_from_slice(line.as_bytes());
                self.unsent.push(b'\n');
            } else {
                counters::METRICS_UNSENT.inc();
            }
        }
        let sent = self.flush();
        if sent.is_err() {
            // Drop all queued lines. The first one may have been partly sent, and the remainder would be an invalid
            // line on the next connection.
            self.stream = None;
            let lines = self.unsent.iter().filter(|byte| **byte == b'\n').count();
            counters::METRICS_UNSENT.add(lines);
            self.unsent.clear();
        }
        sent
    }

    fn flush(&mut self) -> io::Result<()> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(TcpStream::connect(resolve(&self.receiver)?)?),
        };
        if let Some(e) = stream.take_error()? {
            return Err(e);
        }
        // The server sends no data. Reading detects whether it has closed the connection.
        if ignore_would_block(stream.read(&mut [0; 256]))? == Some(0) {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection"));
        }
        while !self.unsent.is_empty()
            && let Some(sent) = ignore_would_block(stream.write(&self.unsent))?
        {
            self.unsent.drain(..sent);
        }
        Ok(())
    }
}

/// Returns `None` if the call would block or the connection is not established yet.
fn ignore_would_block(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::NotConnected) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn unsent_data_is_limited_if_receiver_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut statsite = Statsite::new(listener.local_addr().unwrap().to_string());
        let before = counters::METRICS_UNSENT.value();
        // The receiver does not read. The kernel buffers a few megabytes before writes would block.
        let lines: Vec<String> = (0..1000).map(|i| format!("{}:{i}|c", "x".repeat(80))).collect();
        for _ in 0..500 {
            statsite.send(&lines).unwrap();
            assert!(statsite.unsent.len() <= MAX_UNSENT_BYTES);
        }
        assert!(counters::METRICS_UNSENT.value() > before);
    }
}
