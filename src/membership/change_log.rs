//! Records changes of the membership table for a reader that keeps a copy, and detects when this agent is isolated.
//!
//! An agent that is cut off from the network declares all other members failed, one by one, although they are healthy.
//! A failure that is recorded while this agent is isolated or unhealthy is therefore *unconfirmed*, until other members
//! respond again.

use super::row::{ProbeRecord, Row};
use crate::model::{Member, NodeName, Status};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Connectivity between this agent and the other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    /// The table has never contained another member.
    #[default]
    NeverJoined,
    /// Other members respond, or all of them have left.
    Connected,
    /// The only other member has failed. This agent cannot tell whether that member or the agent itself is cut off.
    LostOnlyPeer,
    /// All other members have failed, or this agent misses most of their acks.
    Isolated,
}

/// Latest state of a member that has changed.
#[derive(Clone, Debug)]
pub struct MemberChange {
    /// `None` if the member was removed from the table.
    pub member: Option<Member>,
    pub is_suspect: bool,
    /// Whether the member is listed as failed, but may be healthy, because this agent was isolated or unhealthy when it
    /// recorded the failure.
    pub is_unconfirmed: bool,
    /// Whether the member was added after the reader last took the changes.
    is_new: bool,
}

/// Changes of the membership table that the reader has not taken yet.
#[derive(Debug, Default)]
pub struct Changes {
    /// Latest change of each member. A member that was added and removed again has no entry, so that the map stays
    /// bounded even if nobody reads the changes.
    pub members: BTreeMap<NodeName, MemberChange>,
    pub contact: Contact,
}

/// Flag that is raised while there are unread changes. It can be read without locking the table.
#[derive(Clone, Debug, Default)]
pub struct ChangeFlag(Arc<AtomicBool>);

impl ChangeFlag {
    pub fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, is_raised: bool) {
        self.0.store(is_raised, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub(super) struct ChangeLog {
    changes: Changes,
    flag: ChangeFlag,
    /// Members whose failure is unconfirmed.
    unconfirmed: BTreeMap<NodeName, Member>,
    /// Whether the last probe or sync has failed.
    last_probe_failed: bool,
}

/// Fields of a row that the change log compares before and after a change.
#[derive(Debug)]
pub(super) struct LoggedRow {
    member: Member,
    is_suspect: bool,
    probes: ProbeRecord,
}

impl LoggedRow {
    pub(super) fn new(row: &Row) -> LoggedRow {
        LoggedRow {
            member: row.to_member(),
            is_suspect: row.is_active() && !row.is_alive(),
            probes: row.probes,
        }
    }
}

/// State of the whole table after a change.
#[derive(Clone, Copy, Debug)]
pub(super) struct TableState {
    pub has_other_rows: bool,
    pub has_active_peers: bool,
    pub failed: usize,
    pub is_unhealthy: bool,
}

impl ChangeLog {
    pub(super) fn flag(&self) -> ChangeFlag {
        self.flag.clone()
    }

    pub(super) fn take_changes(&mut self) -> Changes {
        self.flag.set(false);
        Changes { members: std::mem::take(&mut self.changes.members), contact: self.changes.contact }
    }

    /// Records that a row was added, changed or removed.
    pub(super) fn record_change(
        &mut self,
        name: &NodeName,
        before: Option<LoggedRow>,
        after: Option<LoggedRow>,
        table: TableState,
    ) {
        if let (Some(LoggedRow { probes: old, .. }), Some(LoggedRow { probes: new, .. })) = (&before, &after)
        {
            let has_response = new.udp_ok > old.udp_ok || new.tcp_ok > old.tcp_ok;
            self.last_probe_failed =
                !has_response && (self.last_probe_failed || new.tcp_failed > old.tcp_failed);
        }
        let contact = match (table.has_active_peers, table.failed) {
            _ if self.changes.contact == Contact::NeverJoined && !table.has_other_rows => {
                Contact::NeverJoined
            }
            (false, 0) => Contact::Connected,
            (false, 1) => Contact::LostOnlyPeer,
            (false, _) => Contact::Isolated,
            (true, _) if table.is_unhealthy && self.last_probe_failed => Contact::Isolated,
            (true, _) => Contact::Connected,
        };
        if std::mem::replace(&mut self.changes.contact, contact) != contact {
            self.flag.set(true);
        }
        // After an isolation, the local health score takes some seconds to recover. Failures stay unconfirmed until
        // then, which gives members that were wrongly declared failed time to refute.
        let has_doubts = contact != Contact::Connected || table.is_unhealthy && table.has_active_peers;
        let [before, after] = [before, after].map(|row| row.map(|row| (row.member, row.is_suspect)));
        if before != after {
            let was_unconfirmed = self.unconfirmed.remove(name).is_some();
            let was_listed =
                was_unconfirmed || before.as_ref().is_some_and(|(old, _)| old.status == Status::Alive);
            if let Some((member, _)) = &after
                && member.status == Status::Failed
                && was_listed
                && has_doubts
            {
                self.unconfirmed.insert(name.clone(), member.clone());
            }
            self.push_change(name, after, before.is_none());
        }
        if !has_doubts {
            for (name, member) in std::mem::take(&mut self.unconfirmed) {
                self.push_change(&name, Some((member, false)), false);
            }
        }
    }

    fn push_change(&mut self, name: &NodeName, after: Option<(Member, bool)>, was_added: bool) {
        let is_new = self.changes.members.remove(name).map_or(was_added, |earlier| earlier.is_new);
        if after.is_some() || !is_new {
            let (member, is_suspect) = after.unzip();
            let (is_suspect, is_unconfirmed) =
                (is_suspect == Some(true), self.unconfirmed.contains_key(name));
            self.changes
                .members
                .insert(name.clone(), MemberChange { member, is_suspect, is_unconfirmed, is_new });
        }
        self.flag.set(true);
    }
}
