//! Streamed records that the client receives: events, log lines and the progress of queries.

use super::error::ClientError;
use crate::model::Text;
use crate::rpc::codec::{RecordError, decode, record};
use crate::rpc::commands::RpcCommand;
use crate::rpc::record::*;

/// Type of the records of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamKind {
    /// Events, started with `stream`.
    Events,
    /// Log lines, started with `monitor`.
    Log,
    /// Acks and responses to a query, started with `query`.
    Responses,
    /// Records that the client does not need any more. They are discarded.
    Discarded,
}

/// Streamed record.
#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    /// Member event, from an event stream.
    Members(MemberEventRecord),
    /// User event, from an event stream.
    User(UserEventRecord),
    /// Received query, from an event stream. The client may respond to it.
    Query(QueryEventRecord),
    /// Log line, from a monitor.
    Log(Text),
    /// Progress of a query that the client has started.
    Answer(QueryAnswer),
}

/// Progress of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryAnswer {
    /// A member has received the query.
    Ack {
        /// Name of the member.
        from: Text,
    },
    /// A member has responded.
    Response {
        /// Name of the member.
        from: Text,
        /// Response of the member.
        payload: Vec<u8>,
    },
    /// The query has ended. This is its last record.
    Done,
}

impl StreamKind {
    /// Decodes a streamed record. A decoding error names the command that started the stream.
    pub(super) fn decode_record(self, value: &[u8]) -> Result<Record, ClientError> {
        let (command, record) = match self {
            StreamKind::Log => (RpcCommand::Monitor, decode(value).map(|LogRecord { log }| Record::Log(log))),
            StreamKind::Responses => (RpcCommand::Query, decode_query_record(value).map(Record::Answer)),
            StreamKind::Events | StreamKind::Discarded => (RpcCommand::Stream, decode_event_record(value)),
        };
        record.map_err(|error| ClientError::Reply { command, error })
    }
}

fn decode_query_record(value: &[u8]) -> Result<QueryAnswer, RecordError> {
    let QueryRecord { from, payload, kind } = decode(value)?;
    match kind.as_str() {
        QueryRecord::ACK => Ok(QueryAnswer::Ack { from }),
        QueryRecord::RESPONSE => Ok(QueryAnswer::Response { from, payload: payload.unwrap_or_default() }),
        QueryRecord::DONE => Ok(QueryAnswer::Done),
        other => Err(RecordError(format!("unknown type {other:?}"))),
    }
}

/// Decodes a record of an event stream. The field `Event` determines its type.
fn decode_event_record(value: &[u8]) -> Result<Record, RecordError> {
    match decode::<EventName>(value)?.event.as_str() {
        "user" => decode(value).map(Record::User),
        "query" => decode(value).map(Record::Query),
        _ => decode(value).map(Record::Members),
    }
}

record! {
    /// The `Event` field, which every event record has. It is decoded first to determine the type of the record.
    EventName {
        "Event" event: String,
    }
}
