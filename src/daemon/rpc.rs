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

pub(crate) use actor::RequestExecutor;
pub(crate) use channels::{RpcMessage, RpcSender};

use crate::config::RpcAddress;
use crate::system::clock::Clock;
use crate::system::sockets::bind_with_retry;
use crate::system::thread::{Service, Thread};
use actor::{LISTENER, RpcActor, WAKER};
use channels::RpcReceiver;
use mio::{Poll, Waker};
use socket::Listener;
use std::io;
use std::sync::Arc;

/// RPC listener that is bound, but whose thread has not started yet. This separate step makes the `RpcSender` available
/// first, because the request executor needs the sender for its replies.
#[derive(Debug)]
pub(crate) struct RpcServer {
    poll: Poll,
    listener: Listener,
    auth_key: String,
    /// Value of `rpc_users`.
    pub(crate) users: Option<Vec<String>>,
    sender: RpcSender,
    receiver: RpcReceiver,
}

impl RpcServer {
    /// Binds the listener. `auth_key` is the value of `rpc_auth`, or empty if clients need no auth key. Clients that
    /// connect before [`RpcServer::spawn`] wait in the listen backlog.
    pub(crate) fn bind(address: &RpcAddress, auth_key: String) -> Result<RpcServer, String> {
        let to_message = |error| format!("cannot listen for RPC on {address}: {error}");
        let mut listener = bind_with_retry(|| Listener::bind(address)).map_err(to_message)?;
        let addr = listener.address(address).map_err(to_message)?;
        let poll = Poll::new().map_err(format_start_error)?;
        listener.register(poll.registry(), LISTENER).map_err(format_start_error)?;
        let waker = Waker::new(poll.registry(), WAKER).map_err(format_start_error)?;
        let (sender, receiver) = channels::channel(Arc::new(waker));
        if let RpcAddress::Tcp(ip) = &addr
            && auth_key.is_empty()
            && !ip.ip().to_canonical().is_loopback()
        {
            log::warn!(
                target: "agent.ipc",
                "RPC listens on {addr}, beyond loopback, without rpc_auth: anyone who reaches it controls this agent, \
                 or with rpc_users, reads the members"
            );
        }
        Ok(RpcServer { poll, listener, auth_key, users: None, sender, receiver })
    }

    /// Returns the sender for replies, events and log lines.
    pub(crate) fn sender(&self) -> RpcSender {
        self.sender.clone()
    }

    /// Starts the RPC thread. `clock` must be the same clock that query deadlines are based on. When the thread is
    /// stopped, it closes the listener, sends the queued replies and closes all connections.
    pub(crate) fn spawn(
        self,
        executor: Box<dyn RequestExecutor>,
        clock: Clock,
    ) -> Result<Service<RpcSender>, String> {
        let RpcServer { poll, listener, auth_key, users, sender, receiver } = self;
        let mut actor = RpcActor::new(poll, listener, sender.clone(), receiver, auth_key, executor, clock);
        actor.users.allowed = users;
        let waker = sender.clone();
        let thread = Thread::spawn(move || actor, move || waker.wake()).map_err(format_start_error)?;
        Ok(Service { sender, thread })
    }
}

fn format_start_error(error: io::Error) -> String {
    format!("cannot start the RPC thread: {error}")
}

#[cfg(test)]
mod tests;
