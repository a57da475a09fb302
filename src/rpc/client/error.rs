//! Errors of the RPC client.

use crate::rpc::codec::RecordError;
use crate::rpc::commands::RpcCommand;
use crate::wire::frame::FrameError;
use std::io;
use std::time::Duration;

/// Error of a request to an agent.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The host name in the address could not be resolved.
    #[error("cannot resolve {addr}: {error}")]
    Resolve {
        /// Address from the configuration.
        addr: String,
        /// Error from the system resolver.
        error: io::Error,
    },
    /// The client could not connect to the address.
    #[error("cannot connect to {addr}: {error}")]
    Connect {
        /// Address from the configuration.
        addr: String,
        /// I/O error for the last address that was tried.
        error: io::Error,
    },
    /// The agent replied with this error message.
    #[error("{0}")]
    Server(String),
    /// The agent closed the connection before it replied.
    #[error("the agent closed the connection before it replied")]
    Closed,
    /// The agent did not reply within this time.
    #[error("the agent did not reply within {} second{}", .0.as_secs_f64(), if .0.as_millis() == 1000 { "" } else { "s" })]
    TimedOut(Duration),
    /// The connection failed.
    #[error("connection to the agent broke: {0}")]
    Io(io::Error),
    /// The agent sent data that is not valid MessagePack, or too large.
    #[error("the agent sent an unreadable message: {0}")]
    Frame(FrameError),
    /// The server at the address is not the RPC port of an agent.
    #[error("the program at {addr} is not the RPC port of an agent (its rpc_addr)")]
    NoAgent {
        /// Address from the configuration.
        addr: String,
    },
    /// The agent sent an invalid header.
    #[error("the agent sent an unexpected message: {0}")]
    Header(RecordError),
    /// The agent sent an invalid reply to a command.
    #[error("the agent sent an unexpected reply to {}: {error}", .command.protocol_name())]
    Reply {
        /// Command that was sent.
        command: RpcCommand,
        /// Decoding error.
        error: RecordError,
    },
    /// The agent ended a stream, a monitor or a query, and sent this message.
    #[error("{0}")]
    StreamEnded(String),
}

impl ClientError {
    /// Returns whether the error may mean that the agent has not started yet, is restarting, or is hung.
    #[cfg(feature = "programs")]
    pub(crate) fn is_agent_unavailable(&self) -> bool {
        use ClientError::{Closed, Connect, Io, Resolve, TimedOut};
        matches!(self, Resolve { .. } | Connect { .. } | Closed | TimedOut(_) | Io(_))
    }

    /// Returns the reason if the agent rejected the request based on its header alone, or `None` for any other error.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        match self {
            ClientError::Server(message) => Refusal::parse(message),
            _ => None,
        }
    }
}

/// Reason why an agent rejects a request based on its header alone. The error reply has no body, even for commands
/// whose reply normally has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    AuthRequired,
    HandshakeRequired,
    UnsupportedCommand,
}

impl Refusal {
    /// Classifies the error message of a reply. HashiCorp's protocol has no error codes, so these exact strings are
    /// part of the protocol and are safe to match on.
    pub(super) fn parse(message: &str) -> Option<Refusal> {
        match message {
            "Authentication required" => Some(Refusal::AuthRequired),
            "Handshake required" => Some(Refusal::HandshakeRequired),
            "Unsupported command" => Some(Refusal::UnsupportedCommand),
            _ => None,
        }
    }
}
