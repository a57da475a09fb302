//! Encoding of tags in alive messages.
//!
//! The encoding is Serf's (`encodeTags`): the byte 255, followed by a MessagePack map of strings. Serf writes strings
//! in the old "raw" format (never `str8`). This program does the same, so that the encoded length, which is limited to
//! 512 bytes, is identical.

use super::msgpack::{Reader, Writer};
use crate::model::{MAX_META_LEN, Meta, Tags, TagsError};
use std::collections::BTreeMap;

/// First byte of encoded tags (`tagMagicByte` in Serf). Agents with Serf protocol 2 or older send no such byte: their
/// metadata is just the name of their role.
const TAG_MAGIC: u8 = 255;

impl Meta {
    /// Decodes the tags. Returns no tags if the data is invalid.
    pub fn tags(&self) -> Tags {
        Tags::decode(self.as_bytes()).unwrap_or_default()
    }

    /// Passes the key and the value of each tag to `visit`. This is much faster than [`Meta::tags`], because it
    /// allocates nothing. It stops at invalid data, and does not merge repeated keys.
    pub(crate) fn for_each_tag(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        let Some((&TAG_MAGIC, map)) = self.as_bytes().split_first() else {
            return visit(b"role", self.as_bytes());
        };
        let mut reader = Reader::new(map);
        for _ in 0..reader.read_map_len().unwrap_or(0) {
            let (Ok(key), Ok(value)) = (reader.read_bytes(), reader.read_bytes()) else { return };
            visit(key, value);
        }
    }
}

impl Tags {
    /// Encodes the tags for an alive message, in at most [`MAX_META_LEN`] bytes.
    pub fn encode(&self) -> Result<Vec<u8>, TagsError> {
        let mut w = Writer::with_type(TAG_MAGIC);
        w.write_text_map(&self.0);
        if w.out.len() > MAX_META_LEN { Err(TagsError::TooLarge(w.out.len())) } else { Ok(w.out) }
    }

    /// Decodes the tags of an alive message. Data without the magic byte becomes the tag `role`.
    pub fn decode(meta: &[u8]) -> Result<Tags, TagsError> {
        if meta.len() > MAX_META_LEN {
            return Err(TagsError::TooLarge(meta.len()));
        }
        match meta.split_first() {
            Some((&TAG_MAGIC, map)) => {
                Reader::new(map).read_text_map().map(Tags).map_err(|_| TagsError::Malformed)
            }
            _ => Ok(Tags(BTreeMap::from([("role".into(), meta.into())]))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Text;
    use proptest::prelude::*;

    #[test]
    fn encoding_is_the_same_as_in_serf() {
        let tags = Tags::from_pairs(["role=web", "v="]).unwrap();
        assert_eq!(tags.encode().unwrap(), b"\xff\x82\xa4role\xa3web\xa1v\xa0");
        assert_eq!(Tags::default().encode().unwrap(), b"\xff\x80");
        let long = Tags::from_pairs([format!("k={}", "x".repeat(40))]).unwrap();
        assert_eq!(&long.encode().unwrap()[..7], b"\xff\x81\xa1k\xda\x00\x28");
    }

    #[test]
    fn data_without_magic_byte_is_the_role() {
        assert_eq!(Tags::decode(b"web").unwrap().value("role"), Some(&"web".into()));
        assert_eq!(Tags::decode(b"").unwrap().value("role"), Some(&Text::default()));
        assert_eq!(Tags::decode(b"\xff\x81\xa1k"), Err(TagsError::Malformed));
    }

    #[test]
    fn too_large_tags_are_rejected_with_their_size() {
        let big = Tags::from_pairs([format!("k={}", "x".repeat(600))]).unwrap();
        assert_eq!(big.encode(), Err(TagsError::TooLarge(607)));
        assert!(Tags::from_pairs(["novalue"]).is_err());
        assert!(Tags::from_pairs(["=x"]).is_err());
        assert_eq!(Tags::from_pairs(["a=b=c"]).unwrap().value("a"), Some(&"b=c".into()));
    }

    proptest! {
        #[test]
        fn decode_reverses_encode(
            map in proptest::collection::btree_map(
                proptest::collection::vec(any::<u8>(), 1..20), proptest::collection::vec(any::<u8>(), 0..40), 0..6),
        ) {
            let tags = Tags(map.into_iter().map(|(key, value)| (key.into(), value.into())).collect());
            if let Ok(bytes) = tags.encode() {
                let mut visited = Tags::default();
                Meta::from(&bytes).for_each_tag(&mut |key, value| drop(visited.0.insert(key.into(), value.into())));
                prop_assert_eq!(&visited, &tags);
                prop_assert_eq!(Tags::decode(&bytes).unwrap(), tags);
            }
        }

        #[test]
        fn arbitrary_metadata_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            let _ = Tags::decode(&bytes);
        }
    }
}
