//! The thread `serf-rpc`, which serves the clients of the RPC protocol.
//!
//! One mio event loop serves all clients without blocking. `rpc/server/connection.rs` implements the protocol, and
//! `RequestExecutor` executes the requests. If a client stops reading, the agent ends that client's streams, so that
//! other clients are not delayed.
//!
//! Architecture invariant: the thread holds no lock during a socket call, and waits only for its poll.

pub(super) mod actor;
pub(super) mod channels;
mod session;
mod socket;
mod users;

pub(crate) use actor::{RequestExecutor, RpcServer};
pub(crate) use channels::{RpcMessage, RpcSender};

#[cfg(test)]
mod tests;
