//! Payloads of the internal queries that list or change encryption keys.

use super::read_payload;
use crate::model::{Problem, Text};
use crate::wire::msgpack::{Reader, Writer};
use std::fmt;
use zeroize::Zeroizing;

const KEY_REQUEST: u8 = 7;
const KEY_RESPONSE: u8 = 8;

/// Whether a member saves changes to its keyring on disk, or keeps them only in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyStorage {
    /// The member writes each change to its keyring file before the change takes effect.
    File,
    /// The member loses all changes when it stops.
    Memory,
    /// The member does not report where it stores its keys. This is the case for HashiCorp's agents.
    #[default]
    Unreported,
}

impl KeyStorage {
    /// Reads the optional field `Saved` of a message.
    pub fn from_saved(saved: Option<bool>) -> KeyStorage {
        match saved {
            Some(true) => KeyStorage::File,
            Some(false) => KeyStorage::Memory,
            None => KeyStorage::Unreported,
        }
    }

    /// Returns the value of the optional field `Saved` of a message.
    pub fn to_saved(self) -> Option<bool> {
        match self {
            KeyStorage::File => Some(true),
            KeyStorage::Memory => Some(false),
            KeyStorage::Unreported => None,
        }
    }
}

/// Request to change a key (`keyRequest` in Serf).
#[derive(Clone, PartialEq, Eq)]
pub struct KeyRequest {
    /// Raw bytes of the key. The length has not been validated yet.
    pub key: Zeroizing<Vec<u8>>,
    /// Checksums of the keys that a key rotation expects: the old keys and the new key. A member that has any other key
    /// rejects the request. `None` if the request is not part of a rotation.
    pub known_keys: Option<Vec<u32>>,
}

impl fmt::Debug for KeyRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyRequest")
    }
}

/// Response of a member to a key query (`nodeKeyResponse` in Serf).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeKeyResponse {
    /// Whether the member has executed the request.
    pub done: bool,
    /// Error message, or additional information.
    pub message: String,
    /// Keys of the member in base64. Only for `list-keys`.
    pub keys: Vec<String>,
    /// Primary key of the member in base64. Only for `list-keys`.
    pub primary: String,
    /// Whether the member saves its keys in a file or only in memory. Only for `list-keys`.
    pub storage: KeyStorage,
    /// Name of a host that the member has reaped, and that may only be off, or empty. Only for `list-keys`.
    pub reaped: Text,
}

impl NodeKeyResponse {
    /// Creates the response to a request that has failed.
    pub fn failed(error: impl ToString) -> NodeKeyResponse {
        NodeKeyResponse { message: error.to_string(), ..NodeKeyResponse::default() }
    }
}

/// Encodes a key request (`keyRequest` in Serf). `key` is empty to list the keys.
pub fn write_key_request(key: &[u8]) -> Vec<u8> {
    let mut w = Writer::start_message(KEY_REQUEST, 1);
    w.field("Key").write_bytes(key);
    w.out
}

/// Encodes a key request that is part of a key rotation. HashiCorp's agents ignore the extra field `KnownKeys`.
pub fn write_rotation_request(key: &[u8], known_keys: &[u32]) -> Vec<u8> {
    let mut w = Writer::start_message(KEY_REQUEST, 2);
    w.field("Key").write_bytes(key);
    w.field("KnownKeys").write_list_len(known_keys.len());
    known_keys.iter().for_each(|checksum| w.write_uint(*checksum));
    w.out
}

pub fn read_key_request(bytes: &[u8]) -> Result<KeyRequest, Problem> {
    read_payload(KEY_REQUEST, bytes, |r| {
        let mut known = r.field("KnownKeys");
        let known_keys = if known.skip_nil() {
            None
        } else {
            Some((0..known.read_list_len()?).map(|_| known.read_int()).collect::<Result<_, _>>()?)
        };
        Ok(KeyRequest { key: r.field("Key").read_bytes()?.to_vec().into(), known_keys })
    })
}

/// Encodes a response to a key query, with the fields in the same order as in Serf. HashiCorp's agents ignore the extra
/// fields `Saved` and `Reaped`.
pub fn write_key_response(response: &NodeKeyResponse) -> Vec<u8> {
    let saved = response.storage.to_saved();
    let has_reaped = !response.reaped.is_empty();
    let mut w =
        Writer::start_message(KEY_RESPONSE, 4 + usize::from(saved.is_some()) + usize::from(has_reaped));
    w.field("Result").write_bool(response.done);
    w.field("Message").write_bytes(response.message.as_bytes());
    w.field("Keys").write_list_len_or_nil(response.keys.len());
    response.keys.iter().for_each(|key| w.write_bytes(key.as_bytes()));
    w.field("PrimaryKey").write_bytes(response.primary.as_bytes());
    if let Some(saved) = saved {
        w.field("Saved").write_bool(saved);
    }
    if has_reaped {
        w.field("Reaped").write_bytes(response.reaped.as_bytes());
    }
    w.out
}

/// Decodes a response to a key query. Older HashiCorp agents omit the primary key.
pub fn read_key_response(bytes: &[u8]) -> Result<NodeKeyResponse, Problem> {
    // Invalid UTF-8 is replaced instead of being rejected.
    let text = |r: &mut Reader| r.read_bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    read_payload(KEY_RESPONSE, bytes, |r| {
        let mut keys = r.field("Keys");
        let mut saved = r.field("Saved");
        let saved = if saved.skip_nil() { None } else { Some(saved.read_bool()?) };
        Ok(NodeKeyResponse {
            done: r.field("Result").read_bool()?,
            message: text(&mut r.field("Message"))?,
            keys: (0..keys.read_list_len()?).map(|_| text(&mut keys)).collect::<Result<_, _>>()?,
            primary: text(&mut r.field("PrimaryKey"))?,
            storage: KeyStorage::from_saved(saved),
            reaped: r.field("Reaped").read_bytes()?.into(),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn key_request_has_the_encoding_of_serf() {
        let bytes = write_key_request(b"0123456789abcdef");
        assert_eq!(bytes, b"\x07\x81\xa3Key\xb00123456789abcdef");
        assert_eq!(**read_key_request(&bytes).unwrap().key, *b"0123456789abcdef");
        assert_eq!(write_key_request(b""), b"\x07\x81\xa3Key\xa0");
        // The key is encoded as nil, as binary data, and as a string. The last request has no `Key` field.
        for (bytes, key) in [
            (&b"\x07\x81\xa3Key\xc0"[..], &b""[..]),
            (b"\x07\x81\xa3Key\xc4\x02\xff\x00", b"\xff\x00"),
            (b"\x07\x81\xa3Key\xa2\xff\x00", b"\xff\x00"),
            (b"\x07\x80", b""),
        ] {
            assert_eq!(
                read_key_request(bytes).map(|request| request.key.to_vec()),
                Ok(key.to_vec()),
                "{bytes:?}"
            );
        }
    }

    #[test]
    fn only_the_request_of_a_rotation_has_known_keys() {
        let bytes = write_rotation_request(b"k", &[7, u32::MAX]);
        assert_eq!(bytes, b"\x07\x82\xa3Key\xa1k\xa9KnownKeys\x92\x07\xce\xff\xff\xff\xff");
        assert_eq!(read_key_request(&bytes).unwrap().known_keys, Some(vec![7, u32::MAX]));
        assert_eq!(read_key_request(&write_key_request(b"k")).unwrap().known_keys, None);
    }

    #[test]
    fn key_response_has_the_encoding_of_serf() {
        let listed = NodeKeyResponse {
            done: true,
            message: String::new(),
            keys: vec!["a=".into(), "b=".into()],
            primary: "a=".into(),
            ..NodeKeyResponse::default()
        };
        let bytes = b"\x08\x84\xa6Result\xc3\xa7Message\xa0\xa4Keys\x92\xa2a=\xa2b=\xaaPrimaryKey\xa2a=";
        assert_eq!(write_key_response(&listed), bytes);
        assert_eq!(read_key_response(bytes), Ok(listed));

        let failed = NodeKeyResponse::failed("no");
        let bytes = b"\x08\x84\xa6Result\xc2\xa7Message\xa2no\xa4Keys\xc0\xaaPrimaryKey\xa0";
        assert_eq!(write_key_response(&failed), bytes);
        assert_eq!(read_key_response(bytes), Ok(failed.clone()));
        let older = b"\x08\x83\xa6Result\xc2\xa7Message\xa2no\xa4Keys\xc0";
        assert_eq!(read_key_response(older), Ok(failed));
    }

    #[test]
    fn invalid_payloads_are_rejected_without_revealing_their_content() {
        assert_eq!(read_key_request(b""), Err("it is empty".into()));
        assert_eq!(read_key_request(b"\x08\x80"), Err("it is of type 8".into()));
        assert_eq!(read_key_response(b"\x07\x80"), Err("it is of type 7".into()));
        for bad in [&b"\x07"[..], b"\x07\x81", b"\x07\xa4hush", b"\x07\x81\xa3Key\x01"] {
            let refused = read_key_request(bad).unwrap_err();
            assert!(!refused.contains("hush"), "{refused}");
        }
        assert!(
            read_key_response(b"\x08\x81\xa4Keys\xdd\xff\xff\xff\xff").is_err(),
            "a list that announces 4 billion keys"
        );
    }

    proptest! {
        #[test]
        fn read_reverses_write(
            done: bool,
            saved: Option<bool>,
            message in ".{0,40}",
            keys in proptest::collection::vec(".{0,44}", 0..20),
            primary in ".{0,44}",
            reaped in ".{0,2}",
        ) {
            let storage = KeyStorage::from_saved(saved);
            let response = NodeKeyResponse { done, message, keys, primary, storage, reaped: reaped.into() };
            prop_assert_eq!(read_key_response(&write_key_response(&response)), Ok(response));
        }

        #[test]
        fn arbitrary_bytes_never_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            for kind in [None, Some(KEY_REQUEST), Some(KEY_RESPONSE)] {
                if let Some(kind) = kind {
                    bytes.insert(0, kind);
                }
                let _ = read_key_request(&bytes);
                let _ = read_key_response(&bytes);
            }
        }
    }
}
