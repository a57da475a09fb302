//! Output of the state machines: everything that they send to each other, to other members, and to the users of the
//! agent. Each state machine has its own output type, with one field for each receiver.
//!
//! The code that drives a state machine unlocks the membership table, and then delivers the fields in declaration
//! order. It destructures the output without `..` and denies unused variables, so a forgotten field is a compile error.

use super::inputs::{DatagramInput, EventInput};
use crate::membership::{StreamRequest, Transmit};
use crate::messaging::events::user_events::EventTooLarge;
use crate::messaging::keys::rotation_query::RotationReport;
use crate::messaging::keys::{KeyChange, KeyReport};
use crate::messaging::name_vote::NameLost;
use crate::messaging::queries::QueryError;
use crate::messaging::{Datagram, NotifyId, QueryProgress};
use crate::model::{Event, Moment, Problem, QueryKey};
use crate::node::inputs::RequestId;
use crate::node::snapshot::line::Line;
use crate::runs::{JobQuery, RunProgress, SurveyPlan};
use crate::wire::EncodedMessage;
use std::time::Duration;

/// Output of `DatagramProtocol`.
#[derive(Debug, Default)]
pub struct DatagramOutput {
    /// Whether the result of an election has changed for this member. `Scripts` then has to be notified.
    pub elections_changed: bool,
    /// Encoded datagrams for other members.
    pub datagrams: Vec<Datagram>,
    pub event_inputs: Vec<EventInput>,
    /// Broadcasts for the gossip queue. The [`NotifyId`] is set if the sender waits for the end of the broadcast.
    pub gossip: Vec<(EncodedMessage, Option<NotifyId>)>,
    /// Maximum time that these broadcasts may wait to be batched with others before they enter the gossip queue.
    pub gossip_delay: Duration,
    /// Broadcasts that have ended. `GracefulLeave` waits for them.
    pub finished_broadcasts: Vec<NotifyId>,
    pub outgoing: Outgoing,
}

/// Output of `EventProtocol`.
#[derive(Debug, Default)]
pub struct EventOutput {
    /// Lines for the snapshot. They are written before the events are delivered, so that an event is not delivered
    /// again after a crash.
    pub snapshot_lines: Vec<Line>,
    /// New content of the file with the history for `serf jobs`.
    pub history_file: Option<Vec<u8>>,
    pub datagram_inputs: Vec<DatagramInput>,
    /// Whether a HashiCorp agent has joined. `StreamProtocol` then schedules push/pulls with HashiCorp agents, because
    /// those agents may have missed earlier broadcasts.
    pub hashicorp_joined: bool,
    /// Acks and responses to queries.
    pub outgoing: Outgoing,
    /// Replies to requests.
    pub replies: Vec<(RequestId, EventReply)>,
    /// Events to deliver to the daemon, or to the program that embeds the member.
    pub events: Vec<Event>,
    /// Queries of `serf run` for the scripts. Always empty on a member without scripts.
    pub job_queries: Vec<JobQuery>,
    /// Changes of the keyring and its file, each with the query that has requested the change.
    /// [`EventInput::KeyChangeFinished`] reports the result.
    pub key_changes: Vec<(KeyChange, QueryKey)>,
    /// Set if another agent uses the same name as this agent, and the cluster has voted that the other agent keeps it.
    pub name_lost: Option<NameLost>,
}

/// Output of `StreamProtocol`, apart from its actions on streams.
#[derive(Debug, Default)]
pub struct StreamOutput {
    pub datagram_inputs: Vec<DatagramInput>,
    pub event_inputs: Vec<EventInput>,
    pub outgoing: Outgoing,
}

/// Datagrams and TCP operations that result from changes to the membership table. Execute them after unlocking the
/// table. The resulting events and broadcasts are not included: they are queued in the table's outboxes.
#[derive(Debug, Default)]
#[must_use]
pub struct Outgoing {
    /// Datagrams to send immediately.
    pub transmits: Vec<Transmit>,
    /// TCP operations to start.
    pub streams: Vec<StreamRequest>,
    /// Whether, and how soon, `EventProtocol` has to fetch the member events that are queued in the table.
    pub fetch_events: FetchUrgency,
}

impl Outgoing {
    /// Appends the actions that result from a later change to the membership table.
    pub fn append(&mut self, later: Outgoing) {
        let Outgoing { transmits, streams, fetch_events } = later;
        self.transmits.extend(transmits);
        self.streams.extend(streams);
        self.fetch_events = self.fetch_events.max(fetch_events);
    }
}

/// Urgency with which `EventProtocol` has to fetch the member events that are queued in the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FetchUrgency {
    #[default]
    Nothing,
    /// Members have joined or changed. These events are coalesced anyway, so they can wait a moment for further events.
    Soon,
    /// Fetch the events immediately. Used when members have failed or left, because queries may be waiting for their
    /// responses. Also used when a rollout takes a member out of service, or another process claims the name of this
    /// agent.
    Now,
}

/// Query that this agent has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartedQuery {
    pub key: QueryKey,
    /// Time at which the query ends, even if responses are missing.
    pub deadline: Moment,
}

/// Reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventReply {
    /// Result of sending a user event.
    EventSent(Result<(), EventTooLarge>),
    /// Result of starting a query. Precedes all [`EventReply::Progress`] replies for this query.
    QueryStarted(Result<StartedQuery, QueryError>),
    /// Ack or response to the query, or the end of the query.
    Progress(QueryProgress),
    /// Result of responding to a query.
    Responded(Result<(), QueryError>),
    /// Responses of all members to a key command, or the reason why the query was not sent.
    Keys(Result<Box<KeyReport>, Problem>),
    /// Responses of the individual members to one step of a key rotation. If the query for that step could not be sent,
    /// [`EventReply::Keys`] reports the error instead.
    Rotation(RotationReport),
    Run(RunProgress),
    /// Result of starting a `serf jobs` or `serf version -all` request. The members' responses follow as
    /// [`EventReply::Progress`].
    SurveyStarted(Result<SurveyPlan, Problem>),
}

impl EventReply {
    /// Returns whether this is the last reply to its request.
    pub fn is_last(&self) -> bool {
        match self {
            EventReply::QueryStarted(result) => result.is_err(),
            EventReply::SurveyStarted(result) => result.is_err(),
            EventReply::Progress(progress) => *progress == QueryProgress::Done,
            EventReply::Run(progress) => {
                matches!(progress, RunProgress::Started(Err(_)) | RunProgress::Done(_))
            }
            EventReply::EventSent(_)
            | EventReply::Responded(_)
            | EventReply::Keys(_)
            | EventReply::Rotation(_) => true,
        }
    }
}
