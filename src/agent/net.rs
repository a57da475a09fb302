//! Networking of the agent: the UDP and TCP sockets for gossip, and the threads that own them.
//!
//! | file | content |
//! | --- | --- |
//! | `probe`, `backlog` | thread `serf-probe`: failure detection, received datagrams, and their queue |
//! | `gossip` | thread `serf-gossip`: the broadcast queue |
//! | `sync`, `stream` | thread `serf-sync`: the TCP listener and its streams |
//! | `buffer` | receive buffer of a TCP stream |
//! | `datagrams` | sending and receiving on the UDP socket |
//! | `rejected_packets` | counters and rate-limited warnings for invalid packets |
//! | `bind`, `host`, `address_watch` | choice of the addresses, removed addresses |
//! | `resolve` | thread `serf-resolve`: host names, resolved by the system |
//! | `srv_lookup`, `resolv_conf` | thread `serf-resolve`: SRV records, and the name servers to query for them |
//! | `mdns` | thread `serf-mdns`: discovery of members by multicast DNS |

pub(crate) mod address_watch;
pub(crate) mod backlog;
pub(crate) mod bind;
mod buffer;
pub(crate) mod datagrams;
pub(crate) mod gossip;
pub(crate) mod home;
pub(crate) mod host;
pub(crate) mod mdns;
pub(crate) mod probe;
pub(crate) mod rejected_packets;
mod resolv_conf;
pub(crate) mod resolve;
mod srv_lookup;
pub(crate) mod stream;
pub(crate) mod sync;
