//! Extra ping that this agent sends to its neighbour on the repair ring right after the neighbour has refuted a
//! suspicion.
//!
//! A member that refutes a suspicion may be behind a congested link, so it gets longer timeouts (`patience`). A prompt
//! ack to this ping rules out congestion, and restores the usual timeouts. This matters for a flapping member, which is
//! up too briefly to ack a regular probe. It would keep the longer timeouts, and many of its outages would go
//! unreported.
//!
//! A missing ack is ignored. If it caused a suspicion, each refutation on a congested link would lead to the next
//! suspicion.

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

    /// Returns whether `ack` is the member's response to this ping, and has arrived before the deadline.
    pub(super) fn is_passed_by(&self, ack: &Ack, from: SocketAddr, members: &Members, now: Moment) -> bool {
        ack.seq_no == self.seq_no && now < self.deadline && members.is_plausible_sender(&self.node, from)
    }
}
