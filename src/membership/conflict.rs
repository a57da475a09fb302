//! Handles name conflicts (two processes that use the same name at different addresses) and implausibly high
//! incarnation numbers.
//!
//! If two processes use the same name, the first process keeps the name until it has failed or left (see
//! `name_reclaims`). This agent notifies the first process about the second one, because no other member does. For each
//! name, at most one notice is sent and one warning is logged per minute.
//!
//! An implausible incarnation may be forged, because any process that can send messages can lie about other members.
//! This agent therefore asks the affected member for its own state. The response is trusted, because it arrives on a
//! TCP connection that this agent has opened to the stored address. The incarnation in the response replaces the stored
//! one, even if it is lower.

use super::effects::{Effects, Rebroadcast, StreamRequest};
use super::table::Members;
use crate::model::{Moment, NodeName, Versions, canonical_addr};
use crate::telemetry::counters;
use crate::wire::message::{Alive, Message, PeerRow, PeerState, Source};
use std::net::SocketAddr;
use std::time::Duration;

/// Time for which a second process's claim to an active member's name stays pending, in probe intervals. This is long
/// enough to probe the member, and to suspect it if it has stopped. If it is still alive then, the claim is refused.
const SUSPICION_WINDOW_INTERVALS: u32 = 3;

impl Members {
    /// Reports that another process claims the name of an active member.
    pub(super) fn report_conflict(
        &mut self,
        msg: &Alive,
        theirs: SocketAddr,
        now: Moment,
        effects: &mut Effects,
    ) {
        counters::CONFLICTS.inc();
        let name = &msg.node;
        if let Some(suppressed_note) = self.warning_limit.allow(name.clone(), "conflict", now)
            && let Some(row) = self.rows.get(name)
        {
            let ours = row.addr;
            log::warn!(
                target: "serf",
                "Name conflict for '{name}': both {ours} and {theirs} are claiming it; {ours} had it \
                 first, and keeps it for as long as it responds{suppressed_note}"
            );
            // Notify the member that holds the name, unless it is a HashiCorp agent. Those agents already notify each
            // other, and start a vote on the name for each notice. An extra notice would start a second vote at the
            // same time. That vote would get no responses, so the member would conclude that it has lost the name.
            if row.versions.supports_native_dialect() {
                effects.send(row.target(), Message::from(Alive { addr: theirs, ..msg.clone() }));
            }
        }
        // The member may simply have moved, so probe its old address next to find out. This agent cannot rely on
        // suspect messages from other members, because it ignores those with an older incarnation than its own row.
        self.rows.schedule_next_probe(name);
    }

    /// Assigns names to the processes that claim them, if the previous holders have failed or left.
    pub(super) fn process_name_reclaims(&mut self, now: Moment, effects: &mut Effects) {
        let suspicion_window =
            self.awareness.scale_timeout(self.config.probe_interval) * SUSPICION_WINDOW_INTERVALS;
        let (holders_to_notify, granted) =
            self.name_reclaims.tick(&self.rows, self.config.probe_timeout, suspicion_window, now);
        for name in holders_to_notify {
            self.notify_inactive_member(&name, now, effects);
        }
        for (claim, rebroadcast) in granted {
            self.update_member(&claim, canonical_addr(claim.addr), rebroadcast, now, effects);
        }
    }

    /// Handles an alive message from another process that claims the name of this agent.
    ///
    /// The message describes another process, so it is not refuted in the usual way. This agent broadcasts its own
    /// alive message with a higher incarnation, which makes the conflict visible to all members. The other process may
    /// be an earlier run of this agent that has exited. In that case, the members switch to this agent's address.
    pub(super) fn reassert_name(
        &mut self,
        msg: &Alive,
        theirs: SocketAddr,
        now: Moment,
        effects: &mut Effects,
    ) {
        counters::CONFLICTS.inc();
        if self.warning_limit.allow(msg.node.clone(), "conflict", now).is_none() {
            return;
        }
        effects.claimant = Some(theirs);
        let ceiling = self.config.ceilings.max_incarnation(now);
        if msg.incarnation <= ceiling {
            let raised = msg.incarnation.next().min(ceiling);
            self.change_local_row(|row| row.incarnation = row.incarnation.max(raised));
        }
        effects.broadcasts.push(Message::from(self.local_row().alive_message()));
    }

    /// Returns whether the other members may list another process under the name of this agent.
    pub fn is_name_contested(&self) -> bool {
        self.name_reclaims.is_own_name_contested
    }

    /// Clears the conflict over this agent's name. Call this when another member pings this agent, because the ping
    /// shows that the member associates the name with this agent's address.
    pub(crate) fn end_name_conflict(&mut self) {
        self.name_reclaims.is_own_name_contested = false;
    }

    /// Records that a member has pinged this agent from the address in its row.
    pub(crate) fn record_ping(&mut self, sender: &NodeName) {
        self.update_probe_record(sender, |probes| probes.has_pinged = true);
    }

    /// Asks a member for its own state if the incarnation stored for it is implausibly high. The threshold is the
    /// highest value that a suspect or dead message can set.
    pub(super) fn verify_implausible_incarnation(
        &mut self,
        node: &NodeName,
        now: Moment,
        effects: &mut Effects,
    ) {
        let ceiling = self.config.ceilings.max_accused_incarnation(now);
        if self.row(node).is_some_and(|row| row.incarnation > ceiling) {
            self.request_member_state(node, now, effects);
        }
    }

    /// Requests a member's state from the member itself, after an implausible message about that member.
    pub(super) fn request_member_state(&mut self, node: &NodeName, now: Moment, effects: &mut Effects) {
        if *node != self.me
            && let Some(row) = self.rows.get(node)
            && self.name_reclaims.try_start_verification(node, now)
        {
            effects.streams.push(StreamRequest::VerifyState {
                node: node.clone(),
                to: row.target(),
                since: row.state_since,
            });
        }
    }

    /// Handles the response of a member that was asked for its own state. `from` is the member's address. `since` is
    /// the row's `state_since` at the time of the request, which shows whether the row has changed in the meantime.
    pub(crate) fn handle_verified_state(
        &mut self,
        node: &NodeName,
        since: Moment,
        (from, rows): (SocketAddr, &[PeerRow]),
        now: Moment,
        effects: &mut Effects,
    ) {
        let is_here = |row: &&PeerRow| row.state == PeerState::Alive && canonical_addr(row.addr) == from;
        // Find the responder's own row, which is the alive row with the address `from`. If there are two such rows, it
        // is unclear which member has responded, so ignore the response.
        let mut here = rows.iter().filter(is_here);
        let (Some(alive), None) = (here.next(), here.next()) else { return };
        let alive = alive.alive_message();
        let Some(row) = self.rows.get(node).filter(|row| row.addr == from && alive.node == *node) else {
            return;
        };
        let stored = row.incarnation;
        let reported = alive.incarnation;
        // The member may have left or raised its incarnation after it responded. The stored row is then newer, and the
        // response is ignored. The exception is a row with an implausibly high incarnation: correcting it is the
        // purpose of the request.
        let is_possible = stored <= self.config.ceilings.max_accused_incarnation(now);
        let is_older = is_possible && (row.state_since != since || row.is_active() && stored > reported);
        let is_known = is_older || row.is_active() && stored == reported;
        if is_known
            || reported > self.config.ceilings.max_incarnation(now)
            || !self.is_valid_alive(&alive, from, now)
        {
            return;
        }
        log::info!(
            target: "memberlist", "{node} itself reports incarnation {reported}, stored was {stored}"
        );
        counters::MEMBER_STATES_CORRECTED.inc();
        self.update_member(&alive, from, Rebroadcast::Yes, now, effects);
    }

    /// Returns the protocol versions of the member with this name and address. `None` if there is no such member, see
    /// [`Members::row_at`].
    pub fn member_versions(&self, source: &Source) -> Option<Versions> {
        self.row_at(&source.node, source.addr).map(|row| row.versions)
    }

    /// Returns the protocol versions of a process that has recently claimed another member's name. They are needed to
    /// respond when that process asks who holds the name.
    ///
    /// Claims are not gossiped, so only members that received the claim directly will respond. A forged claim with a
    /// victim's address therefore cannot make the whole cluster send traffic to the victim.
    pub fn claimant_versions(&self, source: &Source) -> Option<Versions> {
        self.name_reclaims.claimant_versions(&source.node, source.addr)
    }

    /// Returns how long this agent waits before it asks the cluster to vote on a conflict about its name. After a
    /// restart at a new address, the other holder of the name is just this agent's previous process. That conflict
    /// resolves itself once the old process is declared failed, which takes up to three minimum suspicion timeouts.
    pub fn conflict_grace_period(&self) -> Duration {
        self.config.suspicion_timeouts(self.num_active()).0.max(self.config.crash_patience) * 3
    }
}
