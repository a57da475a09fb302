//! Rules for alive, suspect and dead messages (SWIM §4, Lifeguard §IV).

use super::config::MAX_ACTIVE;
use super::effects::{Effects, Rebroadcast, Transmit};
use super::patience::PatiencePeriod;
use super::row::{AliveCause, ProbeRecord, Row, State};
use super::suspicion::Suspicion;
use super::table::{LocalStatus, Members};
use crate::model::{
    Incarnation, MAX_META_LEN, MemberEvent, MemberEventKind, Meta, Moment, NodeName, Tags, Versions,
    canonical_addr, is_unicast,
};
use crate::telemetry::counters;
use crate::wire::message::{Alive, Dead, Message, Suspect};
use std::cmp::Reverse;
use std::net::SocketAddr;
use std::time::Duration;

/// Time window for flapping: a member that returns within this time after its failure is counted as flapping (Serf's
/// `FlapTimeout`).
const FLAP_TIMEOUT: Duration = Duration::from_secs(60);

impl Members {
    pub fn handle_alive(&mut self, msg: &Alive, now: Moment, effects: &mut Effects) {
        self.apply_alive(msg, Rebroadcast::Yes, now, effects);
    }

    pub(super) fn apply_alive(
        &mut self,
        msg: &Alive,
        rebroadcast: Rebroadcast,
        now: Moment,
        effects: &mut Effects,
    ) {
        let addr = canonical_addr(msg.addr);
        if !self.is_valid_alive(msg, addr, now) {
            return;
        }
        if msg.node == self.me {
            return self.handle_self_update(msg, addr, now, effects);
        }
        if self.config.validate_names
            && let Err(why) = msg.node.validate_strictly()
        {
            counters::REFUSED_NAME.inc();
            // All invalid names share one rate limit, so that a thousand of them cause only one warning.
            let me = self.me.clone();
            return self.warn_rate_limited(&me, "names", now, |_| {
                format!("Ignoring an alive message for '{}' ({addr}): {why}", msg.node)
            });
        }
        let Some(row) = self.witnessed_row(&msg.node) else {
            return self.add_member(msg, addr, rebroadcast, now, effects);
        };
        if msg.incarnation == row.incarnation && row.addr == addr && row.is_active() {
            return self.merge_same_incarnation(msg, rebroadcast, effects);
        }
        if msg.incarnation > self.config.ceilings.max_incarnation(now) {
            return self.reject_implausible_alive(msg, now, effects);
        }
        if row.addr != addr {
            // Report a conflict only if the message is current. A message with an older incarnation may simply date
            // from before the member moved to its present address.
            let is_outdated = msg.incarnation < row.incarnation;
            if row.is_active() && !is_outdated {
                self.report_conflict(msg, addr, now, effects);
            }
            return self.name_reclaims.add_claim(msg, addr, rebroadcast, is_outdated, now);
        }
        if msg.incarnation <= row.incarnation {
            self.notify_inactive_member(&msg.node, now, effects);
            return self.verify_implausible_incarnation(&msg.node, now, effects);
        }
        self.update_member(msg, addr, rebroadcast, now, effects);
    }

    /// Returns whether an alive message passes the basic checks: compatible versions, a usable address, and tags within
    /// the size limit. Logs a warning if it does not.
    pub(super) fn is_valid_alive(&mut self, msg: &Alive, addr: SocketAddr, now: Moment) -> bool {
        // Skip the version check for messages about this agent, so that it can refute wrong versions. Members that have
        // stored wrong versions would use the wrong wire format for this agent, or stop sending to it.
        let about_me = msg.node == self.me && addr == self.local_row().addr;
        if !about_me && !self.is_compatible(&msg.node, addr, &msg.versions, now) {
            return false;
        }
        if msg.meta.len() > MAX_META_LEN || addr.port() == 0 || !is_unicast(addr.ip()) {
            counters::REFUSED_MALFORMED.inc();
            let name = &msg.node;
            self.warn_rate_limited(name, "alive", now, |_| {
                format!(
                    "Ignoring an alive message for '{name}' ({addr}): it has no usable address or more \
                     than {MAX_META_LEN} bytes of tags"
                )
            });
            return false;
        }
        true
    }

    /// Sends a suspect message to a failed or left member, in case it is in fact running. After a restart, a member's
    /// incarnation may be lower than the one stored here, so its alive messages are ignored. The suspect message makes
    /// it refute with a higher incarnation. The message is rate-limited, and goes only to the stored address.
    pub(super) fn notify_inactive_member(&mut self, node: &NodeName, now: Moment, effects: &mut Effects) {
        if let Some(row) = self.rows.get(node).filter(|row| !row.is_active()) {
            self.notify_suspect(node, row.incarnation, now, effects);
        }
    }

    /// Sends a suspect message directly to the suspected member, so that the member refutes it with an incarnation
    /// above `incarnation`. Sends at most one such message per probe interval.
    fn notify_suspect(
        &mut self,
        node: &NodeName,
        incarnation: Incarnation,
        now: Moment,
        effects: &mut Effects,
    ) {
        let pause = self.config.probe_interval;
        let from = self.me.clone();
        let Some(row) = self.rows.get_mut(node).filter(|row| now >= row.next_notice_at) else { return };
        row.next_notice_at = now + pause;
        let message = Message::from(Suspect { incarnation, node: node.clone(), from });
        effects.transmits.push(Transmit::new(row.target(), vec![message]));
    }

    fn add_member(
        &mut self,
        msg: &Alive,
        addr: SocketAddr,
        rebroadcast: Rebroadcast,
        now: Moment,
        effects: &mut Effects,
    ) {
        if self.removed.is_stale_alive(msg, now) {
            return;
        }
        if msg.incarnation > self.config.ceilings.max_incarnation(now) {
            return self.reject_implausible_alive(msg, now, effects);
        }
        let text = msg.node.as_bytes().len() + msg.meta.len();
        if self.num_active() >= MAX_ACTIVE || !self.evict_tombstones_to_fit(text, now, effects) {
            counters::REFUSED_FULL.inc();
            // Use this agent's own name as the key of the rate limit, so that a thousand refused members cause only one
            // warning.
            let me = self.me.clone();
            self.warn_rate_limited(&me, "full", now, |members| {
                format!("Refusing '{}': the table is full ({} members)", msg.node, members.num_active())
            });
            return;
        }
        warn_malformed_tags(&msg.node, &msg.meta);
        let mut row = Row::new(msg.node.clone(), addr, &msg.meta, msg.versions, now);
        row.is_mapped = msg.addr != addr;
        row.incarnation = msg.incarnation;
        (row.leaving, row.status_ltime) = self.removed.take_recent_intent(&msg.node);
        row.native_only = self.config.native_only;
        row.may_have_taken_name = self.removed.has_evicted_recently(now);
        self.insert(row, effects);
        self.apply_removal(&msg.node, now, effects);
        self.rebroadcast(msg, rebroadcast, effects);
    }

    pub(super) fn update_member(
        &mut self,
        msg: &Alive,
        addr: SocketAddr,
        rebroadcast: Rebroadcast,
        now: Moment,
        effects: &mut Effects,
    ) {
        let patience_period = PatiencePeriod::starting_at(now, &self.config);
        self.change_row_and_emit(&msg.node, effects, |row| {
            row.alive_cause = row.cause_of(msg);
            let returns = !row.is_active();
            let moves = row.addr != addr;
            if matches!(row.state, State::Failed) && now.since(row.state_since) < FLAP_TIMEOUT {
                counters::MEMBERS_FLAPPED.inc();
            }
            if moves {
                log::info!(
                    target: "memberlist",
                    "Updating address for left or failed node {} from {} to {addr}",
                    row.name, row.addr
                );
                row.known_since = now;
            }
            row.incarnation = msg.incarnation;
            row.addr = addr;
            row.is_mapped = msg.addr != addr;
            row.versions = msg.versions;
            // As in memberlist, emit an update event only if the tags have changed. A new address needs none, because
            // it comes with a join event. New protocol versions do not matter to users.
            let differs = row.meta.as_bytes() != msg.meta;
            if differs {
                row.meta = msg.meta.as_slice().into();
                warn_malformed_tags(&msg.node, &msg.meta);
            }
            if matches!(row.state, State::Suspect(_)) {
                row.probes.refutations = row.probes.refutations.saturating_add(1);
            }
            row.state = State::Alive;
            row.is_secondhand = false;
            if returns {
                row.state_since = now;
                row.leaving = false;
                // Successful probes prove that the member exists at its address, so their counts are kept unless the
                // address changes.
                let ProbeRecord { udp_ok, tcp_ok, .. } = row.probes;
                let seen = ProbeRecord { udp_ok, tcp_ok, ..ProbeRecord::default() };
                row.probes = if moves { ProbeRecord::default() } else { seen };
            }
            if row.alive_cause == AliveCause::Refutation {
                row.probes.patience_period = patience_period;
            }
            let join = returns.then_some(MemberEventKind::Join);
            join.or(differs.then_some(MemberEventKind::Update))
        });
        if self
            .probed_neighbour()
            .is_some_and(|row| row.name == msg.node && row.alive_cause == AliveCause::Refutation)
        {
            self.refuting_neighbour = Some(msg.node.clone());
        }
        self.rebroadcast(msg, rebroadcast, effects);
    }

    /// Resolves a tie between an alive message and the stored row, which have the same incarnation but different tags
    /// or versions. This can happen after the member has restarted.
    ///
    /// The tie ends when the member receives the outdated message and raises its incarnation. Until then, all members
    /// must pick the same winner, whichever message arrives first. They prefer, in this order:
    ///
    /// 1. the lower protocol version, which both the old and the new process support,
    /// 2. the greater encoded tags,
    /// 3. an IPv4-mapped address, because only the member itself uses that notation.
    fn merge_same_incarnation(&mut self, msg: &Alive, rebroadcast: Rebroadcast, effects: &mut Effects) {
        let rank = |versions: &Versions| Reverse((versions.protocol_max, versions.to_bytes()));
        let Some(row) = self.rows.get(&msg.node) else { return };
        let is_mapped = msg.addr != row.addr;
        if (rank(&row.versions), row.meta.as_bytes(), row.is_mapped)
            >= (rank(&msg.versions), &*msg.meta, is_mapped)
        {
            return;
        }
        self.change_row_and_emit(&msg.node, effects, |row| {
            let differs = row.meta.as_bytes() != msg.meta;
            row.versions = msg.versions;
            row.is_mapped = is_mapped;
            row.meta = msg.meta.as_slice().into();
            warn_malformed_tags(&msg.node, &msg.meta);
            differs.then_some(MemberEventKind::Update)
        });
        self.rebroadcast(msg, rebroadcast, effects);
    }

    fn rebroadcast(&self, msg: &Alive, rebroadcast: Rebroadcast, effects: &mut Effects) {
        counters::MESSAGES_ALIVE.inc();
        if rebroadcast == Rebroadcast::Yes {
            effects.broadcasts.push(Message::from(msg.clone()));
        }
    }

    /// Handles an alive message with this agent's own name. It can be an echo of this agent's current state, a message
    /// from a previous process, or a message from another agent with the same name.
    fn handle_self_update(&mut self, msg: &Alive, addr: SocketAddr, now: Moment, effects: &mut Effects) {
        self.name_reclaims.is_own_name_contested |= addr != self.local_row().addr;
        let me = self.local_row();
        if self.local_status != LocalStatus::Alive || msg.incarnation < me.incarnation {
            return;
        }
        if addr != me.addr {
            return self.reassert_name(msg, addr, now, effects);
        }
        if msg.incarnation > self.config.ceilings.max_incarnation(now) {
            // Do not refute. The refutation would need an even higher incarnation, and other members ignore
            // incarnations above this limit.
            return self.reject_implausible_alive(msg, now, effects);
        }
        let same = msg.meta == me.meta.as_bytes() && msg.versions == me.versions;
        let mine = me.incarnation;
        if msg.addr != addr {
            // A HashiCorp agent ran at this address before, so other members have stored the address in IPv4-mapped
            // notation. Use the same notation from now on.
            self.change_row(&msg.node, |row| row.is_mapped = true);
        }
        if msg.incarnation == mine && same {
            return;
        }
        // This happens after every restart, so it is no warning.
        log::debug!(
            target: "memberlist",
            "Refuting an alive message for '{}' ({addr}): incarnation {}, own incarnation {mine}",
            msg.node, msg.incarnation
        );
        self.refute(msg.incarnation, now, effects);
    }

    /// Ignores an alive message with an implausibly high incarnation, and requests the state from the member itself.
    fn reject_implausible_alive(&mut self, msg: &Alive, now: Moment, effects: &mut Effects) {
        counters::REFUSED_OUT_OF_RANGE.inc();
        let Alive { node, incarnation, .. } = msg;
        self.warn_rate_limited(node, "alive", now, |members| {
            let known = members.rows.get(node).map_or(Incarnation::default(), |r| r.incarnation);
            format!(
                "Ignoring an alive message for '{node}': implausible incarnation {incarnation}, stored is {known}"
            )
        });
        self.request_member_state(node, now, effects);
    }

    pub fn handle_suspect(&mut self, msg: &Suspect, now: Moment, effects: &mut Effects) {
        let accused = self.handle_accusation("suspect", &msg.node, msg.incarnation, &msg.from, now, effects);
        let Some(incarnation) = accused else { return };
        let active = self.num_active();
        let witnesses = self.witnesses;
        let (min, max) = self.suspicion_timeouts();
        // As in memberlist, `suspicion_mult - 2` confirmations reduce the timeout to its minimum. No confirmations are
        // required if the cluster has too few members besides this agent and the suspect.
        let required = self.config.suspicion_mult.saturating_sub(2);
        let required = if active.saturating_sub(2) < required as usize { 0 } else { required };
        let to_broadcast = self.change_row(&msg.node, |row| {
            // An excessive incarnation has been clamped to a limit that rises every second. Each duplicate of the
            // message would therefore look newer than the last, and restart the suspicion. So only an unclamped value
            // counts.
            let newer = incarnation > row.incarnation && incarnation == msg.incarnation;
            match &mut row.state {
                State::Suspect(suspicion) if !newer => {
                    suspicion.confirm(&msg.from).then_some(row.incarnation)
                }
                // A newer incarnation shows that the member has refuted the previous suspicion. The new one gets the
                // full timeout.
                State::Alive | State::Suspect(_) => {
                    let min = row.probes.patience_period.patience_at(now).min_suspicion_timeout(min, max);
                    let mut suspicion = Suspicion::new(msg.from.clone(), required, min, max, now);
                    suspicion.witnesses = witnesses;
                    row.state = State::Suspect(Box::new(suspicion));
                    row.incarnation = incarnation;
                    counters::SUSPICIONS.inc();
                    Some(incarnation)
                }
                State::Failed | State::Left => {
                    row.incarnation = incarnation;
                    None
                }
            }
        });
        self.update_witnesses();
        if let Some(Some(incarnation)) = to_broadcast {
            counters::MESSAGES_SUSPECT.inc();
            effects.broadcasts.push(Message::from(Suspect { incarnation, ..msg.clone() }));
            if msg.from == self.me {
                self.schedule_suspect_notice(&msg.node, now);
            }
        }
    }

    /// Declares a suspect failed if its suspicion timeout has expired. Until then, resends the suspect message directly
    /// to the suspect.
    ///
    /// Gossip about a suspicion ends after a few ticks. A suspect that was unreachable during these ticks would never
    /// get a chance to refute, hence the direct messages. An accuser sends one per probe interval. The other members
    /// start sending them after half the minimum suspicion timeout.
    pub(super) fn handle_suspicion_timer(&mut self, node: &NodeName, now: Moment, effects: &mut Effects) {
        let Some(row) = self.rows.get(node) else { return };
        let State::Suspect(suspicion) = &row.state else { return };
        let incarnation = row.incarnation;
        let from = self.me.clone();
        if suspicion.deadline() > now {
            effects.send(row.target(), Message::from(Suspect { incarnation, node: node.clone(), from }));
            return self.schedule_suspect_notice(node, now);
        }
        if let Some(by) = &suspicion.dead_message_sender {
            // Another member has already sent a dead message. Keep that member as the sender, so that everybody
            // rebroadcasts the same message and receivers can drop the duplicates.
            let from = by.clone();
            return self.mark_failed_or_left(&Dead { incarnation, node: node.clone(), from }, now, effects);
        }
        if !suspicion.is_confirmed() {
            counters::SUSPICIONS_UNCONFIRMED.inc();
        }
        if let Some(since) = suspicion.refused_since() {
            self.record_contact();
            let time = now.since(since).as_secs_f64();
            log::info!(target: "memberlist", "Marking {node} as failed, it has refused connections for {time:.1} s");
            counters::CRASHES.inc();
        } else {
            let confirmations = suspicion.confirmations();
            log::info!(
                target: "memberlist",
                "Marking {node} as failed, suspect timeout reached ({confirmations} peer confirmations)"
            );
        }
        self.mark_failed_or_left(&Dead { incarnation, node: node.clone(), from }, now, effects);
    }

    fn schedule_suspect_notice(&mut self, node: &NodeName, now: Moment) {
        let next = now + self.config.probe_interval;
        let margin = self.config.probe_timeout / 5;
        self.change_suspicion(node, |suspicion| {
            // Schedule one last suspect message shortly before the timeout, so that a suspect that has only just become
            // reachable again can still refute.
            let last = Moment::from_start(suspicion.deadline().since_start().saturating_sub(margin));
            suspicion.next_notice_at = if last > now { next.min(last) } else { next };
        });
    }

    /// Handles a dead message. If a member has sent the message about itself, the member is leaving.
    pub fn handle_dead(&mut self, msg: &Dead, now: Moment, effects: &mut Effects) {
        let time = self.config.refutation_time();
        let may_refute = |row: &Row| match &row.state {
            State::Alive => true,
            State::Suspect(suspicion) => {
                msg.incarnation > row.incarnation || !suspicion.has_lasted(time, now)
            }
            State::Failed | State::Left => false,
        };
        let is_accused = msg.node != self.me && msg.node != msg.from;
        let row = self.rows.get(&msg.node).filter(|row| is_accused && !row.leaving && may_refute(row));
        if row.is_none_or(|row| msg.incarnation < row.incarnation) {
            return self.mark_failed_or_left(msg, now, effects);
        }
        let Dead { incarnation, node, from } = msg.clone();
        self.handle_suspect(&Suspect { incarnation, node, from }, now, effects);
        self.change_suspicion(&msg.node, |suspicion| {
            suspicion.record_dead_message(&msg.from, time);
            // The member may already have refuted, and the refutation may have been lost. Send it a suspect message
            // directly, so that it refutes again.
            suspicion.next_notice_at = now + time / 2;
        });
    }

    /// Applies a dead message at once. Marks the member as left if it was leaving or has sent the message itself, and
    /// as failed otherwise.
    pub fn mark_failed_or_left(&mut self, msg: &Dead, now: Moment, effects: &mut Effects) {
        let accused = self.handle_accusation("dead", &msg.node, msg.incarnation, &msg.from, now, effects);
        let Some(incarnation) = accused else { return };
        let event = self.change_row_and_emit(&msg.node, effects, |row| {
            row.incarnation = incarnation;
            if !row.is_active() {
                return None;
            }
            let left = row.leaving || msg.node == msg.from;
            row.state = if left { State::Left } else { State::Failed };
            row.state_since = now;
            Some(if left { MemberEventKind::Leave } else { MemberEventKind::Failed })
        });
        if event.is_some() {
            counters::MESSAGES_DEAD.inc();
            effects.broadcasts.push(Message::from(Dead { incarnation, ..msg.clone() }));
            self.enforce_tombstone_limit(now, effects);
            self.verify_implausible_incarnation(&msg.node, now, effects);
        }
    }

    /// Validates a suspect or dead message, and refutes it if it accuses this agent. Returns the incarnation to store
    /// for the accused member, or `None` if the message is outdated or about this agent.
    ///
    /// An excessive incarnation is clamped to `max_accused_incarnation`, not rejected. If it were rejected, an attacker
    /// could push a member's incarnation above the limit, and all later accusations of that member would be dropped.
    /// The limit is lower than `max_incarnation`, the limit for alive messages. This leaves room for the refutation,
    /// even on members whose wall clocks are behind.
    ///
    /// Other members may have stored the incarnation without clamping it. The accused member is therefore sent the
    /// original value, so that its refutation exceeds that too.
    fn handle_accusation(
        &mut self,
        what: &'static str,
        node: &NodeName,
        accused: Incarnation,
        from: &NodeName,
        now: Moment,
        effects: &mut Effects,
    ) -> Option<Incarnation> {
        let ceilings = self.config.ceilings;
        let row = self.witnessed_row(node)?;
        if accused < row.incarnation {
            if *node == self.me {
                self.send_alive_to_accuser(from, now, effects);
            }
            return None;
        }
        if *node != self.me {
            let accepted = row.incarnation.max(accused.min(ceilings.max_accused_incarnation(now)));
            if accused > accepted && accused <= ceilings.max_incarnation(now) {
                self.notify_suspect(node, accused, now, effects);
            }
            return Some(accepted);
        }
        // Other members clamp an implausibly high incarnation to `max_accused_incarnation`. If this agent's incarnation
        // is already above that value, the accusation is outdated for them, and needs no refutation.
        let is_refuted = accused > ceilings.max_incarnation(now)
            && row.incarnation > ceilings.max_accused_incarnation(now);
        if self.local_status == LocalStatus::Alive && !is_refuted {
            self.warn_rate_limited(node, "refute", now, |_| {
                format!("Refuting a {what} message (from: {from})")
            });
            self.refute(accused, now, effects);
        }
        if self.rows.get(from).is_some_and(|row| !row.is_active()) {
            self.send_alive_to_accuser(from, now, effects);
        }
        None
    }

    /// Sends this agent's alive message directly to the member that has accused it. The accuser may have missed the
    /// broadcast refutation during a partition, and would then declare this agent failed.
    ///
    /// After a partition, this agent may in turn list the accuser as failed. In that case, it adds a suspect message,
    /// which prompts the accuser to refute as well.
    fn send_alive_to_accuser(&mut self, accuser: &NodeName, now: Moment, effects: &mut Effects) {
        if self.local_status != LocalStatus::Alive || *accuser == self.me {
            return;
        }
        let pause = self.config.probe_timeout;
        let from = self.me.clone();
        let mut messages = vec![Message::from(self.local_row().alive_message())];
        let Some(row) = self.rows.get_mut(accuser).filter(|row| now >= row.next_notice_at) else { return };
        row.next_notice_at = now + pause;
        if !row.is_active() && !row.is_secondhand {
            let incarnation = row.incarnation;
            let node = accuser.clone();
            messages.push(Message::from(Suspect { incarnation, node, from }));
        }
        effects.transmits.push(Transmit::new(row.target(), messages));
    }

    /// Refutes an accusation by broadcasting an alive message with an incarnation above `accused`.
    pub(super) fn refute(&mut self, accused: Incarnation, now: Moment, effects: &mut Effects) {
        // An accusation shows that other members could not reach this agent in time, so the local health score rises.
        self.awareness.apply_delta(1);
        counters::REFUTATIONS.inc();
        self.change_local_row(|row| row.alive_cause = AliveCause::Refutation);
        self.raise_incarnation(accused, now, effects);
    }

    /// Raises this agent's incarnation above both `than` and the current value, and broadcasts an alive message.
    ///
    /// Other members ignore incarnations above `max_incarnation`, a limit that rises by one per second. The new value
    /// is therefore capped at the limit, and the rest of the increase is retried a second later.
    ///
    /// `than` itself may be above the limit. Other members have then stored only `max_accused_incarnation`, so this
    /// agent just has to exceed that value.
    pub(super) fn raise_incarnation(&mut self, than: Incarnation, now: Moment, effects: &mut Effects) {
        let ceilings = self.config.ceilings;
        let ceiling = ceilings.max_incarnation(now);
        let mine = self.local_row().incarnation;
        let than = if than > ceiling { ceilings.max_accused_incarnation(now) } else { than };
        let raised = mine.max(than).next();
        if raised > ceiling {
            let at = now + Duration::from_secs(1);
            let than = self.deferred_incarnation_raise.map_or(than, |(_, planned)| planned.max(than));
            self.deferred_incarnation_raise = Some((at, than));
            if mine >= ceiling {
                return;
            }
        }
        self.change_local_row(|row| row.incarnation = raised.min(ceiling));
        effects.broadcasts.push(Message::from(self.local_row().alive_message()));
    }

    /// Retries an increase of this agent's incarnation that was deferred because it exceeded `max_incarnation`.
    pub(super) fn raise_incarnation_if_due(&mut self, now: Moment, effects: &mut Effects) {
        if let Some((_, than)) = self.deferred_incarnation_raise.take_if(|(at, _)| *at <= now)
            && self.local_status == LocalStatus::Alive
        {
            self.raise_incarnation(than, now, effects);
        }
    }

    /// Like [`Members::set_meta`], for tags without a declaration.
    #[cfg(any(test, feature = "internals"))]
    pub fn set_tags(
        &mut self,
        tags: Tags,
        now: Moment,
        effects: &mut Effects,
    ) -> Result<(), crate::model::TagsError> {
        self.set_meta(tags.encode()?.into(), now, effects);
        Ok(())
    }

    /// Replaces this agent's encoded tags without an event or a broadcast. Call this only before any message is sent.
    pub(crate) fn set_first_meta(&mut self, meta: Meta) {
        self.change_local_row(|row| row.meta = meta);
    }

    /// Changes this agent's tags and broadcasts them. After a leave, the tags are only stored until the agent joins
    /// again: an alive message with a new incarnation would make other members consider the agent active.
    pub fn set_meta(&mut self, meta: Meta, now: Moment, effects: &mut Effects) {
        let has_changed = self.local_row().meta != meta;
        let former = self.local_row().to_former_state();
        self.change_local_row(|row| row.meta = meta);
        if has_changed && self.local_status != LocalStatus::Left {
            self.change_local_row(|row| row.alive_cause = AliveCause::Change);
            self.raise_incarnation(Incarnation::default(), now, effects);
            let update = MemberEvent::new(MemberEventKind::Update, self.local_row().to_member());
            self.emit_event(MemberEvent { former, ..update }, effects);
        }
    }

    /// Joins the cluster again after a leave. This is the only way back to [`LocalStatus::Alive`].
    pub fn set_alive(&mut self, now: Moment, effects: &mut Effects) {
        if self.local_status == LocalStatus::Alive {
            return;
        }
        self.local_status = LocalStatus::Alive;
        let me = self.me.clone();
        self.change_row_and_emit(&me, effects, |row| {
            let was_gone = !row.is_active();
            row.state = State::Alive;
            row.leaving = false;
            row.state_since = now;
            was_gone.then_some(MemberEventKind::Join)
        });
        self.raise_incarnation(Incarnation::default(), now, effects);
    }
}

/// Logs an error if the tags of a member cannot be decoded.
fn warn_malformed_tags(name: &NodeName, meta: &[u8]) {
    if let Err(why) = Tags::decode(meta) {
        log::error!(target: "serf", "Failed to decode tags of '{name}': {why}");
    }
}
