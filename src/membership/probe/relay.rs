//! Indirect pings for other members: this agent pings the target, and forwards its ack or sends a nack.

use crate::membership::effects::{Effects, Target};
use crate::membership::table::Members;
use crate::model::{Moment, NodeName};
use crate::telemetry::counters;
use crate::wire::message::{Ack, IndirectPing, Message, Nack, Ping};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum number of simultaneous indirect pings for other members.
pub(crate) const MAX_INDIRECT_PINGS: usize = 1024;

#[derive(Debug)]
struct PendingIndirectPing {
    /// Member to ping.
    node: NodeName,
    requester: Target,
    seq_no: u32,
    /// Time at which to send a nack if no ack has arrived.
    nack_at: Option<Moment>,
    /// Time after which an ack is no longer forwarded.
    deadline: Moment,
}

#[derive(Debug, Default)]
pub(crate) struct Relay {
    /// Indirect pings that other members have requested, keyed by the sequence number of the ping that this agent sent.
    indirect_pings: BTreeMap<u32, PendingIndirectPing>,
}

impl Relay {
    /// Returns a random sequence number that no pending indirect ping uses. With predictable numbers, an attacker could
    /// forge acks to keep a failed member listed as alive.
    pub(super) fn random_seq_no(&self, rng: &mut Rng) -> u32 {
        loop {
            let seq_no = rng.u32(..);
            if !self.indirect_pings.contains_key(&seq_no) {
                return seq_no;
            }
        }
    }

    /// Pings a member on behalf of another one.
    pub(crate) fn handle_indirect_ping(
        &mut self,
        msg: &IndirectPing,
        members: &Members,
        now: Moment,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        let requester_row = members.row_at(&msg.source.node, msg.source.addr);
        let target = members.row_at(&msg.node, msg.target);
        let (Some(requester_row), Some(target)) = (requester_row, target) else {
            log::debug!(
                target: "memberlist",
                "Refusing to ping '{}' at {} for '{}' at {}: not the addresses of known members",
                msg.node, msg.target, msg.source.node, msg.source.addr
            );
            counters::REFUSED_UNKNOWN_SENDER.inc();
            // The target is unknown, so it is not pinged. Send a nack anyway. The requester would take a missing nack
            // as a sign of its own network problems, and worsen its local health score.
            if let Some(requester_row) = requester_row.filter(|_| msg.nack) {
                effects.send(requester_row.target(), Message::from(Nack { seq_no: msg.seq_no }));
            }
            return;
        };
        if self.indirect_pings.len() >= MAX_INDIRECT_PINGS {
            counters::MESSAGES_DROPPED.inc();
            return;
        }
        let seq_no = self.random_seq_no(rng);
        // The requester accepts a nack only until its probe interval ends, and has already spent the probe timeout
        // waiting for a direct ack. Send the nack after 80 % of the remaining time, as in Lifeguard (§IV-A). memberlist
        // waits a full probe timeout here, so its nacks arrive too late.
        let config = members.config();
        let response_time = config.probe_interval.saturating_sub(config.probe_timeout);
        let nack_at = msg.nack.then(|| now + response_time.min(config.probe_timeout) * 4 / 5);
        let deadline = now + config.probe_timeout;
        let pending = PendingIndirectPing {
            node: target.name.clone(),
            requester: requester_row.target(),
            seq_no: msg.seq_no,
            nack_at,
            deadline,
        };
        self.indirect_pings.insert(seq_no, pending);
        let ping = Ping { seq_no, node: target.name.clone(), source: members.local_source() };
        effects.send(target.target(), Message::from(ping));
    }

    /// Forwards an ack to the member that has requested the ping. Returns whether the ack belongs to such a ping.
    pub(super) fn forward_ack(
        &mut self,
        msg: &Ack,
        from: SocketAddr,
        members: &Members,
        effects: &mut Effects,
    ) -> bool {
        let Some(pending) = self.indirect_pings.get(&msg.seq_no) else { return false };
        if !members.is_plausible_sender(&pending.node, from) {
            return false;
        }
        let ack = Ack { seq_no: pending.seq_no, digest: None, payload: Vec::new() };
        effects.send(pending.requester, Message::from(ack));
        self.indirect_pings.remove(&msg.seq_no);
        true
    }

    /// Returns the time at which the next nack is due, or the next indirect ping expires.
    pub(super) fn next_deadline(&self) -> Moment {
        let deadlines =
            self.indirect_pings.values().map(|pending| pending.nack_at.unwrap_or(pending.deadline));
        deadlines.min().unwrap_or(Moment::NEVER)
    }

    /// Drops all indirect pings without sending nacks.
    pub(super) fn clear(&mut self) {
        self.indirect_pings.clear();
    }

    /// Sends the nacks that are due, and drops the indirect pings that have expired.
    pub(super) fn tick(&mut self, now: Moment, effects: &mut Effects) {
        self.indirect_pings.retain(|_, pending| {
            if pending.nack_at.take_if(|at| *at <= now).is_some() {
                // An ack that arrives after the nack is still forwarded.
                effects.send(pending.requester, Message::from(Nack { seq_no: pending.seq_no }));
            }
            now < pending.deadline
        });
    }
}
