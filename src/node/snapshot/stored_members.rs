//! The members that a snapshot stores: the addresses to rejoin, and the list to restore.

use super::line::{Description, Line};
use crate::membership::{
    ActiveMember, DatedDeparture, MAX_ACTIVE, MAX_DEPARTURES, PreviousMembers, UnreportedMembers,
};
use crate::model::compact::CollectMap;
use crate::model::{Incarnation, NodeName};
use crate::wire::departures::{Departure, LastKnown};
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredMembers {
    /// Members that are recorded as alive. The entries are boxed to save memory, because names often arrive in sorted
    /// order, which leaves the nodes of the B-tree half empty.
    alive: BTreeMap<NodeName, Box<AliveMember>>,
    /// Members that have failed, left or been removed. A member that has never responded since this agent restarted is
    /// listed here, but also stays in `alive`. This keeps its address available for a rejoin. So does a member that was
    /// removed while it was still active, whose departure the event handlers have yet to receive.
    departed: BTreeMap<NodeName, Box<DatedDeparture>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct AliveMember {
    addr: SocketAddr,
    /// Tags, versions and Lamport time of the member. `None` if the member must not be restored as active, or if an
    /// older release has recorded it.
    description: Option<Description>,
}

impl StoredMembers {
    pub(super) fn alive(&self) -> impl Iterator<Item = (&NodeName, SocketAddr)> {
        self.alive.iter().map(|(name, member)| (name, member.addr))
    }

    /// Returns whether a restart would restore any member.
    pub(super) fn has_list(&self) -> bool {
        !self.departed.is_empty() || self.alive.values().any(|member| member.description.is_some())
    }

    pub(super) fn to_previous(&self) -> PreviousMembers {
        let active = self.alive.iter().filter_map(|(name, member)| {
            let Description { meta, versions, ltime } = member.description.clone()?;
            let incarnation = Incarnation::default();
            let member = LastKnown { addr: member.addr, meta, versions, incarnation };
            Some((name.clone(), ActiveMember { member, ltime }))
        });
        let mut active: BTreeMap<NodeName, ActiveMember> = active.collect_map();
        // Find the members that are only assumed to have failed, because they never responded after this agent
        // restarted. They are still in `alive`, from which an observed failure or leave removes a member.
        let assumed_failed = self.alive.keys().filter_map(|name| {
            let Departure { ltime, fate, .. } = &self.departed.get(name)?.departure;
            let member = fate.last_known().filter(|_| fate.is_assumed_failure())?.clone();
            Some((name.clone(), ActiveMember { member, ltime: *ltime }))
        });
        let mut unreported = UnreportedMembers::default();
        for (name, member) in active.clone().into_iter().chain(assumed_failed) {
            unreported.insert(name, member);
        }
        active.retain(|name, _| !self.departed.contains_key(name));
        let departed = self.departed.values().map(|departure| DatedDeparture::clone(departure)).collect();
        PreviousMembers { active, departed, unreported, ..PreviousMembers::default() }
    }

    /// Returns whether the line would add more members than the membership table can have.
    pub(super) fn lacks_room_for(&self, line: &Line) -> bool {
        match line {
            Line::Alive(name, _) | Line::Active(name, ..) => {
                self.alive.len() >= MAX_ACTIVE && !self.alive.contains_key(name)
            }
            // The table holds at most `MAX_DEPARTURES` failed and left members, and evicts an old one to make room for
            // a new one. The file may record the new member before the eviction, so allow twice that number here.
            Line::Departed(dated) => {
                self.departed.len() >= 2 * MAX_DEPARTURES
                    && !self.departed.contains_key(&dated.departure.node)
            }
            _ => false,
        }
    }

    /// Applies a line about members, and returns whether it has changed anything.
    pub(super) fn apply(&mut self, line: &Line) -> bool {
        match line {
            Line::Alive(name, addr) => {
                let description = self.alive.get(name).and_then(|member| member.description.clone());
                self.insert_alive(name, AliveMember { addr: *addr, description })
            }
            Line::Active(name, addr, description) => {
                self.insert_alive(name, AliveMember { addr: *addr, description: Some(description.clone()) })
            }
            Line::NotAlive(name) => self.alive.remove(name).is_some(),
            Line::Departed(dated) => {
                let name = &dated.departure.node;
                if dated.departure.fate.last_known().is_some() {
                    self.remove_description(name);
                }
                self.departed.insert(name.clone(), dated.clone()).as_ref() != Some(dated)
            }
            Line::Unlisted(name) => {
                let was_active = self.remove_description(name);
                self.departed.remove(name).is_some() || was_active
            }
            Line::Unhandled(_)
            | Line::Settled(_)
            | Line::Date(_)
            | Line::Completeness(_)
            | Line::Clock(..)
            | Line::Leave
            | Line::Cluster(_)
            | Line::Handled(_)
            | Line::HandledBefore(_) => false,
        }
    }

    fn insert_alive(&mut self, name: &NodeName, member: AliveMember) -> bool {
        let had_departed = self.departed.remove(name).is_some();
        self.alive.insert(name.clone(), Box::new(member.clone())).as_deref() != Some(&member) || had_departed
    }

    fn remove_description(&mut self, name: &NodeName) -> bool {
        self.alive.get_mut(name).and_then(|member| member.description.take()).is_some()
    }

    /// Returns the line for a member that is stored as alive.
    pub(super) fn alive_line(&self, name: &NodeName) -> Option<Line> {
        let AliveMember { addr, description } = &**self.alive.get(name)?;
        Some(match description {
            Some(description) => Line::Active(name.clone(), *addr, description.clone()),
            None => Line::Alive(name.clone(), *addr),
        })
    }

    /// Returns whether `line` describes a member that is already stored as active, and changes nothing except perhaps
    /// its tags.
    pub(super) fn changes_only_tags(&self, line: &Line) -> bool {
        let Line::Active(name, addr, new) = line else { return false };
        let stored = self.alive.get(name).filter(|stored| stored.addr == *addr);
        let old = stored.and_then(|stored| stored.description.as_ref());
        old.is_some_and(|old| old.ltime == new.ltime && old.versions == new.versions)
    }

    /// Appends the lines for all members.
    pub(super) fn encode(&self, text: &mut Vec<u8>) {
        self.alive
            .keys()
            .filter_map(|name| self.alive_line(name))
            .for_each(|line| text.extend(line.to_bytes()));
        self.departed.values().for_each(|dated| text.extend(Line::Departed(dated.clone()).to_bytes()));
    }
}
