//! Helps `serf init -join` on another host to check the network before that host becomes a member.
//!
//! The request is a TCP ping for the name [`CALL_BACK`], whose source is the future member. Earlier releases refuse it
//! like any ping for another name. This agent checks that the name is free, and pings the source over both UDP and TCP,
//! as a firewall would see it later. The ack contains the checksum of the keyring and the addresses of some members.
//! The table does not change.

use crate::membership::{Effects, Members, Row, StreamRequest, Target};
use crate::model::Versions;
use crate::wire::message::{Ack, Message, Ping, Source};
use crate::wire::stream::StreamMessage;
use fastrand::Rng;
use std::net::SocketAddr;

pub const CALL_BACK: &str = "_serf_call_back";
/// Maximum number of other members in the ack.
const MAX_SEEDS: usize = 7;

pub(super) fn respond(
    ping: &Ping,
    peer: SocketAddr,
    keys_checksum: u32,
    members: &Members,
    rng: &mut Rng,
    effects: &mut Effects,
) -> StreamMessage {
    let Source { node, addr } = &ping.source;
    // This check also keeps the pings from reaching a host that has not asked for them.
    if addr.ip() != peer.ip() {
        return StreamMessage::Error(format!(
            "the connection comes from {}, not from {}; set -bind",
            peer.ip(),
            addr.ip()
        ));
    }
    // A member that is down may only be rebooting.
    if let Some(row) = members.row(node).filter(|row| row.addr != *addr) {
        let prune = if row.is_active() {
            ""
        } else {
            ". If that member is gone for good, run 'serf force-leave -prune' for it"
        };
        return StreamMessage::Error(format!(
            "the name '{node}' belongs to the member at {}; change the host name, or set node_name{prune}",
            row.addr
        ));
    }
    let to = Target::for_member(*addr, &Versions::OURS);
    let call = Ping { seq_no: rng.u32(..), node: node.clone(), source: members.local_source() };
    effects.send(to, Message::from(call.clone()));
    effects.streams.push(StreamRequest::Ping { to, ping: call });
    let mut others = members.random_rows(MAX_SEEDS, rng, |row: &Row| row.is_alive() && row.addr != *addr);
    // A member that is down misses the join, so the new host needs the address of that member.
    let is_down = |row: &Row| !row.is_alive() && row.addr != *addr;
    others.extend(members.random_rows(MAX_SEEDS - others.len(), rng, is_down));
    let seeds: Vec<String> =
        [members.local_row()].into_iter().chain(others).map(|row| row.addr.to_string()).collect();
    let payload = format!("{keys_checksum} {}", seeds.join(" ")).into_bytes();
    StreamMessage::Ack(Ack { seq_no: ping.seq_no, digest: None, payload })
}
