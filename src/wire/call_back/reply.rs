//! Responses to the request for a call back.

use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// Reply of a member. The order of the variants and of their fields is part of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallBackReply {
    /// The name is free, and the member sends its pings.
    Accepted {
        /// Checksum of the member's keyring. A host that can decrypt the reply may still lack one of the keys.
        keys_checksum: u32,
        /// Addresses of some members, beginning with the one that replies.
        seeds: Vec<SocketAddr>,
    },
    /// A member at another address has the name.
    NameTaken {
        at: SocketAddr,
        /// Whether that member has neither failed nor left.
        is_active: bool,
    },
    /// The request names another IP address than the one that its connection comes from.
    WrongSource { seen: IpAddr },
}

/// Meaning of the message with which an agent responds to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallBackResponse {
    Reply(CallBackReply),
    /// The agent lacks the key with which the request was encrypted.
    CannotDecrypt,
    /// The agent does not support the call back.
    TooOld,
    /// The agent has rejected the stream for another reason, such as a wrong cluster label. The text is only shown to
    /// the user.
    Rejected(String),
    UnknownFormat,
}
