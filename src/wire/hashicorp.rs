//! Dialect of HashiCorp agents: memberlist's messages, some of which contain Serf's messages. With this dialect, native
//! members and HashiCorp agents can form one cluster.
//!
//! A message consists of a type byte and a MessagePack map. Data that only native members support is omitted, for
//! example the digest in an ack. Event timestamps and cluster clocks are an exception: they are sent as extra fields,
//! which HashiCorp agents ignore. Native members need these fields, because they also use this dialect with each other,
//! when they join and when the receiver is suspect.
//!
//! | file | content |
//! | --- | --- |
//! | `memberlist`, `serf` | the messages of both layers, with their types |
//! | `push_pull` | push/pull, which has parts of both layers |
//! | `stream` | messages over TCP |

mod memberlist;
mod push_pull;
mod serf;
pub(super) mod stream;

use super::error::WireError;
use super::message::{MembershipMessage, Message, SerfMessage};

pub(crate) fn encode(message: &Message) -> Vec<u8> {
    match message {
        Message::Probe(m) => memberlist::encode(m),
        Message::Membership(MembershipMessage::Alive(m)) => memberlist::write_alive(m),
        Message::Membership(MembershipMessage::Suspect(m)) => memberlist::write_suspect(m),
        Message::Membership(MembershipMessage::Dead(m)) => memberlist::write_dead(m),
        Message::Membership(MembershipMessage::JoinIntent(m)) => serf::write_join(m),
        Message::Membership(MembershipMessage::LeaveIntent(m)) => serf::write_leave(m),
        Message::Serf(m) => serf::encode(m),
        // HashiCorp's dialect has no encoding for these messages, because its agents do not support tree broadcast.
        Message::Dissemination(_) => Vec::new(),
    }
}

/// Returns the size of a user event, query or query response in HashiCorp's dialect, in bytes. Size limits always apply
/// to this size, even if the message is sent in the native dialect. This way, all members agree on whether a message is
/// too large. Memberlist's type byte (as in Serf) and the timestamp of an event are not counted.
pub fn serf_encoded_size(message: &SerfMessage) -> usize {
    let bytes = match message {
        SerfMessage::UserEvent(event) => serf::write_user_event(event, None),
        _ => serf::encode(message),
    };
    bytes.len().saturating_sub(size_of_val(&serf::USER))
}

/// Returns whether `tag` is the type of a ping, an ack or a nack.
pub(crate) fn is_probe_type(tag: u8) -> bool {
    matches!(tag, memberlist::PING | memberlist::INDIRECT_PING | memberlist::ACK | memberlist::NACK)
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Message, WireError> {
    let (&tag, body) = bytes.split_first().ok_or(WireError::Empty)?;
    if tag == serf::USER { serf::decode(body) } else { memberlist::decode(tag, body) }
}

#[cfg(test)]
mod tests;
