//! Makes your program a member of a Serf cluster. Members find each other by gossip, detect failures within seconds,
//! and exchange events and queries, without a server. The other members can be programs like yours, `serf agent`, or
//! agents of HashiCorp's Serf.
//!
//! The crate `serf` in Cargo's public registry is another project, so do not run `cargo add serf`. Write the address of
//! this repository in `Cargo.toml` instead. Without the default feature `programs`, Cargo leaves out the commands, the
//! manual and the daemon.
//!
//! ```toml
//! serf = { git = "ADDRESS", default-features = false }
//! ```
//!
//! ```
//! use serf::{Agent, Config, Event, QueryRequest};
//!
//! # fn main() -> Result<(), serf::Error> {
//! // On real hosts, leave out `bind`, and give the addresses of some other members as seeds.
//! let db = Agent::start(Config::new("db-1").bind("127.0.0.1:0").tag("role", "db"))?;
//! let events = db.subscribe();
//! let web = Agent::start(Config::new("web-1").bind("127.0.0.1:0").seeds([db.local_addr()]))?;
//! web.wait_until_joined(std::time::Duration::from_secs(30))?;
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
//! * It has no health checks and no elections. `serf run` reports it as `no-handler`; use queries instead.
//! * It opens one port, for UDP and TCP, and no RPC port. Several members can run in one process.
//! * It installs no signal handler, logger or panic hook, prints nothing, starts no process, and reads no settings from
//!   the environment. Host name lookups are the only exception: they honour `LOCALDOMAIN` and `RES_OPTIONS`, and musl
//!   builds with the `programs` feature run `getent` for names that they cannot resolve.
//! * It logs through the crate [`log`](https://docs.rs/log), with the targets `agent`, `serf` and `memberlist`. Your
//!   logger runs in the threads of the member: it must not call the agent, and if it blocks for seconds, other members
//!   report this one as failed.
//! * Its internal metrics are global: all members of a process share them.
//! * If one of its threads panics, the member stops, its subscriptions end, and [`Agent::stop_reason`] reports it.
//!
//! This documentation describes the whole public API. The feature `internals` exists only for the tests of this
//! project; `src/architecture.md` describes the modules behind it.

// `.clippy.toml` sets the maximum length of a function. Tests are exempt, because they read best as one sequence.
#![cfg_attr(not(test), warn(clippy::too_many_lines))]
// Some items are `pub` only for the tests outside the crate. Without the `internals` feature their modules are private,
// so that the dead-code lint covers these items too. `unreachable_pub` must be allowed in that case.
#![cfg_attr(not(any(test, feature = "internals")), allow(unreachable_pub))]
// Some code in the shared modules is used only by the executables, so it is unused without the `programs` feature.
#![cfg_attr(not(feature = "programs"), allow(dead_code, unused_imports))]

#[cfg(doc)]
#[doc = include_str!("architecture.md")]
mod architecture {}
mod channel;
#[cfg(feature = "programs")]
mod cli;
#[cfg(test)]
mod consistency_tests;
#[cfg(feature = "programs")]
mod daemon;
mod embed;
#[cfg(feature = "programs")]
mod manual;
#[cfg(feature = "programs")]
mod newcomer;
pub mod rpc;
mod system;

// The simulator, the fuzz targets and the benchmarks import these modules.
cfg_select! {
    any(test, feature = "internals") => {
        #[doc(hidden)]
        pub mod agent;
        #[doc(hidden)]
        pub mod config;
        #[doc(hidden)]
        pub mod dns;
        #[doc(hidden)]
        pub mod election;
        #[doc(hidden)]
        pub mod membership;
        #[doc(hidden)]
        pub mod messaging;
        #[doc(hidden)]
        pub mod model;
        #[doc(hidden)]
        pub mod node;
        #[doc(hidden)]
        pub mod runs;
        #[doc(hidden)]
        pub mod tasks;
        #[doc(hidden)]
        pub mod telemetry;
        #[doc(hidden)]
        pub mod wire;
    }
    _ => {
        mod agent;
        mod config;
        mod dns;
        mod election;
        mod membership;
        mod messaging;
        mod model;
        mod node;
        mod runs;
        mod tasks;
        mod telemetry;
        mod wire;
    }
}

#[cfg(feature = "programs")]
#[doc(hidden)]
pub use cli::{Program, SERF, SERF_CTL, run_program};
pub use embed::{
    Agent, Config, Error, Event, Member, MemberEvent, MemberEventKind, MemberStatus, Profile, Query,
    QueryRequest, Response, Responses, StopReason, Subscription, UserEvent,
};
