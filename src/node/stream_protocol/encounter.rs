//! Passes the clocks and the events in a sync on to the rules for events and queries.

use super::StreamProtocol;
use super::effects::StreamContext;
use super::sole_source::SoleSource;
use super::table_changes::change_table;
use crate::membership::Row;
use crate::messaging::events::cluster_clocks::Meeting;
use crate::messaging::events::event_rule::{Encounter, Occasion, PastEvents};
use crate::model::{NodeName, Standing};
use crate::wire::message::{EventHistory, PeerRow, PeerState};
use std::net::SocketAddr;

impl StreamProtocol {
    /// Compares this agent's cluster clocks with those of `sender`, and updates the restored member list if the sync
    /// shows a change of cluster, or for how long this agent was stopped. Call this before the rows of the sync are
    /// merged, and before the response is built.
    pub(super) fn meet(
        &mut self,
        sender: Option<&NodeName>,
        theirs: &EventHistory,
        occasion: Occasion,
        ctx: &mut StreamContext,
    ) {
        // A cluster that reconnects to a lone agent has listed it all the time, so the events since its start are new.
        let known =
            if occasion == Occasion::Reconnect { Some(ctx.table.members.local_name()) } else { sender };
        let row = known.and_then(|name| ctx.table.members.row(name)).filter(|row| row.is_active());
        // Other members can start a sync before the response to the join has arrived.
        let wants_replay = self.joins.values().any(|join| join.replay);
        let encounter = Encounter {
            cluster: theirs.cluster.as_ref(),
            event_ltime: theirs.event_ltime,
            known_for: row.map(|row: &Row| ctx.now.since(row.state_since)).unwrap_or_default(),
            occasion,
            past_events: PastEvents::from_replay_flag(wants_replay),
        };
        let standing = self.user_events.standing();
        let meeting = self.user_events.meet(encounter, ctx.now);
        let is_first = !std::mem::replace(&mut self.has_synced, true);
        change_table(ctx, |members, now, effects| {
            if is_first && has_entered_cluster(standing, &encounter, meeting) {
                return members.forget_previous_cluster(now, effects);
            }
            // The first sync need not reveal the absence, because it can be one with a host that was off too.
            if !meeting.lag.is_zero() {
                members.catch_up(meeting.lag, now, effects);
                self.is_departure_request_due = true;
            }
            if members.config().may_reap_within(meeting.lag) {
                self.sole_source = sender.map(|name| SoleSource::new(name.clone(), now));
            }
            if !is_first && standing == Standing::Connected && meeting.has_changed_cluster {
                // The member list may now be incomplete: new hosts that start together can found a cluster of their own
                // before they reach the older cluster.
                members.mark_incomplete(now, effects);
            }
        });
    }

    /// Returns the occasion of a push/pull that another member has started with these rows.
    pub(super) fn classify_request(&self, rows: &[PeerRow], ctx: &StreamContext) -> Occasion {
        let own = rows.iter().find(|row| row.node == *ctx.table.members.local_name() && !row.leaving);
        let is_missed = own.is_some_and(|row| matches!(row.state, PeerState::Suspect | PeerState::Dead));
        if is_missed && self.user_events.standing() == Standing::Alone {
            Occasion::Reconnect
        } else {
            Occasion::Other
        }
    }

    /// Returns whether a join has reached a known member or a stranger. `peer` is the address that has responded, and
    /// `rows` are the rows in its response.
    pub(super) fn classify_join(&self, peer: SocketAddr, rows: &[PeerRow], ctx: &StreamContext) -> Occasion {
        let members = &ctx.table.members;
        let was_former = |addr: &SocketAddr| self.former_addrs.contains(addr);
        // Also look for former members in the rows, because a seed can advertise another address than the one that was
        // contacted. Do so only while this agent is alone, because a response repeats the rows of the request.
        let lists_former = || members.has_witnessed_nobody() && rows.iter().any(|row| was_former(&row.addr));
        if members.lists_address(peer) || was_former(&peer) || lists_former() {
            Occasion::Other
        } else {
            Occasion::JoinOfStranger
        }
    }
}

/// Returns whether the first sync shows that this host has entered a cluster which its snapshot does not describe.
/// `standing` is that of this agent before the sync.
fn has_entered_cluster(standing: Standing, encounter: &Encounter<'_>, meeting: Meeting) -> bool {
    // If the other host has never met a member, it joins this agent's cluster rather than the reverse, no matter which
    // side has opened the stream.
    let is_in_cluster = encounter.cluster.is_none_or(|theirs| theirs.standing != Standing::Alone);
    let has_joined_stranger = encounter.occasion == Occasion::JoinOfStranger && is_in_cluster;
    match standing {
        Standing::Resumed => {
            !meeting.had_common_clock && (meeting.has_changed_cluster || has_joined_stranger)
        }
        Standing::Undated => has_joined_stranger,
        Standing::Alone => true,
        Standing::Connected => false,
    }
}
