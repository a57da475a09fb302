//! State that a snapshot stores: the members, the Lamport clocks and the record of handled user events. Also decides
//! which changes need a new line.

use super::line::{ClockKind, Clocks, Line};
use super::stored_members::StoredMembers;
use super::unhandled::{DepartureEvent, UnhandledDepartures};
use super::waiting::WaitingEvents;
use super::waiting_lines::{encode_event, encode_identities};
use crate::membership::{Completeness, PreviousMembers};
use crate::messaging::events::event_memory::{Belonging, ClusterRecord, EventMemory, HandledEvents};
use crate::model::{LamportTime, NodeName, StoredEvents};
use std::net::SocketAddr;
use std::time::Duration;

/// Members, Lamport clocks and record of handled user events, as stored in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotState {
    pub(super) members: StoredMembers,
    /// Last date at which the agent is known to have run. It is kept after a leave.
    date: Option<Duration>,
    /// Whether the member list is complete. `None` until a line about this has been read or recorded.
    completeness: Option<Completeness>,
    /// Whether member lines have been read since the last date line. This release always writes a date line after
    /// member lines. So if the flag is still set at the end of the file, an older release was the last to write to it.
    has_undated_members: bool,
    clocks: Clocks,
    /// `None` until a cluster line has been read or recorded.
    cluster: Option<ClusterRecord>,
    handled: HandledEvents,
    /// User events that wait for event handlers. They are kept after a leave, because the member has already accepted
    /// them.
    pub(super) waiting: WaitingEvents,
    /// Departures that wait for event handlers. They are kept after a leave too.
    pub(super) unhandled: UnhandledDepartures,
    /// Whether the members are kept after a leave, because the agent is configured to rejoin (`rejoin_after_leave`).
    rejoin: bool,
    /// Whether this agent has left the cluster. Later departures and changes of the clocks are ignored.
    left: bool,
}

impl SnapshotState {
    pub fn new(rejoin: bool) -> SnapshotState {
        SnapshotState { rejoin, ..SnapshotState::default() }
    }

    /// Returns the names and addresses of the alive members, ordered by name.
    pub fn alive_members(&self) -> impl Iterator<Item = (&NodeName, SocketAddr)> {
        self.members.alive()
    }

    /// Returns the stored members, from which the next process restores its table.
    pub fn previous_members(&self) -> PreviousMembers {
        let completeness = self.completeness.unwrap_or_default();
        PreviousMembers { date: self.date, completeness, ..self.members.to_previous() }
    }

    /// Forgets all members, because this agent has left the cluster.
    fn forget_members(&mut self) {
        if std::mem::take(&mut self.members).has_list() || self.has_undated_members {
            self.completeness = Some(Completeness::Unknown);
        }
    }

    pub fn clocks(&self) -> Clocks {
        self.clocks
    }

    pub fn event_memory(&self) -> EventMemory {
        EventMemory { cluster: self.cluster(), handled: self.handled.clone() }
    }

    /// Returns the user events that wait for event handlers.
    pub fn stored_events(&self) -> StoredEvents {
        let events = self.waiting.iter().map(|(_, waiting)| waiting.clone()).collect();
        StoredEvents { events, handlers: self.waiting.identities().to_vec() }
    }

    /// Returns the departures for which an event handler has not started.
    pub fn unhandled_departures(&self) -> Vec<DepartureEvent> {
        self.unhandled.iter().collect()
    }

    /// Applies a line about members, and returns whether it has changed the member list.
    fn apply_member_line(&mut self, line: &Line) -> bool {
        if let Line::Alive(name, addr) | Line::Active(name, addr, _) = line {
            self.unhandled.cancel(name, *addr);
        }
        self.members.apply(line)
    }

    pub(super) fn cluster(&self) -> ClusterRecord {
        self.cluster.clone().unwrap_or_default()
    }

    pub(super) fn handled(&self) -> &HandledEvents {
        &self.handled
    }

    /// Computes the value of the `event-clock` line from the handled events and the cluster record. HashiCorp's agent
    /// relies on this line alone: after a restart, it skips all user events up to this Lamport time.
    fn derive_event_clock(&self) -> LamportTime {
        let min_time = self.cluster.as_ref().map_or(LamportTime::ZERO, |cluster| cluster.min_time);
        let latest = self.handled.keys().next_back().map_or(LamportTime::ZERO, |key| key.ltime);
        latest.max(self.handled.floor().max(min_time).previous())
    }

    /// Applies a line that was read from the file. Returns `false` if the maximum number of members is reached.
    ///
    /// Unless `rejoin_after_leave` is set, a `leave` line also resets the handled events, the cluster record and, as in
    /// Serf, the Lamport clocks. The agent may next join a cluster with lower clocks. If it kept its old clocks, it
    /// would ignore that cluster's events as outdated.
    pub fn replay_line(&mut self, line: Line) -> bool {
        match line {
            _ if self.members.lacks_room_for(&line) => return false,
            Line::Alive(..) | Line::NotAlive(_) => {
                self.has_undated_members = true;
                self.apply_member_line(&line);
            }
            Line::Active(..) | Line::Departed(_) | Line::Unlisted(_) => drop(self.apply_member_line(&line)),
            Line::Unhandled(departure) => return self.unhandled.insert(&departure),
            Line::Settled(departure) => drop(self.unhandled.settle(&departure)),
            Line::Date(date) => {
                self.has_undated_members = false;
                self.date = Some(date);
                // In a file with date lines, the member list is complete by default. Files of release 1.3.0 have a line
                // about completeness only if the list is incomplete.
                self.completeness.get_or_insert(Completeness::Complete);
            }
            Line::Clock(kind, time) => *self.clocks.time_mut(kind) = time,
            Line::Leave if self.rejoin => {}
            Line::Leave => {
                self.forget_members();
                let SnapshotState { date, completeness, waiting, unhandled, .. } = std::mem::take(self);
                *self = SnapshotState { date, completeness, waiting, unhandled, ..SnapshotState::new(false) }
            }
            Line::Completeness(completeness) => self.completeness = Some(completeness),
            Line::Cluster(record) => self.cluster = Some(record),
            Line::Handled(key) => drop(self.handled.insert(key)),
            Line::HandledBefore(floor) => drop(self.handled.raise_floor(floor)),
        }
        true
    }

    /// Finalizes the state after the whole file has been read.
    ///
    /// If an older release wrote the file last, the handled events are reconstructed from the `event-clock` line. Older
    /// releases update only that line, and drop the list of handled events when they compact the file.
    pub(super) fn finish_replay(&mut self) {
        if std::mem::take(&mut self.has_undated_members) {
            self.completeness = Some(Completeness::Unknown);
        }
        let clock = self.clocks.event;
        let has_met_others = clock > LamportTime::ZERO || self.alive_members().count() > 1;
        if clock > self.derive_event_clock() || self.cluster.is_none() && has_met_others {
            let min_time = if clock == LamportTime::ZERO { clock } else { clock.next() };
            self.cluster = Some(ClusterRecord { belonging: Belonging::Undated, min_time, primary_key: None });
            self.handled.raise_floor(min_time);
        }
        self.clocks.event = self.derive_event_clock();
    }

    /// Applies a new change, and returns whether to append its line to the file. Returns false if the change is already
    /// recorded or outdated, or if the line cannot be encoded.
    ///
    /// After a leave, departures and Lamport clocks are ignored. Event handlers keep running until the process exits,
    /// however. If the agent will rejoin, their user events are still recorded, so that the next process does not deliver
    /// them again. So are joins, so that the next process can report the departures of these members.
    pub fn record_change(&mut self, line: &Line) -> bool {
        let has_changed = match line {
            Line::Unhandled(departure) => self.unhandled.insert(departure),
            Line::Settled(departure) => self.unhandled.settle(departure),
            _ if self.has_left_permanently() || !line.is_writable() => return false,
            Line::Cluster(record) => self.cluster.replace(record.clone()).as_ref() != Some(record),
            Line::Handled(key) => self.handled.insert(*key),
            Line::HandledBefore(floor) => self.handled.raise_floor(*floor),
            Line::Date(date) => self.date.replace(*date) != Some(*date),
            Line::Completeness(completeness) => {
                self.completeness.replace(*completeness) != Some(*completeness)
            }
            _ if self.members.lacks_room_for(line) => false,
            Line::Active(..) => self.apply_member_line(line),
            _ if self.left => false,
            // Do not set the event clock directly. Mark all events up to `time` as handled, which advances the clock
            // too. The next process would take a clock that is ahead of the handled events as a sign that an older
            // release wrote the file.
            Line::Clock(ClockKind::Event, time) => {
                *time > self.clocks.event && self.handled.raise_floor(time.next())
            }
            Line::Alive(..) | Line::NotAlive(_) | Line::Departed(_) | Line::Unlisted(_) => {
                self.apply_member_line(line)
            }
            Line::Clock(kind, time) => {
                let latest = self.clocks.time_mut(*kind);
                let is_later = time > latest;
                *latest = (*latest).max(*time);
                is_later
            }
            Line::Leave => {
                self.left = true;
                if !self.rejoin {
                    self.forget_members();
                }
                true
            }
        };
        self.clocks.event = self.derive_event_clock();
        has_changed
    }

    /// Returns whether this agent has left the cluster.
    pub fn has_left(&self) -> bool {
        self.left
    }

    /// Returns whether this agent has left the cluster and is not configured to rejoin. In that case, the snapshot file
    /// may be emptied. Doing so loses only the events that wait for handlers, and the marker that says whether the
    /// member list is complete.
    pub fn has_left_permanently(&self) -> bool {
        self.left && !self.rejoin
    }

    /// Returns the content of a new file with only the current state.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut text = Vec::new();
        if !self.waiting.identities().is_empty() {
            encode_identities(self.waiting.identities(), &mut text);
        }
        self.waiting.iter().for_each(|(key, waiting)| encode_event(key, waiting, &mut text));
        self.members.encode(&mut text);
        let mut append = |line: Line| text.extend(line.to_bytes());
        self.unhandled.iter().for_each(|departure| append(Line::Unhandled(Box::new(departure))));
        self.completeness.into_iter().for_each(|completeness| append(Line::Completeness(completeness)));
        self.date.into_iter().for_each(|date| append(Line::Date(date)));
        if let Some(record) = &self.cluster {
            append(Line::Cluster(record.clone()));
        }
        if self.handled.floor() > LamportTime::ZERO {
            append(Line::HandledBefore(self.handled.floor()));
        }
        self.handled.keys().for_each(|key| append(Line::Handled(key)));
        self.clocks.to_lines().into_iter().for_each(&mut append);
        if self.left {
            append(Line::Leave);
        }
        text
    }

    /// Returns the lowest Lamport time that is later than all handled events.
    pub fn floor_above_handled(&self) -> LamportTime {
        self.handled.keys().next_back().map_or(self.handled.floor(), |key| key.ltime.next())
    }

    /// Returns a minimal version of the state, to be written when the disk is full. It keeps the clocks, the cluster
    /// record and whether this agent has left. A single Lamport time replaces the list of handled events. Member
    /// addresses fill the rest of the `room` bytes.
    pub fn reduce_to_fit(&self, room: usize) -> SnapshotState {
        let SnapshotState { clocks, rejoin, left, .. } = *self;
        let cluster = self.cluster.clone();
        let completeness = Some(Completeness::Unknown);
        let mut minimum =
            SnapshotState { completeness, clocks, cluster, rejoin, left, ..SnapshotState::default() };
        minimum.handled.raise_floor(self.floor_above_handled());
        let mut size = minimum.to_bytes().len();
        for line in self.alive_members().map(|(name, addr)| Line::Alive(name.clone(), addr)) {
            size += line.to_bytes().len();
            if size <= room {
                minimum.members.apply(&line);
            }
        }
        minimum
    }
}

#[cfg(test)]
mod tests {
    use super::super::reader::SnapshotReader;
    use super::*;
    use proptest::prelude::*;

    fn name(text: &str) -> NodeName {
        NodeName::new(text).unwrap()
    }

    fn alive(text: &str, host: u8) -> Line {
        Line::Alive(name(text), SocketAddr::from(([10, 0, 0, host], 7946)))
    }

    fn clock(kind: ClockKind, time: u64) -> Line {
        Line::Clock(kind, LamportTime(time))
    }

    #[test]
    fn only_changes_need_a_line() {
        let mut state = SnapshotState::new(false);
        assert!(state.record_change(&alive("a", 1)));
        assert!(!state.record_change(&alive("a", 1)));
        assert!(state.record_change(&alive("a", 2)), "the address has changed");
        assert!(state.record_change(&clock(ClockKind::Event, 5)));
        assert!(
            !state.record_change(&clock(ClockKind::Event, 5))
                && !state.record_change(&clock(ClockKind::Event, 4))
        );
        assert_eq!(state.clocks().event, LamportTime(5));
        assert!(state.record_change(&Line::NotAlive(name("a"))));
        assert!(!state.record_change(&Line::NotAlive(name("a"))));
        assert!(!state.record_change(&Line::Alive(name("x\nleave"), SocketAddr::from(([10, 0, 0, 1], 1)))));
        assert_eq!(state.to_bytes(), b"# handled-before: 6\nclock: 0\nevent-clock: 5\nquery-clock: 0\n");
    }

    #[test]
    fn changes_after_a_leave_are_ignored() {
        for rejoin in [false, true] {
            let mut state = SnapshotState::new(rejoin);
            state.record_change(&alive("a", 1));
            assert!(state.record_change(&Line::Leave));
            assert!(!state.record_change(&Line::Leave) && !state.record_change(&Line::NotAlive(name("a"))));
            assert!(
                !state.record_change(&alive("b", 2)) && !state.record_change(&clock(ClockKind::Query, 5))
            );
            assert_eq!(
                (state.alive_members().count(), state.has_left_permanently()),
                (usize::from(rejoin), !rejoin)
            );
            assert!(state.to_bytes().ends_with(b"leave\n"));
        }
    }

    fn any_change() -> impl Strategy<Value = Line> {
        prop_oneof![
            (0u8..20, 1u8..5).prop_map(|(n, host)| alive(&format!("n {n}"), host)),
            (0u8..20).prop_map(|n| Line::NotAlive(name(&format!("n {n}")))),
            (0usize..3, 0u64..50).prop_map(|(kind, time)| clock(ClockKind::ALL[kind], time)),
        ]
    }

    fn replay(text: &[u8], rejoin: bool) -> SnapshotState {
        let mut reader = SnapshotReader::new(rejoin);
        reader.push(text);
        let snapshot = reader.finish();
        assert_eq!(snapshot.skipped, 0);
        // Ignore `completeness` in the comparison, because text without a cluster line is read as if an older release
        // had written it.
        SnapshotState { completeness: None, ..snapshot.state }
    }

    proptest! {
        #[test]
        fn appended_lines_and_compact_file_give_the_same_state(
            changes in proptest::collection::vec(any_change(), 0..100),
            leaves in any::<bool>(),
            rejoin in any::<bool>(),
        ) {
            let mut state = SnapshotState::new(rejoin);
            let mut lines = Vec::new();
            for change in changes.into_iter().chain(leaves.then_some(Line::Leave)) {
                if state.record_change(&change) {
                    lines.extend(change.to_bytes());
                }
            }
            let compact = state.to_bytes();
            prop_assert_eq!(replay(&lines, rejoin), replay(&compact, rejoin));
            prop_assert_eq!(replay(&lines, false), replay(&compact, false));
            if leaves && !rejoin {
                prop_assert_eq!(replay(&compact, rejoin), SnapshotState::new(false));
            } else {
                prop_assert_eq!(replay(&compact, rejoin).members, state.members.clone());
                prop_assert_eq!(replay(&compact, rejoin).clocks, state.clocks);
            }
        }
    }
}
