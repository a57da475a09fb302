//! Passes the clocks and the events in a sync on to the rules for events and queries.

use super::StreamProtocol;
use super::effects::StreamContext;
use crate::membership::Row;
use crate::messaging::event_rule::{Encounter, Occasion, PastEvents};
use crate::model::NodeName;
use crate::wire::message::{EventHistory, PeerRow};
use std::net::SocketAddr;

impl StreamProtocol {
    /// Compares the clocks with those of the member `sender`. Call this before the rows of the sync are merged, and
    /// before the response is built.
    pub(super) fn meet(
        &self,
        sender: Option<&NodeName>,
        theirs: &EventHistory,
        occasion: Occasion,
        ctx: &StreamContext,
    ) {
        let row = sender.and_then(|name| ctx.table.members.row(name)).filter(|row| row.is_active());
        // Other members can start a sync before the response to the join has arrived.
        let wants_replay = self.joins.values().any(|join| join.replay);
        let encounter = Encounter {
            cluster: theirs.cluster.as_ref(),
            event_ltime: theirs.event_ltime,
            known_for: row.map(|row: &Row| ctx.now.since(row.state_since)).unwrap_or_default(),
            occasion,
            past_events: PastEvents::from_replay_flag(wants_replay),
        };
        self.user_events.meet(encounter, ctx.now);
    }

    /// Returns the occasion of a join, given the address that has responded and the rows in its response.
    pub(super) fn classify_join(&self, peer: SocketAddr, rows: &[PeerRow], ctx: &StreamContext) -> Occasion {
        let members = &ctx.table.members;
        let was_former = |addr: &SocketAddr| self.former_addrs.contains(addr);
        // A seed can have another address than the one it advertises. The rows are evidence only while this agent is alone,
        // because a response repeats the rows of the request.
        let lists_former = || members.len() <= 1 && rows.iter().any(|row| was_former(&row.addr));
        if members.rows_at(peer).next().is_some() || was_former(&peer) || lists_former() {
            Occasion::Other
        } else {
            Occasion::JoinOfStranger
        }
    }
}
