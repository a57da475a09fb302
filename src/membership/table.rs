//! The membership table. The rules in `swim`, `intent` and `push_pull` change indexed fields of a row only through
//! [`Members::change_row`], which also updates the index.

mod addresses;
mod changes;
mod index;
#[cfg(any(test, feature = "internals"))]
mod invariants;
mod silence;
mod timers;
mod views;

use super::awareness::Awareness;
use super::change_log::{ChangeLog, LoggedRow};
use super::config::Config;
use super::contact::Silence;
use super::effects::Effects;
use super::name_reclaims::NameReclaims;
use super::previous_list::Restoration;
use super::removed_members::RemovedMembers;
use super::row::{ProbeRecord, Row};
use super::row_store::Rows;
use super::vivaldi::Vivaldi;
use crate::model::{
    Incarnation, LamportClock, LamportTime, MemberEvent, MemberEventKind, Moment, NodeName, Tags, TagsError,
    Versions,
};
use crate::telemetry::{RateLimit, counters};
use index::{Index, IndexedRow};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum total size of all names and tags, in bytes. It ensures that a single sync can transfer the whole table.
pub(super) const MAX_NAMES_AND_TAGS_BYTES: usize = 56 << 20;
/// Maximum number of failed, left and reaped members. If there are more, the oldest are forgotten early. This limit
/// keeps the table small enough for a push/pull, regardless of how often members come and go.
pub const MAX_TOMBSTONES: usize = 8_192;

/// Minimum time between two warnings of the same kind about one member.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Participation of this agent in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalStatus {
    /// This agent is a member, and refutes suspicions of itself.
    Alive,
    /// This agent has broadcast its leave intent, but is still active.
    Leaving,
    Left,
}

/// Purpose of this agent's current or next leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeavePurpose {
    Stop,
    /// The host is being decommissioned, so the other members prune it from their tables.
    Retirement,
    NewAddress {
        rejoin_at: Moment,
    },
}

/// The membership table, with one row for each member, including this agent.
#[derive(Debug)]
pub struct Members {
    /// Parameters that currently apply.
    pub(super) config: Config,
    /// Parameters as configured, or `None` if `detection_time` is not set. While another member has a longer detection
    /// time, `config` holds slower timings. This copy is needed to restore the original ones afterwards.
    pub(super) configured: Option<Box<Config>>,
    pub(super) me: NodeName,
    pub(super) rows: Rows,
    index: Index,
    pub(super) removed: RemovedMembers,
    pub(super) restoration: Restoration,
    pub(super) name_reclaims: NameReclaims,
    pub(super) clock: LamportClock,
    pub(super) local_status: LocalStatus,
    pub(super) leave_purpose: LeavePurpose,
    /// Postponed increase of this agent's incarnation, as (time of the retry, incarnation to exceed). An increase is
    /// postponed if it would exceed `max_incarnation`, which rises with time.
    pub(super) deferred_incarnation_raise: Option<(Moment, Incarnation)>,
    /// Time at which this process last resumed after a pause that was long enough for other members to declare it
    /// failed.
    pub(super) last_stall_end: Option<Moment>,
    pub(super) awareness: Awareness,
    /// Current series of unanswered probes, which may mean that this agent is cut off. Any response resets it to
    /// `None`.
    silence: Option<Silence>,
    /// Whether the table has ever contained another active member.
    pub has_joined: bool,
    /// Errors of the last join that the agent started on its own, if it found no other member. Used only by
    /// `serf status`.
    pub join_error: Option<String>,
    /// This agent's neighbour on the repair ring, if that member has just refuted a suspicion. The prober takes the
    /// name and pings the member at once (`probe/recheck`).
    pub(super) refuting_neighbour: Option<NodeName>,
    /// Number of members that could confirm a suspicion. Each suspicion holds a copy, which is updated when this value
    /// changes.
    pub(super) witnesses: u32,
    /// State of this agent's network coordinate. `None` if coordinates are disabled.
    pub(super) vivaldi: Option<Box<Vivaldi>>,
    pub(super) warning_limit: RateLimit<NodeName>,
    /// Changes for the DNS server. `None` if nobody reads them.
    change_log: Option<Box<ChangeLog>>,
}

/// Initial name, address and tags of this agent.
#[derive(Clone, Debug)]
pub struct SelfDescription {
    pub name: NodeName,
    /// Address that this agent advertises to other members.
    pub addr: SocketAddr,
    pub tags: Tags,
}

impl Members {
    /// Creates a table that contains only this agent, alive in its first incarnation.
    pub fn new(
        config: Config,
        me: SelfDescription,
        now: Moment,
        effects: &mut Effects,
    ) -> Result<Members, TagsError> {
        let addr = SocketAddr::new(me.addr.ip().to_canonical(), me.addr.port());
        let versions =
            config.detection_time.map_or(Versions::OURS, |time| Versions::OURS.with_detection_time(time));
        let mut row = Row::new(me.name.clone(), addr, &me.tags.encode()?, versions, now);
        row.incarnation = Incarnation::FIRST;
        row.native_only = config.native_only;
        let mut members = Members {
            awareness: Awareness::default(),
            clock: LamportClock::new(config.ceilings),
            vivaldi: config.coordinates.then(Box::default),
            configured: config.detection_time.map(|_| Box::new(config.clone())),
            config,
            me: me.name,
            rows: Rows::default(),
            index: Index::default(),
            removed: RemovedMembers::default(),
            restoration: Restoration::default(),
            name_reclaims: NameReclaims::default(),
            local_status: LocalStatus::Alive,
            leave_purpose: LeavePurpose::Stop,
            deferred_incarnation_raise: None,
            last_stall_end: None,
            silence: None,
            has_joined: false,
            join_error: None,
            refuting_neighbour: None,
            witnesses: 0,
            warning_limit: RateLimit::new(1, WARNING_INTERVAL),
            change_log: None,
        };
        members.insert(row, effects);
        Ok(members)
    }

    /// Advances the Lamport clock to the last time stored before the restart, so that new intents are newer than all
    /// intents of the previous process. Ignores an implausibly high time.
    pub fn restore_lamport_clock(&mut self, last: LamportTime, now: Moment) {
        let _ = self.clock.witness(last, now);
    }

    // ---- changing rows -----------------------------------------------------------------

    /// Changes a row, and updates everything that is derived from rows.
    pub(super) fn change_row<T>(&mut self, name: &NodeName, f: impl FnOnce(&mut Row) -> T) -> Option<T> {
        let logged = self.row_for_change_log(name);
        let row = self.rows.get_mut(name)?;
        let before = IndexedRow::from_row(row);
        let result = f(row);
        let after = IndexedRow::from_row(row);
        self.index.update(name, Some(before), Some(after));
        self.log_change(name, logged);
        Some(result)
    }

    pub(super) fn change_local_row<T>(&mut self, f: impl FnOnce(&mut Row) -> T) -> T {
        let me = self.me.clone();
        self.change_row(&me, f).expect("it is never removed")
    }

    /// Changes a row. If `f` returns an event kind, emits such an event with the new state of the member.
    pub(super) fn change_row_and_emit(
        &mut self,
        name: &NodeName,
        effects: &mut Effects,
        f: impl FnOnce(&mut Row) -> Option<MemberEventKind>,
    ) -> Option<MemberEventKind> {
        let event = self.change_row(name, |row| {
            let former = row.to_former_state();
            f(row).map(|kind| MemberEvent { former, ..MemberEvent::new(kind, row.to_member()) })
        })??;
        let kind = event.kind;
        self.emit_event(event, effects);
        Some(kind)
    }

    /// Adds an active member to the table, and emits its join event. Replaces any secondhand row for the member.
    pub(super) fn insert(&mut self, row: Row, effects: &mut Effects) {
        let mut event = MemberEvent::new(MemberEventKind::Join, row.to_member());
        if let Some(secondhand) = self.remove_silently(&row.name) {
            event.former = secondhand.to_former_state();
        }
        self.has_joined |= row.name != self.me;
        self.insert_silently(row);
        self.emit_event(event, effects);
    }

    /// Adds a row without a member event.
    pub(super) fn insert_silently(&mut self, row: Row) {
        let name = row.name.clone();
        self.stop_awaiting(&name);
        self.index.update(&name, None, Some(IndexedRow::from_row(&row)));
        self.rows.insert(row);
        self.log_change(&name, None);
    }

    /// Updates the statistics about probes of a member and syncs with it.
    pub(crate) fn update_probe_record(&mut self, node: &NodeName, f: impl FnOnce(&mut ProbeRecord)) {
        // Skip this agent's own row. The agent can be the target of an indirect ping, but an ack to itself says nothing
        // about the network.
        if *node != self.me {
            self.change_row(node, |row| f(&mut row.probes));
        }
    }

    /// Removes a member from the table, unless it is this agent.
    pub(super) fn remove_member(&mut self, name: &NodeName, effects: &mut Effects) -> Option<Box<Row>> {
        if *name == self.me {
            return None;
        }
        let row = self.remove_silently(name)?;
        self.emit_event(MemberEvent::new(MemberEventKind::Reap, row.to_member()), effects);
        Some(row)
    }

    /// Removes the row of another member without a member event.
    pub(super) fn remove_silently(&mut self, name: &NodeName) -> Option<Box<Row>> {
        let row = self.rows.remove(name)?;
        self.index.update(name, Some(IndexedRow::from_row(&row)), None);
        self.log_change(name, Some(LoggedRow::new(&row)));
        self.removed.pending.remove(name);
        Some(row)
    }

    /// Emits an event about the latest change of the table, and fills in its [`MemberEvent::address_sharer`].
    pub(super) fn emit_event(&mut self, mut event: MemberEvent, effects: &mut Effects) {
        if !matches!(event.kind, MemberEventKind::Update | MemberEventKind::Reap) {
            let is_sharer = |row: &&Row| row.is_active() && row.name != event.member.name;
            event.address_sharer =
                self.rows_at(event.member.addr).find(is_sharer).map(|row| row.name.clone());
        }
        self.emit_event_unchanged(event, effects);
    }

    /// Emits an event as it is. If it implies that a member left while this agent was stopped, the leave event is
    /// emitted first.
    pub(super) fn emit_event_unchanged(&mut self, mut event: MemberEvent, effects: &mut Effects) {
        for leave in self.restoration.unreported.settle(&mut event) {
            Members::queue_event(leave, effects);
        }
        Members::queue_event(event, effects);
    }

    /// Logs a member event in Serf's format, counts it, and queues it for delivery.
    pub(super) fn queue_event(event: MemberEvent, effects: &mut Effects) {
        let MemberEvent { kind, member, .. } = &event;
        let (counter, what) = match kind {
            MemberEventKind::Join => (&counters::MEMBERS_JOINED, "EventMemberJoin"),
            MemberEventKind::Leave => (&counters::MEMBERS_LEFT, "EventMemberLeave"),
            MemberEventKind::Failed => (&counters::MEMBERS_FAILED, "EventMemberFailed"),
            MemberEventKind::Update => (&counters::MEMBERS_UPDATED, "EventMemberUpdate"),
            MemberEventKind::Reap => (&counters::MEMBERS_REAPED, "EventMemberReap"),
        };
        counter.inc();
        let has_addr = !matches!(kind, MemberEventKind::Update | MemberEventKind::Reap);
        let addr = if has_addr { format!(" {}", member.addr.ip()) } else { String::new() };
        log::info!(target: "serf", "{what}: {}{addr}", member.name);
        effects.events.push(event);
    }

    /// Logs a warning about a member, unless a warning of the same kind was logged recently. Otherwise a broken or
    /// malicious member could fill the log.
    pub(super) fn warn_rate_limited(
        &mut self,
        about: &NodeName,
        kind: &'static str,
        now: Moment,
        text: impl FnOnce(&Self) -> String,
    ) {
        if let Some(suppressed_note) = self.warning_limit.allow(about.clone(), kind, now) {
            log::warn!(target: "memberlist", "{}{suppressed_note}", text(self));
        }
    }
}
