//! Invalid and forged datagrams from senders outside the cluster.

use crate::scenario::Kind;
use crate::world::World;
use fastrand::Rng;
use serf::model::{Incarnation, NodeName};
use serf::wire::datagram::Packer;
use serf::wire::message::{Ack, Dead, IndirectPing, Message, Nack, Ping, Source, Suspect};
use serf::wire::{self, Dialect};
use std::net::SocketAddr;

/// Sends a few such datagrams to a random member.
pub(crate) fn send(world: &mut World, kind: Kind, rng: &mut Rng) {
    let Some(pid) = rng.choice(world.pick(|p| p.node.is_some())) else { return };
    let to = world.processes[pid].addr;
    let outsider = SocketAddr::from(([203, 0, 113, rng.u8(1..255)], 7946));
    let from = if rng.bool() { outsider } else { to };
    for _ in 0..rng.usize(1..5) {
        let bytes = match rng.u32(0..3) {
            0 => noise(rng),
            1 => datagram(&forged_ping(world, outsider, rng)),
            _ if kind == Kind::Wild => datagram(&forged_accusation(world, rng)),
            _ => datagram(&unexpected_ack_or_nack(rng)),
        };
        world.trace(|| format!("{} hostile bytes to {to}", bytes.len()));
        world.tally.count("hostile datagrams");
        world.send(from, to, bytes);
    }
}

fn datagram(message: &Message) -> Vec<u8> {
    let mut packer = Packer::new(1400);
    assert!(packer.push(&wire::encode(Dialect::Native, message)));
    packer.finish()
}

/// Returns random bytes, some of which start like a valid message.
fn noise(rng: &mut Rng) -> Vec<u8> {
    let mut bytes: Vec<u8> = (0..rng.usize(0..200)).map(|_| rng.u8(..)).collect();
    if let Some(first) = bytes.first_mut() {
        *first = [7, 12, 0x85, 0x88, *first][rng.usize(0..5)];
    }
    bytes
}

fn random_process(world: &World, rng: &mut Rng) -> (NodeName, SocketAddr) {
    let process = &world.processes[rng.usize(0..world.processes.len())];
    (process.name.clone(), process.addr)
}

/// Returns a ping whose ack would be sent to a third party.
fn forged_ping(world: &World, outsider: SocketAddr, rng: &mut Rng) -> Message {
    let (node, target) = random_process(world, rng);
    let (origin, _) = random_process(world, rng);
    let seq_no = rng.u32(..);
    let source = Source { node: origin, addr: outsider };
    match rng.u32(0..3) {
        0 => Message::from(Ping { seq_no, node, source }),
        1 => Message::from(IndirectPing { seq_no, target, node, nack: true, source }),
        _ => {
            let (origin, addr) = random_process(world, rng);
            let source = Source { node: origin, addr };
            Message::from(IndirectPing { seq_no, target: outsider, node, nack: true, source })
        }
    }
}

/// Returns an ack or nack for a probe that was never sent.
fn unexpected_ack_or_nack(rng: &mut Rng) -> Message {
    let seq_no = rng.u32(..);
    if rng.bool() {
        Message::from(Ack { seq_no, digest: Some(rng.u64(..)), payload: Vec::new() })
    } else {
        Message::from(Nack { seq_no })
    }
}

/// Returns a suspect or dead message with the current incarnation of a member, so that other members accept it.
fn forged_accusation(world: &World, rng: &mut Rng) -> Message {
    let (node, _) = random_process(world, rng);
    let (from, _) = random_process(world, rng);
    let current = world.truth().get(&node).map_or(Incarnation::FIRST, |fact| fact.incarnation);
    match rng.u32(0..3) {
        0 => Message::from(Suspect { incarnation: current, node, from }),
        1 => Message::from(Dead { incarnation: current, node, from }),
        _ => Message::from(Dead { incarnation: current, node: node.clone(), from: node }),
    }
}
