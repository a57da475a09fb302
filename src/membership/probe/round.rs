//! The kinds of probes, and the state and deadlines of a probe in progress.

use crate::membership::effects::{Effects, StreamRequest, TcpPingResult};
use crate::membership::patience::Patience;
use crate::membership::row::Row;
use crate::membership::table::Members;
use crate::model::{Incarnation, Moment, NodeName};
use crate::wire::message::Ping;
use std::net::SocketAddr;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeKind {
    Regular,
    /// A second, longer probe of the same member. It is used only if this process was recently paused or starved of
    /// CPU.
    Retry,
    /// Part of a batch of simultaneous probes of the next members on the ring. The batch starts when a probe fails or
    /// is refused, because hosts often fail together.
    RollCall,
}

impl ProbeKind {
    pub(super) fn is_roll_call(self) -> bool {
        self == ProbeKind::RollCall
    }

    /// Returns the time for which a probe waits for an ack. A retry lasts at least `retry_timeout`.
    pub(super) fn duration(self, members: &Members, retry_timeout: Duration) -> Duration {
        let interval = members.config().probe_interval;
        match self {
            ProbeKind::Regular => members.awareness().scale_timeout(interval),
            ProbeKind::Retry => members.awareness().scale_timeout(interval).max(retry_timeout),
            // A roll call (a batch of probes after a failed probe) starts only if this agent was healthy until that
            // failure. So ignore the local health score, which the failure may just have raised.
            ProbeKind::RollCall => interval,
        }
    }

    /// Returns whether this kind of probe reads and updates the local health score (Lifeguard). A roll call, which
    /// probes many members at once, does not. One network fault would fail all of its probes, and be counted many
    /// times.
    pub(super) fn uses_local_health(self) -> bool {
        !self.is_roll_call()
    }

    /// Returns the members that must not be asked for indirect pings. During a roll call (a batch of simultaneous
    /// probes), these are the members whose own ack is still missing, because they may be down too.
    pub(super) fn excluded_peers(self, in_progress: &[ProbeRound]) -> Vec<NodeName> {
        match self {
            ProbeKind::Regular | ProbeKind::Retry => Vec::new(),
            ProbeKind::RollCall => in_progress.iter().map(|round| round.node.clone()).collect(),
        }
    }

    /// Returns whether this kind of probe may lead to a suspicion only if another host has responded meanwhile. This
    /// applies to a roll call, which probes many members at once. If none of them responds, the likely cause is that
    /// this agent is cut off.
    pub(super) fn needs_contact(self) -> bool {
        self.is_roll_call()
    }
}

#[derive(Debug)]
pub(super) struct ProbeRound {
    pub node: NodeName,
    pub incarnation: Incarnation,
    pub seq_no: u32,
    pub sent: Moment,
    pub kind: ProbeKind,
    pub patience: Patience,
    /// Whether any host has responded to any probe since this one was sent.
    pub has_contact: bool,
    /// Time at which the TCP ping is due.
    pub tcp_ping_at: Moment,
    pub tcp_ping_sent: bool,
    /// Time at which the requests for indirect pings are due.
    pub indirect_pings_at: Moment,
    pub indirect_pings_sent: bool,
    pub deadline: Moment,
    pub tcp: Option<TcpPingResult>,
    /// Members that received a request for an indirect ping.
    pub indirect_peers: Vec<IndirectPeer>,
}

#[derive(Debug)]
pub(super) struct IndirectPeer {
    pub name: NodeName,
    pub addr: SocketAddr,
    /// Whether this peer was asked to send a nack if its ping fails. Only one peer per host is asked, because members
    /// on the same host are not independent witnesses.
    pub nacks: bool,
    pub has_nacked: bool,
}

impl ProbeRound {
    /// Returns whether an ack from this address counts. The ack has to come from the probed member, or from a member
    /// that sends an indirect ping for this probe.
    pub(super) fn accepts_ack_from(&self, from: SocketAddr, members: &Members) -> bool {
        self.indirect_peers.iter().any(|peer| peer.addr == from)
            || members.is_plausible_sender(&self.node, from)
    }

    /// Returns whether the host has refused the TCP ping, which means that the member's process has probably ended.
    /// Returns false if a firewall seems to block TCP, because the refusal may then come from the firewall.
    pub(super) fn is_refused(&self, members: &Members) -> bool {
        self.tcp == Some(TcpPingResult::Refused)
            && !members.config().crash_patience.is_zero()
            && members.row(&self.node).is_some_and(|row| row.probes.tcp_ok > 0 || !row.probes.is_tcp_blocked)
    }

    /// Returns whether a failure of this probe triggers a roll call, which probes the next members on the ring all at
    /// once. `probed` is the member that did not respond, and `health_score` is the local health score before the
    /// failure.
    pub(super) fn failure_starts_roll_call(&self, probed: &Row, health_score: u32) -> bool {
        match self.kind {
            _ if self.patience == Patience::Extended => false,
            ProbeKind::Regular | ProbeKind::Retry => health_score == 0,
            // If this batch of probes has found a new failure, start another batch for the next members on the ring.
            ProbeKind::RollCall => probed.is_alive(),
        }
    }

    /// Returns whether nacks were requested, and all of them have arrived.
    pub(super) fn has_all_nacks(&self) -> bool {
        let mut asked = self.indirect_peers.iter().filter(|peer| peer.nacks).peekable();
        asked.peek().is_some() && asked.all(|peer| peer.has_nacked)
    }

    /// Extends all deadlines by the time for which this agent did not run.
    pub(super) fn extend_deadlines(&mut self, by: Duration) {
        self.deadline += by;
        self.indirect_pings_at += by;
        self.tcp_ping_at += by;
    }

    pub(super) fn next_deadline(&self) -> Moment {
        let tcp_ping_at = if self.tcp_ping_sent { Moment::NEVER } else { self.tcp_ping_at };
        let indirect_pings_at = if self.indirect_pings_sent { Moment::NEVER } else { self.indirect_pings_at };
        self.deadline.min(tcp_ping_at).min(indirect_pings_at)
    }

    /// Sends a TCP ping, if the member supports it.
    pub(super) fn send_tcp_ping(&mut self, members: &Members, effects: &mut Effects) {
        self.tcp_ping_sent = true;
        let Some(row) = members.row(&self.node) else { return };
        if row.supports_tcp_ping() {
            let ping = Ping { seq_no: self.seq_no, node: self.node.clone(), source: members.local_source() };
            effects.streams.push(StreamRequest::Ping { to: row.target(), ping });
        }
    }
}
