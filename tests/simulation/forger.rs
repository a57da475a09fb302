//! An insider that sends the messages that a test chooses, and simulates members that respond to pings. The insiders in
//! `insiders` send random messages instead.

use crate::hostile::{Liar, Scene};
use crate::insiders::InterceptedPacket;
use crate::process::Pid;
use crate::streams::StreamEvent;
use crate::world::{Event, World};
use fastrand::Rng;
use serf::messaging::internal_queries::CONFLICT_QUERY;
use serf::model::{Incarnation, LamportTime, NodeName, Stamp, Tags, UserEvent, Versions};
use serf::wire::datagram::Packer;
use serf::wire::delta::{DeltaMessage, Hello};
use serf::wire::message::{
    Ack, ClusterClock, EventHistory, Message, PeerRow, PeerState, ProbeMessage, PushPull, Query, SerfMessage,
};
use serf::wire::stream::{self, StreamMessage};
use serf::wire::{Dialect, decode_datagram, encode};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum delay before a simulated member responds.
const REACTION_TIME: Duration = Duration::from_millis(10);

/// Returns an address of the forger. No process of the simulation uses it.
pub(crate) fn forger_addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 99, 0, host], 7946))
}

pub(crate) fn name(text: &str) -> NodeName {
    NodeName::new(text).expect("a short name")
}

/// Returns the row of an alive member without tags, in its first incarnation.
pub(crate) fn row(node: NodeName, addr: SocketAddr) -> PeerRow {
    PeerRow {
        node,
        addr,
        meta: Tags::default().encode().expect("empty tags can be encoded"),
        incarnation: Incarnation::FIRST,
        state: PeerState::Alive,
        leaving: false,
        status_ltime: LamportTime(1),
        versions: Versions::OURS,
    }
}

/// Returns rows of members that do not exist, each on a host of its own. These hosts refuse connections.
pub(crate) fn invented_rows(count: usize) -> Vec<PeerRow> {
    let addr = |number: usize| SocketAddr::from(([10, 100, (number >> 8) as u8, number as u8], 7946));
    (0..count).map(|number| row(name(&format!("invented-{number}")), addr(number))).collect()
}

/// Passes messages to a process at the current time, in as few datagrams as possible. The datagrams bypass the
/// network, so that they arrive in order and before any reaction of other members.
pub(crate) fn deliver(
    world: &mut World,
    pid: Pid,
    from: SocketAddr,
    messages: impl IntoIterator<Item = Message>,
) {
    let budget = world.config.datagram_budget;
    let mut datagrams = Vec::new();
    let mut packer = Packer::new(budget);
    for message in messages {
        let bytes = encode(Dialect::Native, &message);
        if !packer.push(&bytes) {
            datagrams.push((from, std::mem::replace(&mut packer, Packer::new(budget)).finish()));
            assert!(packer.push(&bytes), "a message fits a datagram");
        }
    }
    datagrams.push((from, packer.finish()));
    world.with_node(pid, |node, now, out| {
        node.datagrams(datagrams, now, out);
        node.tick(now, out);
    });
}

/// Passes a push/pull to a process at the current time. The response is dropped.
pub(crate) fn push_state(world: &mut World, pid: Pid, state: PushPull) {
    let (names, addrs): (Vec<_>, Vec<_>) = state.rows.iter().map(|row| (row.node.clone(), row.addr)).unzip();
    world.mark_unreliable(&names, &addrs);
    open_stream(world, pid, &StreamMessage::PushPull(state));
}

/// Passes the first message of a stream to a process at the current time. Returns the id of the stream.
fn open_stream(world: &mut World, pid: Pid, message: &StreamMessage) -> u64 {
    world.next_id += 1;
    let bytes = stream::encode(Dialect::Native, message);
    let id = world.next_id;
    let at = world.processes[pid].addr;
    world.stream(StreamEvent::Request { id, at, from: forger_addr(1), bytes });
    id
}

/// Passes one message with a false stamp or with false clocks of the cluster to a process. Everything else in the
/// message is plausible. Returns the false stamp.
pub(crate) fn forge_clocks(world: &mut World, pid: Pid, rng: &mut Rng) -> Stamp {
    world.tally.count("forged clocks");
    let EventHistory { event_ltime, query_ltime, .. } = world.stored_history(pid);
    let process = &world.processes[pid];
    let scene = Scene {
        clocks: world.node(pid).cluster_clocks(process.clock.local(world.now)),
        names: world.processes.iter().map(|process| process.name.clone()).collect(),
        ..Scene::default()
    };
    // Members accept some messages only from the addresses of other members.
    let others = world.pick(|other| other.is_active() && other.addr != process.addr);
    let sender = &world.processes[rng.choice(others).unwrap_or(pid)];
    let sender_row = row(sender.name.clone(), sender.addr);
    let kind = rng.u8(..4);
    let has_sender = rng.bool();
    let mut liar = Liar { choices: rng, scene: &scene };
    let stamp = liar.stamp();
    let event = UserEvent {
        ltime: event_ltime,
        name: "forged".into(),
        payload: Vec::new(),
        coalesce: false,
        stamp: Some(stamp),
    };
    let cluster = Some(liar.cluster_view());
    match kind {
        0 => deliver(world, pid, sender_row.addr, [event.into()]),
        1 => deliver(world, pid, sender_row.addr, [ClusterClock::new(stamp).into()]),
        2 => {
            let ltime = world.node(pid).members().lamport_time();
            let hello = Hello { ltime, event_ltime, query_ltime, cluster, ..liar.hello() };
            let id = open_stream(world, pid, &StreamMessage::Delta(DeltaMessage::Hello(hello)));
            world.notify_closed(id, world.processes[pid].addr);
        }
        _ => {
            let event_history =
                EventHistory { event_ltime, query_ltime, events: vec![event.into()], cluster };
            let rows = has_sender.then_some(sender_row).into_iter().collect();
            push_state(world, pid, PushPull { rows, event_history, ..PushPull::default() });
        }
    }
    stamp
}

/// Passes rows to all running processes, and checks that each process has added all of them.
pub(crate) fn add_to_all_tables(world: &mut World, rows: &[PeerRow]) {
    for pid in world.pick(|p| p.is_active()) {
        let before = world.node(pid).members().num_active();
        push_state(
            world,
            pid,
            PushPull { ltime: LamportTime(1), rows: rows.to_vec(), ..PushPull::default() },
        );
        assert_eq!(world.node(pid).members().num_active(), before + rows.len(), "process {pid}");
    }
}

/// Returns the responses of the simulated member with this name to a query about a name conflict.
pub(crate) type VoteForger = fn(&NodeName, &Query) -> Vec<Message>;

/// Simulated members. They respond to pings and push/pulls, but forward no broadcasts.
#[derive(Debug, Default)]
pub(crate) struct FakeMembers {
    rows: BTreeMap<SocketAddr, PeerRow>,
    /// Function that responds to queries about name conflicts. Without it, these queries get no response.
    forge_votes: Option<VoteForger>,
}

impl FakeMembers {
    pub(crate) fn with_votes(forge_votes: VoteForger) -> FakeMembers {
        FakeMembers { rows: BTreeMap::new(), forge_votes: Some(forge_votes) }
    }

    /// Starts a simulated member without announcing it, and returns its row.
    pub(crate) fn start(&mut self, world: &mut World, node: NodeName, addr: SocketAddr) -> PeerRow {
        world.insiders.listen(addr);
        world.mark_unreliable(std::slice::from_ref(&node), &[addr]);
        self.rows.entry(addr).or_insert(row(node, addr)).clone()
    }

    /// Advances the virtual time by `length` while the simulated members respond.
    pub(crate) fn run_for(&self, world: &mut World, length: Duration) {
        let end = world.now + length;
        while world.now < end {
            world.run_until((world.now + REACTION_TIME).min(end));
            for packet in std::mem::take(&mut world.insiders.received) {
                match packet {
                    InterceptedPacket::Datagram { from, to, bytes } => {
                        self.handle_datagram(world, from, to, &bytes)
                    }
                    InterceptedPacket::Request { id, at, bytes } => {
                        self.handle_request(world, id, at, &bytes)
                    }
                }
            }
        }
    }

    fn handle_datagram(&self, world: &mut World, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let me = &self.rows[&to].node;
        let mut responses = Vec::new();
        let decoded = decode_datagram(bytes, None, |message, _| match message {
            Message::Probe(ProbeMessage::Ping(ping)) if ping.node == *me => {
                responses.push(ack(ping.seq_no).into())
            }
            Message::Serf(SerfMessage::Query(query)) if query.name == CONFLICT_QUERY => {
                responses.extend(self.forge_votes.iter().flat_map(|forge| forge(me, &query)));
            }
            _ => {}
        });
        decoded.expect("members send valid messages");
        responses.iter().for_each(|response| world.send(to, from, encode(Dialect::Native, response)));
    }

    fn handle_request(&self, world: &mut World, id: u64, at: SocketAddr, bytes: &[u8]) {
        let response = match stream::decode(bytes).expect("members send valid messages") {
            Some(StreamMessage::Ping(ping)) => StreamMessage::Ack(ack(ping.seq_no)),
            Some(StreamMessage::PushPull(PushPull { join, .. })) => {
                let rows = vec![self.rows[&at].clone()];
                StreamMessage::PushPull(PushPull { join, ltime: LamportTime(1), rows, ..PushPull::default() })
            }
            _ => return,
        };
        let bytes = stream::encode(Dialect::Native, &response);
        world.calendar.enter(world.now, Event::Stream(StreamEvent::Reply { id, bytes }));
    }
}

fn ack(seq_no: u32) -> Ack {
    Ack { seq_no, digest: None, payload: Vec::new() }
}
