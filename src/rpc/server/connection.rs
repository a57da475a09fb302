//! Server side of the RPC protocol for one client: a state machine without sockets or clocks. It converts received
//! bytes into typed requests, and replies and records into bytes.
//!
//! As in HashiCorp's Serf, the requests of a client are executed one after the other: the next request is read only
//! after the reply to the previous request. `limits` contains all limits. If a request is too large, incomplete for too
//! long or cannot be decoded, the client receives all queued data and an error, and the connection is closed, because
//! the start of the next request is unknown. A request for too many streams or queries only gets an error, and a stream
//! that the client does not read is ended.
//!
//! `daemon/rpc/session.rs` owns the socket. `daemon/rpc/actor.rs` passes the requests to its `RequestExecutor`, which
//! executes them.
//!
//! | file | content |
//! | --- | --- |
//! | `state` | the state of the connection, replies, errors, timeouts and closing |
//! | `requests` | decoding of requests, and execution of requests that need no agent |
//! | `access` | the rights of users |
//! | `streams` | streamed records: events, query responses, log lines |
//! | `runs` | runs and their records |
//! | `limits` | all limits |

mod access;
pub(crate) mod limits;
mod requests;
mod runs;
mod state;
mod streams;

pub use state::Connection;
pub(crate) use state::{ClientUser, ConnectionPhase};

#[cfg(test)]
mod tests;
