//! Dissemination of messages: tree broadcast, gossip, user events and queries. The modules do no I/O.

pub mod coalesce;
pub mod dissemination;
pub mod event_filter;
pub mod events;
mod gossip;
pub mod internal_queries;
pub mod keys;
pub mod name_vote;
pub mod queries;
mod query_params;
pub(crate) mod queue;
pub mod reused_addresses;
#[cfg(test)]
mod tests;

pub use gossip::{Datagram, Gossip, Piggyback};
pub use query_params::{QueryParams, QueryProgress};
#[cfg(any(test, feature = "internals"))]
pub use queue::BroadcastQueue;
pub use queue::{BroadcastKind, NotifyId};
