//! A relay in front of an agent. The relay forwards and records everything that other members send to the agent,
//! which gives tests valid packets in the dialect that the agents currently use.
//!
//! The agent has to advertise the relay's address. Datagrams from the agent are returned to the sender of the last
//! packet, so a relay only works in a cluster of two.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// Interval at which the relay's threads check whether to stop.
const TICK: Duration = Duration::from_millis(100);

/// Maximum number of recorded packets of each kind. Later packets are forwarded without being recorded.
const RECORD_LIMIT: usize = 1000;

/// Buffer size for datagrams in bytes.
const DATAGRAM_LIMIT: usize = 65_536;

#[derive(Default)]
struct Recording {
    datagrams: Vec<Vec<u8>>,
    /// Data that each client has sent on its connection so far.
    streams: Vec<Vec<u8>>,
    /// Datagrams and stream data that the agent has sent.
    responses: Vec<Vec<u8>>,
}

/// Relay in front of an agent. Its threads run until the value is dropped.
pub(crate) struct Relay {
    recording: Arc<Mutex<Recording>>,
    stop: Arc<AtomicBool>,
}

impl Relay {
    /// Starts a relay that forwards UDP and TCP from `front` to `agent`.
    pub(crate) fn start(front: SocketAddr, agent: SocketAddr) -> Relay {
        let relay = Relay { recording: Arc::default(), stop: Arc::default() };
        relay.forward_datagrams(front, agent);
        relay.forward_streams(front, agent);
        relay
    }

    /// Starts a relay that forwards UDP. TCP connections to `front` are refused.
    pub(crate) fn start_without_streams(front: SocketAddr, agent: SocketAddr) -> Relay {
        let relay = Relay { recording: Arc::default(), stop: Arc::default() };
        relay.forward_datagrams(front, agent);
        relay
    }

    /// Starts a relay that forwards TCP. The UDP port remains free.
    pub(crate) fn start_without_datagrams(front: SocketAddr, agent: SocketAddr) -> Relay {
        let relay = Relay { recording: Arc::default(), stop: Arc::default() };
        relay.forward_streams(front, agent);
        relay
    }

    fn forward_datagrams(&self, front: SocketAddr, agent: SocketAddr) {
        let udp = UdpSocket::bind(front).unwrap_or_else(|e| panic!("relay: cannot bind {front}: {e}"));
        udp.set_read_timeout(Some(TICK)).expect("a timeout can be set");
        let recording = self.recording.clone();
        let stop = self.stop.clone();
        thread::spawn(move || relay_datagrams(&udp, agent, &recording, &stop));
    }

    fn forward_streams(&self, front: SocketAddr, agent: SocketAddr) {
        let tcp = TcpListener::bind(front).unwrap_or_else(|e| panic!("relay: cannot bind {front}: {e}"));
        let recording = self.recording.clone();
        let stop = self.stop.clone();
        thread::spawn(move || relay_streams(&tcp, agent, &recording, &stop));
    }

    /// Returns the recorded datagrams without duplicates.
    pub(crate) fn datagrams(&self) -> Vec<Vec<u8>> {
        let mut datagrams = lock(&self.recording).datagrams.clone();
        datagrams.sort();
        datagrams.dedup();
        datagrams
    }

    /// Returns the data that was sent to the agent, for each connection.
    pub(crate) fn streams(&self) -> Vec<Vec<u8>> {
        let mut streams = lock(&self.recording).streams.clone();
        streams.retain(|stream| !stream.is_empty());
        streams
    }

    /// Returns all recorded data in both directions.
    pub(crate) fn all_data(&self) -> Vec<u8> {
        let recording = lock(&self.recording);
        [&recording.datagrams, &recording.streams, &recording.responses]
            .into_iter()
            .flatten()
            .flatten()
            .copied()
            .collect()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn lock(recording: &Mutex<Recording>) -> MutexGuard<'_, Recording> {
    recording.lock().expect("no thread panics while it records")
}

fn relay_datagrams(socket: &UdpSocket, agent: SocketAddr, recording: &Mutex<Recording>, stop: &AtomicBool) {
    let mut buffer = vec![0; DATAGRAM_LIMIT];
    let mut caller = None;
    while !stop.load(Ordering::Relaxed) {
        // Errors are timeouts, or ICMP errors after the agent has stopped.
        let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
        let datagram = &buffer[..length];
        if from == agent {
            if let Some(caller) = caller {
                let _ = socket.send_to(datagram, caller);
            }
            let mut recording = lock(recording);
            if recording.responses.len() < RECORD_LIMIT {
                recording.responses.push(datagram.to_vec());
            }
            continue;
        }
        caller = Some(from);
        let _ = socket.send_to(datagram, agent);
        let mut recording = lock(recording);
        if recording.datagrams.len() < RECORD_LIMIT {
            recording.datagrams.push(datagram.to_vec());
        }
    }
}

fn relay_streams(
    listener: &TcpListener,
    agent: SocketAddr,
    recording: &Arc<Mutex<Recording>>,
    stop: &Arc<AtomicBool>,
) {
    listener.set_nonblocking(true).expect("a listener can be made non-blocking");
    while !stop.load(Ordering::Relaxed) {
        let Ok((caller, _)) = listener.accept() else {
            thread::sleep(TICK / 10);
            continue;
        };
        let Ok(callee) = TcpStream::connect(agent) else { continue };
        let index = {
            let mut recording = lock(recording);
            recording.streams.push(Vec::new());
            recording.streams.len() - 1
        };
        let responses = (callee.try_clone(), caller.try_clone());
        let response_recording = recording.clone();
        let recording = recording.clone();
        let stop_requests = stop.clone();
        let stop_responses = stop.clone();
        thread::spawn(move || {
            forward_stream(caller, callee, &stop_requests, |bytes| {
                lock(&recording).streams[index].extend_from_slice(bytes)
            });
        });
        if let (Ok(callee), Ok(caller)) = responses {
            thread::spawn(move || {
                forward_stream(callee, caller, &stop_responses, |bytes| {
                    lock(&response_recording).responses.push(bytes.to_vec())
                })
            });
        }
    }
}

/// Copies data until the end of the stream, then closes the writing side of `to`.
fn forward_stream(mut from: TcpStream, mut to: TcpStream, stop: &AtomicBool, mut record: impl FnMut(&[u8])) {
    let mut buffer = vec![0; 16 * 1024];
    let _ = from.set_nonblocking(false);
    let _ = from.set_read_timeout(Some(TICK));
    while !stop.load(Ordering::Relaxed) {
        match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => {
                record(&buffer[..length]);
                if to.write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(_) => break,
        }
    }
    let _ = to.shutdown(Shutdown::Write);
}
