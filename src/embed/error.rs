//! Errors of an embedded member.

use crate::agent::AddressNeeded;
use crate::messaging::events::user_events::EventTooLarge;
use crate::messaging::keys::KeyReport;
use crate::messaging::queries::QueryError;
use crate::model::{MAX_META_LEN, TagsError};
use crate::node::stream_protocol::JoinError;
use std::io;
use std::net::SocketAddr;

/// Error of an [`Agent`](crate::Agent).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or an argument is invalid. The text contains the details.
    #[error("{0}")]
    Invalid(String),
    /// A socket, a file or a thread could not be set up. If the port is taken, the kind of the error is
    /// [`io::ErrorKind::AddrInUse`].
    #[error(transparent)]
    Start(io::Error),
    /// None of the addresses could be joined. Contains the reason for each of them.
    #[error("failed to join: {}", .0.join("; "))]
    Join(Vec<String>),
    /// The tags, the event, the query or the response exceed their limit. Nothing was sent.
    #[error("the limit of {limit} bytes is exceeded (it includes the encoding)")]
    #[non_exhaustive]
    TooLarge {
        /// Maximum size of the encoded message, in bytes.
        limit: usize,
    },
    /// The query can no longer be answered: it has timed out, its sender is gone, or this member has already responded.
    #[error("the query has ended, or this member has already responded")]
    QueryClosed,
    /// Too many requests are waiting. Nothing was sent; try again.
    #[error("the member has too much to do; try again")]
    Busy,
    /// A key command was refused, has failed on some members, or has not reached all of them. The text contains the
    /// reasons.
    #[error("{0}")]
    Keys(String),
    /// The member has stopped. To rejoin the cluster, start a new agent.
    #[error("the member has stopped: {0}")]
    Stopped(StopReason),
}

/// Reason why a member no longer runs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// [`Agent::leave`](crate::Agent::leave) was called.
    #[error("it has left the cluster")]
    Left,
    /// Another member has the same name, and the cluster has voted for the other member. Contains the other member's
    /// address.
    #[error("its name belongs to the member at {0}")]
    NameTaken(SocketAddr),
    /// A thread of the member has panicked. This is a bug in Serf, or in the logger of the program.
    #[error("one of its threads has panicked")]
    Panicked,
}

// These conversions do not use `From`, because trait implementations would become part of the public API.
impl Error {
    /// Converts an error from opening the sockets. Advice about `-bind` and `-advertise` is reworded to name the
    /// corresponding `Config` methods.
    pub(super) fn from_sockets(error: io::Error) -> Error {
        let Some(needed) = error.get_ref().and_then(|cause| cause.downcast_ref::<AddressNeeded>()) else {
            return Error::Start(error);
        };
        Error::Start(io::Error::new(error.kind(), needed.describe("Config::bind", "Config::advertise")))
    }

    pub(super) fn from_keys(report: &KeyReport) -> Option<Error> {
        let summary = report.error_message()?;
        let reasons = report.messages.iter().map(|(member, why)| format!("; {member}: {why}"));
        Some(Error::Keys(summary + &reasons.collect::<String>()))
    }

    pub(super) fn from_join(error: JoinError) -> Error {
        match error {
            JoinError::All(reasons) => Error::Join(reasons),
            JoinError::TooMany => Error::Busy,
            JoinError::NoAddress | JoinError::Cancelled => Error::Join(vec![error.to_string()]),
        }
    }

    pub(super) fn from_tags(error: TagsError) -> Error {
        match error {
            TagsError::TooLarge(_) => Error::TooLarge { limit: MAX_META_LEN },
            TagsError::NoKey(_) | TagsError::Malformed => Error::Invalid(error.to_string()),
        }
    }

    pub(super) fn from_event(
        (EventTooLarge::Text(limit) | EventTooLarge::Encoded(limit)): EventTooLarge,
    ) -> Error {
        Error::TooLarge { limit }
    }

    pub(super) fn from_query(error: QueryError) -> Error {
        match error {
            QueryError::TooLarge(limit)
            | QueryError::TooLargeToSend(limit)
            | QueryError::ResponseTooLarge(limit)
            | QueryError::ExceedsDatagram(limit) => Error::TooLarge { limit },
            QueryError::Filter(_) => Error::Invalid(format!("Invalid filter for a tag: {error}")),
            _ => Error::QueryClosed,
        }
    }
}
