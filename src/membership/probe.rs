//! Failure detector: probes one member after another (SWIM §3.1), with Lifeguard's local health and nacks, and with
//! memberlist's TCP fallback.
//!
//! A probe starts with a ping over UDP. If the ack is late, a TCP ping follows. After the probe timeout, or when the
//! host refuses the TCP connection, other members receive requests for indirect pings. If no ack arrives within the
//! probe interval (scaled by the local health), the member becomes a suspect. If this agent has stalled recently, a
//! second, longer probe may have to fail first. A distant member gets more time for its ack, according to its last
//! round trip. A member that has recently refuted a suspicion gets a longer probe (`patience`).
//!
//! Each nack confirms the suspicion, because it shows that another member received no ack either. A single failed probe
//! can therefore reduce the suspicion timeout to its minimum. A refused TCP connection reduces the timeout further.
//!
//! Hosts often fail together. When a probe fails or its TCP connection is refused, this agent therefore starts a *roll
//! call*: it probes the next members on the repair ring all at once. The member that usually probes them may be among
//! the failed hosts.
//!
//! | file | content |
//! | --- | --- |
//! | `round` | the kinds of probes, and the state of one probe |
//! | `stalls` | stricter failure detection after this process was paused or starved of CPU |
//! | `recheck` | the ping that follows a refutation |
//! | `relay` | the indirect pings that this agent sends for other members |
//! | `digests` | the sync that follows if the digests in acks keep differing |

mod digests;
mod recheck;
mod relay;
mod round;
mod stalls;

use super::effects::{Effects, TcpPingResult, Transmit};
use super::patience::Patience;
use super::push_pull::random_duration;
use super::reconnect::LeaveVerifier;
use super::row::{Row, State};
use super::table::{LocalStatus, Members};
use crate::model::{Moment, NodeName};
use crate::telemetry::{counters, metrics};
use crate::wire::message::{Ack, IndirectPing, Message, Nack, Ping, Suspect};
use digests::DigestMonitor;
use fastrand::Rng;
use recheck::Recheck;
#[cfg(test)]
pub(crate) use relay::MAX_INDIRECT_PINGS;
use relay::Relay;
use round::{IndirectPeer, ProbeKind, ProbeRound};
use stalls::{RequiredEvidence, Stalls};
use std::net::SocketAddr;
use std::time::Duration;

/// Minimum memberlist protocol version of members that send nacks.
const NACK_PROTOCOL: u8 = 4;

/// Minimum time between two probes of random members, unless a probe is urgent. The limit saves processor time if the
/// probe interval is short. Each member is still probed every two probe intervals by its neighbour on the repair ring.
const MIN_RANDOM_PROBE_INTERVAL: Duration = Duration::from_millis(1500);

/// Maximum number of members that are probed at once after a failed probe (a roll call), not counting the member whose
/// probe failed.
const ROLL_CALL_SIZE: usize = 16;

/// Result of a probe that the member acked directly. It is used to update network coordinates and statistics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeOutcome {
    /// Member that sent the ack.
    pub node: NodeName,
    pub round_trip: Duration,
    /// Payload of the ack, which contains the member's network coordinate.
    pub payload: Vec<u8>,
}

#[derive(Debug)]
pub struct Prober {
    next_round: Moment,
    /// Probes in progress: at most one regular probe, plus the batch of probes that follows a failure (a roll call).
    rounds: Vec<ProbeRound>,
    /// Member whose failed probe has triggered a batch of probes of other members. `None` if no batch is waiting to
    /// start.
    roll_call_cause: Option<NodeName>,
    recheck: Option<Recheck>,
    pub(super) relay: Relay,
    leave_verifier: LeaveVerifier,
    /// Whether the latest probe targeted this agent's neighbour on the repair ring. Probes alternate between the
    /// neighbour and random members.
    is_neighbours_turn: bool,
    /// Earliest time for the next probe of a random member, see [`MIN_RANDOM_PROBE_INTERVAL`].
    next_random_probe: Moment,
    stalls: Stalls,
    /// Time for which the next tick was scheduled.
    scheduled_tick: Moment,
    digests: DigestMonitor,
}

impl Prober {
    /// Creates a failure detector. Its first probe starts at a random time within the probe interval, so that the
    /// members of a cluster do not probe simultaneously.
    pub fn new(members: &Members, now: Moment, rng: &mut Rng) -> Self {
        Prober {
            next_round: now + random_duration(members.config().probe_interval, rng),
            rounds: Vec::new(),
            roll_call_cause: None,
            recheck: None,
            relay: Relay::default(),
            is_neighbours_turn: false,
            next_random_probe: now,
            leave_verifier: LeaveVerifier::default(),
            stalls: Stalls::new(members.config()),
            scheduled_tick: Moment::NEVER,
            digests: DigestMonitor::new(members),
        }
    }

    /// Returns the time at which to call [`Prober::tick`]. Call this function immediately before each wait, and at no
    /// other time. The time is stored, and `tick` concludes that this process was paused if it runs much later.
    ///
    /// The result is never before `now`. A deadline can move into the past, for example when a confirmation shortens a
    /// suspicion timeout. Storing that deadline would make the next tick look late.
    pub fn schedule_tick(&mut self, members: &Members, now: Moment) -> Moment {
        // A pause of this process is detected only by a tick that runs late. A probe can last many intervals, so
        // schedule at least one tick per interval while a probe is running.
        let latest =
            if !self.rounds.is_empty() { now + members.config().probe_interval } else { Moment::NEVER };
        self.scheduled_tick = self.next_deadline(members).min(latest).max(now);
        self.scheduled_tick
    }

    /// Returns the time of the next action, which may be in the past.
    pub fn next_deadline(&self, members: &Members) -> Moment {
        let next_round = if self.has_regular_probe() { Moment::NEVER } else { self.next_round };
        let round = self.rounds.iter().map(ProbeRound::next_deadline).fold(next_round, Moment::min);
        let pending = self.relay.next_deadline();
        let rest = members.next_deadline().min(self.leave_verifier.next_deadline(members));
        round.min(pending).min(rest)
    }

    /// Returns whether a regular probe or its retry is in progress.
    fn has_regular_probe(&self) -> bool {
        self.rounds.iter().any(|round| !round.kind.is_roll_call())
    }

    fn has_roll_call(&self) -> bool {
        self.rounds.iter().any(|round| round.kind.is_roll_call())
    }

    /// Performs the actions that are due. The caller has to process all received datagrams first, so that acks in the
    /// socket buffer count.
    ///
    /// If the call is late by more than the probe timeout, this process was suspended or starved of CPU, so missing
    /// acks prove nothing. The current probe is then repeated, or extended if it is already a retry. All suspicion
    /// timeouts are extended by the delay, and this agent requests a sync to catch up on missed messages.
    pub fn tick(&mut self, members: &mut Members, now: Moment, rng: &mut Rng, effects: &mut Effects) {
        let lateness = now.since(self.scheduled_tick);
        if lateness > members.config().probe_timeout {
            log::warn!(
                target: "memberlist",
                "This process did not run for {:.1} s; ignoring missing acks", lateness.as_secs_f64()
            );
            members.extend_suspicions(lateness);
            members.sync_after_stall(lateness, now, rng, effects);
            let extension = self.stalls.record(members.config(), now);
            members.awareness.apply_delta(1);
            self.relay.clear();
            for mut round in std::mem::take(&mut self.rounds) {
                match round.kind {
                    ProbeKind::Retry => {
                        round.extend_deadlines(lateness + extension);
                        self.rounds.push(round);
                    }
                    ProbeKind::Regular => {
                        counters::PROBES_DISCARDED.inc();
                        self.probe_member(&round.node, ProbeKind::Retry, members, now, rng, effects);
                    }
                    ProbeKind::RollCall => {}
                }
            }
        }
        self.scheduled_tick = Moment::NEVER;
        members.tick(now, effects);
        self.leave_verifier.tick(members, now, rng, effects);
        self.relay.tick(now, effects);
        // If the member has left or was declared failed, the result of the probe no longer matters.
        self.rounds.retain(|round| members.row(&round.node).is_some_and(Row::is_active));
        for at in (0..self.rounds.len()).rev() {
            let round = &mut self.rounds[at];
            if now >= round.tcp_ping_at && !round.tcp_ping_sent {
                round.send_tcp_ping(members, effects);
            }
            if now >= round.indirect_pings_at && !round.indirect_pings_sent {
                self.send_indirect_pings(at, members, now, rng, effects);
            } else if now >= round.deadline {
                let round = self.rounds.remove(at);
                self.fail_probe(&round, members, now, rng, effects);
            }
        }
        if let Some(node) = members.refuting_neighbour.take() {
            self.recheck = Recheck::start(node, self.relay.random_seq_no(rng), members, now, effects);
        }
        if !self.has_roll_call()
            && let Some(cause) = self.roll_call_cause.take()
            && self.stalls.required_failure_evidence(now) == RequiredEvidence::None
            // Skip the batch of probes during a Sybil attack. Forged members never respond, so each batch would trigger
            // another one.
            && !members.is_sybil_attack_likely()
        {
            self.start_roll_call(cause, members, now, rng, effects);
        }
        if !self.has_regular_probe() && now >= self.next_round {
            self.start_probe_round(members, now, rng, effects);
        }
    }

    /// Probes the next members on the ring all at once, because hosts often fail together. The batch includes `cause`,
    /// whose failed probe has triggered it.
    ///
    /// Suspects with too few confirmations are probed again as well. The members that were asked to ping them
    /// indirectly may have been down too, so a new probe can collect the missing confirmations.
    fn start_roll_call(
        &mut self,
        cause: NodeName,
        members: &Members,
        now: Moment,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        let is_open = |row: &&Row| match &row.state {
            State::Suspect(suspicion) => !suspicion.is_confirmed(),
            _ => row.is_alive(),
        };
        let successors = members.ring_successors().filter(is_open).take(ROLL_CALL_SIZE);
        for row in successors.chain(members.row(cause).filter(is_open)) {
            if self.rounds.iter().all(|round| round.node != row.name) {
                self.probe_member(&row.name, ProbeKind::RollCall, members, now, rng, effects);
            }
        }
    }

    /// Returns whether a probe without an ack is enough to suspect the member. If not, a second, longer probe has to
    /// fail first.
    fn is_conclusive(&self, round: &ProbeRound, now: Moment) -> bool {
        match self.stalls.required_failure_evidence(now) {
            RequiredEvidence::None => true,
            RequiredEvidence::AfterOneStall => round.has_all_nacks(),
            RequiredEvidence::AfterRepeatedStalls => false,
        }
    }

    fn start_probe_round(
        &mut self,
        members: &mut Members,
        now: Moment,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        let interval = members.config().probe_interval;
        self.next_round = now + interval;
        if members.local_status() == LocalStatus::Left {
            return;
        }
        self.is_neighbours_turn = !self.is_neighbours_turn && members.all_support_tree_broadcast();
        // Every second probe goes to the next member on the repair ring. Each member is thus probed at least once in
        // two probe intervals, as long as its predecessor on the ring is running.
        let neighbour =
            members.probed_neighbour().filter(|_| self.is_neighbours_turn).map(|row| row.name.clone());
        if neighbour.is_none() {
            self.next_random_probe = now + MIN_RANDOM_PROBE_INTERVAL;
        } else if self.next_round < self.next_random_probe && !members.needs_random_probe() {
            // The next probe would go to a random member, but the rate limit for random probes does not allow one yet.
            // Skip that probe, so that the next one goes to the ring neighbour again, two intervals from now.
            self.next_round += interval;
            self.is_neighbours_turn = false;
        }
        let random = || members.next_to_probe(rng).map(|row| row.name.clone());
        let Some(node) = neighbour.or_else(random) else { return };
        self.probe_member(&node, ProbeKind::Regular, members, now, rng, effects);
    }

    fn probe_member(
        &mut self,
        node: &NodeName,
        kind: ProbeKind,
        members: &Members,
        now: Moment,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        let Some(row) = members.row(node) else { return };
        let config = members.config();
        let timeout = config.probe_timeout;
        let patience = row.probes.patience_period.patience_at(now);
        let length = patience.probe_duration(kind.duration(members, self.stalls.retry_timeout()), config);
        let source = members.local_source();
        let degraded = members.awareness().score() > 0 && kind.uses_local_health();
        // A bad local health score suggests that this agent is overloaded, which would explain a late ack. In that
        // case, wait for the full probe timeout before sending the TCP ping.
        let delays_tcp_ping = degraded || config.crash_patience.is_zero();
        let allowance = config.distance_allowance(Duration::from_millis(row.probes.round_trip_ms.into()));
        let tcp_ping_delay = if delays_tcp_ping { timeout } else { config.tcp_ping_delay() + allowance };
        let seq_no = self.relay.random_seq_no(rng);
        let ping = Message::from(Ping { seq_no, node: row.name.clone(), source: source.clone() });
        let mut messages = vec![ping];
        if let State::Suspect(_) = row.state {
            // Inform a suspect about the suspicion, so that it can refute immediately (Lifeguard's "buddy system").
            let suspect = Suspect { incarnation: row.incarnation, node: row.name.clone(), from: source.node };
            messages.push(Message::from(suspect));
        }
        effects.transmits.push(Transmit {
            to: row.target(),
            messages,
            probe_seq_no: Some(seq_no),
            allow_piggyback: true,
        });
        counters::PROBES_SENT.inc();
        if degraded {
            counters::PROBES_DEGRADED.inc();
        }
        self.rounds.push(ProbeRound {
            node: row.name.clone(),
            incarnation: row.incarnation,
            seq_no,
            sent: now,
            kind,
            patience,
            has_contact: false,
            tcp_ping_at: now + tcp_ping_delay,
            tcp_ping_sent: false,
            indirect_pings_at: now + timeout,
            indirect_pings_sent: false,
            // For a distant member, the TCP ping starts later by `allowance`. Move the deadline by the same amount, so
            // that there is still time for the TCP handshake and the ping.
            deadline: now + length + allowance,
            tcp: None,
            indirect_peers: Vec::new(),
        });
    }

    /// Requests indirect pings from `indirect_checks` other members, because no ack has arrived in time.
    fn send_indirect_pings(
        &mut self,
        at: usize,
        members: &mut Members,
        now: Moment,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        let excluded = self.rounds[at].kind.excluded_peers(&self.rounds);
        let round = &mut self.rounds[at];
        round.indirect_pings_sent = true;
        // If the requests are sent late, extend the deadline, so that the indirect pings still have their full time.
        let response_time = round.deadline.since(round.indirect_pings_at);
        round.deadline = round.deadline.max(now + response_time);
        let Some(row) = members.row(&round.node) else { return };
        log::debug!(target: "memberlist", "Failed UDP ping: {} (timeout reached)", round.node);
        let source = members.local_source();
        let k = members.config().indirect_checks;
        let is_eligible =
            |row: &Row| row.is_alive() && row.name != round.node && !excluded.contains(&row.name);
        for peer in members.random_peers(k, rng, &is_eligible) {
            let is_other_host = round.indirect_peers.iter().all(|other| other.addr.ip() != peer.addr.ip());
            let nack = is_other_host && peer.versions.protocol_max >= NACK_PROTOCOL;
            let ask = IndirectPing {
                seq_no: round.seq_no,
                target: row.addr,
                node: round.node.clone(),
                nack,
                source: source.clone(),
            };
            let name = peer.name.clone();
            let addr = peer.addr;
            round.indirect_peers.push(IndirectPeer { name, addr, nacks: nack, has_nacked: false });
            effects.send(peer.target(), Message::from(ask));
        }
        members.update_probe_record(&round.node, |r| {
            r.last_ping_acked = false;
            r.udp_misses = r.udp_misses.saturating_add(1);
            r.has_pinged = false;
            r.udp_failed = r.udp_failed.saturating_add(1);
        });
    }

    /// Ends a probe without an ack. Suspects the member, unless it has responded over TCP.
    fn fail_probe(
        &mut self,
        round: &ProbeRound,
        members: &mut Members,
        now: Moment,
        rng: &mut Rng,
        effects: &mut Effects,
    ) {
        metrics::PROBE_TIME.record_time(now.since(round.sent));
        if round.tcp == Some(TcpPingResult::Acked) {
            counters::PROBES_TCP_ONLY.inc();
            members.warn_rate_limited(&round.node, "udp", now, |_| {
                format!(
                    "Was able to connect to {} over TCP but UDP probes failed, network may be misconfigured \
                     or too slow for the profile",
                    round.node
                )
            });
            members.awareness.apply_delta(-1);
            return;
        }
        counters::PROBES_FAILED.inc();
        let crash_timeout = members.config().crash_patience;
        let refused = round.is_refused(members);
        if !round.has_contact {
            members.record_silent_probe(round.sent);
        }
        members.update_probe_record(&round.node, |r| r.tcp_failed = r.tcp_failed.saturating_add(1));
        // Missing nacks suggest that this agent's own messages are being lost, so they worsen its local health score.
        // Each missing nack adds one, and each received nack cancels one of those. If no nacks were requested, add one.
        // A refused connection shows that the network works, so it leaves the score unchanged.
        let expected = round.indirect_peers.iter().filter(|peer| peer.nacks).count();
        let nacked: Vec<&IndirectPeer> = round.indirect_peers.iter().filter(|peer| peer.has_nacked).collect();
        let missing = if expected > 0 { expected.saturating_sub(2 * nacked.len()) as i32 } else { 1 };
        let health_score = members.awareness.score();
        if round.kind.uses_local_health() && !refused {
            members.awareness.apply_delta(missing);
        }
        let Some(row) = members.row(&round.node) else { return };
        let may_be_cut_off = round.kind.needs_contact() && !round.has_contact;
        if !row.is_active() || row.incarnation > round.incarnation || may_be_cut_off {
            return;
        }
        if round.failure_starts_roll_call(row, health_score) {
            self.roll_call_cause = Some(round.node.clone());
        }
        if round.kind == ProbeKind::Regular && !self.is_conclusive(round, now) {
            log::debug!(target: "memberlist", "Probing {} a second time: this process has stalled recently", round.node);
            return self.probe_member(&round.node, ProbeKind::Retry, members, now, rng, effects);
        }
        let node = &round.node;
        if row.is_alive() && refused {
            log::info!(target: "memberlist", "Suspect {node} has failed, it refuses connections");
        } else if row.is_alive() {
            log::info!(target: "memberlist", "Suspect {node} has failed, no acks received");
        }
        let from = members.local_name().clone();
        let suspect = Suspect { incarnation: round.incarnation, node: round.node.clone(), from };
        members.handle_suspect(&suspect, now, effects);
        // A member that refuses connections is declared failed after `crash_patience`. Normally, count that time from
        // the start of the probe. If the probe took unusually long, the member may have restarted since the refusal.
        // Then count from now, so that it has time to refute.
        let is_recent = now.since(round.sent) < members.config().probe_interval * 2;
        let refused_since = if is_recent { round.sent } else { now };
        // A nack means that another member got no ack either, so count it as a confirmation of the suspicion. HashiCorp
        // agents do not use nacks this way. In mixed clusters, nacks therefore count only if the host has also refused
        // the connection.
        if refused || members.all_support_tree_broadcast() {
            members.change_suspicion(&round.node, |suspicion| {
                for peer in nacked {
                    suspicion.confirm(&peer.name);
                }
                if refused {
                    suspicion.record_refused_connection(refused_since, crash_timeout);
                }
            });
        }
    }

    fn find_round(&mut self, seq_no: u32) -> Option<&mut ProbeRound> {
        self.rounds.iter_mut().find(|round| round.seq_no == seq_no)
    }

    /// Records that another host has responded, which shows that this agent's network works.
    fn record_contact(&mut self, members: &mut Members) {
        self.rounds.iter_mut().for_each(|round| round.has_contact = true);
        members.record_contact();
    }

    /// Handles a ping that could not be sent: starts the TCP ping and the indirect pings without waiting for an ack.
    pub fn handle_send_error(&mut self, seq_no: u32, now: Moment) {
        if let Some(round) = self.find_round(seq_no) {
            round.indirect_pings_at = now;
            round.tcp_ping_at = now;
        }
    }

    pub fn handle_tcp_ping_result(
        &mut self,
        seq_no: u32,
        outcome: TcpPingResult,
        members: &mut Members,
        now: Moment,
    ) {
        let retry_timeout = self.stalls.retry_timeout();
        let Some(round) = self.find_round(seq_no) else { return };
        round.tcp = Some(outcome);
        match outcome {
            TcpPingResult::Acked => {
                members.update_probe_record(&round.node, |r| r.tcp_ok = r.tcp_ok.saturating_add(1));
            }
            // No ack will arrive, because no process listens at the address. Request indirect pings at once, because
            // other members may still be able to reach the member.
            TcpPingResult::Refused => {
                round.indirect_pings_at = round.indirect_pings_at.min(now);
                if round.patience == Patience::Extended && round.is_refused(members) {
                    round.patience = Patience::Usual;
                    round.deadline = round.deadline.min(now + round.kind.duration(members, retry_timeout));
                    members.update_probe_record(&round.node, |r| r.patience_period.end());
                }
                if round.kind == ProbeKind::Regular && round.is_refused(members) {
                    self.roll_call_cause = Some(round.node.clone());
                }
            }
            TcpPingResult::Failed => return,
        }
        self.record_contact(members);
    }

    /// Handles an ack for a probe of this agent, or forwards an ack for an indirect ping.
    pub fn handle_ack(
        &mut self,
        msg: Ack,
        from: SocketAddr,
        members: &mut Members,
        now: Moment,
        effects: &mut Effects,
    ) -> Option<ProbeOutcome> {
        if self.relay.forward_ack(&msg, from, members, effects) {
            return None;
        }
        if let Some(Recheck { node, .. }) =
            self.recheck.take_if(|it| it.is_passed_by(&msg, from, members, now))
        {
            members.update_probe_record(&node, |r| r.patience_period.end());
            // The member has responded, so cancel any probe of it that is still running. Such a probe may have a long
            // timeout, and no new regular probe could start until it ends.
            self.rounds.retain(|round| round.node != node);
            return None;
        }
        let is_acked =
            |round: &ProbeRound| round.seq_no == msg.seq_no && round.accepts_ack_from(from, members);
        let round = self.rounds.remove(self.rounds.iter().position(is_acked)?);
        metrics::PROBE_TIME.record_time(now.since(round.sent));
        members.awareness.apply_delta(-1);
        self.record_contact(members);
        let has_responded_before = members.row(&round.node).is_some_and(|row| row.probes.has_responded());
        // Once indirect pings were requested, other members have the sequence number too, and could forge the ack. So
        // only an ack that arrives before such a request is recorded as proof that the member exists.
        if !round.indirect_pings_sent && members.is_plausible_sender(&round.node, from) {
            members.update_probe_record(&round.node, |r| {
                r.last_ping_acked = true;
                r.round_trip_ms = u16::try_from(now.since(round.sent).as_millis()).unwrap_or(u16::MAX);
                r.udp_misses = 0;
                r.refutations = 0;
                r.patience_period.end();
                r.is_tcp_blocked = r.tcp_failed > r.udp_failed;
                r.udp_ok = r.udp_ok.saturating_add(1);
            });
        }
        members.confirm_return(&round.node, now, effects);
        if let Some(digest) = msg.digest {
            self.digests.compare(digest, &round.node, members, now, effects);
        } else if has_responded_before && !round.indirect_pings_sent {
            members.sync_after_ack_without_digest(&round.node, now, effects);
        }
        // The round-trip time is valid only if the ack came directly from the member and was read in time.
        (!round.indirect_pings_sent && now < round.indirect_pings_at).then(|| ProbeOutcome {
            node: round.node,
            round_trip: now.since(round.sent),
            payload: msg.payload,
        })
    }

    /// Records a nack, with which a member reports that its indirect ping received no ack.
    pub fn handle_nack(&mut self, msg: &Nack, from: SocketAddr, members: &mut Members, now: Moment) {
        let caution = self.stalls.required_failure_evidence(now);
        let Some(round) = self.find_round(msg.seq_no) else { return };
        let is_sender = |peer: &&mut IndirectPeer| peer.addr == from && peer.nacks;
        let Some(peer) = round.indirect_peers.iter_mut().find(is_sender) else { return };
        peer.has_nacked = true;
        if round.kind == ProbeKind::Retry
            && caution == RequiredEvidence::AfterOneStall
            && round.has_all_nacks()
        {
            // A retry has a long timeout in case other members are overloaded too. All requested nacks have arrived,
            // which shows that they respond normally. So end the retry when a regular probe would end, if that time is
            // still ahead.
            let regular_end = round.sent + ProbeKind::Regular.duration(members, Duration::ZERO);
            if now <= regular_end {
                round.deadline = round.deadline.min(regular_end);
            }
        }
        self.record_contact(members);
    }
}
