//! Streamed records that the client receives: events, log lines and the progress of queries.

use super::error::ClientError;
use crate::model::Text;
use crate::rpc::codec::{Field, RecordError, decode, record};
use crate::rpc::commands::{Call, RpcCommand};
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

impl TryFrom<QueryRecord> for QueryAnswer {
    type Error = RecordError;

    fn try_from(record: QueryRecord) -> Result<QueryAnswer, RecordError> {
        match record.kind.as_str() {
            QueryRecord::ACK => Ok(QueryAnswer::Ack { from: record.from }),
            QueryRecord::RESPONSE => {
                let payload = record.payload.unwrap_or_default();
                Ok(QueryAnswer::Response { from: record.from, payload })
            }
            QueryRecord::DONE => Ok(QueryAnswer::Done),
            other => Err(RecordError(format!("unknown type {other:?}"))),
        }
    }
}

impl StreamKind {
    pub(super) fn decode_record(self, value: &[u8]) -> Result<Record, ClientError> {
        match self {
            StreamKind::Log => Ok(Record::Log(decode_stream_record::<MonitorCall, LogRecord>(value)?.log)),
            StreamKind::Responses => {
                let answer = decode_stream_record::<QueryCall, QueryRecord>(value)?.try_into();
                answer
                    .map(Record::Answer)
                    .map_err(|error| ClientError::Reply { command: RpcCommand::Query, error })
            }
            StreamKind::Events | StreamKind::Discarded => decode_event_record(value),
        }
    }
}

/// Decodes a record of an event stream. The field `Event` determines its type.
fn decode_event_record(value: &[u8]) -> Result<Record, ClientError> {
    let event: EventName = decode_stream_record::<StreamCall, _>(value)?;
    Ok(match event.event.as_str() {
        "user" => Record::User(decode_stream_record::<StreamCall, _>(value)?),
        "query" => Record::Query(decode_stream_record::<StreamCall, _>(value)?),
        _ => Record::Members(decode_stream_record::<StreamCall, _>(value)?),
    })
}

/// Decodes a streamed record. `C` is the call that started the stream, and is named in the error.
fn decode_stream_record<C: Call, T: Field>(value: &[u8]) -> Result<T, ClientError> {
    decode(value).map_err(|error| ClientError::Reply { command: C::COMMAND.to_public_command(), error })
}

record! {
    /// The `Event` field, which every event record has. It is decoded first to determine the type of the record.
    EventName {
        "Event" event: String,
    }
}
