//! Combines the member events of a burst into few groups of one kind each.
//!
//! **A burst leaves out no departure and no return, and no join overtakes a departure. Events about one name or one
//! address keep their order.** The exception is a member that flaps: its second join at one address cancels the first
//! one and the events between them, so that the member cannot overflow the queue of a handler.
//!
//! A new member may be the successor of any member that has gone, for example as the host of a service. A script that
//! got the departure last would remove the entry of the successor. So each departure comes as early as the rule allows.

#[cfg(test)]
pub(super) mod tests;

use crate::model::{MemberEvent, MemberEventKind, MemberEvents, NodeName};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Place of a group in the order of delivery. Each round has one group of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    round: usize,
    rank: u8,
}

impl Place {
    /// Returns the first place for events of this kind that is not earlier than `self`.
    fn first_for(self, kind: MemberEventKind) -> Place {
        let rank = match kind {
            MemberEventKind::Failed => 0,
            MemberEventKind::Leave => 1,
            MemberEventKind::Reap => 2,
            MemberEventKind::Join => 3,
            MemberEventKind::Update => 4,
        };
        Place { round: self.round + usize::from(rank < self.rank), rank }
    }
}

#[derive(Debug, Default)]
pub(super) struct MemberGroups {
    /// Events of each member, the oldest first.
    by_name: BTreeMap<NodeName, Vec<(Place, MemberEvent)>>,
    num_events: usize,
    /// Place of the latest event about each address.
    last_by_addr: BTreeMap<SocketAddr, Place>,
    last_departure: Place,
}

impl MemberGroups {
    pub(super) fn num_events(&self) -> usize {
        self.num_events
    }

    pub(super) fn add(&mut self, event: MemberEvent) {
        let own = self.by_name.entry(event.member.name.clone()).or_default();
        self.num_events -= own.len();
        supersede(own, &event);
        let last_at_addr = self.last_by_addr.entry(event.member.addr).or_default();
        let mut earliest = own.last().map_or(*last_at_addr, |(place, _)| *place.max(last_at_addr));
        if !event.kind.is_departure() {
            earliest = earliest.max(self.last_departure);
        }
        let place = earliest.first_for(event.kind);
        *last_at_addr = place;
        if event.kind.is_departure() {
            self.last_departure = self.last_departure.max(place);
        }
        own.push((place, event));
        self.num_events += own.len();
    }

    /// Returns the groups in the order of their delivery. Within each group, the members are sorted by name.
    pub(super) fn into_events(self) -> Vec<MemberEvents> {
        let mut groups: Vec<(Place, MemberEvents)> = Vec::new();
        for (place, MemberEvent { kind, member }) in self.by_name.into_values().flatten() {
            match groups.binary_search_by_key(&place, |(place, _)| *place) {
                Ok(at) => groups[at].1.members.push(member),
                Err(at) => groups.insert(at, (place, MemberEvents { kind, members: vec![member] })),
            }
        }
        groups.into_iter().map(|(_, events)| events).collect()
    }
}

/// Removes or changes those earlier events of a member that `event` makes outdated.
fn supersede(earlier: &mut Vec<(Place, MemberEvent)>, event: &MemberEvent) {
    let is_kind = |(_, it): &(Place, MemberEvent), kind| it.kind == kind;
    match event.kind {
        MemberEventKind::Join => {
            // A join at another address stays, because its leave may have to remove an entry from before a restart.
            let is_same_join =
                |it: &(Place, MemberEvent)| is_kind(it, event.kind) && it.1.member.addr == event.member.addr;
            if let Some(first_join) = earlier.iter().position(is_same_join) {
                earlier.truncate(first_join);
            }
        }
        MemberEventKind::Update => {
            earlier.pop_if(|it| is_kind(it, MemberEventKind::Update));
            // A handler that selects joins but no updates gets the latest tags too.
            if let Some((_, join)) = earlier.last_mut().filter(|it| is_kind(it, MemberEventKind::Join)) {
                join.member = event.member.clone();
            }
        }
        MemberEventKind::Leave | MemberEventKind::Failed | MemberEventKind::Reap => {}
    }
}
