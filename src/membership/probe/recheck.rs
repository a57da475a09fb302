//! The ping that a member gets from its neighbour on the repair ring as soon as it has refuted.
//!
//! An ack within the probe timeout shows that the way to the member is free, so the neighbour returns to the usual
//! timeouts. Without this ping, a member that is reachable only for a moment between its outages would rarely ack a
//! probe, and many of its outages would go unreported.
//!
//! A missing ack has no effect. Otherwise, on a full link, each refutation would cause the next suspicion.

use crate::membership::effects::Effects;
use crate::membership::table::Members;
use crate::model::{Moment, NodeName};
use crate::wire::message::{Ack, Message, Ping};
use std::net::SocketAddr;

/// Ping that is waiting for its ack.
#[derive(Debug)]
pub(super) struct Recheck {
    pub node: NodeName,
    seq_no: u32,
    deadline: Moment,
}

impl Recheck {
    /// Sends the ping to a member. Returns `None` if the member has been removed.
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

    /// Returns whether this is the member's ack for the ping, and has arrived in time.
    pub(super) fn is_passed_by(&self, ack: &Ack, from: SocketAddr, members: &Members, now: Moment) -> bool {
        ack.seq_no == self.seq_no && now < self.deadline && members.is_plausible_sender(&self.node, from)
    }
}
