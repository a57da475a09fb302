//! Name of a member, which is unique in its cluster.

use super::problem::{Problem, problem};
use super::text::Text;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::{Borrow, Cow};
use std::fmt;
use std::hash::{Hash, Hasher};
use triomphe::ThinArc;

/// Maximum length of a node name, in bytes.
///
/// Serf limits names only by the size of a datagram, unless `validate_node_names` is set. This limit ensures that a
/// datagram, with all headers, can hold two names (pings and suspect messages), or one name and tags of the maximum
/// size (alive messages).
pub(crate) const MAX_NAME_LEN: usize = 512;

/// A node name of 1 to [`MAX_NAME_LEN`] bytes, which is usually but not necessarily UTF-8. All clones share their
/// memory, because each name occurs in several indexes of the membership table.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeName(ThinArc<(), u8>);

/// Maximum length of a name if `validate_node_names` is set, in bytes (Serf's `MaxNodeNameLength`).
pub const MAX_STRICT_NAME_LEN: usize = 128;

impl NodeName {
    /// Creates a name. Returns an error if it is empty or too long.
    pub fn new(name: impl AsRef<[u8]>) -> Result<Self, Problem> {
        let name = name.as_ref();
        match name.len() {
            0 => Err("node name is empty".into()),
            n if n > MAX_NAME_LEN => Err(too_long_error(n, MAX_NAME_LEN)),
            _ => Ok(NodeName(ThinArc::from_header_and_slice((), name))),
        }
    }

    /// Checks the name against the rules of the setting `validate_node_names`: only ASCII letters, digits, dashes and
    /// dots, and at most [`MAX_STRICT_NAME_LEN`] bytes.
    pub fn validate_strictly(&self) -> Result<(), Problem> {
        if !self.as_bytes().iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.')) {
            return Err(problem!(
                "node name contains invalid characters: '{self}'; only letters, digits, dashes and dots are allowed"
            ));
        }
        match self.as_bytes().len() {
            n if n > MAX_STRICT_NAME_LEN => Err(too_long_error(n, MAX_STRICT_NAME_LEN)),
            _ => Ok(()),
        }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0.slice
    }

    /// Returns the name for display, with U+FFFD in place of invalid UTF-8.
    pub fn to_lossy(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.as_bytes())
    }
}

impl Hash for NodeName {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

fn too_long_error(len: usize, max: usize) -> Problem {
    problem!("node name is {len} bytes long; at most {max} are allowed")
}

/// Permits lookups by bytes in maps whose keys are names.
impl Borrow<[u8]> for NodeName {
    fn borrow(&self) -> &[u8] {
        &self.0.slice
    }
}

impl AsRef<[u8]> for NodeName {
    fn as_ref(&self) -> &[u8] {
        &self.0.slice
    }
}

impl From<&NodeName> for Text {
    fn from(name: &NodeName) -> Text {
        Text::from(name.as_bytes())
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.to_lossy())
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.to_lossy(), f)
    }
}

impl Serialize for NodeName {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(self.as_bytes())
    }
}

impl<'de> Deserialize<'de> for NodeName {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Text::deserialize(d).and_then(|name| NodeName::new(name).map_err(serde::de::Error::custom))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_is_limited() {
        assert_eq!(NodeName::new(""), Err("node name is empty".into()));
        assert_eq!(NodeName::new("x".repeat(513)), Err(too_long_error(513, 512)));
        assert_eq!(NodeName::new("x".repeat(512)).unwrap().as_bytes().len(), 512);
        assert_eq!(NodeName::new(b"a\xff").unwrap().to_string(), "a\u{fffd}");
    }

    #[test]
    fn plain_names_contain_only_letters_digits_dashes_and_dots() {
        let check = |name: &str| NodeName::new(name).unwrap().validate_strictly();
        let longest = "x".repeat(MAX_STRICT_NAME_LEN);
        for name in ["a", "web-1.example.org", "0", longest.as_str()] {
            assert_eq!(check(name), Ok(()), "{name}");
        }
        for name in ["a b", "web_1", "a/b", "café", "a\n", "a:1"] {
            assert!(
                check(name).unwrap_err().starts_with("node name contains invalid characters: '"),
                "{name}"
            );
        }
        assert_eq!(check(&"x".repeat(129)), Err(too_long_error(129, 128)));
    }
}
