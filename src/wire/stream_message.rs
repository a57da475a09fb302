//! Messages over TCP, and their maximum sizes. The modules `stream` and `hashicorp::stream` implement the framing.

use super::delta::DeltaMessage;
use super::departures::{DeparturePage, DepartureRequest};
use super::message::{Ack, Message, Ping, PushPull};

/// Maximum size of the body of any message in bytes. Sufficient for a push/pull with about 50,000 members.
pub const MAX_FRAME: usize = 8 << 20;
/// Maximum size of a decompressed message in bytes. Sufficient for a push/pull with about 40,000 members.
pub const MAX_DECOMPRESSED: usize = 5888 * 1024;
/// Maximum body size of a delta sync message, in bytes. Sufficient for the recent user events and the ids of all rows
/// in the membership table.
pub const MAX_DELTA_FRAME: usize = 4 << 20;
/// Maximum body size of a message that carries a query response, in bytes. Sufficient for the largest configurable
/// response plus its headers.
pub const MAX_RESPONSE_FRAME: usize = MAX_RESPONSE + 4096;
/// Maximum configurable size of a query response in bytes.
pub const MAX_RESPONSE: usize = 1 << 20;
/// Maximum size of the body of small messages, such as pings, acks and errors, in bytes.
pub const MAX_SMALL_FRAME: usize = 4096;

/// Message that is sent over TCP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamMessage {
    /// State of the sender. The receiver responds with its own state.
    PushPull(PushPull),
    /// Ping to a member that has not responded over UDP, or that is listed as failed or left.
    Ping(Ping),
    Ack(Ack),
    /// Reason why the sender rejects the request.
    Error(String),
    /// Message of a delta sync. Native dialect only.
    Delta(DeltaMessage),
    /// Request for failed, left and pruned members. Native dialect only.
    DepartureRequest(DepartureRequest),
    DeparturePage(DeparturePage),
    /// Message of a type that is normally sent in a datagram. Native members accept any such message over TCP, but send
    /// only query responses that are too large for a datagram.
    User(Message),
}
