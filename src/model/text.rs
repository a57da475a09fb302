//! Texts from peers, users and files, which may contain invalid UTF-8.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::{Borrow, Cow};
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;

/// A text that is usually, but not necessarily UTF-8, like a string in Go.
///
/// This type is used for all texts from members, users and files, such as names of events and keys of tags. They are
/// never rejected because of their encoding. Output replaces invalid bytes by U+FFFD, while messages and event handlers
/// get the original bytes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Text(Box<[u8]>);

impl Text {
    /// Returns the original bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the length in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the text has no bytes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the text for display, with U+FFFD in place of invalid UTF-8.
    pub fn to_lossy(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.0)
    }

    /// Returns the text for the operating system: as a path, an argument or an environment variable.
    pub fn as_os_str(&self) -> &OsStr {
        OsStr::from_bytes(&self.0)
    }

    /// Returns the text as a single shell word. Names come from other hosts and cannot be trusted, and the operator may
    /// paste a suggested command into a shell.
    pub(crate) fn quote_for_shell(&self) -> String {
        let text = self.to_lossy();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"%+,-./:=@_".contains(&byte);
        if !text.is_empty() && text.bytes().all(is_plain) {
            text.into()
        } else {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
    }

    /// Returns whether the text begins with `prefix`.
    pub fn starts_with(&self, prefix: &str) -> bool {
        self.0.starts_with(prefix.as_bytes())
    }
}

/// Splits `key=value` at the first `=`. Returns `None` if there is no `=`.
pub(crate) fn split_pair(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let at = pair.iter().position(|byte| *byte == b'=')?;
    Some((pair.get(..at)?, pair.get(at + 1..)?))
}

/// Returns whether a character can end a line, control a terminal or reorder text.
pub fn is_unsafe_to_print(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Describes a character that is invisible or easily confused with another one. Text from web pages and word processors
/// often contains such characters, which makes error messages hard to understand.
pub fn describe_lookalike(c: char) -> Option<String> {
    let name = match c {
        '\r' => "carriage return",
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "no-break space",
        '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => "special space",
        '\u{feff}' => "byte order mark",
        '\u{ad}' | '\u{200b}'..='\u{200d}' | '\u{2060}'..='\u{2064}' => "zero-width character",
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            "mark for the direction of text"
        }
        '\u{2028}' | '\u{2029}' => "special line end",
        '«' | '»' | '´' | '\u{2018}'..='\u{201f}' | '\u{2032}' | '\u{2033}' | '‹' | '›' => {
            "typographic quote"
        }
        '\u{2010}'..='\u{2015}' | '\u{2212}' => "typographic dash",
        '\u{ff01}'..='\u{ff5e}' => "full-width character",
        c if c.is_control() => "control character",
        _ => return None,
    };
    Some(format!("a {name}, U+{:04X}", u32::from(c)))
}

/// Returns a hint to append to an error message. The hint names the first invisible or easily confused character in the
/// message, and is empty if there is no such character.
pub fn lookalike_hint(message: &str) -> String {
    let lookalike = message.chars().filter(|c| !c.is_control()).find_map(describe_lookalike);
    let lookalike = lookalike.filter(|lookalike| !message.contains(lookalike));
    lookalike.map_or_else(String::new, |lookalike| format!(" (it has {lookalike})"))
}

/// Creates a text from a string or from bytes, either borrowed or owned.
impl<T: Into<Vec<u8>>> From<T> for Text {
    fn from(text: T) -> Text {
        Text(text.into().into())
    }
}

/// Permits lookups by bytes in maps whose keys are texts.
impl Borrow<[u8]> for Text {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Text {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq<str> for Text {
    fn eq(&self, other: &str) -> bool {
        *self.0 == *other.as_bytes()
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        *self == **other
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `pad` applies the formatter's width to the decoded characters rather than to the raw bytes.
        f.pad(&self.to_lossy())
    }
}

/// Writes the displayed text in quotes, with special characters escaped.
impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.to_lossy(), f)
    }
}

/// Serializes the original bytes in binary formats, and the displayed text in formats such as JSON.
impl Serialize for Text {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() { s.serialize_str(&self.to_lossy()) } else { s.serialize_bytes(&self.0) }
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl serde::de::Visitor<'_> for Visitor {
            type Value = Text;
            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("a text")
            }
            fn visit_str<E>(self, text: &str) -> Result<Text, E> {
                Ok(text.into())
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Text, E> {
                Ok(bytes.into())
            }
        }
        // The self-describing formats MessagePack and JSON pass the visitor either a string or bytes, whichever the
        // input contains. Bincode encodes strings and bytes identically, so requesting bytes works for both.
        d.deserialize_bytes(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn invalid_utf8_is_preserved_and_can_be_displayed() {
        let odd = Text::from(&b"a\xffb\n"[..]);
        assert_eq!((odd.as_bytes(), odd.len()), (&b"a\xffb\n"[..], 4));
        assert_eq!(
            (odd.to_string(), format!("{odd:?}")),
            ("a\u{fffd}b\n".into(), "\"a\u{fffd}b\\n\"".into())
        );
        assert_eq!(format!("{:4}|", Text::from("é")), "é   |");
        assert_ne!(odd, Text::from("a\u{fffd}b\n"));
        assert_eq!(BTreeMap::from([(odd, 1)]).get(&b"a\xffb\n"[..]), Some(&1));
    }

    #[test]
    fn invisible_characters_are_described() {
        let found = |text: &str| text.chars().find_map(describe_lookalike);
        assert_eq!(found("10.0.0.1\u{a0}"), Some("a no-break space, U+00A0".into()));
        assert_eq!(found("we\u{200b}b"), Some("a zero-width character, U+200B".into()));
        assert_eq!(found("“web”"), Some("a typographic quote, U+201C".into()));
        assert_eq!(found("Grüße an 東京-1, it's \"ok\" …"), None);
        assert_eq!(lookalike_hint("a\n–b"), " (it has a typographic dash, U+2013)");
        assert_eq!(lookalike_hint("a\nb"), "");
        assert_eq!(lookalike_hint("–b (a typographic dash, U+2013)"), "");
    }

    #[test]
    fn binary_formats_preserve_invalid_utf8() {
        let odd = Text::from(&b"\xff"[..]);
        assert_eq!(rmp_serde::from_slice::<Text>(b"\xa1\xff").unwrap(), odd);
        assert_eq!(rmp_serde::from_slice::<Text>(b"\xc4\x01\xff").unwrap(), odd);
        assert_eq!(serde_json::to_string(&odd).unwrap(), "\"\u{fffd}\"");
    }
}
