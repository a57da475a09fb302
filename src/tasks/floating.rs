//! Rules for the floating addresses on this host: when the leader holds them, and when a candidate tests them with ARP.
//!
//! | file | content |
//! | --- | --- |
//! | `addresses` | the leader adds, renews and removes the addresses of an [`AddressConfig`] |
//! | `tenure` | the lapses of these addresses are recorded |
//! | `segments`, `requests` | each candidate sends ARP requests on each interface of the addresses, and sums up the replies |
//! | `budget` | how many ARP packets the agent sends |
//! | `window` | periodic steps share the wake-ups of their thread |
//!
//! `tasks/elections.rs` calls these rules. `daemon/floating.rs` configures the interfaces and owns the sockets.
//! `election/address_health.rs` evaluates the ARP replies. `election/holds.rs` explains why two members never hold an
//! address at the same time, and how long an address survives without new votes.

mod addresses;
mod budget;
mod requests;
mod segments;
mod tenure;
mod window;

pub use addresses::{AddressConfig, AddressResult, AddressStep, AddressTask, address_lifetime};
pub(crate) use addresses::{AddressSchedule, Loss, MAX_ADDRESS_LIFETIME, Safeguard};
pub(crate) use budget::ArpBudget;
pub use requests::{ArpResult, ArpSender, ArpStep, ArpTask, Arrivals};
pub(super) use segments::{Segments, next_arp_tasks};
pub(super) use tenure::Tenure;

#[cfg(test)]
mod tests;
