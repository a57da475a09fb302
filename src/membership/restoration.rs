//! Restores the list of members from the snapshot of the previous process.
//!
//! Failed, left and pruned members are restored at once (see `departures`). Members that were active are *awaited*: most
//! of them are still running, and appear with the first sync. Those about which nothing is heard have failed while this
//! agent was stopped, possibly together with all others. They are then listed as failed, so that no rollout omits them.

use super::effects::Effects;
use super::row::Row;
use super::table::Members;
use super::unlisted::{ActiveMember, ListOrigin};
use crate::model::{LamportTime, Moment, NodeName, Standing};
use crate::wire::departures::{Departure, Fate, LastKnown};
use crate::wire::message::{PeerRow, PeerState};
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum time for which a restarted agent awaits the members of its snapshot. A rejoin takes milliseconds, and RPC
/// clients wait meanwhile. A member that appears later is listed as failed until then.
pub const RESTORATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Departure with its date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatedDeparture {
    pub departure: Departure,
    /// Unix time of the departure.
    pub date: Duration,
}

/// Loss of the list of members. Members that are not running may then be missing from the list, until they would have
/// been reaped anyway.
///
/// **Whatever drops members, other than a timeout or a prune, records a loss**: a leave without `rejoin_after_leave`, a
/// release that stores no list, and a move to another cluster. A key that was replaced by hand counts as a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListLoss {
    /// The loss took place at this Unix time.
    At(Duration),
    /// The loss counts from the start of the first process that can date it.
    Undated,
}

/// Members that the previous process has listed.
#[derive(Debug, Default)]
pub struct PreviousMembers {
    pub active: BTreeMap<NodeName, ActiveMember>,
    pub departed: Vec<DatedDeparture>,
    /// Last Unix time at which the previous process is known to have run.
    pub date: Duration,
    pub loss: Option<ListLoss>,
}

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
        let PreviousMembers { mut active, departed, date, loss } = previous;
        active.remove(&self.me);
        self.restoration.clock_lag = date.saturating_sub(self.system_time(now));
        let today = self.date(now);
        self.restoration.loss_date = loss.map(|loss| match loss {
            ListLoss::At(date) => date.min(today),
            ListLoss::Undated => today,
        });
        if active.is_empty() && departed.is_empty() {
            return;
        }
        // However old the list is, its members may be running.
        self.restoration.lacks_departures = true;
        self.restoration.deadline = now + RESTORATION_TIMEOUT;
        self.restoration.origin = ListOrigin::Own;
        let has_moved = standing == Standing::Alone;
        if has_moved {
            self.record_loss(Duration::ZERO, now, effects);
        }
        for DatedDeparture { departure, date } in departed {
            let name = departure.node.clone();
            if has_moved || !self.merge_departure(departure, today.saturating_sub(date), now, effects) {
                effects.relisted.push(name);
            }
        }
        let downtime = today.saturating_sub(date);
        if has_moved || downtime >= self.config.reconnect_timeout {
            return effects.relisted.extend(active.into_keys());
        }
        self.restoration.awaited = active;
        self.restoration.last_seen = now.minus(downtime);
    }

    /// Returns whether the table may still lack members that it would have without the restart.
    pub fn is_restoring(&self) -> bool {
        self.restoration.lacks_departures || !self.restoration.awaited.is_empty()
    }

    /// Returns the latest loss of the list, if members may still be missing because of it.
    pub fn recent_loss(&self, now: Moment) -> Option<ListLoss> {
        self.age_of_loss(now).and(self.restoration.loss_date).map(ListLoss::At)
    }

    pub(super) fn age_of_loss(&self, now: Moment) -> Option<Duration> {
        let age = self.date(now).saturating_sub(self.restoration.loss_date?);
        (age < self.retention(&Fate::Pruned)).then_some(age)
    }

    pub(super) fn record_loss(&mut self, age: Duration, now: Moment, effects: &mut Effects) {
        let date = self.date(now).saturating_sub(age);
        self.restoration.loss_date = self.restoration.loss_date.max(Some(date));
        // The event protocol passes the loss to the snapshot whenever a member is relisted.
        effects.relisted.push(self.me.clone());
    }

    /// Takes over the loss that another member has reported with its departures, if this agent has no list of its own.
    pub(crate) fn inherit_loss(&mut self, age: Option<Duration>, now: Moment, effects: &mut Effects) {
        if self.restoration.origin == ListOrigin::None {
            self.restoration.origin = ListOrigin::OtherMember;
            age.into_iter().for_each(|age| self.record_loss(age, now, effects));
        }
    }

    /// Returns the current Unix time according to the system clock at the start of this agent.
    pub fn system_time(&self, now: Moment) -> Duration {
        self.config.ceilings.unix_time(now)
    }

    /// Returns the current Unix time for the snapshot. It is never before the date of the previous snapshot.
    pub fn date(&self, now: Moment) -> Duration {
        self.system_time(now).saturating_add(self.restoration.clock_lag)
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

    pub(super) fn take_awaited_names(&mut self) -> impl Iterator<Item = NodeName> + use<> {
        std::mem::take(&mut self.restoration.awaited).into_keys()
    }

    /// Lists an awaited member at once if a sync reports it as failed or left. Earlier releases and HashiCorp's agents
    /// send no departures, so only their rows can tell the two states apart.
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
        self.is_restoring().then_some(self.restoration.deadline)
    }

    /// Lists up to `limit` awaited members as failed, if the time for them has expired.
    pub(super) fn end_restoration_if_due(&mut self, limit: usize, now: Moment, effects: &mut Effects) {
        if now < self.restoration.deadline {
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
        if !self.merge_departure(departure, now.since(self.restoration.last_seen), now, effects) {
            effects.relisted.push(node);
        }
    }
}
