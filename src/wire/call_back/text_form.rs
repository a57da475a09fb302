//! The call-back reply in the format of release 1.2.0: an ack with the text `CHECKSUM ADDR ADDR…`, or an error message.
//!
//! The error texts in this file are part of the protocol. Never reword them, and do not use them in messages for users.

use super::reply::{CallBackReply, CallBackResponse};
use crate::wire::message::{Ack, Ping};
use crate::wire::stream_message::StreamMessage;
use std::net::SocketAddr;

/// Sequence number of all requests of release 1.2.0.
const REQUEST_SEQ_NO: u32 = 1;

const BEFORE_NAME: &str = "the name '";
const BEFORE_HOLDER: &str = "' belongs to the member at ";
const AFTER_HOLDER: &str = "; change the host name, or set node_name";
const INACTIVE_HOLDER: &str = ". If that member is gone for good, run 'serf force-leave -prune' for it";

const BEFORE_SEEN_IP: &str = "the connection comes from ";
const BEFORE_STATED_IP: &str = ", not from ";
const AFTER_STATED_IP: &str = "; set -bind";

/// Suffix of the error message from releases before 1.2.0. These releases do not support call backs, and reject the
/// request as a ping for the wrong node name.
const END_OF_TOO_OLD: &str = "', not '_serf_call_back'";
/// Suffix of the error message from an agent that cannot decrypt the request. The first word of the message is left
/// out, because it differs between this program and HashiCorp's Serf.
const END_OF_CANNOT_DECRYPT: &str = " installed keys could decrypt the message";

/// Returns whether the sender of the request can read only the text form.
pub(super) fn is_expected_by(request: &Ping) -> bool {
    request.seq_no == REQUEST_SEQ_NO
}

pub(super) fn write_reply(request: &Ping, reply: &CallBackReply) -> StreamMessage {
    match reply {
        CallBackReply::Accepted { keys_checksum, seeds } => {
            let seeds: Vec<String> = seeds.iter().map(SocketAddr::to_string).collect();
            let payload = format!("{keys_checksum} {}", seeds.join(" ")).into_bytes();
            StreamMessage::Ack(Ack { seq_no: request.seq_no, digest: None, payload })
        }
        CallBackReply::NameTaken { at, is_active } => {
            let name = &request.source.node;
            let end = if *is_active { "" } else { INACTIVE_HOLDER };
            StreamMessage::Error(format!("{BEFORE_NAME}{name}{BEFORE_HOLDER}{at}{AFTER_HOLDER}{end}"))
        }
        CallBackReply::WrongSource { seen } => {
            let stated = request.source.addr.ip();
            StreamMessage::Error(format!("{BEFORE_SEEN_IP}{seen}{BEFORE_STATED_IP}{stated}{AFTER_STATED_IP}"))
        }
    }
}

/// Parses the payload of an ack.
pub(super) fn read_acceptance(payload: &[u8]) -> Option<CallBackReply> {
    let (keys_checksum, seeds) = str::from_utf8(payload).ok()?.split_once(' ')?;
    let seeds: Option<Vec<SocketAddr>> = seeds.split(' ').map(|seed| seed.parse().ok()).collect();
    Some(CallBackReply::Accepted { keys_checksum: keys_checksum.parse().ok()?, seeds: seeds? })
}

/// Parses the text of an error reply. Errors are recognised by how the text starts or ends. Searching the whole text
/// would be unsafe, because it can include a node name, and the name could contain the wording of another error.
pub(super) fn read_error(text: &str) -> Option<CallBackResponse> {
    if text.ends_with(END_OF_TOO_OLD) {
        return Some(CallBackResponse::TooOld);
    }
    if text.ends_with(END_OF_CANNOT_DECRYPT) {
        return Some(CallBackResponse::CannotDecrypt);
    }
    read_name_taken(text).or_else(|| read_wrong_source(text)).map(CallBackResponse::Reply)
}

fn read_name_taken(text: &str) -> Option<CallBackReply> {
    let is_active = !text.ends_with(INACTIVE_HOLDER);
    let text = text.strip_suffix(INACTIVE_HOLDER).unwrap_or(text).strip_suffix(AFTER_HOLDER)?;
    let (_, at) = text.rsplit_once(BEFORE_HOLDER)?;
    Some(CallBackReply::NameTaken { at: at.parse().ok()?, is_active })
}

fn read_wrong_source(text: &str) -> Option<CallBackReply> {
    let (seen, _) = text.strip_prefix(BEFORE_SEEN_IP)?.split_once(BEFORE_STATED_IP)?;
    Some(CallBackReply::WrongSource { seen: seen.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::super::{read_response, write_reply};
    use super::{Ack, CallBackReply, CallBackResponse, Ping, SocketAddr, StreamMessage};
    use crate::model::NodeName;
    use crate::wire::WireError;
    use crate::wire::message::Source;

    fn request_of_1_2_0(name: &str) -> Ping {
        let source = Source { node: NodeName::new(name).unwrap(), addr: "10.0.0.2:7946".parse().unwrap() };
        Ping { seq_no: 1, node: NodeName::new("_serf_call_back").unwrap(), source }
    }

    fn error(text: &str) -> StreamMessage {
        StreamMessage::Error(text.into())
    }

    #[test]
    fn replies_have_the_bytes_of_1_2_0() {
        let at: SocketAddr = "10.0.0.1:7946".parse().unwrap();
        let seeds = vec![at, "[fd00::1]:80".parse().unwrap()];
        let payload = b"4000000000 10.0.0.1:7946 [fd00::1]:80".to_vec();
        for (reply, message) in [
            (
                CallBackReply::Accepted { keys_checksum: 4_000_000_000, seeds },
                StreamMessage::Ack(Ack { seq_no: 1, digest: None, payload }),
            ),
            (
                CallBackReply::NameTaken { at, is_active: true },
                error(
                    "the name 'web' belongs to the member at 10.0.0.1:7946; change the host name, or set node_name",
                ),
            ),
            (
                CallBackReply::NameTaken { at, is_active: false },
                error(
                    "the name 'web' belongs to the member at 10.0.0.1:7946; change the host name, or set node_name. \
                     If that member is gone for good, run 'serf force-leave -prune' for it",
                ),
            ),
            (
                CallBackReply::WrongSource { seen: at.ip() },
                error("the connection comes from 10.0.0.1, not from 10.0.0.2; set -bind"),
            ),
        ] {
            assert_eq!(write_reply(&request_of_1_2_0("web"), &reply), message);
            assert_eq!(read_response(message), CallBackResponse::Reply(reply));
        }
    }

    #[test]
    fn errors_of_released_agents_are_recognised() {
        let label = "its label 'decrypt' is not the label of this cluster";
        for (text, expected) in [
            ("this is 'decrypt', not '_serf_call_back'", CallBackResponse::TooOld),
            ("no installed keys could decrypt the message", CallBackResponse::CannotDecrypt),
            ("No installed keys could decrypt the message", CallBackResponse::CannotDecrypt),
            (label, CallBackResponse::Rejected(label.into())),
        ] {
            assert_eq!(read_response(error(text)), expected, "{text}");
        }
    }

    /// An agent that cannot decrypt a request cannot recognize it as a call back. The agent therefore sends a generic
    /// error text instead of a `CallBackReply`.
    #[test]
    fn this_release_reports_a_missing_key_like_the_earlier_ones() {
        let message = error(&WireError::Undecryptable.to_string());
        assert_eq!(read_response(message), CallBackResponse::CannotDecrypt);
    }

    #[test]
    fn name_cannot_change_the_meaning_of_a_refusal() {
        let reply = CallBackReply::NameTaken { at: "10.0.0.1:7946".parse().unwrap(), is_active: true };
        for name in [
            "decrypt",
            "no installed keys could decrypt the message",
            "a', not '_serf_call_back'",
            "a' belongs to the member at 10.0.0.9:1",
        ] {
            let message = write_reply(&request_of_1_2_0(name), &reply);
            assert_eq!(read_response(message), CallBackResponse::Reply(reply.clone()), "{name}");
        }
    }
}
