//! Measures the memory of agents during an attack, and how quickly they respond to pings.

use super::cluster::Cluster;
use super::insider::{DIALECTS, KEY, envelope, name};
use super::{LONG, attack_time};
use crate::harness::Agent;
use crate::harness::notes::note;
use serf::wire::envelope::Envelope;
use serf::wire::message::{Message, Ping, ProbeMessage, Source};
use serf::wire::{decode_datagram, encode};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fmt, fs};

/// Interval between two pings.
const PING_INTERVAL: Duration = Duration::from_millis(20);
/// Time to wait for outstanding acks after the last ping.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after an attack in which memory has to shrink almost to its initial size.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum memory that an agent may keep after an attack in addition to its initial size, in KiB.
const MAX_KEPT_KIB: u64 = 8 * 1024;
/// Maximum memory that an agent may use for data of other members and clients, in KiB.
const MAX_BUFFERED_KIB: u64 = 64 * 1024;
/// Interval between two measurements of memory after an attack.
const MEASURE_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum median of the response times to pings, also on a busy machine.
const MAX_MEDIAN_RTT: Duration = Duration::from_millis(250);

/// Measures agents during an attack.
pub(super) struct Watch<'a> {
    attack: String,
    watched: Vec<(&'a Agent, u64, Pinger)>,
}

/// The measurements of one agent.
#[derive(Debug)]
pub(super) struct Figures {
    agent: String,
    before_kib: u64,
    peak_kib: u64,
    after_kib: u64,
    releases_memory: bool,
    pings: Pings,
}

impl<'a> Watch<'a> {
    /// Starts to measure the first `count` agents of a cluster.
    pub(super) fn start(attack: &str, cluster: &'a Cluster, count: usize) -> Watch<'a> {
        let watched = cluster.agents.iter().take(count).map(|agent| {
            // Resets the peak of resident memory. Without the permission to do this, the peak since the start of the
            // agent counts.
            let _ = fs::write(format!("/proc/{}/clear_refs", agent.pid()), "5");
            let pinger = Pinger::start(cluster.pinger_ip(), agent, envelope(KEY));
            (agent, agent.rss_kib(), pinger)
        });
        Watch { attack: attack.to_string(), watched: watched.collect() }
    }

    /// Ends the measurement after an attack. After a short attack, it does not wait until memory shrinks.
    pub(super) fn end(self) -> Vec<Figures> {
        self.end_within(if attack_time() >= LONG { MEMORY_TIMEOUT } else { Duration::ZERO })
    }

    /// Ends the measurement, and waits up to a minute until memory shrinks. Checks that the agents used limited memory,
    /// released it (if they are static programs), and responded to pings.
    #[track_caller]
    pub(super) fn end_bounded(self) {
        for figures in self.end_within(MEMORY_TIMEOUT) {
            figures.assert_bounded();
            figures.assert_responsive();
        }
    }

    /// Works like [`Watch::end_bounded`], but demands of programs with any C library that they release the memory.
    #[track_caller]
    pub(super) fn end_released(self) {
        for figures in self.end_within(MEMORY_TIMEOUT) {
            figures.assert_responsive();
            Figures { releases_memory: true, ..figures }.assert_bounded();
        }
    }

    fn end_within(self, timeout: Duration) -> Vec<Figures> {
        let Watch { attack, watched } = self;
        let stopped: Vec<_> = watched.into_iter().map(|(a, before, p)| (a, before, p.end())).collect();
        let start = Instant::now();
        // Memory can grow again slightly, so the result is the measurement that has ended the wait.
        let wait_for_release = |agent: &Agent, before_kib| loop {
            let kib = agent.rss_kib();
            if kib <= before_kib + MAX_KEPT_KIB || start.elapsed() >= timeout {
                return kib;
            }
            thread::sleep(MEASURE_INTERVAL);
        };
        let figures = stopped.into_iter().map(|(agent, before_kib, pings)| Figures {
            agent: agent.name().to_string(),
            before_kib,
            after_kib: wait_for_release(agent, before_kib),
            peak_kib: peak_kib(agent),
            releases_memory: releases_memory(agent),
            pings,
        });
        let figures: Vec<Figures> = figures.collect();
        for Figures { agent, before_kib, peak_kib, after_kib, pings, .. } in &figures {
            note(&format!(
                "{attack}: {agent}: memory {before_kib} KiB before, {peak_kib} KiB at most, {after_kib} KiB after \
                 {:.0} s; pings: {pings}",
                start.elapsed().as_secs_f64()
            ));
        }
        figures
    }
}

impl Figures {
    /// Checks that the agent used no more memory than the manual states (`serf help limits`), and released it.
    #[track_caller]
    fn assert_bounded(&self) {
        let Figures { before_kib, peak_kib, after_kib, releases_memory, .. } = *self;
        assert!(peak_kib <= before_kib + MAX_BUFFERED_KIB, "the agent used too much memory: {self:?}");
        let has_shrunk = after_kib <= before_kib + MAX_KEPT_KIB;
        assert!(has_shrunk || !releases_memory, "the agent did not release its memory: {self:?}");
    }

    #[track_caller]
    pub(super) fn assert_responsive(&self) {
        let Pings { sent, acked, .. } = self.pings;
        assert!(acked * 2 >= sent, "the agent did not respond to most pings: {self:?}");
        assert!(
            self.pings.percentile(50) < MAX_MEDIAN_RTT,
            "the agent responded too slowly to pings: {self:?}"
        );
    }
}

/// Returns whether the agent is a static program, as in the packages. Other programs use the C library of this machine.
/// glibc keeps up to some tens of megabytes after a flood.
fn releases_memory(agent: &Agent) -> bool {
    let files = fs::read_to_string(format!("/proc/{}/maps", agent.pid())).expect("the agent runs");
    !files.contains("libc.so")
}

/// Returns the peak of resident memory, in KiB.
fn peak_kib(agent: &Agent) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", agent.pid())).expect("the agent runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next()).and_then(|kib| kib.parse().ok());
    kib.expect("the kernel records the peak of memory")
}

/// Results of the pings to one agent.
struct Pings {
    sent: usize,
    acked: usize,
    /// Round-trip times, in ascending order.
    round_trips: Vec<Duration>,
}

impl Pings {
    /// Returns the round-trip time that this percentage of the acks did not exceed.
    fn percentile(&self, percent: usize) -> Duration {
        let at = self.round_trips.len() * percent / 100;
        self.round_trips.get(at).or(self.round_trips.last()).copied().unwrap_or(Duration::MAX)
    }
}

impl fmt::Debug for Pings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Pings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Pings { sent, acked, .. } = self;
        if *acked == 0 {
            return write!(f, "none of {sent} acknowledged");
        }
        let [median, p99, slowest] = [50, 99, 100].map(|part| self.percentile(part).as_secs_f64() * 1000.0);
        write!(f, "{acked} of {sent} acknowledged, 50/99/100 % within {median:.1}/{p99:.1}/{slowest:.1} ms")
    }
}

/// Pings an agent in both dialects by turns, as a process that is not a member.
struct Pinger {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Pings>,
}

impl Pinger {
    fn start(ip: Ipv4Addr, agent: &Agent, envelope: Envelope) -> Pinger {
        let socket = UdpSocket::bind((ip, 0)).expect("there are free ports");
        socket.set_read_timeout(Some(Duration::from_millis(2))).expect("a timeout can be set");
        let stop = Arc::<AtomicBool>::default();
        let to = agent.gossip();
        let agent = name(agent.name());
        let stopped = Arc::clone(&stop);
        let source = Source { node: name("pinger"), addr: socket.local_addr().expect("it is bound") };
        let ping = move |seq_no| Ping { seq_no, node: agent.clone(), source: source.clone() };
        let thread = thread::spawn(move || ping_until(&stopped, (&socket, to), &envelope, ping));
        Pinger { stop, thread }
    }

    fn end(self) -> Pings {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("pinging does not panic")
    }
}

fn ping_until(
    stop: &AtomicBool,
    (socket, to): (&UdpSocket, SocketAddr),
    envelope: &Envelope,
    ping: impl Fn(u32) -> Ping,
) -> Pings {
    let mut sent_at = BTreeMap::new();
    let mut round_trips = Vec::new();
    let mut sent = 0;
    let mut next = Instant::now();
    let mut ended = None;
    let mut buffer = vec![0; 65_536];
    loop {
        let now = Instant::now();
        if ended.is_none() && stop.load(Ordering::Relaxed) {
            ended = Some(now);
        }
        match ended {
            None if now >= next => {
                let dialect = DIALECTS[sent as usize % DIALECTS.len()];
                let datagram = encode(dialect, &Message::from(ping(sent)));
                let datagram = envelope.wrap_datagram(&datagram).expect("the kernel has random bytes");
                // An error counts like a lost datagram.
                let _ = socket.send_to(&datagram, to);
                sent_at.insert(sent, now);
                sent += 1;
                next = now + PING_INTERVAL;
            }
            Some(at) if sent_at.is_empty() || at.elapsed() > ACK_TIMEOUT => break,
            _ => {}
        }
        let Ok(length) = socket.recv(&mut buffer) else { continue };
        // Ignores datagrams that are not valid messages.
        let Ok(content) = envelope.unwrap_datagram(&mut buffer[..length]) else { continue };
        let _ = decode_datagram(content, None, |message, _| {
            if let Message::Probe(ProbeMessage::Ack(ack)) = message {
                round_trips.extend(sent_at.remove(&ack.seq_no).map(|at: Instant| at.elapsed()));
            }
        });
    }
    round_trips.sort();
    Pings { sent: sent as usize, acked: round_trips.len(), round_trips }
}
