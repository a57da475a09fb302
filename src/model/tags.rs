//! Tags of a member, which are pairs of a key and a value. `wire/tags.rs` encodes them.

use super::text::{Text, split_pair};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use triomphe::ThinArc;

/// Maximum size of encoded tags, in bytes (memberlist's `MetaMaxSize`).
pub const MAX_META_LEN: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tags(pub BTreeMap<Text, Text>);

/// Tags in the encoded form in which they were received. They are decoded only for output, because decoded tags take
/// many times more memory. Clones share one allocation.
#[derive(Clone, PartialEq, Eq)]
pub struct Meta(ThinArc<(), u8>);

impl Meta {
    /// Returns the encoded tags, as sent in an alive message.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0.slice
    }
}

impl<T: AsRef<[u8]>> From<T> for Meta {
    fn from(bytes: T) -> Meta {
        Meta(ThinArc::from_header_and_slice((), bytes.as_ref()))
    }
}

impl Serialize for Meta {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_bytes())
    }
}

impl<'de> Deserialize<'de> for Meta {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Meta, D::Error> {
        serde_bytes::deserialize::<Vec<u8>, D>(deserializer).map(Meta::from)
    }
}

impl fmt::Debug for Meta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.as_bytes().escape_ascii())
    }
}

/// Errors of parsing and encoding tags.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TagsError {
    /// The encoded tags exceed [`MAX_META_LEN`]; the field is their size. Clients match the error text, so it must not
    /// change.
    #[error("Encoded length of tags exceeds limit of {MAX_META_LEN} bytes")]
    TooLarge(usize),
    /// A `key=value` pair has no `=`, or its key is empty.
    #[error("Invalid tag: '{0}' (expected key=value)")]
    NoKey(Text),
    #[error("tags are not a map of strings")]
    Malformed,
}

impl Tags {
    /// Parses `key=value` pairs. The value may be empty or contain further `=`.
    pub fn from_pairs<S: AsRef<[u8]>>(pairs: impl IntoIterator<Item = S>) -> Result<Tags, TagsError> {
        let mut tags = BTreeMap::new();
        for pair in pairs {
            let pair = pair.as_ref();
            let (key, value) = split_pair(pair)
                .filter(|(key, _)| !key.is_empty())
                .ok_or_else(|| TagsError::NoKey(pair.into()))?;
            tags.insert(key.into(), value.into());
        }
        Ok(Tags(tags))
    }

    pub fn value(&self, key: impl AsRef<[u8]>) -> Option<&Text> {
        self.0.get(key.as_ref())
    }

    /// Returns the tags as `k1=v1,k2=v2` in the order of their keys, as in the output of `members` and the input of
    /// event handlers.
    pub fn to_bytes(&self) -> Vec<u8> {
        let pairs = self.0.iter().map(|(k, v)| [k.as_bytes(), v.as_bytes()].join(&b'='));
        pairs.collect::<Vec<_>>().join(&b',')
    }
}

/// Writes the same format as [`Tags::to_bytes`], with invalid UTF-8 replaced.
impl fmt::Display for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.to_bytes()))
    }
}
