//! Combines the member events of a burst into few groups of one kind each.
//!
//! **A burst leaves out no departure and no return, and no join overtakes a departure. Events about one name or one
//! address keep their order.** The exception is a member that flaps: its second join at one address cancels the first
//! one and the events between them, so that the member cannot overflow the queue of a handler.
//!
//! No join overtakes a departure, because the new member may be the successor of the departed one, for example as the
//! host of a service. A script that got the departure last would remove the entry of the successor.
//!
//! A *wave* is a series of departures with the joins and updates that follow it. Waves stay apart as far as
//! [`MAX_WAVES`] allows. Otherwise a rolling restart would remove all hosts from a pool before it added the first one.

#[cfg(test)]
pub(super) mod tests;

use crate::model::{MemberEvent, MemberEventKind, MemberEvents, NodeName, compact};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum number of waves in which a burst is delivered. If there are more, neighbouring waves are merged evenly, so
/// that the restart of many hosts causes only a few runs of the handlers.
const MAX_WAVES: usize = 4;

/// Member event with its number in the order of arrival.
type NumberedEvent = (usize, MemberEvent);

#[derive(Debug, Default)]
pub(super) struct MemberGroups {
    /// Events of each member, the oldest first.
    by_name: BTreeMap<NodeName, Vec<NumberedEvent>>,
    num_events: usize,
    last_number: usize,
}

impl MemberGroups {
    pub(super) fn num_events(&self) -> usize {
        self.num_events
    }

    pub(super) fn add(&mut self, event: MemberEvent) {
        let own = self.by_name.entry(event.member.name.clone()).or_default();
        self.num_events -= own.len();
        supersede(own, &event);
        self.last_number += 1;
        own.push((self.last_number, event));
        self.num_events += own.len();
    }

    /// Returns the groups in the order of their delivery. Within each group, the members are sorted by name.
    pub(super) fn into_events(self) -> Vec<MemberEvents> {
        let mut events: Vec<NumberedEvent> = self.by_name.into_values().flatten().collect();
        compact::sort_by_key(&mut events, |(number, _)| *number);
        let waves = merged_waves(&events);
        let mut order = DeliveryOrder::default();
        let mut groups: Vec<(Place, MemberEvents)> = Vec::new();
        for ((_, event), wave) in events.into_iter().zip(waves) {
            let place = order.place(&event, wave);
            let MemberEvent { kind, member } = event;
            match groups.binary_search_by_key(&place, |(place, _)| *place) {
                Ok(at) => groups[at].1.members.push(member),
                Err(at) => groups.insert(at, (place, MemberEvents { kind, members: vec![member] })),
            }
        }
        for (_, group) in &mut groups {
            compact::sort_by(&mut group.members, |a, b| a.name.cmp(&b.name));
        }
        groups.into_iter().map(|(_, group)| group).collect()
    }
}

/// Removes or changes those earlier events of a member that `event` makes outdated.
fn supersede(earlier: &mut Vec<NumberedEvent>, event: &MemberEvent) {
    match event.kind {
        MemberEventKind::Join => {
            // A join at another address stays, because its leave may have to remove an entry from before a restart.
            let is_same_join =
                |(_, it): &NumberedEvent| it.kind == event.kind && it.member.addr == event.member.addr;
            if let Some(first_join) = earlier.iter().position(is_same_join) {
                earlier.truncate(first_join);
            }
        }
        MemberEventKind::Update => {
            earlier.pop_if(|(_, it)| it.kind == MemberEventKind::Update);
            // A handler that selects joins but no updates gets the latest tags too.
            if let Some((_, join)) = earlier.last_mut().filter(|(_, it)| it.kind == MemberEventKind::Join) {
                join.member = event.member.clone();
            }
        }
        MemberEventKind::Leave | MemberEventKind::Failed | MemberEventKind::Reap => {}
    }
}

/// Returns the wave of each event, as a number below [`MAX_WAVES`].
fn merged_waves(events: &[NumberedEvent]) -> Vec<usize> {
    let mut waves = Vec::new();
    let mut wave = 0;
    let mut has_arrivals = false;
    for (_, event) in events {
        if !event.kind.is_departure() {
            has_arrivals = true;
        } else if !event.is_missed_departure() && std::mem::take(&mut has_arrivals) {
            wave += 1;
        }
        // A missed departure has happened before all other events of the burst.
        waves.push(if event.is_missed_departure() { 0 } else { wave });
    }
    waves.into_iter().map(|it| it * MAX_WAVES / (wave + 1)).collect()
}

/// Place of a group in the order of delivery. A round has one group of each kind, the departures first. A wave needs
/// several rounds if it has several events about one name or address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    wave: usize,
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
        Place { wave: self.wave, round: self.round + usize::from(rank < self.rank), rank }
    }
}

/// Places of the latest events that later ones must not overtake.
#[derive(Debug, Default)]
struct DeliveryOrder {
    by_name: BTreeMap<NodeName, Place>,
    by_addr: BTreeMap<SocketAddr, Place>,
    last_departure: Place,
}

impl DeliveryOrder {
    /// Gives the next event the earliest place that the rules allow.
    fn place(&mut self, MemberEvent { kind, member }: &MemberEvent, wave: usize) -> Place {
        let by_name = self.by_name.entry(member.name.clone()).or_default();
        let by_addr = self.by_addr.entry(member.addr).or_default();
        let mut earliest = Place { wave, ..Place::default() }.max(*by_name).max(*by_addr);
        if !kind.is_departure() {
            earliest = earliest.max(self.last_departure);
        }
        let place = earliest.first_for(*kind);
        *by_name = place;
        *by_addr = place;
        if kind.is_departure() {
            self.last_departure = self.last_departure.max(place);
        }
        place
    }
}
