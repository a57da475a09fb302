//! Queries that an embedded member sends and receives.

use super::error::Error;
use crate::agent::{Handle, Requester, SubmitError};
use crate::channel::{Receiver, Sender, bounded_with_byte_limit};
use crate::messaging::internal_queries::INTERNAL_PREFIX;
use crate::messaging::{QueryParams, QueryProgress};
use crate::model::{Moment, NodeName, QueryEvent, QueryKey, TagSelector};
use crate::node::output::EventReply;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Maximum total size of unread large responses, in bytes. Further large responses are refused, and their senders retry
/// later.
const MAX_UNREAD_BYTES: usize = 1 << 20;

/// Query to send with [`Agent::query`](crate::Agent::query). Without filters, all members receive it, including the
/// sender.
///
/// ```
/// # use std::time::Duration;
/// let request = serf::QueryRequest::new("load").tag("role", "^web$").timeout(Duration::from_secs(1));
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct QueryRequest(QueryParams);

impl QueryRequest {
    /// Creates a query with this name. Names that start with `_serf_` are reserved.
    pub fn new(name: impl Into<String>) -> QueryRequest {
        QueryRequest(QueryParams { name: name.into().into(), ..QueryParams::default() })
    }

    /// Sets the data of the query. The whole query can have up to 1,024 bytes.
    pub fn payload(mut self, payload: impl Into<Vec<u8>>) -> QueryRequest {
        self.0.payload = payload.into();
        self
    }

    /// Sends the query only to the member with this name. Call it again to add further members.
    pub fn member(mut self, name: impl AsRef<str>) -> QueryRequest {
        // A string that is not a valid name matches no member.
        self.0.nodes.get_or_insert_default().extend(NodeName::new(name.as_ref()).ok());
        self
    }

    /// Sends the query only to members whose tag matches a regular expression. The expression can match any part of the
    /// value: `web` also selects `webmail`, and `^web$` does not.
    pub fn tag(mut self, key: impl Into<String>, expression: impl Into<String>) -> QueryRequest {
        self.0.tags.insert(key.into().into(), expression.into().into());
        self
    }

    /// Sets the maximum time to wait for responses, at most an hour. The default grows with the cluster: about 3
    /// seconds for up to 9 members, and 13 seconds for 1,000.
    pub fn timeout(mut self, timeout: Duration) -> QueryRequest {
        self.0.timeout = Some(timeout);
        self
    }

    pub(super) fn validate(self) -> Result<QueryParams, Error> {
        if self.0.name.starts_with(INTERNAL_PREFIX) {
            return Err(Error::Invalid(format!("Queries cannot contain the '{INTERNAL_PREFIX}' prefix")));
        }
        if let Some(warning) = TagSelector::describe_empty_expression(&self.0.tags) {
            log::warn!(target: "agent", "{warning}");
        }
        Ok(self.0)
    }
}

/// Response of a member to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Response {
    /// Name of the member.
    pub from: String,
    /// Data of the response.
    pub payload: Vec<u8>,
}

/// Blocking iterator over the responses to a query. It ends when the query times out, when this member stops, or when
/// every member has either responded or signalled that it will not. HashiCorp's Serf never sends that signal.
#[derive(Debug)]
pub struct Responses(pub(super) Receiver<EventReply>);

impl Iterator for Responses {
    type Item = Response;

    fn next(&mut self) -> Option<Response> {
        loop {
            if let EventReply::Progress(QueryProgress::Response { from, payload }) = self.0.recv(None).ok()? {
                return Some(Response { from: from.to_lossy().into(), payload });
            }
        }
    }
}

/// Sending side of the channel that passes the agent's replies to the thread that has made a request.
pub(super) struct ReplySender(Sender<EventReply>);

/// Creates a channel for the replies to one request. The member closes it after the last reply, or when it stops.
pub(super) fn reply_channel() -> (ReplySender, Receiver<EventReply>) {
    let (sender, receiver) = bounded_with_byte_limit(usize::MAX, MAX_UNREAD_BYTES, |reply| match reply {
        EventReply::Progress(progress) => progress.large_response_size(),
        _ => 0,
    });
    (ReplySender(sender), receiver)
}

impl Requester for ReplySender {
    fn reply(&self, reply: EventReply) {
        // Ignoring the channel's limit is safe: each member responds only once, so the number of replies is bounded.
        self.0.force_send(reply);
    }

    fn has_room(&self, size: usize) -> bool {
        self.0.has_room(size)
    }
}

/// Query that this member has received. If the program drops all clones of the query without responding, the member
/// declines the query, so that the sender does not have to wait.
#[derive(Clone)]
pub struct Query(Arc<ReceivedQuery>);

struct ReceivedQuery {
    sender: String,
    name: String,
    payload: Vec<u8>,
    key: QueryKey,
    deadline: Moment,
    handle: Handle,
}

impl Query {
    pub(super) fn new(event: &QueryEvent, handle: Handle) -> Query {
        let name = event.name.to_lossy().into();
        let payload = event.payload.clone();
        let sender = event.sender.to_lossy().into();
        let key = event.key;
        let deadline = event.deadline;
        Query(Arc::new(ReceivedQuery { sender, name, payload, key, deadline, handle }))
    }

    /// Returns the name of the member that sent the query. The name is supplied by the sender and is not authenticated.
    pub fn sender(&self) -> &str {
        &self.0.sender
    }

    /// Returns the name of the query.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the data of the query.
    pub fn payload(&self) -> &[u8] {
        &self.0.payload
    }

    /// Returns the time until the sender stops waiting for responses. A slow reader can receive a query that has
    /// already timed out, so check this time before you start an action that must not run late.
    pub fn time_left(&self) -> Duration {
        self.0.deadline.since(self.0.handle.now())
    }

    /// Sends the response. A member can respond only once.
    ///
    /// The payload and this member's name together may be up to 970 bytes long. This keeps the encoded response within
    /// its limit of 1,024 bytes.
    pub fn respond(&self, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let (sender, replies) = reply_channel();
        if let Err(SubmitError::Busy) = self.0.handle.respond_to_query(self.0.key, payload.into(), sender) {
            return Err(Error::Busy);
        }
        match replies.recv(None) {
            Ok(EventReply::Responded(result)) => result.map_err(Error::from_query),
            _ => Err(Error::QueryClosed),
        }
    }
}

impl Drop for ReceivedQuery {
    fn drop(&mut self) {
        // Declines the query, unless a response has already been sent.
        self.handle.finish_query(self.key, None);
    }
}

impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Query")
            .field("name", &self.name())
            .field("payload", &self.payload())
            .finish_non_exhaustive()
    }
}
