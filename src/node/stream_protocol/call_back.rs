//! Helps `serf init -join` on another host to check the network before that host becomes a member.
//!
//! This agent checks that the new host's name is unused. It then pings the host over both UDP and TCP, to test that
//! firewalls let cluster traffic through. The membership table does not change. `wire/call_back.rs` defines the
//! messages, and `newcomer.rs` implements the requesting side.

use super::effects::StreamContext;
use crate::membership::{Row, StreamRequest, Target, Transmit};
use crate::model::Versions;
use crate::wire::call_back::CallBackReply;
use crate::wire::message::{Message, Ping, Source};
use std::net::SocketAddr;

/// Maximum number of other members in the reply.
const MAX_SEEDS: usize = 7;

pub(super) fn handle_request(
    source: &Source,
    peer: SocketAddr,
    keys_checksum: u32,
    ctx: &mut StreamContext,
) -> CallBackReply {
    let members = &ctx.table.members;
    let Source { node, addr } = source;
    // Reject a request whose claimed address differs from its real source. This also keeps the pings from being
    // directed at a third host.
    if addr.ip() != peer.ip() {
        return CallBackReply::WrongSource { seen: peer.ip() };
    }
    // The name is taken even if its member is down, because that member may only be rebooting.
    if let Some(row) = members.row(node).filter(|row| row.addr != *addr) {
        return CallBackReply::NameTaken { at: row.addr, is_active: row.is_active() };
    }
    let to = Target::for_member(*addr, &Versions::OURS);
    let call = Ping { seq_no: ctx.rng.u32(..), node: node.clone(), source: members.local_source() };
    let datagram = Transmit::new(to, vec![Message::from(call.clone())]);
    ctx.output.outgoing.transmits.push(Transmit { allow_piggyback: true, ..datagram });
    ctx.output.outgoing.streams.push(StreamRequest::Ping { to, ping: call });
    let mut others = members.random_rows(MAX_SEEDS, ctx.rng, |row: &Row| row.is_alive() && row.addr != *addr);
    // If too few members are alive, fill up the seed list with members that are down. Those members will miss the new
    // host's join, so the new host needs their addresses to contact them later.
    let is_down = |row: &Row| !row.is_alive() && row.addr != *addr;
    others.extend(members.random_rows(MAX_SEEDS - others.len(), ctx.rng, is_down));
    let seeds = [members.local_row()].into_iter().chain(others).map(|row| row.addr).collect();
    CallBackReply::Accepted { keys_checksum, seeds }
}
