//! Departures for which an event handler has not started yet. A restarted agent delivers them again, because no other
//! event would remove these members from a pool. Joins need no record, because they are all repeated.
//!
//! ```text
//! # unhandled: member-failed ZGItMQ== 3 10.0.0.8:7946     kind, name, incarnation and address
//! # last-seen: failed AUcCAgUF /4Gkcm9sZaJkYg==           status, versions and tags of the previous line's member
//! # settled: member-failed ZGItMQ== 3 10.0.0.8:7946       all handlers have started for the departure
//! ```

use crate::membership::MAX_TOMBSTONES;
use crate::model::{Member, MemberEventKind, MemberEvents, NodeName};
use crate::wire::base64_text;
use std::collections::BTreeMap;
use std::net::SocketAddr;

pub(super) const UNHANDLED: &str = "# unhandled: ";
const LAST_SEEN: &str = "# last-seen: ";
pub(super) const SETTLED: &str = "# settled: ";
pub(super) const PREFIXES: [&str; 3] = [UNHANDLED, LAST_SEEN, SETTLED];

/// Maximum number of stored departures. The table lists no more failed and left members either.
pub(super) const MAX_UNHANDLED: usize = MAX_TOMBSTONES;

/// Kinds of departures, in the order in which they can happen to a member.
const KINDS: [MemberEventKind; 3] = [MemberEventKind::Failed, MemberEventKind::Leave, MemberEventKind::Reap];

type Key = (NodeName, SocketAddr, MemberEventKind);

/// Departure of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DepartureEvent {
    pub kind: MemberEventKind,
    pub member: Member,
}

impl DepartureEvent {
    /// Returns the departure of each member of `events`, which have to be of a kind of departure.
    pub fn split(events: &MemberEvents) -> impl Iterator<Item = DepartureEvent> {
        events.members.iter().map(|member| DepartureEvent { kind: events.kind, member: member.clone() })
    }

    fn key(&self) -> Key {
        (self.member.name.clone(), self.member.addr, self.kind)
    }

    fn encode_key(&self, prefix: &str) -> String {
        let Member { name, addr, incarnation, .. } = &self.member;
        format!("{prefix}{} {} {incarnation} {addr}\n", self.kind, *base64_text::encode(name.as_bytes()))
    }

    pub(super) fn encode_unhandled(&self) -> String {
        let Member { status, versions, meta, .. } = &self.member;
        let versions = base64_text::encode(&versions.to_bytes());
        let meta = base64_text::encode(meta.as_bytes());
        format!("{}{LAST_SEEN}{status} {} {}\n", self.encode_key(UNHANDLED), *versions, *meta)
    }

    pub(super) fn encode_settled(&self) -> String {
        self.encode_key(SETTLED)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UnhandledDepartures(BTreeMap<Key, Member>);

impl UnhandledDepartures {
    /// Stores a departure. Returns false if there is no room for it.
    pub(super) fn insert(&mut self, departure: &DepartureEvent) -> bool {
        let has_room = self.0.len() < MAX_UNHANDLED;
        if has_room {
            self.0.insert(departure.key(), departure.member.clone());
        }
        has_room
    }

    /// Removes a departure, and returns whether it was stored. A later departure of the same member stays, and is
    /// recognized by its incarnation.
    pub(super) fn settle(&mut self, departure: &DepartureEvent) -> bool {
        let key = departure.key();
        self.0.get(&key).is_some_and(|stored| stored.incarnation == departure.member.incarnation)
            && self.0.remove(&key).is_some()
    }

    /// Removes the departures of a member that has returned at the same address. After a restart, they would take a
    /// running member out of a pool until its join is handled.
    pub(super) fn cancel(&mut self, name: &NodeName, addr: SocketAddr) {
        for kind in KINDS {
            self.0.remove(&(name.clone(), addr, kind));
        }
    }

    /// Returns the departures: first the failures, then the leaves, then the removals.
    pub(super) fn iter(&self) -> impl Iterator<Item = DepartureEvent> {
        KINDS.into_iter().flat_map(move |kind| {
            let of_kind = self.0.iter().filter(move |((_, _, stored), _)| *stored == kind);
            of_kind.map(move |(_, member)| DepartureEvent { kind, member: member.clone() })
        })
    }
}
