//! Malicious insiders: processes that know the encryption key and the state of the cluster, and send arbitrary valid
//! messages from their own addresses.

use crate::hostile::{Liar, Scene};
use crate::streams::StreamEvent;
use crate::world::{Event, World};
use fastrand::Rng;
use serf::model::NodeName;
use serf::wire::datagram::Packer;
use serf::wire::message::{DisseminationMessage, Message, ProbeMessage, SerfMessage};
use serf::wire::stream;
use serf::wire::{Dialect, decode_datagram, encode};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// Number of steps in which insiders read, respond and attack during one probe interval.
const PACE: u32 = 20;
/// Maximum number of datagrams that insiders keep for replay.
const KEPT: usize = 64;

/// A packet that arrived at an address of an insider.
#[derive(Debug)]
pub(crate) enum InterceptedPacket {
    Datagram {
        from: SocketAddr,
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    /// The first message on a stream.
    Request {
        id: u64,
        at: SocketAddr,
        bytes: Vec<u8>,
    },
}

/// Addresses of the insiders, and the packets that arrived there.
#[derive(Debug, Default)]
pub(crate) struct InsiderAddresses {
    addrs: BTreeSet<SocketAddr>,
    have_stopped: bool,
    /// Packets that the insiders have not handled yet.
    pub received: Vec<InterceptedPacket>,
}

impl InsiderAddresses {
    /// Adds an address at which an insider accepts packets.
    pub(crate) fn listen(&mut self, addr: SocketAddr) {
        self.addrs.insert(addr);
    }

    /// Makes all insiders stop accepting packets.
    pub(crate) fn stop_listening(&mut self) {
        self.have_stopped = true;
    }

    /// Returns whether an insider accepts packets at an address.
    pub(crate) fn is_listening(&self, addr: SocketAddr) -> bool {
        !self.have_stopped && self.includes(addr)
    }

    /// Returns whether insiders attack the cluster, or have done so.
    pub(crate) fn have_attacked(&self) -> bool {
        !self.addrs.is_empty()
    }

    /// Returns whether an address belongs to an insider, also after the attack. Earlier messages from there can still
    /// be on their way.
    pub(crate) fn includes(&self, addr: SocketAddr) -> bool {
        self.addrs.contains(&addr)
    }
}

/// A group of insiders that act together.
#[derive(Debug)]
pub(crate) struct Insiders {
    rng: Rng,
    /// Delay before insiders respond.
    reaction: Duration,
    addrs: Vec<SocketAddr>,
    /// Names of members that do not exist.
    invented: Vec<NodeName>,
    /// Ids of the streams that insiders have used, and the addresses of their peers.
    streams: Vec<(u64, SocketAddr)>,
    scene: Scene,
    /// Sent and received datagrams, for replay.
    kept: Vec<Vec<u8>>,
}

impl Insiders {
    /// Creates `count` insiders at new addresses.
    pub(crate) fn new(count: u8, seed: u64, world: &mut World) -> Insiders {
        let addrs: Vec<SocketAddr> = (1..=count).map(|n| SocketAddr::from(([10, 99, 0, n], 7946))).collect();
        world.insiders.addrs.extend(&addrs);
        let invented = (0..8).map(|n| NodeName::new(format!("x{n}")).expect("a short name")).collect();
        let rng = Rng::with_seed(seed ^ 0x1457_1de5);
        let reaction = world.config.probe_interval / PACE;
        let streams = Vec::new();
        let scene = Scene::default();
        let kept = Vec::new();
        Insiders { rng, reaction, addrs, invented, streams, scene, kept }
    }

    /// Advances the virtual time by `length` while the insiders attack.
    pub(crate) fn attack_for(&mut self, world: &mut World, length: Duration) {
        let end = world.now + length;
        while world.now < end {
            world.run_until((world.now + self.reaction).min(end));
            self.update_scene(world);
            self.respond_to_messages(world);
            for _ in 0..self.rng.usize(0..4) {
                self.attack(world);
            }
        }
    }

    /// Ends the attack and closes all streams of the insiders.
    pub(crate) fn stop(self, world: &mut World) {
        world.insiders.stop_listening();
        for (id, at) in self.streams {
            world.notify_closed(id, at);
        }
    }

    /// Collects the current names, addresses, clocks and incarnations for use in forged messages, and excludes these
    /// names from checks that would report false information.
    fn update_scene(&mut self, world: &mut World) {
        let Scene { numbers, broadcast_ids, .. } = std::mem::take(&mut self.scene);
        let mut scene = Scene {
            names: self.invented.clone(),
            addrs: self.addrs.clone(),
            numbers,
            broadcast_ids,
            ..Scene::default()
        };
        scene.outsiders.push(SocketAddr::from(([203, 0, 113, 7], 7946)));
        for process in &world.processes {
            scene.names.push(process.name.clone());
            scene.addrs.push(process.addr);
            if let Some(node) = &process.node {
                let (events, queries) = node.event_protocol.lamport_times();
                scene.times.extend([node.members().lamport_time(), events, queries]);
                scene.clocks.extend(node.cluster_clocks(process.clock.local(world.now)));
                scene.incarnations.push(node.members().local_row().incarnation);
            }
        }
        scene.limits(world.now);
        scene.numbers.drain(..scene.numbers.len().saturating_sub(KEPT));
        scene.broadcast_ids.drain(..scene.broadcast_ids.len().saturating_sub(KEPT));
        world.mark_unreliable(&scene.names, &scene.addrs);
        self.scene = scene;
    }

    /// Responds to most pings, so that invented members appear to be alive, and sends arbitrary responses to all other
    /// messages.
    fn respond_to_messages(&mut self, world: &mut World) {
        for received in std::mem::take(&mut world.insiders.received) {
            match received {
                InterceptedPacket::Datagram { from, to, bytes } => {
                    let mut pings = Vec::new();
                    let _ = decode_datagram(&bytes, None, |message, _| match message {
                        Message::Probe(ProbeMessage::Ping(ping)) => pings.push(ping.seq_no),
                        Message::Probe(ProbeMessage::IndirectPing(ping)) => pings.push(ping.seq_no),
                        Message::Serf(SerfMessage::Query(query)) => self.scene.numbers.push(query.id),
                        Message::Dissemination(DisseminationMessage::IHave(have)) => {
                            self.scene.broadcast_ids.extend(have.ids)
                        }
                        _ => {}
                    });
                    self.keep(bytes);
                    for seq_no in pings {
                        self.scene.numbers.push(seq_no);
                        if self.rng.u32(0..4) > 0 {
                            let ack = self.liar().ack(seq_no);
                            world.send(to, from, encode(Dialect::Native, &ack.into()));
                        }
                    }
                }
                InterceptedPacket::Request { id, .. } => {
                    let bytes = self.stream_bytes();
                    let arrival = world.now + self.reaction;
                    world.calendar.enter(arrival, Event::Stream(StreamEvent::Reply { id, bytes }));
                }
            }
        }
    }

    fn attack(&mut self, world: &mut World) {
        let Some(pid) = self.rng.choice(world.pick(|p| p.node.is_some())) else { return };
        let to = world.processes[pid].addr;
        let from = self.addrs[self.rng.usize(0..self.addrs.len())];
        match self.rng.u32(0..10) {
            0 => {
                world.tally.count("streams of insiders");
                world.next_id += 1;
                let id = world.next_id;
                self.streams.push((id, to));
                self.send_on_stream(id, to, from, world);
            }
            1 => {
                if let Some((id, at)) = self.rng.choice(&self.streams).copied() {
                    self.send_on_stream(id, at, from, world);
                }
            }
            2 if !self.kept.is_empty() => {
                world.tally.count("repeated datagrams");
                let bytes = self.kept[self.rng.usize(0..self.kept.len())].clone();
                world.send(from, to, bytes);
            }
            _ => {
                world.tally.count("forged datagrams");
                let bytes = self.datagram();
                self.keep(bytes.clone());
                world.send(from, to, bytes);
            }
        }
    }

    fn datagram(&mut self) -> Vec<u8> {
        let mut packer = Packer::new(1400);
        for _ in 0..self.rng.usize(1..6) {
            let message = self.liar().message();
            // Messages that exceed the datagram size are left out.
            let _ = packer.push(&encode(self.dialect(), &message));
        }
        packer.finish()
    }

    fn send_on_stream(&mut self, id: u64, at: SocketAddr, from: SocketAddr, world: &mut World) {
        let bytes = self.stream_bytes();
        let arrival = world.now + self.reaction;
        world.calendar.enter(arrival, Event::Stream(StreamEvent::Request { id, at, from, bytes }));
    }

    /// Returns a random stream message that can be decoded. Some messages cannot be encoded in both dialects.
    fn stream_bytes(&mut self) -> Vec<u8> {
        loop {
            let message = self.liar().stream_message();
            let bytes = stream::encode(self.dialect(), &message);
            if let Ok(Some(_)) = stream::decode(&bytes) {
                return bytes;
            }
        }
    }

    fn dialect(&mut self) -> Dialect {
        if self.rng.u32(0..4) == 0 { Dialect::Hashicorp } else { Dialect::Native }
    }

    fn liar(&mut self) -> Liar<'_, Rng> {
        Liar { choices: &mut self.rng, scene: &self.scene }
    }

    fn keep(&mut self, bytes: Vec<u8>) {
        if self.kept.len() >= KEPT {
            self.kept.swap_remove(self.rng.usize(0..KEPT));
        }
        self.kept.push(bytes);
    }
}
