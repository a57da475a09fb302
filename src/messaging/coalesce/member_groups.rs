//! Combines the member events of a burst into a few groups, each of which contains events of one kind.
//!
//! **Every departure and every rejoin is delivered, and a join is never moved ahead of a departure. Events about the
//! same name or the same address keep their order.** The exception is a flapping member: its second join at the same
//! address cancels its first join and the events in between, so that the member cannot overflow the queue of a handler.
//!
//! A join must not move ahead of a departure because the new member may replace the departed member, for example as the
//! host of a service. If a script received the departure last, it would remove the entry of the new member.
//!
//! A *wave* is a series of departures together with the joins and updates that follow them. Waves are delivered
//! separately, up to [`MAX_WAVES`] per burst. If all waves were merged, a rolling restart would remove every host from
//! a server pool before adding any of them back.

#[cfg(test)]
pub(super) mod tests;

use crate::model::{MemberEvent, MemberEventKind, MemberEvents, NodeName, compact};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum number of waves in which a burst of member events is delivered. A wave is a series of departures, followed
/// by joins and updates. A rolling restart of many hosts causes many waves, each of which would run the handlers.
/// Adjacent waves are therefore merged to stay within this limit.
const MAX_WAVES: usize = 4;

/// A member event, paired with a sequence number that records the order of arrival.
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
            let MemberEvent { kind, member, .. } = event;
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

/// Removes or updates the member's earlier events that `event` supersedes.
fn supersede(earlier: &mut Vec<NumberedEvent>, event: &MemberEvent) {
    match event.kind {
        MemberEventKind::Join => {
            // A member that joins twice at the same address is flapping, so drop its first join and the events since
            // then. If the second join has a new address, drop nothing. A handler may still have an entry for the old
            // address from before a restart, and needs the leave event to remove that entry.
            let is_same_join =
                |(_, it): &NumberedEvent| it.kind == event.kind && it.member.addr == event.member.addr;
            if let Some(first_join) = earlier.iter().position(is_same_join) {
                earlier.truncate(first_join);
            }
        }
        MemberEventKind::Update => {
            earlier.pop_if(|(_, it)| it.kind == MemberEventKind::Update);
            // Copy the new tags into the pending join, so that a handler that subscribes only to joins also sees them.
            if let Some((_, join)) = earlier.last_mut().filter(|(_, it)| it.kind == MemberEventKind::Join) {
                join.member = event.member.clone();
            }
        }
        MemberEventKind::Leave | MemberEventKind::Failed | MemberEventKind::Reap => {}
    }
}

/// Assigns each event to a wave, and returns the wave numbers, which are all below [`MAX_WAVES`]. A departure that
/// follows a join or an update starts a new wave.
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
        // A "missed departure" happened while this agent was down, and thus before all other events of the burst. Put
        // it into wave 0, which is delivered first.
        waves.push(if event.is_missed_departure() { 0 } else { wave });
    }
    waves.into_iter().map(|it| it * MAX_WAVES / (wave + 1)).collect()
}

/// Position of a member event in the delivery order. Events with the same position are delivered as one group.
///
/// A `wave` is a series of departures, followed by joins and updates. Within a wave, `rank` sorts the events by kind,
/// departures first. If that would reorder two events about the same name or address, the later event moves to the next
/// `round`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    wave: usize,
    round: usize,
    rank: u8,
}

impl Place {
    /// Returns the earliest position, at or after `self`, at which events of `kind` can be delivered.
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

/// Tracks the delivery position of the latest event for each name and address, and of the latest departure, so that
/// later events cannot overtake them.
#[derive(Debug, Default)]
struct DeliveryOrder {
    by_name: BTreeMap<NodeName, Place>,
    by_addr: BTreeMap<SocketAddr, Place>,
    last_departure: Place,
}

impl DeliveryOrder {
    /// Assigns the earliest possible delivery position to an event. The event must follow all earlier events about the
    /// same name or address. A join or an update must also follow all earlier departures.
    fn place(&mut self, MemberEvent { kind, member, .. }: &MemberEvent, wave: usize) -> Place {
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
