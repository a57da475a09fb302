//! Operating system helpers that are shared by the cluster member, the daemon and the command-line tools. They are
//! independent of the gossip protocol.
#![allow(clippy::disallowed_methods, reason = "this layer does I/O")]

pub(crate) mod acceptor;
pub(crate) mod accounts;
mod acl;
pub(crate) mod atomic_file;
pub(crate) mod capabilities;
pub(crate) mod change_reports;
#[cfg(feature = "programs")]
pub(crate) mod children;
pub(crate) mod clock;
pub(crate) mod connections;
pub(crate) mod getent;
pub(crate) mod links;
pub(crate) mod netlink;
#[cfg(feature = "programs")]
pub(crate) mod outdated_agent;
pub(crate) mod privileges;
pub(crate) mod process;
pub(crate) mod process_groups;
pub(crate) mod restart_check;
pub(crate) mod service;
pub(crate) mod shell;
pub(crate) mod socket_owner;
pub(crate) mod sockets;
pub(crate) mod spawn;
pub(crate) mod thread;

use std::fmt::Display;
use std::io;

/// Returns a function for `map_err` that prefixes the error message with `what` and a colon.
pub(crate) fn with_context<E: Display>(what: &str) -> impl Fn(E) -> io::Error {
    move |why| io::Error::other(format!("{what}: {why}"))
}
