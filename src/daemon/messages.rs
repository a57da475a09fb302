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
    /// A signal to handle. Either it arrived while the main thread was waiting for the elections' `stop` scripts and
    /// was postponed, or an RPC client has requested the same effect.
    Signal(Signal),
    Ended(EndReason),
    Leave(CallId),
    Reload(CallId),
    ChangeTags(TagsCall, CallId),
}
