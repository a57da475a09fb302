//! Links with a rate and a queue, on which more traffic means longer delays, and finally loss.
//!
//! A link connects some addresses with all others: those of a site, or that of a single member. It behaves like the
//! token bucket filter of Linux, and the sizes are those of an encrypted cluster on Ethernet.

use crate::world::{Event, World};
use serf::model::Moment;
use serf::wire::seal;
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// Size of the headers of Ethernet, IP and UDP, in bytes.
const UDP_HEADERS: usize = 42;
/// Size of the headers of Ethernet, IP and TCP with its usual options, in bytes.
const TCP_HEADERS: usize = 66;
/// Maximum content of a TCP segment, in bytes.
const MAX_SEGMENT_SIZE: usize = 1448;
/// Number of empty segments that are counted with each message of a stream, for acknowledgements and for closing.
const EMPTY_SEGMENTS: usize = 3;
/// Number of bytes that an idle link passes without a delay.
const BURST: usize = 3000;
/// Time after which TCP first repeats a dropped segment. The time doubles with each repetition.
const FIRST_RETRANSMISSION_TIMEOUT: Duration = Duration::from_secs(1);

/// Speed of a link in each direction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub bytes_per_second: f64,
    /// Maximum time for which a packet waits. A packet that would wait longer is dropped.
    pub max_delay: Duration,
}

impl Capacity {
    pub(crate) const UNLIMITED: Capacity =
        Capacity { bytes_per_second: f64::INFINITY, max_delay: Duration::ZERO };

    fn time_to_send(self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second)
    }
}

/// One direction of a link.
#[derive(Debug, Default)]
struct Queue {
    /// Time at which the link has made up for all packets so far, and allows a whole burst again.
    idle_at: Moment,
    /// Size of all packets that have reached the queue, including the dropped ones.
    offered_bytes: u64,
}

impl Queue {
    /// Adds a packet, and returns the time at which it leaves the queue. Returns `None` if the packet is dropped.
    fn enqueue(&mut self, size: usize, capacity: Capacity, now: Moment) -> Option<Moment> {
        self.offered_bytes += size as u64;
        let delay = |idle_at: Moment| idle_at.since(now).saturating_sub(capacity.time_to_send(BURST));
        if delay(self.idle_at) > capacity.max_delay {
            return None;
        }
        self.idle_at = self.idle_at.max(now) + capacity.time_to_send(size);
        Some(now + delay(self.idle_at))
    }
}

#[derive(Debug)]
pub(crate) struct Link {
    /// Addresses behind the link.
    pub inside: BTreeSet<SocketAddr>,
    pub capacity: Capacity,
    outbound: Queue,
    inbound: Queue,
}

impl Link {
    pub(crate) fn new(inside: BTreeSet<SocketAddr>, capacity: Capacity) -> Link {
        Link { inside, capacity, outbound: Queue::default(), inbound: Queue::default() }
    }

    /// Returns the number of bytes that have reached the busier direction since the last reset.
    pub(crate) fn offered_bytes(&self) -> u64 {
        self.outbound.offered_bytes.max(self.inbound.offered_bytes)
    }

    pub(crate) fn reset_offered_bytes(&mut self) {
        self.outbound.offered_bytes = 0;
        self.inbound.offered_bytes = 0;
    }
}

#[derive(Clone, Copy, Debug)]
enum Direction {
    Outbound,
    Inbound,
}

/// Passage of a packet through one direction of a link.
#[derive(Clone, Copy, Debug)]
struct Hop {
    /// Index in [`World::links`].
    link: usize,
    direction: Direction,
    size: usize,
}

#[derive(Clone, Copy, Debug)]
enum Transport {
    Udp,
    Tcp { stream: u64, retransmission_timeout: Duration },
}

/// A datagram or a message of a stream on its way through the links.
#[derive(Debug)]
pub(crate) struct Transit {
    hops: VecDeque<Hop>,
    transport: Transport,
    /// Event that follows the last hop.
    arrival: Event,
}

/// Role of a message in its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamPhase {
    /// The first message, which follows the handshake of TCP.
    Opening,
    Established,
}

impl World {
    /// Schedules the arrival of a datagram of `len` bytes, which would arrive at the time `at` without any links.
    pub(crate) fn route_datagram(
        &mut self,
        (from, to): (SocketAddr, SocketAddr),
        len: usize,
        at: Moment,
        arrival: Event,
    ) {
        let hops = self.hops(from, to, UDP_HEADERS + seal::OVERHEAD + len).collect();
        self.schedule_next_hop(Transit { hops, transport: Transport::Udp, arrival }, at);
    }

    /// Works like [`World::route_datagram`] for a message of a stream. All its segments travel as one packet.
    pub(crate) fn route_stream_message(
        &mut self,
        (stream, phase): (u64, StreamPhase),
        (from, to): (SocketAddr, SocketAddr),
        len: usize,
        at: Moment,
        arrival: Event,
    ) {
        let mut hops = VecDeque::new();
        if phase == StreamPhase::Opening {
            hops.extend(self.hops(from, to, TCP_HEADERS).chain(self.hops(to, from, TCP_HEADERS)));
        }
        let segments = len.div_ceil(MAX_SEGMENT_SIZE) + EMPTY_SEGMENTS;
        hops.extend(self.hops(from, to, segments * TCP_HEADERS + seal::OVERHEAD + len));
        let transport = Transport::Tcp { stream, retransmission_timeout: FIRST_RETRANSMISSION_TIMEOUT };
        self.schedule_next_hop(Transit { hops, transport, arrival }, at);
    }

    fn hops(&self, from: SocketAddr, to: SocketAddr, size: usize) -> impl Iterator<Item = Hop> {
        let links_of = move |inside, outside, direction| {
            let separates =
                move |link: &Link| link.inside.contains(&inside) && !link.inside.contains(&outside);
            let links = self.links.iter().enumerate().filter(move |(_, link)| separates(link));
            links.map(move |(link, _)| Hop { link, direction, size })
        };
        links_of(from, to, Direction::Outbound).chain(links_of(to, from, Direction::Inbound))
    }

    fn schedule_next_hop(&mut self, transit: Transit, at: Moment) {
        let event = if transit.hops.is_empty() { transit.arrival } else { Event::Hop(Box::new(transit)) };
        self.calendar.enter(at, event);
    }

    /// Puts a packet into the queue of its next link.
    pub(crate) fn take_hop(&mut self, mut transit: Transit) {
        let Hop { link, direction, size } = transit.hops[0];
        let Link { capacity, outbound, inbound, .. } = &mut self.links[link];
        let queue = match direction {
            Direction::Outbound => outbound,
            Direction::Inbound => inbound,
        };
        if let Some(leaves_at) = queue.enqueue(size, *capacity, self.now) {
            transit.hops.pop_front();
            return self.schedule_next_hop(transit, leaves_at);
        }
        self.tally.count("packets dropped by full queues");
        if let Transport::Tcp { stream, retransmission_timeout } = &mut transit.transport
            && self.streams.contains_key(stream)
        {
            let repeats_at = self.now + *retransmission_timeout;
            *retransmission_timeout *= 2;
            self.schedule_next_hop(transit, repeats_at);
        }
    }
}

#[test]
fn queue_passes_a_burst_then_delays_and_then_drops() {
    let capacity = Capacity { bytes_per_second: 1000.0, max_delay: Duration::from_secs(1) };
    let mut queue = Queue::default();
    let mut delay_at = |second| {
        let now = Moment::ZERO + Duration::from_secs(second);
        queue.enqueue(1000, capacity, now).map(|leaves_at| leaves_at.since(now).as_secs())
    };
    let delays = [0, 0, 0, 0, 0, 0, 1, 60].map(&mut delay_at);
    assert_eq!(delays, [Some(0), Some(0), Some(0), Some(1), Some(2), None, Some(2), Some(0)]);
}
