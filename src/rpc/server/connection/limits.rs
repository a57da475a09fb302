//! Resource limits and timeouts for each RPC client.

use std::time::Duration;

/// Maximum size of a request, in bytes. The limit is generous because address lists and query responses can be large.
pub(crate) const MAX_FRAME: usize = 1024 * 1024;
/// Maximum size of a request from a client that is read-only or has not completed the handshake and authentication, in
/// bytes.
pub(crate) const MAX_FRAME_BEFORE_AUTH: usize = 4 * 1024;
/// Maximum size of a reply body or a streamed record, in bytes. For comparison, a member event for 10,000 members with
/// maximum-size tags takes 7 MB. The limit does not apply to member lists, which are encoded incrementally.
pub(crate) const MAX_REPLY: usize = 16 * 1024 * 1024;
/// Threshold of unsent output, in bytes, at which the connection stops processing requests.
pub(crate) const OUTPUT_PAUSE: usize = 64 * 1024;
/// Maximum unsent output of a connection, in bytes. At this limit, the next streamed record is dropped and its stream
/// ends.
pub(crate) const MAX_STREAM_BACKLOG: usize = 256 * 1024;
/// Maximum total size of pipelined requests queued behind the current request, in bytes. At this limit, the connection
/// stops reading from the client.
pub(crate) const MAX_PIPELINE: usize = 64 * 1024;
/// Maximum number of event streams per client.
pub(crate) const MAX_STREAMS: usize = 64;
/// Maximum number of running queries per client.
pub(crate) const MAX_QUERIES: usize = 256;
/// Delay before the `done` record of a query is sent. Without the delay, HashiCorp's client could lose the last
/// responses: it puts responses and `done` on separate channels, and may see `done` first. (HashiCorp's agent avoids
/// this race by sending `done` only at the query's deadline.) Clients that set `InOrder` in the handshake get no delay.
pub(crate) const QUERY_END_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of streamed queries that are remembered so that the client can respond. Beyond this limit, the oldest
/// queries are evicted.
pub(crate) const MAX_PENDING_QUERIES: usize = 1024;
/// Number of wrong auth keys after which the connection is closed.
pub(crate) const MAX_AUTH_FAILURES: u32 = 3;
/// Maximum time for a new client to complete the handshake and the authentication.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time from the first to the last byte of a request.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a client that has stopped reading is disconnected. The timeout applies once the unsent output
/// exceeds twice [`MAX_STREAM_BACKLOG`]. If the client has half-closed the connection, any unsent output is enough.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a client that has stopped reading a member list is disconnected. All member lists share one memory
/// budget, so a stalled list can block other clients. The timeout is therefore shorter than [`STALL_TIMEOUT`].
pub(crate) const LIST_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for the client to read the last reply before the connection is closed.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to wait after the last reply for the client to close the connection. Closing first could lose the reply for two
/// reasons. First, closing a socket with unread input resets the connection. Second, if the reply and the EOF arrive
/// together, HashiCorp's client handles them in random order.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
