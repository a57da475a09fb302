//! Events that are delivered to event handlers, streams and the log.

use super::clocks::{Incarnation, LamportTime};
use super::member::Member;
use super::moment::Moment;
use super::name::NodeName;
use super::result_tag::ResultTag;
use super::stamp::Stamp;
use super::tags::Meta;
use super::text::Text;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;
use std::fmt;
use std::hash::Hasher;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

/// Kind of a member event.
///
/// To add a kind, give it a name here, detect it in `membership/`, and add a counter (`telemetry/counters.rs` and
/// `Members::emit_event`). The compiler reports the other places to update. The simulator checks that each kind of
/// event occurs only when it is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MemberEventKind {
    /// The member is alive: it is new, or has returned after it left or failed.
    Join,
    /// The member has left, or was removed with `force-leave` after it failed.
    Leave,
    /// The failure detector has declared the member failed.
    Failed,
    /// The tags of the member have changed.
    Update,
    /// The member was removed from the table, because it failed or left long ago, or by `force-leave -prune`.
    Reap,
}

impl MemberEventKind {
    pub const ALL: &[MemberEventKind] = {
        use MemberEventKind::*;
        &[Join, Leave, Failed, Update, Reap]
    };

    /// Returns the event name for event handlers and RPC streams.
    pub fn as_str(self) -> &'static str {
        match self {
            MemberEventKind::Join => "member-join",
            MemberEventKind::Leave => "member-leave",
            MemberEventKind::Failed => "member-failed",
            MemberEventKind::Update => "member-update",
            MemberEventKind::Reap => "member-reap",
        }
    }

    /// Returns the kind with this event name.
    pub fn from_name(name: &[u8]) -> Option<MemberEventKind> {
        Self::ALL.iter().copied().find(|kind| kind.as_str().as_bytes() == name)
    }

    /// Returns whether the member has left, has failed or was removed.
    pub fn is_departure(self) -> bool {
        match self {
            MemberEventKind::Join | MemberEventKind::Update => false,
            MemberEventKind::Leave | MemberEventKind::Failed | MemberEventKind::Reap => true,
        }
    }
}

impl fmt::Display for MemberEventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// An event about one member, with the state of the member after the change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEvent {
    pub kind: MemberEventKind,
    pub member: Member,
    /// For a join, a failure or a leave: another member that is active at the same address. It is not set if a leave
    /// intent has changed a failed member to left.
    pub address_sharer: Option<NodeName>,
    /// State of the member before a join or an update. Departures do not change the tags, and can omit it.
    pub former: FormerState,
}

/// What the earlier events have reported about a member, including the events before a restart of this agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormerState {
    Unknown,
    /// The member was active when the previous process of this agent ended. The tags that it had then are unknown,
    /// because the snapshot stores changes of tags with a delay.
    ActiveBeforeRestart,
    /// The member was active, and had these tags.
    Active(Meta),
    /// The member had failed or left, and had these tags.
    Departed(Meta),
}

impl MemberEvent {
    pub fn new(kind: MemberEventKind, member: Member) -> MemberEvent {
        MemberEvent { kind, member, address_sharer: None, former: FormerState::Unknown }
    }

    /// Returns whether the event reports that a rollout has taken the member out of service (drained it). Such an event
    /// has to reach the handlers quickly, because the member soon stops its service unless they are busy with it.
    pub fn is_drain(&self) -> bool {
        self.kind == MemberEventKind::Update && is_drained(&self.member)
    }

    /// Returns whether the event reports a member that failed or left while this agent was down. Such events are built
    /// from the snapshot, and can be recognized by their incarnation of zero.
    pub fn is_missed_departure(&self) -> bool {
        self.kind.is_departure() && self.member.incarnation == Incarnation::default()
    }
}

/// Events of the same kind for several members, delivered as one event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEvents {
    pub kind: MemberEventKind,
    /// The members, sorted by name.
    pub members: Vec<Member>,
}

impl MemberEvents {
    pub fn contains(&self, name: &NodeName) -> bool {
        self.members.binary_search_by(|member| member.name.cmp(name)).is_ok()
    }

    /// Returns the members that a rollout has taken out of service, if this is a join or an update.
    pub fn drained_members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !self.kind.is_departure() && is_drained(member))
    }
}

fn is_drained(member: &Member) -> bool {
    let drained = ResultTag::Drained.as_str();
    // Search the encoded bytes first, which avoids decoding the tags for nearly all events.
    member.meta.as_bytes().windows(drained.len()).any(|bytes| bytes == drained.as_bytes())
        && member.meta.tags().0.values().any(|value| *value == drained)
}

/// A user event, which is broadcast to all members. Gossip and push/pull use the same representation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserEvent {
    /// Lamport time at which the event was sent.
    pub ltime: LamportTime,
    pub name: Text,
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
    /// Whether the event may be coalesced with others of the same name.
    pub coalesce: bool,
    /// Timestamp of the event: the cluster in which it was sent, and the time on that cluster's clock. `None` if an
    /// agent without support for timestamps has sent or relayed the event. The timestamp is encoded separately, so that
    /// such agents can still read the other fields.
    #[serde(skip)]
    pub stamp: Option<Stamp>,
}

impl UserEvent {
    /// Returns whether `self` and `other` are copies of the same event. Timestamps are compared because two sides of a
    /// partition can send events that are equal in all other fields. If either copy has no timestamp, only the other
    /// fields are compared. The `coalesce` flag is not compared, because some copies of an event do not carry it.
    pub fn is_same_event(&self, other: &UserEvent) -> bool {
        self.ltime == other.ltime
            && self.name == other.name
            && self.payload == other.payload
            && self.stamp.zip(other.stamp).is_none_or(|(mine, theirs)| mine == theirs)
    }

    pub fn key(&self) -> EventKey {
        let mut hasher = SipHasher24::new();
        hasher.write(&(self.name.len() as u64).to_le_bytes());
        hasher.write(self.name.as_bytes());
        hasher.write(&self.payload);
        let stamp_bits = self.stamp.map_or(0, |stamp| u64::from(StampTag::new(stamp).0.get()));
        EventKey { ltime: self.ltime, hash: hasher.finish() & !EventKey::STAMP_BITS | stamp_bits }
    }
}

/// 32-bit digest of an event's timestamp, which distinguishes events that are equal in all other fields. It is stored
/// in snapshots, so its calculation must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StampTag(NonZeroU32);

impl StampTag {
    pub fn new(stamp: Stamp) -> StampTag {
        // The cluster id is random and the time is in microseconds, so their low bits are well distributed without
        // hashing.
        let low_bits = (stamp.cluster.number() ^ stamp.time.as_micros()) as u32;
        StampTag(NonZeroU32::new(low_bits).unwrap_or(NonZeroU32::MAX))
    }
}

/// Key that identifies a user event, including its timestamp. An agent without support for timestamps drops the
/// timestamp when it relays an event, so two copies of one event can have different keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventKey {
    pub ltime: LamportTime,
    /// The upper 32 bits are a hash of the name and the payload. The lower 32 bits are the [`StampTag`], or 0 if the
    /// event has no timestamp. The value is stored in snapshots, so its calculation must never change.
    pub hash: u64,
}

impl EventKey {
    const STAMP_BITS: u64 = u32::MAX as u64;

    /// Returns the range of all keys with the same Lamport time, name and payload as this key, regardless of the
    /// timestamp.
    pub fn with_any_stamp(self) -> RangeInclusive<EventKey> {
        self.without_stamp()..=EventKey { hash: self.hash | EventKey::STAMP_BITS, ..self }
    }

    fn without_stamp(self) -> EventKey {
        EventKey { hash: self.hash & !EventKey::STAMP_BITS, ..self }
    }

    /// Returns whether two keys identify the same event. As in [`UserEvent::is_same_event`], a key without a timestamp
    /// matches a key with any timestamp.
    pub fn is_same_event(self, other: EventKey) -> bool {
        self == other || self == other.without_stamp() || self.without_stamp() == other
    }
}

/// Identifies a query by its Lamport time and a random id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryKey {
    /// Lamport time at which the query was sent.
    pub ltime: LamportTime,
    pub id: u32,
}

/// A query that event handlers and streams can respond to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryEvent {
    pub key: QueryKey,
    pub sender: NodeName,
    pub name: Text,
    pub payload: Vec<u8>,
    /// Time after which responses are ignored.
    pub deadline: Moment,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Members(MemberEvents),
    User(UserEvent),
    Query(QueryEvent),
}

impl Event {
    /// Returns the event name for event handlers and streams, for example `member-join`, `user` or `query`.
    pub fn kind(&self) -> &'static str {
        match self {
            Event::Members(events) => events.kind.as_str(),
            Event::User(_) => "user",
            Event::Query(_) => "query",
        }
    }
}
