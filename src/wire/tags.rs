//! Encoding of tags in alive messages.
//!
//! The encoding is Serf's (`encodeTags`): the byte 255, followed by a MessagePack map of strings. Serf writes strings
//! in the old "raw" format (never `str8`). This program does the same, so that the encoded length, which is limited to
//! 512 bytes, is identical.
//!
//! The map can be followed by a declaration: a MessagePack string with one letter for each tag, which states whether
//! the tag belongs to a check or an election. HashiCorp's agents and release 1.10.0 ignore the bytes after the map,
//! but store them and pass them on. So the declaration needs no new protocol version.

use super::msgpack::{Reader, Writer};
use crate::model::{MAX_META_LEN, Meta, TagKind, Tags, TagsError, Text};
use std::collections::BTreeMap;

/// First byte of encoded tags (`tagMagicByte` in Serf). Agents with Serf protocol 2 or older send no such byte: their
/// metadata is just the name of their role.
const TAG_MAGIC: u8 = 255;
/// Letters for the kinds of tags in a declaration.
const KIND_LETTERS: [(TagKind, u8); 3] =
    [(TagKind::Check, b'c'), (TagKind::Election, b'e'), (TagKind::Plain, b'p')];
/// Letter for a tag whose kind is not declared.
const UNDECLARED: u8 = b'-';

impl Meta {
    /// Encodes the tags of this member with their declaration. `is_result` returns whether a check or an election
    /// publishes a tag. The declaration is omitted if it declares nothing, or if the tags leave no room for it.
    pub fn declare(tags: &Tags, is_result: impl Fn(&Text) -> bool) -> Result<Meta, TagsError> {
        let letter = |(name, value)| {
            let kind = TagKind::for_declaration(value, is_result(name));
            KIND_LETTERS
                .iter()
                .find(|(known, _)| Some(*known) == kind)
                .map_or(UNDECLARED, |(_, letter)| *letter)
        };
        let letters: Vec<u8> = tags.0.iter().map(letter).collect();
        let encoded = tags.encode()?;
        let mut declared = Writer { out: encoded.clone() };
        declared.write_bytes(&letters);
        let is_needed = letters.iter().any(|letter| *letter != UNDECLARED);
        Ok(if is_needed && declared.out.len() <= MAX_META_LEN { declared.out } else { encoded }.into())
    }

    /// Passes the name and the kind of each declared tag to `visit`.
    #[cfg(feature = "programs")]
    pub(crate) fn for_each_declared_tag(&self, visit: &mut dyn FnMut(&[u8], TagKind)) {
        let Some(letters) = self.read_declaration() else { return };
        let mut letters = letters.iter();
        self.for_each_tag(&mut |name, _| {
            let letter = letters.next();
            if let Some((kind, _)) = KIND_LETTERS.iter().find(|(_, known)| Some(known) == letter) {
                visit(name, *kind);
            }
        });
    }

    #[cfg(feature = "programs")]
    fn read_declaration(&self) -> Option<&[u8]> {
        let mut reader = Reader::new(self.as_bytes().strip_prefix(&[TAG_MAGIC])?);
        for _ in 0..reader.read_map_len().ok()? {
            reader.read_bytes().and_then(|_| reader.read_bytes()).ok()?;
        }
        reader.read_bytes().ok()
    }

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
            let Ok(key) = reader.read_bytes() else { return };
            let Ok(value) = reader.read_bytes() else { return };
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
    fn declaration_follows_the_tags_only_if_it_is_needed_and_fits() {
        let declare = |pairs: &[&str]| {
            let tags = Tags::from_pairs(pairs).unwrap();
            let meta = Meta::declare(&tags, |name| *name == "vip" || *name == "web").unwrap();
            assert_eq!(meta.tags(), tags);
            meta.as_bytes().strip_prefix(&tags.encode().unwrap()[..]).unwrap().to_vec()
        };
        assert_eq!(declare(&["dc=a", "role=standby", "vip=standby", "web=critical"]), b"\xa4-pec");
        assert_eq!(declare(&["dc=a", "other=critical", "web=maintenance"]), b"");
        let beside_long_tag = |length| declare(&[&format!("k={}", "x".repeat(length)), "vip=active"]);
        assert_eq!([491, 492].map(beside_long_tag), [&b"\xa2-e"[..], b""]);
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
            #[cfg(feature = "programs")]
            Meta::from([&[TAG_MAGIC], &bytes[..]].concat()).for_each_declared_tag(&mut |_, _| {});
        }
    }
}
