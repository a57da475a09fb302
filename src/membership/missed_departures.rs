//! Generates the events for members that failed, left or moved while this agent was stopped, so that its event handlers
//! catch up.
//!
//! **A member from the snapshot is reported as failed or left once another member confirms its departure. It is
//! reported as left if it appears at another address, or if another member appears at its address.** A failure that is
//! only assumed causes no event, because the member may still be booting, or this host may be cut off.
//!
//! The event carries the address and the tags from the snapshot, because those are the values that the handlers have
//! seen. It is emitted before any join event that reuses the name or the address. In the opposite order, a handler
//! would add an entry for the join and then delete it again for the leave.

use crate::model::{FormerState, LamportTime, Member, MemberEvent, MemberEventKind, NodeName, Status};
use crate::wire::departures::LastKnown;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Member that was active when the snapshot was written.
#[derive(Clone, Debug)]
pub struct ActiveMember {
    pub member: LastKnown,
    /// Lamport time of the last intent about the member. Departures with an earlier time are outdated.
    pub ltime: LamportTime,
}

/// Members that the event handlers last saw as alive, before this agent restarted. A member is removed from the set as
/// soon as a new event about it is emitted.
#[derive(Debug, Default)]
pub struct UnreportedMembers {
    members: BTreeMap<NodeName, ActiveMember>,
    names_by_addr: BTreeMap<SocketAddr, NodeName>,
}

impl UnreportedMembers {
    pub fn insert(&mut self, name: NodeName, active: ActiveMember) {
        self.names_by_addr.insert(active.member.addr, name.clone());
        self.members.insert(name, active);
    }

    pub(super) fn remove(&mut self, name: &NodeName) -> Option<LastKnown> {
        let ActiveMember { member, .. } = self.members.remove(name)?;
        if self.names_by_addr.get(&member.addr) == Some(name) {
            self.names_by_addr.remove(&member.addr);
        }
        Some(member)
    }

    /// Returns the event to emit when another member confirms that `name` has failed or left at the Lamport time
    /// `ltime`. Returns `None` if the departure is outdated, or if the member is not in this set.
    pub(super) fn confirm(
        &mut self,
        name: &NodeName,
        kind: MemberEventKind,
        ltime: LamportTime,
    ) -> Option<MemberEvent> {
        self.members.get(name).filter(|active| active.ltime <= ltime)?;
        self.take_event(name, kind)
    }

    /// Records that an event is about to be emitted, and returns the leave events that must precede it. If a known
    /// member joins at a new address, it first leaves at its old one. If a member joins at the address of another
    /// member, that other member leaves first.
    ///
    /// If the member is in this set, the event gets its former state from the snapshot. The table lacks the member, or
    /// lists a failure that no event has reported.
    pub(super) fn settle(&mut self, event: &mut MemberEvent) -> Vec<MemberEvent> {
        let MemberEvent { kind, member, former, .. } = event;
        let known = self.members.get(&member.name).map(|active| &active.member);
        let is_at_old_addr = known.is_some_and(|known| known.addr == member.addr);
        if let Some(LastKnown { meta, .. }) = known {
            *former = if is_at_old_addr {
                FormerState::ActiveBeforeRestart
            } else {
                FormerState::Departed(meta.clone())
            };
        }
        if *kind != MemberEventKind::Join || is_at_old_addr {
            self.remove(&member.name);
            return Vec::new();
        }
        let previous_holder = self.names_by_addr.get(&member.addr).cloned();
        let replaced = [&member.name].into_iter().chain(&previous_holder);
        replaced.filter_map(|name| self.take_event(name, MemberEventKind::Leave)).collect()
    }

    /// Removes a member from this set, and returns the event about its departure.
    pub(super) fn take_event(&mut self, name: &NodeName, kind: MemberEventKind) -> Option<MemberEvent> {
        let LastKnown { addr, meta, versions, incarnation } = self.remove(name)?;
        let status = if kind == MemberEventKind::Failed { Status::Failed } else { Status::Left };
        let member = Member { name: name.clone(), addr, meta, status, versions, incarnation };
        Some(MemberEvent::new(kind, member))
    }
}
