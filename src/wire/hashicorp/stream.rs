//! Messages over TCP in HashiCorp's dialect. The messages do not contain their length, so the end of a message has to
//! be found by parsing it. [`StreamScanner`] parses the bytes as they arrive.

use super::memberlist::{ACK, PING, read_ack, read_ping, write_ack, write_ping};
use super::push_pull::{self, Header, PUSH_PULL};
use super::serf::{self, USER};
use crate::wire::compression::{self, COMPRESSED};
use crate::wire::error::WireError;
use crate::wire::frame::{FrameError, FrameScanner};
use crate::wire::msgpack::{DecodeError, Reader, Record, Writer};
use crate::wire::stream_message::{MAX_DECOMPRESSED, MAX_FRAME, MAX_SMALL_FRAME, StreamMessage};

const ERROR: u8 = 13;

/// Maximum size of a compressed message in bytes. Compression reduces the size of a push/pull to about a third.
const MAX_COMPRESSED: usize = MAX_FRAME / 2;
/// Maximum size of the record for one member in a push/pull, in bytes.
const MAX_ROW: usize = 4096;
/// Maximum size of a Serf message over TCP in bytes. Sufficient for a user event of the maximum size.
const MAX_USER_FRAME: usize = 16 * 1024;

/// Scanner that finds the end of a message while its bytes arrive. Each value is scanned only once.
#[derive(Clone, Debug, Default)]
pub(crate) struct StreamScanner {
    /// Number of bytes before the value that is being scanned.
    position: usize,
    value: FrameScanner,
    /// Header of the message, once it has been scanned. Its field `rows` counts the rows that remain to be scanned.
    header: Option<Header>,
}

impl StreamScanner {
    /// Returns the total size of the message at the start of `buffer`, or `None` if the size is not known yet. Returns
    /// an error as soon as the message is known to be invalid.
    pub(crate) fn frame_len(&mut self, buffer: &[u8]) -> Result<Option<usize>, WireError> {
        let Some(&tag) = buffer.first() else { return Ok(None) };
        let max_value = match tag {
            PUSH_PULL => MAX_ROW,
            COMPRESSED => MAX_COMPRESSED,
            PING | ACK | ERROR => MAX_SMALL_FRAME,
            USER => MAX_USER_FRAME,
            other => return Err(WireError::UnknownType(other)),
        };
        // Skip the type byte, which precedes the first value.
        self.position = self.position.max(1);
        while self.header.is_none_or(|header| header.rows > 0) {
            let rest = buffer.get(self.position..).unwrap_or_default();
            let scanned = self.value.scan(rest, max_value).map_err(|error| match error {
                FrameError::TooLarge(limit) => WireError::TooLong { len: rest.len().max(limit + 1), limit },
                FrameError::Reserved => WireError::Malformed { what: "stream", why: error.to_string() },
            });
            let Some(len) = scanned? else { return Ok(None) };
            self.position = check_frame_len(self.position + len)?;
            match &mut self.header {
                Some(header) => header.rows -= 1,
                None => self.header = Some(read_header(tag, rest.get(..len).unwrap_or_default())?),
            }
        }
        let rest = self.header.map_or(0, |header| header.serf_len as usize);
        check_frame_len(self.position + rest).map(Some)
    }
}

/// Decodes the first value of a message, which announces how much data follows: the rows and Serf's part of a
/// push/pull, or the body of a user message.
fn read_header(tag: u8, value: &[u8]) -> Result<Header, WireError> {
    let mut r = Reader::new(value);
    let header = match tag {
        PUSH_PULL => Header::read(&mut r),
        USER => read_user_header(&mut r).map(|len| Header { serf_len: len as u64, ..Header::default() }),
        _ => Ok(Header::default()),
    };
    let header = header.map_err(WireError::malformed("stream"))?;
    // Each announced row takes at least one byte, so the header gives a minimum size for the message. If even that size
    // is over the limit, reject the message without waiting for the rest.
    check_frame_len(usize::try_from(header.rows.saturating_add(header.serf_len)).unwrap_or(usize::MAX))?;
    Ok(header)
}

fn check_frame_len(len: usize) -> Result<usize, WireError> {
    if len > MAX_FRAME { Err(WireError::TooLong { len, limit: MAX_FRAME }) } else { Ok(len) }
}

fn read_user_header(r: &mut Reader) -> Result<usize, DecodeError> {
    let len = r.read_record()?.field("UserMsgLen").read_int()?;
    if len > MAX_USER_FRAME { Err(DecodeError::OutOfRange("the length of a user message")) } else { Ok(len) }
}

/// Encodes a message. Returns `None` if the message exists only in the native dialect.
pub(crate) fn encode(message: &StreamMessage) -> Option<Vec<u8>> {
    Some(match message {
        StreamMessage::PushPull(m) => push_pull::write(m),
        StreamMessage::Ping(m) => write_ping(m),
        StreamMessage::Ack(m) => write_ack(m),
        StreamMessage::Error(error) => {
            let mut w = Writer::start_message(ERROR, 1);
            w.field("Error").write_bytes(error.as_bytes());
            w.out
        }
        StreamMessage::Delta(_) | StreamMessage::DepartureRequest(_) | StreamMessage::DeparturePage(_) => {
            return None;
        }
        StreamMessage::User(m) => {
            let inner = super::encode(m);
            let mut w = Writer::start_message(USER, 1);
            // Drop the type byte of the inner message, because the stream message already starts with the same byte.
            let inner = inner.get(1..).unwrap_or_default();
            w.field("UserMsgLen").write_uint(inner.len() as u64);
            w.out.extend_from_slice(inner);
            w.out
        }
    })
}

/// Decodes a complete message.
pub(crate) fn decode(frame: &[u8]) -> Result<StreamMessage, WireError> {
    if frame.first() != Some(&COMPRESSED) {
        return decode_uncompressed(frame);
    }
    let plain = compression::decompress(frame, MAX_DECOMPRESSED)?;
    if plain.first() == Some(&COMPRESSED) { Err(WireError::Nested) } else { decode_uncompressed(&plain) }
}

fn decode_uncompressed(frame: &[u8]) -> Result<StreamMessage, WireError> {
    let (&tag, body) = frame.split_first().ok_or(WireError::Empty)?;
    let mut r = Reader::new(body);
    let message = match tag {
        PUSH_PULL => push_pull::read(&mut r).map(StreamMessage::PushPull),
        PING => r.read_record().and_then(|r| read_ping(&r)).map(StreamMessage::Ping),
        ACK => r.read_record().and_then(|r| read_ack(&r)).map(StreamMessage::Ack),
        ERROR => r.read_record().and_then(|r| read_error(&r)).map(StreamMessage::Error),
        USER => match read_user_header(&mut r).and_then(|len| r.read_raw_bytes(len)) {
            Ok(inner) => Ok(StreamMessage::User(serf::decode(inner)?)),
            Err(error) => Err(error),
        },
        other => return Err(WireError::UnknownType(other)),
    };
    let message = message.map_err(WireError::malformed("stream message"))?;
    if r.remaining_input().is_empty() { Ok(message) } else { Err(WireError::Truncated) }
}

fn read_error(r: &Record) -> Result<String, DecodeError> {
    Ok(String::from_utf8_lossy(r.field("Error").read_bytes()?).into_owned())
}
