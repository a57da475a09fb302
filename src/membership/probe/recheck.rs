//! The ping that a member gets from its neighbour on the repair ring as soon as it has refuted.
//!
//! An ack in time shows that no link is full, and ends the neighbour's patience. Without this ping, a member that is
//! reachable only for a moment between its outages would hardly ever ack a probe, and would never be reported. A missing
//! ack has no effect, because the ping would otherwise cause the next accusation on a full link.

use crate::membership::effects::Effects;
use crate::membership::table::Members;
use crate::model::{Moment, NodeName};
use crate::wire::message::{Ack, Message, Ping};
use std::net::SocketAddr;

#[derive(Debug)]
pub(super) struct Recheck {
    pub node: NodeName,
    seq_no: u32,
    deadline: Moment,
}

impl Recheck {
    /// Sends the ping to a member.
    pub(super) fn start(
        node: NodeName,
        seq_no: u32,
        members: &Members,
        now: Moment,
        effects: &mut Effects,
    ) -> Option<Recheck> {
        let ping = Ping { seq_no, node: node.clone(), source: members.local_source() };
        effects.send(members.row(&node)?.target(), Message::from(ping));
        Some(Recheck { node, seq_no, deadline: now + members.config().probe_timeout })
    }

    pub(super) fn is_passed_by(&self, ack: &Ack, from: SocketAddr, members: &Members, now: Moment) -> bool {
        ack.seq_no == self.seq_no && now < self.deadline && members.is_plausible_sender(&self.node, from)
    }
}
