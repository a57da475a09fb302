//! Restores the member list from the snapshot of the previous process, and tracks whether that list is complete.
//!
//! Failed, left and removed members are restored immediately (see `departures`). Members that were active are
//! *awaited*: most of them are still running, and appear with the first sync. An awaited member that does not appear
//! has failed while this agent was stopped, possibly together with the whole cluster. It is then listed as failed, so
//! that no rollout omits it. `missed_departures` decides whether that causes an event.
//!
//! **The list is complete** if it contains all failed and left members. This holds if the agent founded its cluster
//! with a new snapshot, or copied a complete list from another member. It also holds once the agent has maintained its
//! list for as long as departed members stay listed.
//!
//! With an incomplete list, a key rotation could overlook a stopped host and lock it out. The same risk exists after
//! this process was paused, until another member has sent the departures that this agent may have missed.

use super::effects::Effects;
use super::missed_departures::{ActiveMember, UnreportedMembers};
use super::previous_list::{Completeness, DatedDeparture, PreviousMembers};
use super::row::{Row, State};
use super::table::Members;
use crate::model::{ClusterAttachment, LamportTime, MemberEvent, MemberEventKind, Moment, NodeName};
use crate::wire::departures::{Departure, Fate, LastKnown};
use crate::wire::message::{PeerRow, PeerState};
use std::time::Duration;

/// Maximum time for which a restarted agent waits for the active members from its snapshot to reappear. A rejoin takes
/// milliseconds, and RPC clients wait meanwhile. After this time, the missing members are listed as failed until they
/// appear.
pub const RESTORATION_TIMEOUT: Duration = Duration::from_secs(2);

/// State of another member as it is to be recorded in the snapshot.
#[derive(Debug)]
pub enum SnapshotEntry<'a> {
    Active(&'a Row),
    Departed(DatedDeparture),
    Absent,
}

impl Members {
    /// Restores the members of the previous process. Call this right after [`Members::new`].
    ///
    /// Nothing is restored if `attachment` is [`ClusterAttachment::Alone`]. An agent that has a snapshot but belongs to
    /// no cluster has probably been moved to another cluster.
    pub fn restore(
        &mut self,
        previous: PreviousMembers,
        attachment: ClusterAttachment,
        now: Moment,
        effects: &mut Effects,
    ) {
        let PreviousMembers { mut active, departed, mut unreported, date, completeness } = previous;
        active.remove(&self.me);
        unreported.remove(&self.me);
        let today = date.unwrap_or(self.system_time(now));
        self.restoration.started_at = now;
        self.restoration.start_date = today;
        self.restoration.completeness = match completeness {
            Completeness::Unknown => Completeness::KeptSince(today),
            known => known,
        };
        if active.is_empty() && departed.is_empty() {
            return;
        }
        self.restoration.lacks_departures = true;
        for DatedDeparture { departure, date } in departed {
            effects.relisted.push(departure.node.clone());
            self.merge_departure(departure, today.saturating_sub(date), now, effects);
        }
        self.restoration.awaited = active;
        if attachment == ClusterAttachment::Alone {
            return self.forget_previous_cluster(now, effects);
        }
        // If this agent now has the address of another member from the snapshot, emit a leave event for that member
        // first. Event handlers must see the old member leave before they see this agent join at the same address.
        let own_join = MemberEvent { kind: MemberEventKind::Join, member: self.local_row().to_member() };
        let later_events = std::mem::take(&mut effects.events);
        unreported.settle(&own_join).into_iter().for_each(|leave| self.emit_event(leave, effects));
        effects.events.extend(later_events);
        self.restoration.unreported = unreported;
    }

    /// Updates the members from the snapshot for this agent's downtime, `absence`.
    ///
    /// Failed and left members become older by that time, and are dropped if their retention time has passed. The
    /// removal is not announced, because the member may have returned and failed again during the downtime.
    ///
    /// After a long downtime, members that were active in the snapshot are dropped too, because the cluster may have
    /// reaped them by now. The agent then relies on the lists of the other members.
    pub(crate) fn age_restored_members(&mut self, absence: Duration, now: Moment, effects: &mut Effects) {
        // A member list is considered complete once this agent has observed the cluster for long enough. Move the start
        // of that period forward, because the agent observed nothing while it was down.
        if let Completeness::KeptSince(date) = self.completeness(now) {
            self.set_completeness(Completeness::KeptSince(date.saturating_add(absence)), effects);
        }
        self.restoration.start_date = self.restoration.start_date.saturating_add(absence);
        let may_have_missed_reaps = self.config.may_reap_within(absence);
        if may_have_missed_reaps {
            self.give_up_awaited_members(now, effects);
        }
        for name in self.secondhand_names() {
            let Some(row) = self.row(&name) else { continue };
            // If the member was listed as gone only because it did not reappear after the restart, the time of its
            // failure is unknown. Do not add the downtime to its age, because it may have stopped only moments ago.
            let is_assumed = row.is_assumed();
            let since = if is_assumed { row.state_since } else { row.state_since.minus(absence) };
            let timeout = match row.state {
                State::Left => self.config.tombstone_timeout,
                _ => self.config.reconnect_timeout,
            };
            if now.since(since) >= timeout || is_assumed && may_have_missed_reaps {
                self.remove_silently(&name);
                effects.relisted.push(name);
            } else {
                self.change_row(&name, |row| row.state_since = since);
            }
        }
    }

    /// Drops the members restored from the snapshot and all removal records, because this host has joined another
    /// cluster.
    pub(crate) fn forget_previous_cluster(&mut self, now: Moment, effects: &mut Effects) {
        self.give_up_awaited_members(now, effects);
        for name in self.secondhand_names() {
            self.remove_silently(&name);
            effects.relisted.push(name);
        }
        while let Some((name, _)) = self.removed.removals.pop_earliest() {
            self.removed.forget(&name);
            effects.relisted.push(name);
        }
    }

    fn give_up_awaited_members(&mut self, now: Moment, effects: &mut Effects) {
        self.mark_incomplete(now, effects);
        self.restoration.unreported = UnreportedMembers::default();
        effects.relisted.extend(std::mem::take(&mut self.restoration.awaited).into_keys());
    }

    fn secondhand_names(&self) -> Vec<NodeName> {
        self.rows().filter(|row| row.is_secondhand).map(|row| row.name.clone()).collect()
    }

    /// Returns whether the member list is still being restored after a restart, so that members may be missing from it.
    pub fn is_restoring(&self) -> bool {
        self.restoration.lacks_departures || !self.restoration.awaited.is_empty()
    }

    pub fn completeness(&self, now: Moment) -> Completeness {
        match self.restoration.completeness {
            Completeness::KeptSince(date)
                if self.snapshot_time(now).saturating_sub(date) >= self.config.listing_time() =>
            {
                Completeness::Complete
            }
            completeness => completeness,
        }
    }

    /// Returns whether this agent may have missed failures or leaves while its process was paused. For example, a host
    /// may have joined and failed during the pause. A regular sync would not reveal this, because it adds only active
    /// members. The result stays true until another member has sent its list of failed and left members.
    pub(crate) fn has_missed_departures(&self) -> bool {
        self.last_stall_end.is_some_and(|end| end > self.restoration.departures_known_until)
    }

    /// Returns whether a failed or left member may be missing from the list. If so, a key rotation requires `-expect`.
    pub fn may_lack_stopped_members(&self, now: Moment) -> bool {
        self.completeness(now) != Completeness::Complete || self.has_missed_departures()
    }

    /// Marks the member list as incomplete: members that stopped before `now` may be missing from it.
    pub(crate) fn mark_incomplete(&mut self, now: Moment, effects: &mut Effects) {
        self.set_completeness(Completeness::KeptSince(self.snapshot_time(now)), effects);
    }

    pub(crate) fn set_completeness(&mut self, completeness: Completeness, effects: &mut Effects) {
        if std::mem::replace(&mut self.restoration.completeness, completeness) != completeness {
            // Trigger an update of the snapshot, so that the new value is stored. Any name in `relisted` has this
            // effect.
            effects.relisted.push(self.me.clone());
        }
    }

    /// Returns how long this agent has been tracking failures and leaves, or zero if that is unknown. Older ones may be
    /// missing from its member list. Returns `None` if the list is complete and fully restored from the snapshot.
    pub(super) fn age_of_incomplete_list(&self, now: Moment) -> Option<Duration> {
        match self.completeness(now) {
            Completeness::Complete if self.restoration.awaited.is_empty() => None,
            Completeness::KeptSince(date) => Some(self.snapshot_time(now).saturating_sub(date)),
            Completeness::Complete | Completeness::Unknown => Some(Duration::ZERO),
        }
    }

    /// Returns the current Unix time according to the system clock at the start of this agent.
    pub fn system_time(&self, now: Moment) -> Duration {
        self.config.ceilings.unix_time(now)
    }

    /// Returns the current time on the clock that is used for the dates in the snapshot.
    ///
    /// The clock is independent of the wall clock: after a restart, it resumes from its last stored value, and
    /// [`Members::age_restored_members`] adds the downtime later. In a new snapshot, the clock starts at the Unix time,
    /// because release 1.3.0 reads the dates as Unix times.
    pub fn snapshot_time(&self, now: Moment) -> Duration {
        self.restoration.start_date.saturating_add(now.since(self.restoration.started_at))
    }

    /// Returns the entry that the snapshot has to store for a member. Returns `None` for the local member, and for a
    /// member from the snapshot that has not reappeared yet.
    pub fn snapshot_entry(&self, name: &NodeName, now: Moment) -> Option<SnapshotEntry<'_>> {
        if let Some((departure, since)) = self.departure(name) {
            // Round down to whole milliseconds, as the snapshot does. An unchanged date then equals the stored one, and
            // no new line is written.
            let millis = self.snapshot_time(now).saturating_sub(now.since(since)).as_millis();
            let date = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX));
            return Some(SnapshotEntry::Departed(DatedDeparture { departure, date }));
        }
        if *name == self.me || self.restoration.awaited.contains_key(name) {
            return None;
        }
        Some(self.row(name).map_or(SnapshotEntry::Absent, SnapshotEntry::Active))
    }

    /// Ends the wait for another member's list of failed and left members, because the list has arrived or no member
    /// can send one. The list is assumed to be up to date only until `requested_at`, because the reply may have sat in
    /// the socket buffer while this process was paused.
    pub(crate) fn record_departures_received(&mut self, requested_at: Moment) {
        self.restoration.lacks_departures = false;
        // If this agent is alone, there was nobody to ask, so it may still be missing departures.
        if self.num_active() > 1 {
            self.restoration.departures_known_until =
                self.restoration.departures_known_until.max(requested_at);
        }
    }

    /// Returns whether a leave with the Lamport time `ltime` is outdated, because the snapshot shows that the member
    /// has rejoined since.
    pub(super) fn has_returned_since(&self, name: &NodeName, ltime: LamportTime) -> bool {
        self.restoration.awaited.get(name).is_some_and(|awaited| ltime < awaited.ltime)
    }

    /// Emits the failed or leave event for a member that departed while this agent was stopped, once another member has
    /// confirmed the departure. Does nothing if the event handlers need no such event.
    pub(super) fn confirm_missed_departure(
        &mut self,
        name: &NodeName,
        kind: MemberEventKind,
        ltime: LamportTime,
        effects: &mut Effects,
    ) {
        if let Some(event) = self.restoration.unreported.confirm(name, kind, ltime) {
            self.emit_event(event, effects);
        }
    }

    /// Stops waiting for a member from the snapshot. Returns whether the agent was waiting for that member.
    pub(super) fn stop_awaiting(&mut self, name: &NodeName) -> bool {
        self.restoration.awaited.remove(name).is_some()
    }

    /// Marks a member from the snapshot as failed or left if a sync reports it in that state, instead of waiting for it
    /// to reappear. This is needed for earlier releases and HashiCorp agents, which send no separate list of failed and
    /// left members.
    pub(super) fn settle_awaited_member(&mut self, row: &PeerRow, now: Moment, effects: &mut Effects) {
        let (fate, kind): (fn(LastKnown) -> Fate, _) = match row.state {
            PeerState::Alive | PeerState::Suspect => return,
            _ if self.has_returned_since(&row.node, row.status_ltime) => return,
            PeerState::Dead => (Fate::Failed, MemberEventKind::Failed),
            PeerState::Left => (Fate::Left, MemberEventKind::Leave),
        };
        self.confirm_missed_departure(&row.node, kind, row.status_ltime, effects);
        if let Some(member) = self.restoration.awaited.remove(&row.node) {
            self.assume_departure(row.node.clone(), member, fate, now, effects);
        }
    }

    pub(super) fn restoration_deadline(&self) -> Option<Moment> {
        self.is_restoring().then_some(self.restoration.started_at + RESTORATION_TIMEOUT)
    }

    /// After [`RESTORATION_TIMEOUT`], lists up to `limit` members from the snapshot as failed because they have not
    /// reappeared.
    pub(super) fn end_restoration_if_due(&mut self, limit: usize, now: Moment, effects: &mut Effects) {
        if now < self.restoration.started_at + RESTORATION_TIMEOUT {
            return;
        }
        self.restoration.lacks_departures = false;
        for _ in 0..limit {
            let Some((name, member)) = self.restoration.awaited.pop_first() else { break };
            self.assume_departure(name, member, Fate::Failed, now, effects);
        }
    }

    /// Lists a member from the snapshot as failed or left, although this agent has not observed that itself. The row
    /// has incarnation zero, so any report from a member that did observe the failure or leave replaces it.
    fn assume_departure(
        &mut self,
        node: NodeName,
        ActiveMember { member, ltime }: ActiveMember,
        fate: fn(LastKnown) -> Fate,
        now: Moment,
        effects: &mut Effects,
    ) {
        let departure = Departure { node: node.clone(), ltime, fate: fate(member) };
        if !self.merge_departure(departure, now.since(self.restoration.started_at), now, effects) {
            effects.relisted.push(node);
        }
    }
}
