//! Rules that Serf adds to SWIM: join and leave intents ordered by Lamport time, graceful leave, `force-leave` and
//! prune.
//!
//! Architecture invariant: a rule stores the Lamport time of an intent in the member's row before it decides whether to
//! broadcast the intent. A second copy of the intent is therefore ignored. Otherwise members would send it back and
//! forth forever.

use super::effects::Effects;
use super::row::State;
use super::table::{LocalStatus, Members};
use super::unlisted::RemovalCause;
use crate::model::{LamportTime, MemberEventKind, Moment, NodeName};
use crate::telemetry::counters;
use crate::wire::message::{Dead, JoinIntent, LeaveIntent, Message};
use std::net::SocketAddr;
use std::time::Duration;

/// Minimum time for which a member has to be inactive before it is pruned (removed from the table). The delay lets the
/// member leave or refute. Serf has the same delay (5 s broadcast timeout plus 1 s propagation delay), but keeps the
/// table locked meanwhile, and removes failed or left members immediately. Here the delay applies to all members,
/// because a prune request can be forged, and a member that all others have removed is never found again.
const PRUNE_DELAY: Duration = Duration::from_secs(6);

/// Margin that is added to the Lamport time of a request to prune a member that has left. HashiCorp agents ignore the
/// request unless it is newer than the time that they have stored for the leave, and that time drifts upwards: their
/// push/pulls contain only the names of members that have left, so each receiver assumes the next Lamport time.
const LEAVE_DRIFT: u64 = 64;

impl Members {
    /// Applies a join intent, and broadcasts it if it is new.
    pub fn handle_join_intent(&mut self, msg: &JoinIntent, now: Moment, effects: &mut Effects) {
        if self.apply_join_intent(msg, now, effects) {
            effects.broadcasts.push(Message::from(msg.clone()));
        }
    }

    /// Applies a join intent. Returns whether it is new.
    pub(super) fn apply_join_intent(&mut self, msg: &JoinIntent, now: Moment, effects: &mut Effects) -> bool {
        if !self.witness_intent_time("join", &msg.node, msg.ltime, now) {
            return false;
        }
        let Some(row) = self.witnessed_row(&msg.node) else {
            let (is_new, returns) = self.reaped_members.record_join_intent(&msg.node, msg.ltime, now);
            if let Some(alive) = returns {
                self.handle_alive(&alive, now, effects);
            }
            return is_new;
        };
        // While this agent is leaving, an older join intent of its own must not cancel the leave.
        let stays = msg.node != self.me || self.local_status == LocalStatus::Alive;
        // If a join and a leave intent have the same time, the join intent takes precedence, regardless of the order of
        // arrival. Otherwise members could disagree permanently about the status.
        let cancels_leave = stays && row.is_active() && row.leaving;
        if row.status_ltime > msg.ltime || (row.status_ltime == msg.ltime && !cancels_leave) {
            return false;
        }
        self.change_row(&msg.node, |row| {
            row.status_ltime = msg.ltime;
            if stays && row.is_active() {
                row.leaving = false;
            }
        });
        if stays {
            self.prunes.remove(&msg.node);
        }
        effects.relisted.push(msg.node.clone());
        true
    }

    /// Applies a leave intent, which was sent by the leaving member itself or by an operator. Broadcasts the intent if
    /// it is new.
    pub fn handle_leave_intent(&mut self, msg: &LeaveIntent, now: Moment, effects: &mut Effects) {
        if self.apply_leave_intent(msg, now, effects) {
            effects.broadcasts.push(Message::from(msg.clone()));
        }
    }

    /// Applies a leave intent. Returns whether it is new.
    pub(super) fn apply_leave_intent(
        &mut self,
        msg: &LeaveIntent,
        now: Moment,
        effects: &mut Effects,
    ) -> bool {
        if !self.witness_intent_time("leave", &msg.node, msg.ltime, now) {
            return false;
        }
        let Some(row) = self.rows.get(&msg.node) else {
            return self.reaped_members.record_leave_intent(&msg.node, msg.ltime, now);
        };
        if msg.node == self.me && self.local_status == LocalStatus::Alive && row.status_ltime <= msg.ltime {
            if let Some(suppressed_note) = self.warning_limit.allow(self.me.clone(), "leave intent", now) {
                log::debug!(target: "serf", "Refuting an older leave intent{suppressed_note}");
            }
            self.broadcast_join_intent(now, effects);
            return false;
        }
        if row.status_ltime >= msg.ltime {
            return false;
        }
        let last_active_at = if row.is_active() { now } else { row.state_since };
        self.change_row_and_emit(&msg.node, effects, |row| {
            row.status_ltime = msg.ltime;
            match row.state {
                State::Alive | State::Suspect(_) => {
                    row.leaving = true;
                    None
                }
                State::Failed => {
                    row.state = State::Left;
                    row.state_since = now;
                    Some(MemberEventKind::Leave)
                }
                State::Left => None,
            }
        });
        if msg.prune && msg.node != self.me {
            let due = last_active_at + PRUNE_DELAY;
            if due <= now {
                self.prune_member(&msg.node, now, effects);
            } else {
                self.prunes.insert(msg.node.clone(), due, ());
                if self.departure(&msg.node).is_some() {
                    effects.relisted.push(msg.node.clone());
                }
            }
        }
        true
    }

    /// Removes a member from the table. Unlike a reaped member, it is no longer included in push/pulls.
    fn prune_member(&mut self, name: &NodeName, now: Moment, effects: &mut Effects) {
        if let Some(row) = self.remove_member(name, effects) {
            self.reaped_members.insert_pruned(&row, now);
            self.record_removal(name, row.status_ltime, RemovalCause::Pruned, now, effects);
        }
    }

    /// Removes a member that is marked for pruning, once it has been failed or left for `PRUNE_DELAY`. Until then, the
    /// timer is restarted. The leave intent alone is not enough to remove an active member: the intent can be forged,
    /// and an attacker may prevent the member from refuting it.
    pub(super) fn handle_prune_timer(&mut self, name: &NodeName, now: Moment, effects: &mut Effects) {
        self.prunes.remove(name);
        let Some(row) = self.rows.get(name) else { return };
        let last_active_at = if row.is_active() { now } else { row.state_since };
        let due = last_active_at + PRUNE_DELAY;
        if due > now {
            self.prunes.insert(name.clone(), due, ());
        } else {
            self.prune_member(name, now, effects);
        }
    }

    /// Advances the Lamport clock to the time of a received intent. Returns false if the time is implausibly high.
    pub(super) fn witness_intent_time(
        &mut self,
        what: &'static str,
        node: &NodeName,
        ltime: LamportTime,
        now: Moment,
    ) -> bool {
        let accepted = self.clock.witness(ltime, now);
        if !accepted {
            counters::REFUSED_OUT_OF_RANGE.inc();
            self.warn_rate_limited(node, what, now, |members| {
                let here = members.lamport_time();
                format!("Ignoring a {what} message about '{node}' with the implausible Lamport time {ltime}; the current time is {here}")
            });
        }
        accepted
    }

    /// Broadcasts an alive message and a join intent for this agent after each join.
    ///
    /// The contacted member normally broadcasts the alive message too, but this is not reliable. It may exit first, or,
    /// if it is a HashiCorp agent, reject the push/pull because a third member has invalid protocol versions.
    pub fn announce_join(&mut self, now: Moment, effects: &mut Effects) {
        effects.broadcasts.push(Message::from(self.local_row().alive_message()));
        self.broadcast_join_intent(now, effects);
    }

    pub(super) fn broadcast_join_intent(&mut self, now: Moment, effects: &mut Effects) {
        let msg = JoinIntent { ltime: self.clock.time(), node: self.me.clone() };
        self.apply_join_intent(&msg, now, effects);
        effects.broadcasts.push(Message::from(msg));
    }

    /// Removes a failed member, as requested by an operator (`force-leave`). With `prune`, this agent removes the
    /// member from its table at once, unless the member is still active. Other members wait until it has been inactive
    /// for `PRUNE_DELAY`, so that it can refute.
    pub fn force_leave(&mut self, node: &NodeName, prune: bool, now: Moment, effects: &mut Effects) {
        self.give_up_reaped_member(node);
        if prune && let Some(row) = self.rows.get(node).filter(|row| matches!(row.state, State::Left)) {
            let drifted = LamportTime(row.status_ltime.0.saturating_add(LEAVE_DRIFT));
            // This cannot fail: the clock has already accepted the time of the leave, which is only slightly lower.
            let _ = self.clock.witness(drifted, now);
        }
        let msg = LeaveIntent { ltime: self.clock.time(), node: node.clone(), prune };
        self.clock.increment();
        self.handle_leave_intent(&msg, now, effects);
        if prune && self.rows.get(node).is_some_and(|row| !row.is_active()) {
            self.prune_member(node, now, effects);
        }
    }

    /// Makes the next leave intent ask for a prune, because the host is retired. All releases and HashiCorp's agents
    /// handle that intent like one of `force-leave -prune`.
    pub fn make_leave_final(&mut self) {
        self.is_leave_final = true;
    }

    /// Starts a graceful leave by broadcasting the leave intent. Does nothing if this agent is already leaving or has
    /// left.
    pub fn begin_leave(&mut self, effects: &mut Effects) {
        self.set_alive_at = None;
        if self.local_status != LocalStatus::Alive {
            return;
        }
        self.local_status = LocalStatus::Leaving;
        let msg = LeaveIntent { ltime: self.clock.time(), node: self.me.clone(), prune: self.is_leave_final };
        self.clock.increment();
        self.change_local_row(|row| {
            row.status_ltime = msg.ltime;
            row.leaving = true;
        });
        effects.broadcasts.push(Message::from(msg));
    }

    /// Completes a graceful leave after the leave intent was broadcast.
    pub fn finish_leave(&mut self, now: Moment, effects: &mut Effects) {
        if self.local_status == LocalStatus::Left {
            return;
        }
        self.local_status = LocalStatus::Left;
        let me = self.me.clone();
        self.change_row_and_emit(&me, effects, |row| {
            row.state = State::Left;
            row.leaving = true;
            row.state_since = now;
            Some(MemberEventKind::Leave)
        });
        let incarnation = self.local_row().incarnation;
        effects.broadcasts.push(Message::from(Dead { incarnation, node: me.clone(), from: me }));
        self.enforce_tombstone_limit(now, effects);
    }

    /// Returns whether this agent is leaving or has left, and is not only changing its address.
    pub fn is_leaving_for_good(&self) -> bool {
        self.local_status != LocalStatus::Alive && self.set_alive_at.is_none()
    }

    /// Changes the address that this agent advertises.
    ///
    /// Other members do not accept a name at a new address while its holder may still be active at the old one.
    /// Therefore this agent leaves, and joins again with the new address after one probe interval.
    pub fn change_advertise_addr(&mut self, addr: SocketAddr, now: Moment, effects: &mut Effects) {
        if self.local_status == LocalStatus::Alive {
            self.begin_leave(effects);
            self.finish_leave(now, effects);
            self.set_alive_at = Some(now + self.config.probe_interval);
        }
        self.change_local_row(|row| row.addr = addr);
    }

    /// Rejoins the cluster with the new advertised address, once a probe interval has passed since the leave.
    pub(super) fn rejoin_if_due(&mut self, now: Moment, effects: &mut Effects) {
        if self.set_alive_at.take_if(|at| *at <= now).is_some() {
            self.set_alive(now, effects);
            self.announce_join(now, effects);
        }
    }
}
