//! Event types of the public API.

use super::member::Member;
use super::query::Query;
use crate::model;

/// Item of a [`Subscription`](crate::Subscription).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// Members have joined, left, failed or changed.
    Members(MemberEvent),
    /// A member has sent a user event. This member also receives the events that it has sent itself.
    User(UserEvent),
    /// A member has sent a query, to which this member may respond.
    Query(Query),
    /// The subscription was read too slowly, and this many events were dropped. Call
    /// [`Agent::members`](crate::Agent::members) to catch up on missed membership changes.
    Lagged(u64),
}

/// Membership change that affects one or more members. A change is delivered immediately if there was no other change
/// in the last second. Changes in quick succession are coalesced for up to three seconds. The local member's own join
/// event at startup is always coalesced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberEvent {
    /// Kind of the change.
    pub kind: MemberEventKind,
    /// The members after the change.
    pub members: Vec<Member>,
}

/// Kind of a [`MemberEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MemberEventKind {
    /// The members are new, or have returned.
    Join,
    /// The members have left.
    Leave,
    /// The members have stopped responding.
    Failed,
    /// The tags or the addresses of the members have changed.
    Update,
    /// The members were removed from the list, usually 24 hours after they had left or failed.
    Reap,
}

/// Event from [`Agent::user_event`](crate::Agent::user_event) or `serf event`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserEvent {
    /// Name of the event.
    pub name: String,
    /// Data of the event.
    pub payload: Vec<u8>,
    /// Lamport time of the event. It is higher than the times of all events that the sender had received before.
    pub lamport_time: u64,
}

impl MemberEvent {
    pub(super) fn new(event: &model::MemberEvents) -> MemberEvent {
        let kind = match event.kind {
            model::MemberEventKind::Join => MemberEventKind::Join,
            model::MemberEventKind::Leave => MemberEventKind::Leave,
            model::MemberEventKind::Failed => MemberEventKind::Failed,
            model::MemberEventKind::Update => MemberEventKind::Update,
            model::MemberEventKind::Reap => MemberEventKind::Reap,
        };
        MemberEvent { kind, members: event.members.iter().map(Member::new).collect() }
    }
}

impl UserEvent {
    pub(super) fn new(event: &model::UserEvent) -> UserEvent {
        UserEvent {
            name: event.name.to_lossy().into(),
            payload: event.payload.clone(),
            lamport_time: event.ltime.0,
        }
    }
}
