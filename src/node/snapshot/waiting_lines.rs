//! Lines of a snapshot file for the user events that are queued for event handlers. They start with `#`, so HashiCorp's
//! Serf ignores them as comments.
//!
//! ```text
//! # handler: 0c1d2a7f3e9645be 7f3e9645be0c1d2a 45be0c1d2a7f3e96
//! # handlers: 1
//! # waiting: 42 5be0c1d2a7f3e964 51 ZGVwbG95:djI=:ZOnzp9LBAAAAAAAAAA==:0c1d2a7f3e9645be
//! # more: …
//! # protected: 42 5be0c1d2a7f3e964
//! # dequeued: 42 5be0c1d2a7f3e964 0c1d2a7f3e9645be
//! ```
//!
//! A `waiting` line has the Lamport time and the hash of an event, the length of its body, and the body. The body
//! consists of the name, the payload and the timestamp in base64, followed by the keys of the handlers. The timestamp
//! field is empty if the event has none. A long body continues in `more` lines, because the length of a line is
//! limited.
//!
//! A `protected` line records that only hosts of the cluster could send events to the agent when the event arrived. A
//! `dequeued` line records that the event has left the queue of one handler.
//!
//! A `handler` line has the key of a handler, and the hashes of its filters and of its command. A `handlers` line says
//! how many of the latest `handler` lines are the handlers from now on. Edited handlers then inherit the waiting events.

use super::comment::{parse_hash, parse_key};
use super::field::{InvalidLine, parse_utf8};
use super::waiting::{MAX_EVENT_BYTES, Refusal, WaitingEvents};
use crate::model::{EventKey, HandlerIdentity, HandlerKey, Protection, Stamp, UserEvent, WaitingEvent};
use crate::wire::base64_text;

const WAITING: &str = "# waiting: ";
const MORE: &str = "# more: ";
const PROTECTED: &str = "# protected: ";
const DEQUEUED: &str = "# dequeued: ";
const HANDLER: &str = "# handler: ";
const HANDLERS: &str = "# handlers: ";
pub(super) const PREFIXES: [&str; 6] = [WAITING, MORE, PROTECTED, DEQUEUED, HANDLER, HANDLERS];

/// Maximum number of bytes of an encoded event body on one line. The rest continues on `more` lines.
const MAX_PART_BYTES: usize = 900;
/// Maximum length of an encoded event body, in bytes. Encoding less than triples the size of an event. The worst case
/// is a handler key, which grows from 8 to 17 bytes.
const MAX_BODY_BYTES: usize = 3 * MAX_EVENT_BYTES;

pub(super) fn encode_event(key: EventKey, waiting: &WaitingEvent, text: &mut Vec<u8>) {
    let name = base64_text::encode(waiting.event.name.as_bytes());
    let payload = base64_text::encode(&waiting.event.payload);
    let mut body = format!("{}:{}:", *name, *payload);
    if let Some(stamp) = waiting.event.stamp {
        body += &base64_text::encode(&stamp.to_bytes());
    }
    for HandlerKey(handler) in &waiting.handlers {
        body += &format!(":{handler:016x}");
    }
    let header = format!("{WAITING}{} {:016x} {} ", key.ltime, key.hash, body.len());
    let mut prefix = header.as_str();
    for part in body.as_bytes().chunks(MAX_PART_BYTES) {
        text.extend_from_slice(prefix.as_bytes());
        text.extend_from_slice(part);
        text.push(b'\n');
        prefix = MORE;
    }
    if waiting.protection == Protection::Protected {
        text.extend_from_slice(format!("{PROTECTED}{} {:016x}\n", key.ltime, key.hash).as_bytes());
    }
}

pub(super) fn encode_dequeued(key: EventKey, handler: HandlerKey, text: &mut Vec<u8>) {
    text.extend_from_slice(
        format!("{DEQUEUED}{} {:016x} {:016x}\n", key.ltime, key.hash, handler.0).as_bytes(),
    );
}

pub(super) fn encode_identities(identities: &[HandlerIdentity], text: &mut Vec<u8>) {
    for HandlerIdentity { key: HandlerKey(key), filters, command } in identities {
        text.extend_from_slice(format!("{HANDLER}{key:016x} {filters:016x} {command:016x}\n").as_bytes());
    }
    text.extend_from_slice(format!("{HANDLERS}{}\n", identities.len()).as_bytes());
}

/// Event whose body has not been read completely.
#[derive(Debug)]
struct PartialEvent {
    key: EventKey,
    length: usize,
    body: String,
}

#[derive(Debug, Default)]
pub(super) struct WaitingParser {
    partial: Option<PartialEvent>,
    /// Number of events whose last lines are missing.
    num_incomplete: usize,
    /// Content of the `handler` lines since the latest `handlers` line.
    identities: Vec<HandlerIdentity>,
}

impl WaitingParser {
    /// Applies a comment line about queued user events to `events`. Other comment lines are ignored.
    pub(super) fn replay_comment(
        &mut self,
        line: &[u8],
        events: &mut WaitingEvents,
    ) -> Result<(), InvalidLine> {
        if let Some(value) = line.strip_prefix(WAITING.as_bytes()) {
            self.drop_partial_event();
            self.partial = Some(parse_header(parse_utf8(value)?)?);
        } else if let Some(value) = line.strip_prefix(MORE.as_bytes()) {
            self.partial.as_mut().ok_or(InvalidLine)?.body += parse_utf8(value)?;
        } else if let Some(value) = line.strip_prefix(PROTECTED.as_bytes()) {
            events.mark_protected(parse_key(parse_utf8(value)?)?);
        } else if let Some(value) = line.strip_prefix(DEQUEUED.as_bytes()) {
            let (key, handler) = parse_utf8(value)?.rsplit_once(' ').ok_or(InvalidLine)?;
            events.dequeue(parse_key(key)?, HandlerKey(parse_hash(handler)?));
        } else if let Some(value) = line.strip_prefix(HANDLER.as_bytes()) {
            self.identities.push(parse_identity(parse_utf8(value)?)?);
        } else if let Some(value) = line.strip_prefix(HANDLERS.as_bytes()) {
            let mut identities = std::mem::take(&mut self.identities);
            let count: usize = parse_utf8(value)?.parse().map_err(|_| InvalidLine)?;
            // Surplus lines are the remains of a list that a crash has cut off.
            events.configure(identities.split_off(identities.len().checked_sub(count).ok_or(InvalidLine)?));
        }
        let Some(complete) = self.partial.take_if(|partial| partial.body.len() >= partial.length) else {
            return Ok(());
        };
        match events.insert(complete.key, parse_body(&complete)?) {
            Ok(()) | Err(Refusal::AlreadyStored) => Ok(()),
            Err(Refusal::NoRoom) => Err(InvalidLine),
        }
    }

    fn drop_partial_event(&mut self) {
        if self.partial.take().is_some() {
            self.num_incomplete += 1;
        }
    }

    /// Returns the number of events whose last lines are missing.
    pub(super) fn finish(mut self) -> usize {
        self.drop_partial_event();
        self.num_incomplete
    }
}

fn parse_identity(text: &str) -> Result<HandlerIdentity, InvalidLine> {
    let [key, filters, command] = text.split(' ').collect::<Vec<_>>()[..] else { return Err(InvalidLine) };
    Ok(HandlerIdentity {
        key: HandlerKey(parse_hash(key)?),
        filters: parse_hash(filters)?,
        command: parse_hash(command)?,
    })
}

fn parse_header(text: &str) -> Result<PartialEvent, InvalidLine> {
    let (text, body) = text.rsplit_once(' ').ok_or(InvalidLine)?;
    let (key, length) = text.rsplit_once(' ').ok_or(InvalidLine)?;
    let length = length.parse().ok().filter(|length| *length <= MAX_BODY_BYTES).ok_or(InvalidLine)?;
    Ok(PartialEvent { key: parse_key(key)?, length, body: body.to_string() })
}

fn parse_body(complete: &PartialEvent) -> Result<WaitingEvent, InvalidLine> {
    let mut fields = complete.body.split(':');
    let name = decode_field(fields.next())?.as_slice().into();
    let payload = decode_field(fields.next())?;
    let stamp = match decode_field(fields.next())?.as_slice() {
        [] => None,
        bytes => Some(Stamp::from_bytes(bytes).ok_or(InvalidLine)?),
    };
    let mut handlers = Vec::new();
    for field in fields {
        handlers.push(HandlerKey(parse_hash(field)?));
    }
    // The flag for coalescing is not stored, because handlers do not receive it.
    let event = UserEvent { ltime: complete.key.ltime, name, payload, coalesce: false, stamp };
    // Verify the hash in the event's key, so that a handler never runs with a corrupt payload.
    let is_intact = event.key() == complete.key && complete.body.len() == complete.length;
    let waiting = WaitingEvent { event, handlers, protection: Protection::Unprotected };
    if is_intact && !waiting.handlers.is_empty() { Ok(waiting) } else { Err(InvalidLine) }
}

fn decode_field(field: Option<&str>) -> Result<Vec<u8>, InvalidLine> {
    base64_text::decode(field.ok_or(InvalidLine)?).map(|bytes| bytes.to_vec()).map_err(|_| InvalidLine)
}
