//! A member of a cluster: its threads, sockets and table. The state machines of `node/` decide what the member does,
//! and the threads perform the I/O.
//!
//! | module | threads | contents |
//! | --- | --- | --- |
//! | `handle`, `hooks` | | calls from the owner to the member, and from the member to its owner |
//! | `addresses`, `keys` | | the sockets and the keyring, which the owner opens first |
//! | `start`, `running` | | start and stop of the threads, in an order that loses no messages |
//! | `net/` | `serf-probe`, `serf-gossip`, `serf-sync`, `serf-mdns`, `serf-resolve` | all network I/O |
//! | `events` | `serf-events` | executes the output of the event protocol |
//! | `lifecycle` | `serf-lifecycle` | repeated joins, the leave, changes of keys and of the address |
//! | `snapshot/` | `serf-snapshot` | the snapshot file |
//! | `shared_state`, `table`, `channels` | | state that the threads share, and the messages between them |
//!
//! The owner of a member is `daemon/` or `embed/`. The owner creates a `PreparedMember`, starts it, and then controls
//! the member through its `Handle`.
//!
//! Architecture invariant: the member does not interfere with its process. It handles no signals and prints nothing. It
//! reads environment variables or starts a process (`system/getent.rs`) only to resolve host names.
#![allow(clippy::disallowed_methods, reason = "this layer does I/O")]

mod addresses;
mod channels;
mod events;
mod handle;
mod hooks;
pub mod keys;
mod lifecycle;
mod net;
mod running;
mod shared_state;
mod snapshot;
mod start;
mod table;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use addresses::{Sockets, check_endpoints};
pub(crate) use handle::{Handle, SubmitError};
pub(crate) use hooks::{EndReason, Hooks, Requester, Watchdog};
pub(crate) use keys::KeyringStore;
pub(crate) use net::bind::{AddressNeeded, Endpoints, missing_address_error};
pub(crate) use net::host::{Host, InterfaceAddr};
pub(crate) use net::mdns::check_cluster_name;
pub(crate) use net::resolve::{is_in_hosts_file, look_up_host, resolve_addr};
pub(crate) use running::RunningMember;
pub(crate) use snapshot::{Snapshot, find_snapshot_holder, is_snapshot_in_use, open_if_locked};
pub(crate) use start::PreparedMember;
