//! Simulated UDP network: a LAN without faults, and a wrapper that adds faults.

use crate::sites::Sites;
use fastrand::Rng;
use serf::model::Moment;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// A copy of a datagram that will arrive.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Copy {
    /// Time until the copy arrives.
    pub after: Duration,
    /// Content of the copy, which can be damaged.
    pub bytes: Vec<u8>,
}

/// A network that transports datagrams.
pub(crate) trait Network {
    /// Returns the copies of a datagram that will arrive. The result is empty if the datagram is lost.
    fn transmit(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>, rng: &mut Rng) -> Vec<Copy>;
}

/// A network without faults. The latency between two sites depends on their distance.
#[derive(Debug, Default)]
pub(crate) struct Lan {
    pub sites: Sites,
    /// Positions of single addresses on a line, as one-way latencies from its start. They add to the distances of the
    /// sites. Addresses without an entry are at the start.
    pub places: BTreeMap<SocketAddr, Duration>,
}

impl Lan {
    /// Returns a random one-way latency within a site.
    pub(crate) fn latency(rng: &mut Rng) -> Duration {
        Duration::from_micros(rng.u64(100..1500))
    }

    /// Returns the one-way latency between the sites of two addresses.
    pub(crate) fn distance(&self, a: SocketAddr, b: SocketAddr) -> Duration {
        let place = |addr| self.places.get(addr).copied().unwrap_or_default();
        place(&a).abs_diff(place(&b)) + self.sites.round_trip(a, b) / 2
    }
}

impl Network for Lan {
    fn transmit(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>, rng: &mut Rng) -> Vec<Copy> {
        vec![Copy { after: Lan::latency(rng) + self.distance(from, to), bytes }]
    }
}

/// Faults that affect all datagrams.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NetworkFaults {
    /// Probability that a datagram is lost.
    pub loss: f64,
    /// Probability that a datagram is duplicated.
    pub duplicate: f64,
    /// Probability that a datagram is delayed. Delayed datagrams can arrive out of order.
    pub late: f64,
    /// Maximum delay of a delayed datagram.
    pub delay: Duration,
    /// Probability that one bit of a datagram is flipped.
    pub damage: f64,
    /// Probability that the sender's kernel rejects a datagram.
    pub refusal: f64,
}

impl NetworkFaults {
    /// Returns whether the faults can make members fail for each other. A loss of 10 % is not enough for this.
    fn is_rough(&self) -> bool {
        self.loss > 0.1 || self.late > 0.0 && !self.delay.is_zero()
    }
}

/// A fault on the links from some addresses to others. The opposite direction is not affected.
#[derive(Clone, Debug)]
pub(crate) struct LinkFault {
    /// Addresses of the senders.
    pub from: BTreeSet<SocketAddr>,
    /// Addresses of the receivers.
    pub to: BTreeSet<SocketAddr>,
    /// Probability that a datagram is lost. 1 blocks the link completely.
    pub loss: f64,
}

impl LinkFault {
    /// Returns whether the fault affects the packets from one address to another.
    fn affects(&self, from: SocketAddr, to: SocketAddr) -> bool {
        self.from.contains(&from) && self.to.contains(&to)
    }
}

/// Number of datagrams affected by each kind of fault.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Damage {
    pub lost: u64,
    pub duplicated: u64,
    pub delayed: u64,
    /// Datagrams with a flipped bit.
    pub damaged: u64,
}

/// A network that adds faults to another network.
#[derive(Debug)]
pub(crate) struct Faulty<N> {
    /// The underlying network.
    pub inner: N,
    /// Current faults that affect all datagrams.
    pub faults: NetworkFaults,
    /// Current link faults, by id.
    pub cuts: BTreeMap<u64, LinkFault>,
    /// Whether a firewall drops all TCP segments.
    pub blocks_tcp: bool,
    /// Address whose firewall drops all datagrams, in both directions.
    pub without_udp: Option<SocketAddr>,
    /// Link faults that have ended, with the time of their end.
    healed: Vec<(LinkFault, Moment)>,
    /// End of the last period in which the faults could make members fail for each other.
    rough_until: Option<Moment>,
    /// Number of datagrams that were affected by faults.
    pub damage: Damage,
}

impl<N: Network> Faulty<N> {
    /// Creates a network without faults.
    pub(crate) fn new(inner: N) -> Self {
        Faulty {
            inner,
            faults: NetworkFaults::default(),
            cuts: BTreeMap::new(),
            blocks_tcp: false,
            without_udp: None,
            healed: Vec::new(),
            rough_until: None,
            damage: Damage::default(),
        }
    }

    /// Ends a link fault.
    pub(crate) fn heal(&mut self, id: u64, now: Moment) {
        self.healed.extend(self.cuts.remove(&id).map(|cut| (cut, now)));
    }

    /// Applies the link faults of one address to another one as well, as if both hosts were connected to the same
    /// switch.
    pub(crate) fn place_beside(&mut self, addr: SocketAddr, neighbour: SocketAddr) {
        for side in self.cuts.values_mut().flat_map(|cut| [&mut cut.from, &mut cut.to]) {
            if side.contains(&neighbour) {
                side.insert(addr);
            }
        }
    }

    /// Replaces the faults that affect all datagrams.
    pub(crate) fn set_faults(&mut self, faults: NetworkFaults, now: Moment) {
        if self.faults.is_rough() {
            self.rough_until = Some(now);
        }
        self.faults = faults;
    }

    /// Returns whether no fault has impaired the link between two addresses, in either direction, since the given
    /// moment.
    pub(crate) fn is_sound_since(&self, since: Moment, a: SocketAddr, b: SocketAddr) -> bool {
        !self.faults.is_rough()
            && self.rough_until.is_none_or(|ended| ended <= since)
            && !self.was_cut_since(since, a, b)
            && !self.was_cut_since(since, b, a)
    }

    /// Returns whether a link fault has affected the packets from one address to another since the given moment.
    pub(crate) fn was_cut_since(&self, since: Moment, from: SocketAddr, to: SocketAddr) -> bool {
        let recently_healed = self.healed.iter().filter(|(_, ended)| *ended > since).map(|(cut, _)| cut);
        self.cuts.values().chain(recently_healed).any(|cut| cut.affects(from, to))
    }

    /// Returns the probability that a packet from one address to another is lost.
    pub(crate) fn loss(&self, from: SocketAddr, to: SocketAddr) -> f64 {
        let cuts = self.cuts.values().filter(|cut| cut.affects(from, to));
        1.0 - cuts.fold(1.0 - self.faults.loss, |arrives, cut| arrives * (1.0 - cut.loss))
    }

    /// Returns the time until a TCP segment is acknowledged, including retransmissions, or `None` if all attempts
    /// fail. Each attempt needs both directions of the link, because the acknowledgement can also be lost.
    pub(crate) fn segment(&self, from: SocketAddr, to: SocketAddr, rng: &mut Rng) -> Option<Duration> {
        const FIRST_TIMEOUT: Duration = Duration::from_millis(200);
        const RETRIES: u32 = 5;
        let loss = 1.0 - (1.0 - self.loss(from, to)) * (1.0 - self.loss(to, from));
        let mut waited = Lan::latency(rng);
        for attempt in 0..RETRIES {
            if !self.blocks_tcp && rng.f64() >= loss {
                return Some(waited);
            }
            waited += FIRST_TIMEOUT * 2_u32.pow(attempt);
        }
        None
    }
}

impl<N: Network> Network for Faulty<N> {
    fn transmit(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>, rng: &mut Rng) -> Vec<Copy> {
        if self.without_udp.is_some_and(|addr| addr == from || addr == to) {
            return Vec::new();
        }
        let faults = &self.faults;
        let copies = if rng.f64() < faults.duplicate { 2 } else { 1 };
        self.damage.duplicated += copies - 1;
        let mut arriving = Vec::new();
        for _ in 0..copies {
            if rng.f64() < self.loss(from, to) {
                self.damage.lost += 1;
                continue;
            }
            for mut copy in self.inner.transmit(from, to, bytes.clone(), rng) {
                if rng.f64() < faults.late {
                    copy.after += faults.delay.mul_f64(rng.f64());
                    self.damage.delayed += 1;
                }
                if rng.f64() < faults.damage && !copy.bytes.is_empty() {
                    let at = rng.usize(0..copy.bytes.len());
                    copy.bytes[at] ^= 1 << rng.u8(0..8);
                    self.damage.damaged += 1;
                }
                arriving.push(copy);
            }
        }
        arriving
    }
}
