//! Label of a cluster, which prevents separate clusters from merging by accident.

use std::fmt;

/// A cluster label of up to 255 bytes. If it is empty, the cluster has no label.
///
/// Received labels may contain invalid UTF-8, which is escaped when the label is displayed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Label(Box<[u8]>);

impl Label {
    /// Maximum length of a label, in bytes.
    pub const MAX_LEN: usize = 255;

    /// Creates a label. Returns `None` if the text exceeds [`Label::MAX_LEN`].
    pub fn new(text: &str) -> Option<Label> {
        (text.len() <= Label::MAX_LEN).then(|| Label(text.as_bytes().into()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Creates a label from received bytes. The packet header limits their length to [`Label::MAX_LEN`].
    pub fn from_bytes(bytes: &[u8]) -> Label {
        debug_assert!(bytes.len() <= Label::MAX_LEN);
        Label(bytes.into())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", String::from_utf8_lossy(&self.0).escape_debug())
    }
}
