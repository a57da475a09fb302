//! Cluster label and encryption of datagrams and streams, with memberlist's layout:
//!
//! ```text
//! datagram   [244  length  label]  sealed(content)
//! stream     [244  length  label]  10  length, u32 big-endian  sealed(content)
//! ```
//!
//! The label separates clusters that could otherwise merge by accident. The label is sent in plaintext, and on a stream
//! only by the side that opened the connection. Encryption authenticates the label together with the content (on
//! streams, also the type and the length). This prevents a message from being replayed in another cluster that has the
//! same keys. Nested labels and nested encryption are rejected.
//!
//! To enable encryption in a running cluster, restart each member three times with different settings. First, members
//! accept encrypted messages, but do not send them (`verify_incoming` and `verify_outgoing` are off). Then they send
//! encrypted messages (`verify_outgoing`). Finally, they reject all others (`verify_incoming`).

use super::datagram::FIRST_NATIVE_TAG;
use super::error::WireError;
use super::seal;
use super::seal::SharedKeyring;
use super::stream::{self, MAX_SEALED_FRAME, StreamMessage};
use crate::model::Label;
use std::borrow::Cow;

const LABEL: u8 = 244;
/// Type byte of an encrypted message on a TCP stream (`encryptMsg` in memberlist).
const SEALED: u8 = 10;
/// Size of the type and length before a label, in bytes.
const LABEL_HEADER: usize = 2;
/// Size of the type and length before the encrypted content of a stream, in bytes.
const SEALED_HEADER: usize = 5;
/// Highest type of an unencrypted memberlist message (`errMsg`).
const LAST_TYPE: u8 = 13;

/// Returns the size of the label plus its header in bytes, or 0 if the label is empty.
fn label_header_len(label: &Label) -> usize {
    if label.is_empty() { 0 } else { LABEL_HEADER + label.as_bytes().len() }
}

fn write_label_header(label: &Label, out: &mut Vec<u8>) {
    if !label.is_empty() {
        // The length fits into a byte, see [`Label::MAX_LEN`].
        out.extend_from_slice(&[LABEL, label.as_bytes().len() as u8]);
        out.extend_from_slice(label.as_bytes());
    }
}

/// Returns the label at the start of `bytes` and its total size with the header, or `None` if the label is incomplete.
fn read_label_header(bytes: &[u8]) -> Result<Option<(Label, usize)>, WireError> {
    match *bytes {
        [] | [LABEL] => Ok(None),
        [LABEL, 0, ..] => Err(WireError::Header("the label is empty")),
        [LABEL, len, ref rest @ ..] => {
            let len = usize::from(len);
            Ok(rest.get(..len).map(|label| (Label::from_bytes(label), LABEL_HEADER + len)))
        }
        _ => Ok(Some((Label::default(), 0))),
    }
}

/// Label and encryption settings of this agent, for sent and received messages.
#[derive(Clone, Debug)]
pub struct Envelope {
    /// Label of the cluster. Empty if no label is configured.
    pub label: Label,
    /// Keyring, or `None` without encryption.
    pub keyring: Option<SharedKeyring>,
    /// Whether unencrypted messages are rejected. Without a keyring, the setting has no effect.
    pub verify_incoming: bool,
    /// Whether sent messages are encrypted. Without a keyring, the setting has no effect.
    pub verify_outgoing: bool,
}

impl Default for Envelope {
    /// Returns settings without a label and without encryption.
    fn default() -> Envelope {
        Envelope { label: Label::default(), keyring: None, verify_incoming: true, verify_outgoing: true }
    }
}

/// Error of the kernel's random number generator, which is required for encryption.
pub type NoEntropy = getrandom::Error;

/// Side of a TCP connection that sent a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Process that has opened the stream.
    Opener,
    /// Process that has accepted the stream.
    Acceptor,
}

impl Envelope {
    /// Returns the number of bytes that the label and the encryption add to a datagram.
    pub fn datagram_overhead(&self) -> usize {
        label_header_len(&self.label) + if self.outgoing_keyring().is_some() { seal::OVERHEAD } else { 0 }
    }

    /// Returns the keyring if sent messages are encrypted.
    fn outgoing_keyring(&self) -> Option<&SharedKeyring> {
        self.keyring.as_ref().filter(|_| self.verify_outgoing)
    }

    /// Adds the label to a datagram, and encrypts it if configured.
    pub fn wrap_datagram<'a>(&self, content: &'a [u8]) -> Result<Cow<'a, [u8]>, NoEntropy> {
        if self.datagram_overhead() == 0 {
            return Ok(Cow::Borrowed(content));
        }
        let mut out = Vec::with_capacity(content.len() + self.datagram_overhead());
        write_label_header(&self.label, &mut out);
        match self.outgoing_keyring() {
            Some(keyring) => keyring.load().primary().encrypt(self.label.as_bytes(), content, &mut out)?,
            None => out.extend_from_slice(content),
        }
        Ok(Cow::Owned(out))
    }

    /// Checks the label of a datagram, decrypts it in place, and returns its content.
    ///
    /// If the label matches, the keys are tried in turn until one of them decrypts the datagram.
    pub fn unwrap_datagram<'a>(&self, datagram: &'a mut [u8]) -> Result<&'a [u8], WireError> {
        let (label, len) = match read_label_header(datagram)? {
            Some(header) => header,
            None if datagram.is_empty() => return Err(WireError::Empty),
            None => return Err(WireError::Header("the label is incomplete")),
        };
        let content = datagram.get_mut(len..).unwrap_or_default();
        self.check_label(label, content)?;
        let Some(keyring) = &self.keyring else {
            let sealed = seal::looks_encrypted(content) && !is_plain_ping(content);
            return if sealed { Err(WireError::NoKey) } else { Ok(content) };
        };
        if !seal::looks_encrypted(content) {
            return match content.first() {
                Some(&first) if first > LAST_TYPE && first < FIRST_NATIVE_TAG && self.verify_incoming => {
                    Err(WireError::Header("unknown encryption version"))
                }
                Some(_) if self.verify_incoming => Err(WireError::NotEncrypted),
                Some(_) => Ok(content),
                None => Err(WireError::Empty),
            };
        }
        match seal::decrypt_in_place(keyring.load().keys(), self.label.as_bytes(), content) {
            Ok(range) => reject_nested_envelope(content.get(range).unwrap_or_default()),
            // Decryption failed, but plaintext is allowed, so treat the datagram as plaintext. It may be a ping:
            // memberlist's pings start with the byte 0 or 1, and so do encrypted messages.
            Err(WireError::Undecryptable | WireError::Truncated) if !self.verify_incoming => Ok(content),
            Err(error) => Err(error),
        }
    }

    fn check_label(&self, label: Label, content: &[u8]) -> Result<(), WireError> {
        if content.first() == Some(&LABEL) {
            return Err(WireError::Header("nested labels"));
        }
        if label == self.label { Ok(()) } else { Err(WireError::Label(label)) }
    }

    /// Adds the label to the first message on a stream that this agent has opened, and encrypts the message if
    /// configured.
    pub fn wrap_request(&self, frame: Vec<u8>) -> Result<Vec<u8>, NoEntropy> {
        let mut out = Vec::new();
        write_label_header(&self.label, &mut out);
        self.encrypt_frame(&self.label, frame, out)
    }

    /// Encrypts the response on a stream that another process has opened, if encryption is configured. Responses have
    /// no label.
    pub fn wrap_response(&self, frame: Vec<u8>) -> Result<Vec<u8>, NoEntropy> {
        self.encrypt_frame(&self.label, frame, Vec::new())
    }

    /// Encrypts the error reply for a rejected stream. Decryption succeeds only if both sides use the same cluster
    /// label. If the peer was rejected for having a different label, the reply therefore uses the peer's label.
    pub fn wrap_error(&self, frame: Vec<u8>, error: &WireError) -> Result<Vec<u8>, NoEntropy> {
        match error {
            WireError::Label(remote_label) => self.encrypt_frame(remote_label, frame, Vec::new()),
            _ => self.wrap_response(frame),
        }
    }

    fn encrypt_frame(&self, label: &Label, frame: Vec<u8>, mut out: Vec<u8>) -> Result<Vec<u8>, NoEntropy> {
        let Some(keyring) = self.outgoing_keyring() else {
            if out.is_empty() {
                // There is no label to prepend, so return the frame without copying it.
                return Ok(frame);
            }
            out.extend(frame);
            return Ok(out);
        };
        let start = out.len();
        // The message is always much smaller than 4 GiB, because the size of the membership table is limited.
        let len = (frame.len() + seal::OVERHEAD) as u32;
        out.push(SEALED);
        out.extend_from_slice(&len.to_be_bytes());
        let data = [&out[start..], label.as_bytes()].concat();
        keyring.load().primary().encrypt(&data, &frame, &mut out)?;
        Ok(out)
    }

    /// Decodes the message that `from` has sent on a stream, or returns `None` if it is still incomplete. Returns an
    /// error as soon as the message is known to be invalid. Encrypted messages are decrypted only after they are
    /// complete. Use the same `reader` for all calls on a stream.
    pub fn read_stream_message(
        &self,
        from: Side,
        reader: &mut stream::StreamReader,
        buffer: &mut [u8],
    ) -> Result<Option<StreamMessage>, WireError> {
        let content = match from {
            Side::Acceptor => buffer,
            Side::Opener => {
                let Some((label, len)) = read_label_header(buffer)? else { return Ok(None) };
                let content = buffer.get_mut(len..).unwrap_or_default();
                self.check_label(label, content)?;
                content
            }
        };
        match (content.first(), &self.keyring) {
            (None, _) => Ok(None),
            (Some(&SEALED), None) => Err(WireError::NoKey),
            (Some(&SEALED), Some(keyring)) => self.read_encrypted_frame(content, reader, keyring),
            (Some(_), Some(_)) if self.verify_incoming => Err(WireError::NotEncrypted),
            (Some(_), _) => reader.read_message(content),
        }
    }

    fn read_encrypted_frame(
        &self,
        content: &mut [u8],
        reader: &mut stream::StreamReader,
        keyring: &SharedKeyring,
    ) -> Result<Option<StreamMessage>, WireError> {
        let Some((header, sealed)) = content.split_first_chunk_mut::<SEALED_HEADER>() else {
            return Ok(None);
        };
        let len = u32::from_be_bytes([header[1], header[2], header[3], header[4]]) as usize;
        if len > MAX_SEALED_FRAME {
            return Err(WireError::TooLong { len, limit: MAX_SEALED_FRAME });
        }
        match sealed.len() {
            received if received < len => return Ok(None),
            received if received > len => return Err(WireError::Truncated),
            _ => {}
        }
        let data = [&header[..], self.label.as_bytes()].concat();
        let range = seal::decrypt_in_place(keyring.load().keys(), &data, sealed)?;
        let frame = reject_nested_envelope(sealed.get(range).unwrap_or_default())?;
        reader.read_message(frame)?.map(Some).ok_or(WireError::Truncated)
    }
}

/// Guesses whether the content is an unencrypted memberlist ping. The first byte does not tell, because encrypted
/// messages can start with the same byte. In a ping, the second byte starts a MessagePack map. In an encrypted message,
/// the second byte is random, so the guess is wrong for one in sixteen of them.
fn is_plain_ping(content: &[u8]) -> bool {
    matches!(content.get(1), Some(0x80..=0x8f))
}

/// Returns an error if the decrypted content itself starts with a label or with another layer of encryption.
fn reject_nested_envelope(content: &[u8]) -> Result<&[u8], WireError> {
    match content.first() {
        None => Err(WireError::Empty),
        Some(&LABEL) => Err(WireError::Header("a label inside the encrypted content")),
        Some(&SEALED) => Err(WireError::Header("nested encryption")),
        Some(_) => Ok(content),
    }
}

#[cfg(test)]
mod tests;
