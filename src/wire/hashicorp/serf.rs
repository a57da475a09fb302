//! Encoding and decoding of Serf's messages, except Serf's part of a push/pull. Serf's messages are contained in
//! memberlist's user messages.

use super::memberlist::{decode_message, read_source_fields};
use crate::model::{LamportTime, NodeName, Stamp, UserEvent};
use crate::wire::error::WireError;
use crate::wire::message::{
    JoinIntent, LeaveIntent, Message, Query, QueryFilter, QueryResponse, Relay, ResponseKind, SerfMessage,
};
use crate::wire::msgpack::{DecodeError, Reader, Record, Writer};

/// Type of user messages in memberlist.
pub(crate) const USER: u8 = 8;

// Serf's message types, in the order of its `messages.go`. In a message, the type follows the [`USER`] byte. Type 2 is
// defined in the module `push_pull`.
const LEAVE: u8 = 0;
const JOIN: u8 = 1;
const USER_EVENT: u8 = 3;
const QUERY: u8 = 4;
const QUERY_RESPONSE: u8 = 5;
const RELAY: u8 = 9;

// Flags of queries and query responses in Serf.
const FLAG_ACK: u32 = 1;
const FLAG_NO_BROADCAST: u32 = 2;

// Types of query filters in Serf.
const FILTER_NODES: u8 = 0;
const FILTER_TAG: u8 = 1;

/// Maximum number of names in a query filter. More names do not fit into a datagram anyway.
const MAX_FILTER_NODES: usize = 4096;
/// Maximum number of filters in a query.
const MAX_FILTERS: usize = 64;

pub(super) const NANOSECONDS_PER_MS: u64 = 1_000_000;

pub(crate) fn encode(message: &SerfMessage) -> Vec<u8> {
    match message {
        SerfMessage::UserEvent(m) => write_user_event(m, m.stamp),
        SerfMessage::Query(m) => write_query(m),
        SerfMessage::QueryResponse(m) => write_response(m),
        SerfMessage::Relay(m) => write_relay(m),
    }
}

/// Decodes a Serf message without the leading [`USER`] byte.
pub(crate) fn decode(bytes: &[u8]) -> Result<Message, WireError> {
    let (&tag, body) = bytes.split_first().ok_or(WireError::Empty)?;
    match tag {
        LEAVE => decode_message("leave intent", body, read_leave),
        JOIN => decode_message("join intent", body, read_join),
        USER_EVENT => decode_message("user event", body, read_user_event),
        QUERY => decode_message("query", body, read_query),
        QUERY_RESPONSE => decode_message("query response", body, read_response),
        RELAY => read_relay(&mut Reader::new(body)).map(Message::from).map_err(WireError::malformed("relay")),
        other => Err(WireError::UnknownType(other)),
    }
}

fn user_message_writer(tag: u8, fields: usize) -> Writer {
    let mut w = Writer { out: vec![USER, tag] };
    w.write_map_len(fields);
    w
}

pub(crate) fn write_join(m: &JoinIntent) -> Vec<u8> {
    let mut w = user_message_writer(JOIN, 2);
    w.field("LTime").write_uint(m.ltime.0);
    w.field("Node").write_bytes(m.node.as_bytes());
    w.out
}

fn read_join(r: &Record) -> Result<JoinIntent, DecodeError> {
    Ok(JoinIntent { ltime: read_ltime(r)?, node: r.field("Node").read_node_name()? })
}

fn read_ltime(r: &Record) -> Result<LamportTime, DecodeError> {
    r.field("LTime").read_int().map(LamportTime)
}

pub(crate) fn write_leave(m: &LeaveIntent) -> Vec<u8> {
    let mut w = user_message_writer(LEAVE, 3);
    w.field("LTime").write_uint(m.ltime.0);
    w.field("Node").write_bytes(m.node.as_bytes());
    w.field("Prune").write_bool(m.prune);
    w.out
}

fn read_leave(r: &Record) -> Result<LeaveIntent, DecodeError> {
    Ok(LeaveIntent {
        ltime: read_ltime(r)?,
        node: r.field("Node").read_node_name()?,
        prune: r.field("Prune").read_bool()?,
    })
}

// Empty payloads are encoded as empty strings, not as nil. Newer HashiCorp agents pass a nil payload on to their RPC
// clients, and some clients crash on nil.

pub(super) fn write_user_event(m: &UserEvent, stamp: Option<Stamp>) -> Vec<u8> {
    let mut w = user_message_writer(USER_EVENT, if stamp.is_some() { 5 } else { 4 });
    w.field("CC").write_bool(m.coalesce);
    w.field("LTime").write_uint(m.ltime.0);
    w.field("Name").write_bytes(m.name.as_bytes());
    w.field("Payload").write_bytes(&m.payload);
    write_stamp(&mut w, stamp);
    w.out
}

/// Writes the timestamp of a user event, if the event has one. The field name is a single letter, so that the whole
/// field takes only 16 bytes.
pub(super) fn write_stamp(w: &mut Writer, stamp: Option<Stamp>) {
    if let Some(stamp) = stamp {
        w.field("S").write_bytes(&stamp.to_bytes());
    }
}

/// Decodes a user event. Events inside a push/pull lack the Lamport time and the coalesce flag, which then default to 0
/// and `false`.
pub(crate) fn read_user_event(r: &Record) -> Result<UserEvent, DecodeError> {
    Ok(UserEvent {
        ltime: read_ltime(r)?,
        name: r.field("Name").read_bytes()?.into(),
        payload: r.field("Payload").read_bytes()?.to_vec(),
        coalesce: r.field("CC").read_bool()?,
        stamp: r.field("S").read_bytes().ok().and_then(Stamp::from_bytes),
    })
}

fn write_query(m: &Query) -> Vec<u8> {
    let mut w = user_message_writer(QUERY, 11);
    w.field("Addr").write_ip(m.source.addr.ip());
    w.field("Filters").write_list_len_or_nil(m.filters.len());
    for filter in &m.filters {
        write_filter(&mut w, filter);
    }
    let flags = if m.ack { FLAG_ACK } else { 0 } | if m.no_broadcast { FLAG_NO_BROADCAST } else { 0 };
    w.field("Flags").write_uint(flags);
    w.field("ID").write_uint(m.id);
    w.field("LTime").write_uint(m.ltime.0);
    w.field("Name").write_bytes(m.name.as_bytes());
    w.field("Payload").write_bytes(&m.payload);
    w.field("Port").write_uint(m.source.addr.port());
    w.field("RelayFactor").write_uint(m.relay_factor);
    w.field("SourceNode").write_bytes(m.source.node.as_bytes());
    // The maximum duration in Go is 2^63 - 1 nanoseconds.
    let timeout = m.timeout_ms.saturating_mul(NANOSECONDS_PER_MS).min(i64::MAX as u64);
    w.field("Timeout").write_uint(timeout);
    w.out
}

fn write_filter(w: &mut Writer, filter: &QueryFilter) {
    let mut inner = Writer::default();
    match filter {
        QueryFilter::Nodes(nodes) => {
            inner.out.push(FILTER_NODES);
            inner.write_list_len(nodes.len());
            for node in nodes {
                inner.write_bytes(node.as_bytes());
            }
        }
        QueryFilter::Tag { tag, expression } => {
            inner.out.push(FILTER_TAG);
            inner.write_map_len(2);
            inner.field("Expr").write_bytes(expression.as_bytes());
            inner.field("Tag").write_bytes(tag.as_bytes());
        }
    }
    w.write_bytes(&inner.out);
}

fn read_filter(bytes: &[u8]) -> Result<QueryFilter, DecodeError> {
    let mut r = Reader::new(bytes);
    match r.read_raw_byte()? {
        FILTER_NODES => {
            let count = r.read_list_len()?;
            if count > MAX_FILTER_NODES {
                return Err(DecodeError::OutOfRange("the number of nodes"));
            }
            let mut nodes = Vec::new();
            for _ in 0..count {
                // Skip invalid names, for example empty ones. They match no member, and the other names remain valid.
                nodes.extend(NodeName::new(r.read_bytes()?).ok());
            }
            Ok(QueryFilter::Nodes(nodes))
        }
        FILTER_TAG => {
            let r = r.read_record()?;
            let tag = r.field("Tag").read_bytes()?.into();
            let expression = r.field("Expr").read_bytes()?.into();
            Ok(QueryFilter::Tag { tag, expression })
        }
        _ => Err(DecodeError::UnexpectedType("known filter")),
    }
}

fn read_query(r: &Record) -> Result<Query, DecodeError> {
    let mut filters = r.field("Filters");
    let count = filters.read_list_len()?;
    if count > MAX_FILTERS {
        return Err(DecodeError::OutOfRange("the number of filters"));
    }
    let flags: u32 = r.field("Flags").read_int()?;
    Ok(Query {
        ltime: read_ltime(r)?,
        id: r.field("ID").read_int()?,
        source: read_source_fields(r.field("SourceNode"), r.field("Addr"), r.field("Port"))?,
        filters: (0..count).map(|_| read_filter(filters.read_bytes()?)).collect::<Result<_, _>>()?,
        ack: flags & FLAG_ACK != 0,
        no_broadcast: flags & FLAG_NO_BROADCAST != 0,
        relay_factor: r.field("RelayFactor").read_int()?,
        timeout_ms: r.field("Timeout").read_int::<u64>()?.div_ceil(NANOSECONDS_PER_MS),
        name: r.field("Name").read_bytes()?.into(),
        payload: r.field("Payload").read_bytes()?.to_vec(),
    })
}

fn write_response(m: &QueryResponse) -> Vec<u8> {
    let mut w = Writer::with_type(USER);
    append_response(&mut w, m);
    w.out
}

/// Appends the type of a query response and its fields.
fn append_response(w: &mut Writer, m: &QueryResponse) {
    // HashiCorp's dialect has no equivalent of `AckOnly` and `Declined`, so they are encoded as acks.
    let flags = if m.kind == ResponseKind::Payload { 0 } else { FLAG_ACK };
    w.out.push(QUERY_RESPONSE);
    w.write_map_len(5);
    w.field("Flags").write_uint(flags);
    w.field("From").write_bytes(m.from.as_bytes());
    w.field("ID").write_uint(m.id);
    w.field("LTime").write_uint(m.ltime.0);
    match m.kind {
        ResponseKind::Payload => w.field("Payload").write_bytes(&m.payload),
        ResponseKind::Ack | ResponseKind::AckOnly | ResponseKind::Declined => {
            w.field("Payload").write_bytes_or_nil(&m.payload)
        }
    };
}

fn read_response(r: &Record) -> Result<QueryResponse, DecodeError> {
    let flags: u32 = r.field("Flags").read_int()?;
    Ok(QueryResponse {
        ltime: read_ltime(r)?,
        id: r.field("ID").read_int()?,
        from: r.field("From").read_node_name()?,
        kind: if flags & FLAG_ACK != 0 { ResponseKind::Ack } else { ResponseKind::Payload },
        payload: r.field("Payload").read_bytes()?.to_vec(),
        is_relayed: false,
    })
}

/// Encodes a header with the address of the receiver, followed by the query response in its usual encoding.
fn write_relay(m: &Relay) -> Vec<u8> {
    let mut w = user_message_writer(RELAY, 2);
    w.field("DestAddr").write_map_len(3);
    w.field("IP").write_ip(m.to.addr.ip());
    w.field("Port").write_uint(m.to.addr.port());
    w.field("Zone").write_bytes(&[]);
    w.field("DestName").write_bytes(m.to.node.as_bytes());
    append_response(&mut w, &m.response);
    w.out
}

fn read_relay(r: &mut Reader) -> Result<Relay, DecodeError> {
    let header = r.read_record()?;
    let addr = header.field("DestAddr").read_record()?;
    let to = read_source_fields(header.field("DestName"), addr.field("IP"), addr.field("Port"))?;
    if r.read_raw_byte()? != QUERY_RESPONSE {
        return Err(DecodeError::UnexpectedType("query response"));
    }
    Ok(Relay { to, response: read_response(&r.read_record()?)? })
}
