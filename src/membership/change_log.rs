//! Records changes of the membership table for a reader that keeps a copy of the table (the DNS server).
//!
//! An agent that is cut off (`contact.rs`) or unhealthy may declare healthy members failed. Such failures are marked as
//! *unconfirmed*. The reader is not told if such a member is reaped. Both rules apply until other members respond
//! again.

use super::config::MAX_ACTIVE;
use super::contact::Contact;
use super::row::Row;
use crate::model::{Member, NodeName, Status};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Latest state of a member that has changed.
#[derive(Clone, Debug)]
pub struct MemberChange {
    /// `None` if the member was removed from the table.
    pub member: Option<Member>,
    pub is_suspect: bool,
    /// Whether the member is listed as failed, but may be healthy, because this agent was isolated or unhealthy when it
    /// recorded the failure.
    pub is_unconfirmed: bool,
    /// Whether the member was added since the changes were last read.
    is_new: bool,
}

/// Changes of the membership table that the reader has not taken yet.
#[derive(Debug, Default)]
pub struct Changes {
    /// Latest change of each member. A member that was added and removed again has no entry, so that the map stays
    /// bounded even if nobody reads the changes.
    pub members: BTreeMap<NodeName, MemberChange>,
    pub contact: Contact,
    /// Whether the table has ever contained another member.
    pub has_joined: bool,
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
    pub(super) flag: ChangeFlag,
    /// Members whose failure is unconfirmed. The value is `None` if the member has been reaped.
    unconfirmed: BTreeMap<NodeName, Option<Member>>,
}

/// Fields of a row that the change log compares before and after a change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LoggedRow {
    member: Member,
    is_suspect: bool,
}

impl LoggedRow {
    pub(super) fn new(row: &Row) -> LoggedRow {
        LoggedRow { member: row.to_member(), is_suspect: row.is_active() && !row.is_alive() }
    }
}

/// State of the whole table after a change.
#[derive(Clone, Copy, Debug)]
pub(super) struct TableState {
    pub has_joined: bool,
    pub contact: Contact,
    /// Whether this agent may be cut off or is unhealthy, so that the failures it records may be false.
    pub has_doubts: bool,
}

impl ChangeLog {
    pub(super) fn take_changes(&mut self) -> Changes {
        self.flag.set(false);
        Changes { members: std::mem::take(&mut self.changes.members), ..self.changes }
    }

    /// Records that a row was added, changed or removed.
    pub(super) fn record_change(
        &mut self,
        name: &NodeName,
        before: Option<LoggedRow>,
        after: Option<LoggedRow>,
        table: TableState,
    ) {
        let TableState { has_joined, contact, has_doubts } = table;
        self.changes.has_joined = has_joined;
        if std::mem::replace(&mut self.changes.contact, contact) != contact {
            self.flag.set(true);
        }
        let is_full = self.unconfirmed.len() > MAX_ACTIVE;
        if let Some(kept) = self.unconfirmed.get_mut(name).filter(|_| after.is_none() && !is_full) {
            *kept = None;
        } else if before != after {
            let was_unconfirmed = self.unconfirmed.remove(name).is_some();
            let was_listed =
                was_unconfirmed || before.as_ref().is_some_and(|old| old.member.status == Status::Alive);
            if let Some(LoggedRow { member, .. }) = &after
                && member.status == Status::Failed
                && was_listed
                && has_doubts
            {
                self.unconfirmed.insert(name.clone(), Some(member.clone()));
            }
            self.push_change(name, after, before.is_none() && !was_unconfirmed);
        }
        if !has_doubts {
            for (name, member) in std::mem::take(&mut self.unconfirmed) {
                self.push_change(&name, member.map(|member| LoggedRow { member, is_suspect: false }), false);
            }
        }
    }

    fn push_change(&mut self, name: &NodeName, after: Option<LoggedRow>, was_added: bool) {
        let is_new = self.changes.members.remove(name).map_or(was_added, |earlier| earlier.is_new);
        if after.is_some() || !is_new {
            let is_suspect = after.as_ref().is_some_and(|row| row.is_suspect);
            let is_unconfirmed = self.unconfirmed.contains_key(name);
            let change =
                MemberChange { member: after.map(|row| row.member), is_suspect, is_unconfirmed, is_new };
            self.changes.members.insert(name.clone(), change);
        }
        self.flag.set(true);
    }
}
