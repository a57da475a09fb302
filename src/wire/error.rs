//! Errors of the decoders.

use super::msgpack::DecodeError;
use crate::model::Label;

/// Reason why received bytes are rejected. Errors about encryption use memberlist's wording, so that the same search
/// finds them in the logs of both programs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("empty message")]
    Empty,
    /// The message exceeds a size limit.
    #[error("{len} bytes exceed the limit of {limit}")]
    TooLong {
        /// Actual or announced size in bytes.
        len: usize,
        /// Maximum size in bytes.
        limit: usize,
    },
    #[error("checksum does not match")]
    Checksum,
    #[error("unknown message type {0}")]
    UnknownType(u8),
    /// A compound or compressed message contains another compound or compressed message.
    #[error("nested compound or compressed message")]
    Nested,
    #[error("message is shorter or longer than announced")]
    Truncated,
    /// The header of a label or of an encrypted message is invalid. Contains a description.
    #[error("malformed header: {0}")]
    Header(&'static str),
    /// The message has the label of another cluster. Contains that label, which is empty if the message has none.
    #[error("{}", describe_wrong_label(.0))]
    Label(Label),
    #[error("it is encrypted and encryption is not configured")]
    NoKey,
    /// The message is encrypted with a key that is not in the keyring.
    #[error("no installed keys could decrypt the message")]
    Undecryptable,
    /// The message is not encrypted, although this is required.
    #[error("encryption is configured but it is not encrypted")]
    NotEncrypted,
    #[error("it is in HashiCorp's dialect and native_only is set")]
    Dialect,
    /// The body of the message cannot be decoded.
    #[error("malformed {what}: {why}")]
    Malformed {
        what: &'static str,
        /// Error message of the decoder.
        why: String,
    },
}

fn describe_wrong_label(label: &Label) -> String {
    if label.is_empty() {
        "it has no label, but this cluster has one".into()
    } else {
        format!("its label '{label}' is not the label of this cluster")
    }
}

impl WireError {
    /// Returns a function for `map_err` that converts an error of the MessagePack decoder. `what` names the message.
    pub(super) fn malformed(what: &'static str) -> impl FnOnce(DecodeError) -> WireError {
        move |error| WireError::Malformed { what, why: error.to_string() }
    }

    /// Returns a hint about the probable cause, which is appended to log messages.
    pub fn operator_hint(&self) -> &'static str {
        match self {
            WireError::Undecryptable => {
                " (one of the two agents has a wrong key, or has missed a change of keys)"
            }
            _ => "",
        }
    }

    /// Returns whether the message probably comes from another cluster, or from a member with different keys or a
    /// different dialect.
    pub fn indicates_other_cluster(&self) -> bool {
        use WireError::*;
        matches!(self, Label(_) | NoKey | Undecryptable | NotEncrypted | Dialect)
    }
}
