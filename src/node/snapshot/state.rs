//! State that a snapshot stores: the alive members and the Lamport clocks. Also decides which changes need a new line,
//! and when to compact the file.

use super::line::{Clocks, Line};
use crate::membership::MAX_ACTIVE;
use crate::model::NodeName;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// File size below which the snapshot is never compacted, in bytes. Corresponds to `snapshotSizeLimit` in Serf.
pub const MIN_COMPACT_BYTES: u64 = 128 * 1024;
/// Expected size of the line for one member, in bytes. Corresponds to `snapshotBytesPerNode` in Serf.
const BYTES_PER_MEMBER: u64 = 128;
/// The file is compacted when it exceeds its expected size by this factor. Corresponds to `snapshotCompactionThreshold`
/// in Serf.
const COMPACTION_THRESHOLD: u64 = 2;
/// Maximum number of stored members, equal to the maximum number of active members in the table.
pub const MAX_STORED_MEMBERS: usize = MAX_ACTIVE;

/// Alive members and Lamport clocks, as stored in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotState {
    alive: BTreeMap<NodeName, SocketAddr>,
    clocks: Clocks,
    /// Whether the members are kept after a leave, because the agent is configured to rejoin (`rejoin_after_leave`).
    rejoin: bool,
    /// Whether this agent has left the cluster. All later changes are ignored.
    left: bool,
}

impl SnapshotState {
    pub fn new(rejoin: bool) -> SnapshotState {
        SnapshotState { rejoin, ..SnapshotState::default() }
    }

    /// Returns the names and addresses of the alive members, ordered by name.
    pub fn alive_members(&self) -> impl Iterator<Item = (&NodeName, SocketAddr)> {
        self.alive.iter().map(|(name, addr)| (name, *addr))
    }

    pub fn clocks(&self) -> Clocks {
        self.clocks
    }

    /// Applies a line that was read from the file. Returns `false` if the maximum number of members is reached.
    ///
    /// Unless `rejoin_after_leave` is set, a `leave` line also resets the Lamport clocks, as in Serf. The agent may
    /// next join a cluster with lower clocks. If it kept its old clocks, it would ignore that cluster's events as
    /// outdated.
    pub fn replay_line(&mut self, line: Line) -> bool {
        match line {
            Line::Alive(name, _) if self.lacks_room_for(&name) => return false,
            Line::Alive(name, addr) => drop(self.alive.insert(name, addr)),
            Line::NotAlive(name) => drop(self.alive.remove(&name)),
            Line::Clock(kind, time) => *self.clocks.time_mut(kind) = time,
            Line::Leave if self.rejoin => {}
            Line::Leave => *self = SnapshotState::new(false),
        }
        true
    }

    /// Applies a new change, and returns whether to append its line to the file. Returns false if the change is already
    /// recorded or outdated, if the line cannot be encoded, or if this agent has left.
    pub fn record_change(&mut self, line: &Line) -> bool {
        if self.left || !line.is_writable() {
            return false;
        }
        match line {
            Line::Alive(name, _) if self.lacks_room_for(name) => false,
            Line::Alive(name, addr) => self.alive.insert(name.clone(), *addr) != Some(*addr),
            Line::NotAlive(name) => self.alive.remove(name).is_some(),
            Line::Clock(kind, time) => {
                let latest = self.clocks.time_mut(*kind);
                let is_later = time > latest;
                *latest = (*latest).max(*time);
                is_later
            }
            Line::Leave => {
                self.left = true;
                if !self.rejoin {
                    self.alive.clear();
                }
                true
            }
        }
    }

    fn lacks_room_for(&self, name: &NodeName) -> bool {
        self.alive.len() >= MAX_STORED_MEMBERS && !self.alive.contains_key(name)
    }

    /// Returns whether this agent has left the cluster.
    pub fn has_left(&self) -> bool {
        self.left
    }

    /// Returns whether this agent has left the cluster and is not configured to rejoin. In this case, an empty snapshot
    /// file has the same effect as a complete one.
    pub fn has_left_permanently(&self) -> bool {
        self.left && !self.rejoin
    }

    /// Returns the content of a new file with only the current state.
    pub fn to_bytes(&self) -> Vec<u8> {
        let alive = self.alive.iter().map(|(name, addr)| Line::Alive(name.clone(), *addr));
        let leave = self.left.then_some(Line::Leave);
        alive.chain(self.clocks.to_lines()).chain(leave).flat_map(|line| line.to_bytes()).collect()
    }

    /// Returns whether a file of `size` bytes should be compacted. `compacted_size` is the size after the last
    /// compaction. Taking it into account keeps a file that cannot shrink from being rewritten over and over.
    pub fn is_compaction_due(&self, size: u64, compacted_size: u64) -> bool {
        let expected = self.alive.len() as u64 * BYTES_PER_MEMBER;
        size > (COMPACTION_THRESHOLD * expected.max(compacted_size)).max(MIN_COMPACT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::super::line::ClockKind;
    use super::super::reader::SnapshotReader;
    use super::*;
    use crate::model::LamportTime;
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
        assert_eq!(state.to_bytes(), b"clock: 0\nevent-clock: 5\nquery-clock: 0\n");
    }

    #[test]
    fn changes_after_a_leave_are_ignored() {
        for rejoin in [false, true] {
            let mut state = SnapshotState::new(rejoin);
            state.record_change(&alive("a", 1));
            assert!(state.record_change(&Line::Leave));
            assert!(!state.record_change(&Line::Leave) && !state.record_change(&Line::NotAlive(name("a"))));
            assert!(
                !state.record_change(&alive("b", 2)) && !state.record_change(&clock(ClockKind::Event, 5))
            );
            assert_eq!(
                (state.alive_members().count(), state.has_left_permanently()),
                (usize::from(rejoin), !rejoin)
            );
            assert!(state.to_bytes().ends_with(b"leave\n"));
        }
    }

    #[test]
    fn compaction_is_due_at_twice_the_expected_size() {
        let mut state = SnapshotState::new(false);
        assert!(
            !state.is_compaction_due(MIN_COMPACT_BYTES, 0)
                && state.is_compaction_due(MIN_COMPACT_BYTES + 1, 0)
        );
        for i in 0..1000 {
            state.record_change(&alive(&i.to_string(), 1));
        }
        assert!(!state.is_compaction_due(256_000, 0) && state.is_compaction_due(256_001, 0));
        // Long names: 1,000 lines of 300 bytes.
        assert!(!state.is_compaction_due(600_000, 300_000) && state.is_compaction_due(600_001, 300_000));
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
        snapshot.state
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
                prop_assert_eq!(replay(&compact, rejoin).alive, state.alive);
                prop_assert_eq!(replay(&compact, rejoin).clocks, state.clocks);
            }
        }
    }
}
