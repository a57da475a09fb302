//! State for members that have no row in the table: removed members, and awaited members after a restart. The rules
//! are in `departures` and `restoration`.

use super::time_indexed_map::TimeIndexedMap;
use crate::model::{LamportTime, Moment, NodeName};
use crate::wire::departures::LastKnown;
use std::collections::BTreeMap;
use std::time::Duration;

/// Members that were removed from the table, ordered by the time of their removal.
pub(super) type Removals = TimeIndexedMap<Removal>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Removal {
    /// Lamport time of the last intent about the member.
    pub(super) ltime: LamportTime,
    pub(super) cause: RemovalCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RemovalCause {
    /// The timeout has expired. Only this agent is affected, because other members may have longer timeouts.
    Reaped,
    Pruned,
}

/// Member that was active when the snapshot was written.
#[derive(Clone, Debug)]
pub struct ActiveMember {
    pub member: LastKnown,
    /// Lamport time of the last intent about the member. Departures with an earlier time are outdated.
    pub ltime: LamportTime,
}

/// Source of the entries for members that departed before this process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ListOrigin {
    /// The agent has no list yet. It copies the list of the first member that it asks, and also inherits its loss.
    #[default]
    None,
    /// The snapshot had a list.
    Own,
    /// The list was copied from another member.
    OtherMember,
}

/// Progress of the restoration. By default, there is nothing to restore.
#[derive(Debug, Default)]
pub(super) struct Restoration {
    pub(super) awaited: BTreeMap<NodeName, ActiveMember>,
    /// Whether the departures during the restart have yet to be requested from another member.
    pub(super) lacks_departures: bool,
    /// Last time at which the awaited members were listed as active. Their failures are dated to this time, so that a
    /// host that was off for long does not list members that all others have reaped.
    pub(super) last_seen: Moment,
    pub(super) deadline: Moment,
    /// Time by which the wall clock is behind the date of the snapshot, as on a host without a battery for its clock.
    pub(super) clock_lag: Duration,
    pub(super) origin: ListOrigin,
    /// Unix time at which members were last dropped from the list, other than by a timeout or a prune.
    pub(super) loss_date: Option<Duration>,
}
