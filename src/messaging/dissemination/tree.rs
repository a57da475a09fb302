//! Division of the ring into ranges, and selection of the member that forwards broadcasts in each range.

use crate::membership::{Direction, Members, Row, TREE_RING, members_between, neighbours, ring_position};
use crate::model::NodeName;

/// Number of parts into which a range of the ring is divided. With eight, a broadcast reaches a hundred members in
/// three hops, and ten thousand in five.
pub(super) const FANOUT: usize = 8;
/// Maximum number of consecutive suspected members that are skipped when choosing the forwarder for a range. After that
/// many, the next member is chosen even if it is also suspected.
const MAX_SKIPPED: usize = 3;

/// A child of this agent in the broadcast tree. The child forwards the broadcast to the members between its own ring
/// position and `end`.
#[derive(Clone, Copy, Debug)]
pub(super) struct TreeChild<'a> {
    pub(super) row: &'a Row,
    pub(super) end: u64,
}

/// Returns the member at the position `at` as a leaf of the tree, which forwards nothing. Returns `None` for this
/// agent, which already has the broadcast.
fn leaf<'a>(members: &'a Members, at: u64, name: &NodeName) -> Option<TreeChild<'a>> {
    let row = members.row(name).filter(|row| row.name != *members.local_name())?;
    Some(TreeChild { row, end: at.wrapping_add(1) })
}

/// Splits the ring range from this agent to `end` into parts, and returns this agent's children in the broadcast tree.
/// If `end` is this agent's own position, the range is the whole ring.
///
/// The parts have equal length, which avoids counting members. Positions are hashes of names, so each part contains
/// about the same number of members.
pub(super) fn split_range<'a>(members: &'a Members, end: u64) -> Vec<TreeChild<'a>> {
    let me = ring_position(members.local_name(), TREE_RING);
    let ring = members.rings().tree_ring();
    let in_range: Vec<(&u64, &NodeName)> = members_between(ring, me, end).take(FANOUT + 1).collect();
    if in_range.len() <= FANOUT {
        return in_range.into_iter().filter_map(|(at, name)| leaf(members, *at, name)).collect();
    }
    let length = u128::from(end.wrapping_sub(me).wrapping_sub(1)) + 1;
    let boundary = |i: usize| me.wrapping_add((length * i as u128 / FANOUT as u128) as u64);
    let mut children = Vec::with_capacity(FANOUT);
    for i in 0..FANOUT {
        // The first part starts just after this agent's own position, because this agent already has the broadcast.
        let start = if i == 0 { me.wrapping_add(1) } else { boundary(i) };
        let stop = if i + 1 == FANOUT { end } else { boundary(i + 1) };
        push_children(members, start, stop, &mut children);
    }
    children
}

/// Selects the children in the broadcast tree for the ring range `start..stop`. The first member that is not suspected
/// forwards the broadcast to the rest of the range. Suspected members before it receive a copy, but forward nothing.
fn push_children<'a>(members: &'a Members, start: u64, stop: u64, children: &mut Vec<TreeChild<'a>>) {
    let in_range = members_between(members.rings().tree_ring(), start.wrapping_sub(1), stop);
    for (num_suspects, (at, name)) in in_range.enumerate() {
        let Some(child) = leaf(members, *at, name) else { continue };
        if child.row.is_alive() || num_suspects >= MAX_SKIPPED {
            return children.push(TreeChild { end: stop, ..child });
        }
        children.push(child);
    }
}

/// Returns all other members of the ring as leaves of the tree, which do not forward the broadcast.
pub(super) fn all_ring_members(members: &Members) -> Vec<TreeChild<'_>> {
    let me = ring_position(members.local_name(), TREE_RING);
    let others = neighbours(members.rings().tree_ring(), me, Direction::Forward);
    others.filter_map(|(at, name)| leaf(members, *at, name)).collect()
}
