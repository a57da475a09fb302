//! Records for user events and queries.

use crate::messaging::QueryProgress;
use crate::model::{QueryEvent, Text, UserEvent};
use crate::rpc::codec::record;
use std::collections::BTreeMap;

record! {
    /// Request of `event`.
    pub EventCall {
        /// Whether receivers may merge several events with the same name and deliver only the last one.
        "Coalesce" coalesce: bool,
        /// Name of the event.
        "Name" name: Text,
        /// Payload of the event, which can be any bytes.
        "Payload" payload: Vec<u8>,
    }
    listed "Name" "Payload" "Coalesce"
}

record! {
    /// Streamed record of a user event.
    pub UserEventRecord {
        /// Whether the event may be merged with others of the same name.
        "Coalesce" coalesce: bool,
        /// Always `user`.
        "Event" event: String,
        /// Lamport time of the event.
        "LTime" ltime: u64,
        /// Name of the event.
        "Name" name: Text,
        /// Payload of the event.
        "Payload" payload: Vec<u8>,
    }
}

impl From<&UserEvent> for UserEventRecord {
    fn from(event: &UserEvent) -> UserEventRecord {
        UserEventRecord {
            coalesce: event.coalesce,
            event: "user".to_string(),
            ltime: event.ltime.0,
            name: event.name.clone(),
            payload: event.payload.clone(),
        }
    }
}

record! {
    /// Request of `query`.
    pub QueryCall {
        /// Names of the members that receive the query, or empty for all members.
        "FilterNodes" filter_nodes: Vec<Text>,
        /// Regular expressions for tag values, keyed by tag name. Only matching members receive the query. An
        /// expression may match any part of the value.
        "FilterTags" filter_tags: BTreeMap<Text, Text>,
        /// Name of the query.
        "Name" name: Text,
        /// Payload of the query, or `None` (nil) if there is none. Newer HashiCorp agents reject the query `_serf_ping`
        /// if the payload is empty instead of nil.
        "Payload" payload: Option<Vec<u8>>,
        /// Number of members that relay each response, from 0 to 255. The type is wider than `u8`, so that the agent
        /// can decode a value that is out of range and reply with an error that names this field.
        "RelayFactor" relay_factor: i64,
        /// Whether members acknowledge the query.
        "RequestAck" request_ack: bool,
        /// Timeout in nanoseconds, or 0 for the default.
        "Timeout" timeout: i64,
    }
    listed "FilterNodes" "FilterTags" "RequestAck" "RelayFactor" "Timeout" "Name" "Payload"
}

record! {
    /// Streamed record of the progress of a query, sent to the client that started the query.
    pub(crate) QueryRecord {
        /// Name of the member that has sent the ack or the response. Empty in the last record.
        "From" from: Text,
        /// Response of the member. Nil for acks and for the last record.
        "Payload" payload: Option<Vec<u8>>,
        /// `ack`, `response` or `done`.
        "Type" kind: String,
    }
}

impl QueryRecord {
    /// Value of `Type` for an ack.
    pub(crate) const ACK: &str = "ack";
    /// Value of `Type` for a response.
    pub(crate) const RESPONSE: &str = "response";
    /// Value of `Type` for the last record of a query.
    pub(crate) const DONE: &str = "done";

    pub(crate) fn new(progress: &QueryProgress) -> QueryRecord {
        let (kind, from, payload) = match progress {
            QueryProgress::Ack { from } => (QueryRecord::ACK, Text::from(from), None),
            QueryProgress::Response { from, payload } => {
                (QueryRecord::RESPONSE, Text::from(from), Some(payload.clone()))
            }
            QueryProgress::Done => (QueryRecord::DONE, Text::default(), None),
        };
        QueryRecord { from, payload, kind: kind.to_string() }
    }
}

record! {
    /// Streamed record of a received query that the client may respond to.
    pub QueryEventRecord {
        /// Always `query`.
        "Event" event: String,
        /// Number of the query on this connection, starting with 1. Clients use this number to respond to the query.
        "ID" id: u64,
        /// Lamport time of the query.
        "LTime" ltime: u64,
        /// Name of the query.
        "Name" name: Text,
        /// Payload of the query.
        "Payload" payload: Vec<u8>,
    }
}

impl QueryEventRecord {
    /// Creates the record of a query. `id` is the number that the client uses to respond.
    pub fn new(query: &QueryEvent, id: u64) -> QueryEventRecord {
        QueryEventRecord {
            event: "query".to_string(),
            id,
            ltime: query.key.ltime.0,
            name: query.name.clone(),
            payload: query.payload.clone(),
        }
    }
}

record! {
    /// Request of `respond`.
    pub RespondCall {
        /// Number of the query: the value of `ID` in the query event that the client has received.
        "ID" id: u64,
        /// Response, which can be any bytes.
        "Payload" payload: Vec<u8>,
    }
    listed "ID" "Payload"
}
