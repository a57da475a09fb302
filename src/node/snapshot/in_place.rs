//! Content for a snapshot file that cannot grow, and that is therefore overwritten in place.
//!
//! A crash can leave the start of the new content in front of the rest of the old content, so that handled events are
//! missing from both. The content therefore begins with a guard: a floor above all handled events. The writer disables
//! the guard when the content is complete.

use super::line::Line;
use super::state::SnapshotState;
use super::waiting_lines::encode_event;

/// Text that turns the guard into a comment without a meaning, if it is written at the start of the file.
pub const DISABLED_GUARD: &[u8] = b"##";

/// Part of the state for which there was no room. Each variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    Nothing,
    /// The tags of the members and the departures, which the other members can supply.
    MemberDetails,
    /// A floor replaces the handled events.
    HandledEvents,
    WaitingEvents,
    SomeMembers,
}

/// Lines that replace the content of a file, beginning with the guard.
#[derive(Debug)]
pub struct InPlaceContent {
    pub text: Vec<u8>,
    pub omission: Omission,
}

impl InPlaceContent {
    /// Encodes as much of the state as fits in `room` bytes. Returns `None` if even the lines that keep events from
    /// running again do not fit.
    pub(super) fn encode(state: &SnapshotState, room: usize) -> Option<InPlaceContent> {
        let handled = state.handled();
        let above_all = handled.keys().next_back().map_or(handled.floor(), |key| key.ltime.next());
        let floor = Line::HandledBefore(above_all).to_bytes();
        let leave = if state.has_left() { Line::Leave.to_bytes() } else { Vec::new() };

        // The clocks come early, because readers recognize a snapshot by them.
        let mut text = floor.clone();
        state.clocks().to_lines().iter().for_each(|line| text.extend(line.to_bytes()));
        text.extend(Line::Cluster(state.cluster()).to_bytes());
        let mut room = room.checked_sub(text.len() + floor.len() + leave.len())?;

        let mut addresses = Vec::new();
        let mut lacks_members = false;
        for (name, addr) in state.alive_members() {
            let line = Line::Alive(name.clone(), addr).to_bytes();
            if line.len() > room {
                lacks_members = true;
                break;
            }
            room -= line.len();
            addresses.extend(line);
        }
        let mut members = Vec::new();
        state.members.encode(&mut members);
        let mut waiting = Vec::new();
        state.waiting.iter().for_each(|(key, event)| encode_event(key, event, &mut waiting));
        let mut keys = Line::HandledBefore(handled.floor()).to_bytes();
        handled.keys().for_each(|key| keys.extend(Line::Handled(key).to_bytes()));

        let omission = if lacks_members {
            Omission::SomeMembers
        } else if waiting.len() > room {
            Omission::WaitingEvents
        } else if waiting.len() + keys.len() > room + floor.len() {
            Omission::HandledEvents
        } else if waiting.len() + keys.len() + members.len() > room + floor.len() + addresses.len() {
            Omission::MemberDetails
        } else {
            Omission::Nothing
        };
        text.extend(if omission == Omission::Nothing { members } else { addresses });
        if omission <= Omission::HandledEvents {
            text.extend(waiting);
        }
        text.extend(if omission <= Omission::MemberDetails { keys } else { floor });
        text.extend(leave);
        Some(InPlaceContent { text, omission })
    }
}

#[cfg(test)]
mod tests {
    use super::super::line::Description;
    use super::super::reader::SnapshotReader;
    use super::*;
    use crate::model::{EventKey, HandlerKey, LamportTime, NodeName, UserEvent, Versions, WaitingEvent};

    /// Returns a state with five members, the handled events 1 to 20, and one waiting event.
    fn example_state() -> SnapshotState {
        let mut state = SnapshotState::new(false);
        state.record_change(&Line::Cluster(state.cluster()));
        for host in 1..=5 {
            let name = NodeName::new(format!("n{host}")).unwrap();
            let description =
                Description { meta: b"tags".into(), versions: Versions::OURS, ltime: LamportTime(3) };
            state.record_change(&Line::Active(name, ([10, 0, 0, host], 7946).into(), description));
        }
        for time in 1..=20 {
            state.record_change(&Line::Handled(EventKey { ltime: LamportTime(time), hash: 0 }));
        }
        let ltime = LamportTime(20);
        let event = UserEvent { ltime, name: "a".into(), payload: Vec::new(), coalesce: false, stamp: None };
        state.waiting.insert(event.key(), WaitingEvent { event, handlers: vec![HandlerKey(1)] }).unwrap();
        state
    }

    fn replay(parts: [&[u8]; 2]) -> SnapshotState {
        let mut reader = SnapshotReader::new(false);
        parts.into_iter().for_each(|part| reader.push(part));
        let replayed = reader.finish();
        assert!(replayed.is_snapshot);
        replayed.state
    }

    #[test]
    fn smaller_forms_fit_and_repeat_no_event() {
        let state = example_state();
        let mut omissions = Vec::new();
        for room in (0..1300).rev() {
            let Some(InPlaceContent { text, omission }) = InPlaceContent::encode(&state, room) else { break };
            assert!(text.len() <= room);
            let read = replay([DISABLED_GUARD, &text[DISABLED_GUARD.len()..]]);
            if omission == Omission::Nothing {
                assert_eq!(read, state);
            } else if omission == Omission::MemberDetails {
                assert_eq!(read.handled(), state.handled());
            } else {
                assert_eq!(read.handled().floor(), LamportTime(21));
            }
            let keeps_waiting = omission <= Omission::HandledEvents;
            assert_eq!(read.waiting == state.waiting, keeps_waiting);
            assert_eq!(read.num_members() < 5, omission == Omission::SomeMembers);
            omissions.push(omission);
        }
        omissions.dedup();
        let expected = [
            Omission::Nothing,
            Omission::MemberDetails,
            Omission::HandledEvents,
            Omission::WaitingEvents,
            Omission::SomeMembers,
        ];
        assert_eq!(omissions, expected);
    }

    #[test]
    fn interrupted_overwrite_repeats_no_event() {
        let state = example_state();
        let new = InPlaceContent::encode(&state, usize::MAX / 2).unwrap().text;
        let old = [state.to_bytes(), b"query-clock: 0\n".repeat(20)].concat();
        // A disk writes whole sectors, so a crash does not cut the first lines.
        for cut in 128..new.len() {
            assert!(replay([&new[..cut], &old[cut..]]).handled().floor() > LamportTime(20), "{cut}");
        }
    }
}
