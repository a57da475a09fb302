//! Rules for floating addresses: when the leader of an election holds them, and whether they can be reached.
//!
//! | file | content |
//! | --- | --- |
//! | `addresses` | the leader adds, renews and removes the addresses of an [`AddressConfig`] |
//! | `tenure` | the lapses of these addresses are counted |
//! | `segments`, `questions` | each candidate asks for the addresses on each of their interfaces, and sums up the answers |
//! | `budget` | how many ARP packets the agent sends |
//! | `watch` | whether the leader or a candidate has become unreachable in the network of the addresses |
//! | `inquiries` | the messages for `watch` |
//!
//! The last two run with the votes, on `serf-probe`. The others run with the scripts, on `serf-handlers`, where
//! `tasks/elections.rs` calls them. `daemon/floating.rs` changes the interfaces and has the sockets. `election/holds.rs`
//! explains why two members never hold an address at once, and which pauses an address outlasts.

mod addresses;
mod budget;
pub(super) mod inquiries;
mod questions;
mod segments;
mod tenure;
pub(super) mod watch;

pub use addresses::{AddressConfig, AddressResult, AddressStep, AddressTask, address_lifetime};
pub(crate) use addresses::{AddressSchedule, MAX_ADDRESS_LIFETIME, MAX_ADDRESSES};
pub(crate) use budget::ArpBudget;
pub use questions::{Arrivals, Asker, WatchResult, WatchStep, WatchTask};
pub(crate) use segments::{Segments, next_watch_tasks};
pub(crate) use tenure::Tenure;

#[cfg(test)]
mod tests;
