//! Ids of RPC calls, which match delayed replies to their requests.

/// Identifies a call on an RPC connection, so that a delayed reply can be matched to the call. If the connection has
/// been closed, the reply is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId {
    /// Number of the connection, which is never reused.
    pub connection: u64,
    /// Value of `Seq` in the request.
    pub seq: u64,
}
