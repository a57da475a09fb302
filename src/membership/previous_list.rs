//! The list of members that a process takes over from its snapshot. The rules are in `restoration`.

use super::missed_departures::{ActiveMember, UnreportedMembers};
use crate::model::{Moment, NodeName};
use crate::wire::departures::Departure;
use std::collections::BTreeMap;
use std::time::Duration;

/// Departure with its date, see [`Members::snapshot_time`](super::Members::snapshot_time).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatedDeparture {
    pub departure: Departure,
    pub date: Duration,
}

/// Whether the member list includes every member that has stopped and has not been removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Completeness {
    /// The date from which the list has been maintained is unknown.
    #[default]
    Unknown,
    /// The list may lack members that have stopped before this date.
    KeptSince(Duration),
    Complete,
}

/// Members that the previous process has listed.
#[derive(Debug, Default)]
pub struct PreviousMembers {
    pub active: BTreeMap<NodeName, ActiveMember>,
    pub departed: Vec<DatedDeparture>,
    /// The active members, and those whose failure an earlier process has only assumed.
    pub unreported: UnreportedMembers,
    /// Last date at which the previous process is known to have run.
    pub date: Option<Duration>,
    pub completeness: Completeness,
}

/// Progress of restoring the member list from the snapshot. By default, there is nothing to restore.
#[derive(Debug, Default)]
pub(super) struct Restoration {
    pub(super) awaited: BTreeMap<NodeName, ActiveMember>,
    pub(super) unreported: UnreportedMembers,
    /// Whether this agent still has to ask another member which members have failed or left during the restart.
    pub(super) lacks_departures: bool,
    /// Time of the latest departure request to which a member has replied in full.
    pub(super) departures_known_until: Moment,
    pub(super) started_at: Moment,
    /// Snapshot date that corresponds to `started_at`.
    pub(super) start_date: Duration,
    pub(super) completeness: Completeness,
}
