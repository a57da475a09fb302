//! Inputs of the state machines, apart from received datagrams and streams. They come from other state machines
//! ([`output`](super::output)), or from the users of the agent.

use crate::membership::TcpPingResult;
use crate::messaging::QueryParams;
use crate::messaging::event_filter::EventFilter;
use crate::messaging::events::event_rule::SkipReason;
use crate::messaging::keys::KeyOperation;
use crate::messaging::keys::command::KeyCommand;
use crate::model::{Footprint, JobId, MemberHistory, Problem, QueryKey, Text, UserEvent};
use crate::runs::{JobReport, RunParams, SurveyParams};
use crate::wire::message::{EventHistory, Message, Query, QueryResponse, Relay, SerfMessage};
use std::net::SocketAddr;
use std::sync::Arc;

/// Input for [`DatagramProtocol`](super::datagram_protocol::DatagramProtocol).
#[derive(Debug)]
pub enum DatagramInput {
    /// Result of a TCP ping, with the sequence number of the ping.
    TcpPingResult(u32, TcpPingResult),
    /// Message that this agent broadcasts to all members. The message does not change the membership table.
    Broadcast(Message),
    /// New user events that this agent has received in a push/pull or delta sync. Its neighbours may have missed these
    /// events as well.
    MergedEvents(Vec<Message>),
    /// User event or query that was received over TCP, with the address of the sender.
    ReceivedOnStream(SocketAddr, SerfMessage),
}

impl DatagramInput {
    /// Returns the approximate memory usage of the messages in the input, in bytes.
    pub fn memory_size(&self) -> usize {
        match self {
            DatagramInput::Broadcast(message) => message.memory_size(),
            DatagramInput::MergedEvents(events) => events.iter().map(Footprint::memory_size).sum(),
            DatagramInput::ReceivedOnStream(_, message) => message.memory_size(),
            DatagramInput::TcpPingResult(..) => 0,
        }
    }
}

/// Id of a stream that another member has opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub usize);

/// Id of a request of an RPC client or a library user. Each reply contains the id of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// Input for [`EventProtocol`](super::EventProtocol).
#[derive(Debug)]
pub enum EventInput {
    /// New user event from a datagram, with `Ok` if it is to be delivered, or the reason for skipping it. The event is
    /// already stored in [`UserEvents`](crate::messaging::events::user_events::UserEvents).
    UserEvent(Arc<UserEvent>, Result<(), SkipReason>),
    Query(Query),
    QueryResponse(QueryResponse),
    /// Query response that this agent has to pass on to another member.
    Relay(Relay),
    /// Query response that another member has sent over TCP.
    ReceivedOnStream(StreamId, QueryResponse),
    /// Lamport clocks and recent user events of another member.
    RemoteEventHistory {
        theirs: EventHistory,
        source: HistorySource,
    },
    /// Request of an RPC client or a library user. The replies contain the same id.
    Request(RequestId, EventRequest),
    /// Response of an RPC client or a library user to a query.
    Respond {
        query: QueryKey,
        payload: Vec<u8>,
        /// Id of the client's request. The reply that reports the result carries this id.
        request_id: RequestId,
    },
    /// The event handlers have responded to a query, or have exited without responding.
    HandlerResponse {
        query: QueryKey,
        /// Output of the handler. `None` if no handler responds.
        response: Option<Vec<u8>>,
    },
    /// Report of this member's scripts about the jobs of `serf run`.
    JobReport(Box<JobReport>),
    /// Job history that was saved before the agent restarted. This input must precede the first
    /// [`EventInput::JobReport`].
    StoredHistory(Box<MemberHistory>),
    /// Whether the last attempt to write the history has failed.
    HistoryUnwritten(bool),
    /// The client of this run has cancelled it, or has disappeared.
    CancelRun(JobId),
    /// The agent has tried to change the keyring.
    KeyChangeFinished {
        /// Query that requested the change.
        query: QueryKey,
        /// Requested operation.
        step: KeyOperation,
        /// Contains the error if the change failed.
        result: Result<(), Problem>,
    },
    /// The filters of the event handlers have changed.
    SetHandlerFilters(Vec<EventFilter>),
    /// The filters of the RPC clients that stream events have changed.
    SetStreamFilters(Vec<EventFilter>),
}

/// Request of an RPC client or a library user that results in messages to other members.
#[derive(Debug)]
pub enum EventRequest {
    SendUserEvent {
        name: Text,
        payload: Vec<u8>,
        /// Whether the event may be coalesced with others of the same name.
        coalesce: bool,
    },
    StartQuery(Box<QueryParams>),
    StartKeyQuery(KeyCommand),
    StartRun(Box<RunParams>),
    StartSurvey(Box<SurveyParams>),
}

impl EventRequest {
    /// Returns the approximate memory usage of the message in the request, in bytes.
    pub fn memory_size(&self) -> usize {
        match self {
            EventRequest::SendUserEvent { name, payload, .. } => name.memory_size() + payload.len(),
            EventRequest::StartQuery(params) => params.memory_size(),
            EventRequest::StartRun(params) => params.memory_size(),
            EventRequest::StartSurvey(params) => size_of_val(params.members.as_slice()),
            EventRequest::StartKeyQuery(_) => 0,
        }
    }
}

impl EventInput {
    /// Returns the approximate memory usage of the messages in the input, in bytes.
    pub fn memory_size(&self) -> usize {
        match self {
            EventInput::UserEvent(event, _) => event.memory_size(),
            EventInput::Query(query) => query.memory_size(),
            EventInput::Relay(relay) => relay.memory_size(),
            EventInput::QueryResponse(response) | EventInput::ReceivedOnStream(_, response) => {
                response.payload.len()
            }
            EventInput::RemoteEventHistory { theirs, .. } => theirs.memory_size(),
            EventInput::Request(_, request) => request.memory_size(),
            EventInput::Respond { payload, .. } => payload.len(),
            // A handler's response is always queued. If it counted, it would displace events and requests.
            EventInput::HandlerResponse { .. } => 0,
            EventInput::JobReport(report) => match &**report {
                JobReport::Response(response) => response.payload.len(),
                _ => 0,
            },
            // The remaining inputs count as 0 bytes. They come from the configuration, or their size is already limited
            // by the code that creates them.
            EventInput::KeyChangeFinished { .. }
            | EventInput::StoredHistory(_)
            | EventInput::HistoryUnwritten(_)
            | EventInput::CancelRun(_)
            | EventInput::SetHandlerFilters(_)
            | EventInput::SetStreamFilters(_) => 0,
        }
    }
}

/// Situation in which another member has sent its event history. It determines whether the Lamport clocks in it
/// are current, and which queries are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistorySource {
    /// The other member has started a push/pull or delta sync. If this process was stalled, the request may have waited
    /// in the socket, and the clocks in it may be outdated.
    Request,
    /// The other member has responded to a push/pull or delta sync of this agent.
    Response,
    /// The history is the response to a join. This agent was alone when it began the join, and did not know the
    /// responding member.
    Join,
    /// The Lamport clocks come from a ping or an ack, which carries no events.
    Ping,
}

/// Maximum number of events in one [`EventInput::RemoteEventHistory`]. The number is limited because handling an event
/// produces output that is many times larger than the event itself.
const MAX_HISTORY_EVENTS: usize = 64;

impl EventInput {
    /// Splits the event history of another member into inputs of a limited size.
    pub fn from_remote_history(
        theirs: EventHistory,
        source: HistorySource,
    ) -> impl Iterator<Item = EventInput> {
        let chunks = theirs.into_chunks(MAX_HISTORY_EVENTS);
        chunks.map(move |theirs| EventInput::RemoteEventHistory { theirs, source })
    }
}
