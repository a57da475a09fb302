//! Makes your program a member of a Serf cluster. Members find each other by gossip, detect failures within seconds,
//! and exchange events and queries, without a server. The other members can be programs like yours, `serf agent`, or
//! agents of HashiCorp's Serf.
//!
//! ```
//! use serf::{Agent, Config, Event, QueryRequest};
//!
//! # fn main() -> Result<(), serf::Error> {
//! // On real hosts, leave out `bind`, and join the address of any running member.
//! let db = Agent::start(Config::new("db-1").bind("127.0.0.1:0").tag("role", "db"))?;
//! let web = Agent::start(Config::new("web-1").bind("127.0.0.1:0").tag("role", "web"))?;
//! let events = db.subscribe();
//! web.join([db.local_addr()])?;
//! assert_eq!(web.members()[0].tags["role"], "db");
//!
//! // The loop ends when the member stops.
//! std::thread::spawn(move || {
//!     for event in events {
//!         match event {
//!             Event::Members(event) => println!("{:?}: {:?}", event.kind, event.members),
//!             Event::User(event) => println!("received {}", event.name),
//!             Event::Query(query) if query.name() == "load" => drop(query.respond("0.42")),
//!             Event::Lagged(count) => println!("missed {count} events"),
//!             _ => {}
//!         }
//!     }
//! });
//!
//! web.user_event("deploy", "v1.2")?;
//! let responses: Vec<_> = web.query(QueryRequest::new("load").tag("role", "^db$"))?.collect();
//! assert_eq!(responses[0].payload, b"0.42");
//! web.leave()?;
//! # Ok(())
//! # }
//! ```
//!
//! Start with [`Agent`] and [`Config`]. `src/examples/two_members.rs` is a complete program. To control an agent that
//! runs as a process of its own, use [`rpc`] instead.
//!
//! # A member in your process
//!
//! * It runs five threads, six with a snapshot, and needs no async runtime. Functions that block are documented as
//!   such.
//! * It opens one port, for UDP and TCP, and no RPC port. Several members can run in one process.
//! * It installs no signal handler, logger or panic hook, prints nothing, and starts no process. It reads no settings
//!   from the environment; only the lookup of host names follows the system, including `LOCALDOMAIN` and `RES_OPTIONS`.
//! * It logs through the crate [`log`](https://docs.rs/log), with the targets `agent`, `serf` and `memberlist`. Your
//!   logger runs in the threads of the member: it must not call the agent, and if it blocks for seconds, other members
//!   report this one as failed.
//! * Its internal metrics are global: all members of a process share them.
//! * If one of its threads panics, the member stops, its subscriptions end, and [`Agent::stop_reason`] reports it.
//!
//! Everything in this documentation stays compatible in all later releases. Other modules are internal, and
//! `src/architecture.md` describes them.

// `.clippy.toml` sets the maximum length of a function. Tests are exempt, because they read best as one sequence.
#![cfg_attr(not(test), warn(clippy::too_many_lines))]

#[cfg_attr(not(internals), doc(hidden))]
pub mod agent;
#[cfg(internals)]
#[doc = include_str!("architecture.md")]
pub mod architecture {}
mod channel;
#[cfg_attr(not(internals), doc(hidden))]
pub mod cli;
#[cfg_attr(not(internals), doc(hidden))]
pub mod config;
#[cfg(test)]
mod consistency_tests;
mod daemon;
#[cfg_attr(not(internals), doc(hidden))]
pub mod dns;
#[cfg_attr(not(internals), doc(hidden))]
pub mod election;
mod embed;
mod manual;
#[cfg_attr(not(internals), doc(hidden))]
pub mod membership;
#[cfg_attr(not(internals), doc(hidden))]
pub mod messaging;
#[cfg_attr(not(internals), doc(hidden))]
pub mod model;
#[cfg_attr(not(internals), doc(hidden))]
pub mod node;
pub mod rpc;
#[cfg_attr(not(internals), doc(hidden))]
pub mod scripts;
mod system;
#[cfg_attr(not(internals), doc(hidden))]
pub mod telemetry;
#[cfg_attr(not(internals), doc(hidden))]
pub mod wire;

pub use embed::{
    Agent, Config, Error, Event, Member, MemberEvent, MemberEventKind, MemberStatus, Profile, Query,
    QueryRequest, Response, Responses, StopReason, Subscription, UserEvent,
};
