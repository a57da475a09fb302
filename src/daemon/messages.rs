//! Messages from other threads to the main thread.

use super::signals::Signal;
use crate::agent::EndReason;
use crate::node::stream_protocol::JoinError;
use crate::rpc::record::TagsCall;
use crate::rpc::server::CallId;

/// Message to the main thread. When 256 messages are queued, further requests from RPC clients get an error reply.
#[derive(Debug)]
pub(super) enum ToMain {
    /// The initial join (`start_join`) has finished.
    StartJoinFinished(Result<usize, JoinError>),
    /// A signal that the main thread must handle as if it had just arrived. Signals that arrive while the agent waits
    /// for an election's `stop` script are queued this way. Some RPC requests also use this message to simulate a
    /// signal.
    Signal(Signal),
    Ended(EndReason),
    Leave(CallId),
    Reload(CallId),
    ChangeTags(TagsCall, CallId),
}
