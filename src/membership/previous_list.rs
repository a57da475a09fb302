//! Types for the member list that is restored from the snapshot at startup. The logic is in `restoration`.

use super::missed_departures::{ActiveMember, UnreportedMembers};
use crate::model::{Moment, NodeName};
use crate::wire::departures::Departure;
use std::collections::BTreeMap;
use std::time::Duration;

/// Failure, leave or removal of a member, with the time at which it happened according to
/// [`Members::snapshot_time`](super::Members::snapshot_time).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatedDeparture {
    pub departure: Departure,
    pub date: Duration,
}

/// Whether the member list is known to contain all failed and left members, apart from those that were removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Completeness {
    /// It is unknown how far back the list of failed and left members reaches.
    #[default]
    Unknown,
    /// The list may lack members that have stopped before this date.
    KeptSince(Duration),
    Complete,
}

/// Member list of the previous run of this agent, as read from the snapshot.
#[derive(Debug, Default)]
pub struct PreviousMembers {
    pub active: BTreeMap<NodeName, ActiveMember>,
    pub departed: Vec<DatedDeparture>,
    /// Members for which the event handlers have not seen a failed or leave event. Besides the active members, this
    /// includes members that did not reappear after an earlier restart. Those were listed as failed without an event.
    pub unreported: UnreportedMembers,
    /// Latest time at which the previous process is known to have been running.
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
    /// Time at which this agent last requested the list of failed and left members and got a complete reply.
    pub(super) departures_known_until: Moment,
    pub(super) started_at: Moment,
    /// Value of the snapshot's clock (`snapshot_time`) at `started_at`.
    pub(super) start_date: Duration,
    pub(super) completeness: Completeness,
}
