//! Sends metrics to statsd over UDP, one line per metric. Lines that cannot be sent are counted and are not retried.

use super::receiver::resolve;
use crate::telemetry::counters;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};

/// Maximum size of a datagram, in bytes. The value is the same as in HashiCorp's Serf, and fits into an Ethernet frame.
pub(crate) const MAX_DATAGRAM: usize = 1400;

/// Connection to a statsd server.
pub(crate) struct Statsd {
    receiver: String,
    socket: Option<UdpSocket>,
}

impl Statsd {
    /// Creates a client for `receiver` (`host:port`). The host name is resolved before the first report, and again
    /// after each error.
    pub(crate) fn new(receiver: String) -> Statsd {
        Statsd { receiver, socket: None }
    }

    /// Sends the lines of a report, with as many lines per datagram as fit.
    pub(crate) fn send(&mut self, lines: &[String]) -> io::Result<()> {
        let mut result = Ok(());
        for (datagram, count) in pack_into_datagrams(lines) {
            if let Err(e) = self.send_datagram(datagram.as_bytes()) {
                // Resolve the host name again for the next datagram, because the address may have changed.
                self.socket = None;
                counters::METRICS_UNSENT.add(count);
                result = Err(e);
            }
        }
        result
    }

    fn send_datagram(&mut self, datagram: &[u8]) -> io::Result<()> {
        let socket = match &mut self.socket {
            Some(socket) => socket,
            none => none.insert(connect_socket(&self.receiver)?),
        };
        socket.send(datagram).map(drop)
    }
}

fn connect_socket(receiver: &str) -> io::Result<UdpSocket> {
    let addr = resolve(receiver)?;
    let socket = if addr.is_ipv4() {
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?
    } else {
        UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?
    };
    socket.connect(addr)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Packs lines into datagrams, without splitting a line. Also returns the number of lines in each datagram.
fn pack_into_datagrams(lines: &[String]) -> Vec<(String, usize)> {
    let mut datagrams: Vec<(String, usize)> = Vec::new();
    for line in lines {
        match datagrams.last_mut() {
            Some((datagram, count)) if datagram.len() + line.len() < MAX_DATAGRAM => {
                datagram.push_str(line);
                datagram.push('\n');
                *count += 1;
            }
            _ => datagrams.push((format!("{line}\n"), 1)),
        }
    }
    datagrams
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    const TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn datagrams_contain_complete_lines_up_to_maximum_size() {
        let lines: Vec<String> = (0..500).map(|i| format!("{}:{i}|c", "x".repeat(i % 90))).collect();
        let datagrams = pack_into_datagrams(&lines);
        assert!(datagrams.iter().all(|(d, _)| d.len() <= MAX_DATAGRAM && d.ends_with('\n')));
        let again: Vec<&str> = datagrams.iter().flat_map(|(d, _)| d.lines()).collect();
        assert_eq!(again, lines);
        assert_eq!(datagrams.iter().map(|(_, n)| n).sum::<usize>(), 500);
        assert!(datagrams.len() < 25, "the datagrams are not filled: {}", datagrams.len());
    }

    #[test]
    fn sending_works_again_after_receiver_was_restarted() {
        let listener = UdpSocket::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let mut statsd = Statsd::new(addr.to_string());
        drop(listener);
        let line = ["a:1|c".to_string()];
        // Sending the first datagram succeeds, and the kernel reports the unreachable port on a later send. This can
        // take a while if a child process of another test still holds the listener's socket.
        let started = Instant::now();
        while statsd.send(&line).is_ok() {
            assert!(started.elapsed() < TIMEOUT);
        }
        let listener = UdpSocket::bind(addr).unwrap();
        listener.set_read_timeout(Some(TIMEOUT)).unwrap();
        statsd.send(&line).unwrap();
        let mut buffer = [0; 100];
        assert_eq!(listener.recv(&mut buffer).unwrap(), 6);
    }
}
