//! Restores the list of members from the snapshot of the previous process, and tracks whether that list is complete.
//!
//! Failed, left and removed members are restored at once (see `departures`). Members that were active are *awaited*: most
//! of them are still running, and appear with the first sync. Those about which nothing is heard have failed while this
//! agent was stopped, possibly together with all others. They are then listed as failed, so that no rollout omits them.
//!
//! **A list is complete** if the agent has founded its cluster with a new snapshot, has copied a complete list, or has
//! kept its own for as long as departed members stay listed. Otherwise a change of the key could lock out a stopped host.

use super::effects::Effects;
use super::previous_list::{ActiveMember, Completeness, DatedDeparture, PreviousMembers};
use super::row::{Row, State};
use super::table::Members;
use crate::model::{Incarnation, LamportTime, Moment, NodeName, Standing};
use crate::wire::departures::{Departure, Fate, LastKnown};
use crate::wire::message::{PeerRow, PeerState};
use std::time::Duration;

/// Maximum time for which a restarted agent awaits the members of its snapshot. A rejoin takes milliseconds, and RPC
/// clients wait meanwhile. A member that appears later is listed as failed until then.
pub const RESTORATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Entry that the snapshot needs for another member.
#[derive(Debug)]
pub enum Listing<'a> {
    Active(&'a Row),
    Departed(DatedDeparture),
    Absent,
}

impl Members {
    /// Restores the members of the previous process. Call this right after [`Members::new`].
    ///
    /// An agent whose `standing` is [`Standing::Alone`] despite its snapshot has probably moved to another cluster, and
    /// restores nothing.
    pub fn restore(
        &mut self,
        previous: PreviousMembers,
        standing: Standing,
        now: Moment,
        effects: &mut Effects,
    ) {
        let PreviousMembers { mut active, departed, date, completeness } = previous;
        active.remove(&self.me);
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
        if standing == Standing::Alone {
            self.forget_previous_cluster(now, effects);
        }
    }

    /// Adds the time for which the cluster has run without this agent to the ages of the restored members. The expired
    /// ones are dropped without a removal, because they may have returned and failed again since.
    pub(crate) fn catch_up(&mut self, absence: Duration, now: Moment, effects: &mut Effects) {
        self.restoration.start_date = self.restoration.start_date.saturating_add(absence);
        if absence >= self.config.listing_time() {
            return self.give_up_restored_members(now, effects);
        }
        for name in self.secondhand_names() {
            let timeout = |row: &Row| match row.state {
                State::Left => self.config.tombstone_timeout,
                _ => self.config.reconnect_timeout,
            };
            // An assumed failure can have happened at the very end of the absence.
            let is_assumed = self.row(&name).is_some_and(|row| row.incarnation == Incarnation::default());
            let absence = if is_assumed { Duration::ZERO } else { absence };
            if self.row(&name).is_some_and(|row| now.since(row.state_since) + absence >= timeout(row)) {
                self.remove_silently(&name);
                effects.relisted.push(name);
            } else {
                self.change_row(&name, |row| row.state_since = row.state_since.minus(absence));
            }
        }
    }

    /// Drops the restored members and the removals, because the host has entered another cluster.
    pub(crate) fn forget_previous_cluster(&mut self, now: Moment, effects: &mut Effects) {
        self.give_up_restored_members(now, effects);
        while let Some((name, _)) = self.removed.removals.pop_earliest() {
            self.removed.forget(&name);
            effects.relisted.push(name);
        }
    }

    fn give_up_restored_members(&mut self, now: Moment, effects: &mut Effects) {
        self.mark_incomplete(now, effects);
        effects.relisted.extend(std::mem::take(&mut self.restoration.awaited).into_keys());
        for name in self.secondhand_names() {
            self.remove_silently(&name);
            effects.relisted.push(name);
        }
    }

    fn secondhand_names(&self) -> Vec<NodeName> {
        self.rows().filter(|row| row.is_secondhand).map(|row| row.name.clone()).collect()
    }

    /// Returns whether the table may still lack members that it would have without the restart.
    pub fn is_restoring(&self) -> bool {
        self.restoration.lacks_departures || !self.restoration.awaited.is_empty()
    }

    pub fn completeness(&self, now: Moment) -> Completeness {
        match self.restoration.completeness {
            Completeness::KeptSince(date)
                if self.date(now).saturating_sub(date) >= self.config.listing_time() =>
            {
                Completeness::Complete
            }
            completeness => completeness,
        }
    }

    /// Records that members which have stopped until now may be missing from the list.
    pub(crate) fn mark_incomplete(&mut self, now: Moment, effects: &mut Effects) {
        self.set_completeness(Completeness::KeptSince(self.date(now)), effects);
    }

    pub(crate) fn set_completeness(&mut self, completeness: Completeness, effects: &mut Effects) {
        if std::mem::replace(&mut self.restoration.completeness, completeness) != completeness {
            // The event protocol passes the completeness to the snapshot whenever a member is relisted.
            effects.relisted.push(self.me.clone());
        }
    }

    /// Returns for how long the list has been kept, or `None` if a copy of its departures would be complete.
    pub(super) fn age_of_incomplete_list(&self, now: Moment) -> Option<Duration> {
        match self.completeness(now) {
            Completeness::Complete if self.restoration.awaited.is_empty() => None,
            Completeness::KeptSince(date) => Some(self.date(now).saturating_sub(date)),
            Completeness::Complete | Completeness::Unknown => Some(Duration::ZERO),
        }
    }

    /// Returns the current Unix time according to the system clock at the start of this agent.
    pub fn system_time(&self, now: Moment) -> Duration {
        self.config.ceilings.unix_time(now)
    }

    /// Returns the date for the snapshot, which continues from the last date of the previous process. The difference of
    /// two dates is therefore an age that does not depend on the wall clock, and in which a stop of the agent counts
    /// as zero until [`Members::catch_up`]. Only the first date of a snapshot is a Unix time, because release 1.3.0
    /// reads dates as such.
    pub fn date(&self, now: Moment) -> Duration {
        self.restoration.start_date.saturating_add(now.since(self.restoration.started_at))
    }

    /// Returns what the snapshot has to store about a member, or `None` if the member is this one or is awaited.
    pub fn listing(&self, name: &NodeName, now: Moment) -> Option<Listing<'_>> {
        if let Some((departure, since)) = self.departure(name) {
            // The snapshot stores whole milliseconds, and an unchanged date needs no new line.
            let millis = self.date(now).saturating_sub(now.since(since)).as_millis();
            let date = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX));
            return Some(Listing::Departed(DatedDeparture { departure, date }));
        }
        if *name == self.me || self.restoration.awaited.contains_key(name) {
            return None;
        }
        Some(self.row(name).map_or(Listing::Absent, Listing::Active))
    }

    /// Records that another member has sent its departures, or that none can.
    pub(crate) fn record_departures_received(&mut self) {
        self.restoration.lacks_departures = false;
    }

    /// Returns whether the previous process has seen a member return after the intent with this Lamport time.
    pub(super) fn has_returned_since(&self, name: &NodeName, ltime: LamportTime) -> bool {
        self.restoration.awaited.get(name).is_some_and(|awaited| ltime < awaited.ltime)
    }

    /// Returns whether the member was awaited.
    pub(super) fn stop_awaiting(&mut self, name: &NodeName) -> bool {
        self.restoration.awaited.remove(name).is_some()
    }

    /// Lists an awaited member at once if a sync reports it as failed or left. Earlier releases and HashiCorp's agents
    /// send no departures, so their rows are the only source for that state.
    pub(super) fn settle_awaited_member(&mut self, row: &PeerRow, now: Moment, effects: &mut Effects) {
        let fate = match row.state {
            PeerState::Alive | PeerState::Suspect => return,
            _ if self.has_returned_since(&row.node, row.status_ltime) => return,
            PeerState::Dead => Fate::Failed,
            PeerState::Left => Fate::Left,
        };
        if let Some(member) = self.restoration.awaited.remove(&row.node) {
            self.assume_departure(row.node.clone(), member, fate, now, effects);
        }
    }

    pub(super) fn restoration_deadline(&self) -> Option<Moment> {
        self.is_restoring().then_some(self.restoration.started_at + RESTORATION_TIMEOUT)
    }

    /// Lists up to `limit` awaited members as failed, if the time for them has expired.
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

    /// Lists the departure of an awaited member. It has no incarnation, so that the record of a witness replaces it.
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
