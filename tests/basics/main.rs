//! The main job of the programs, with real agents on loopback addresses: a join, an event with a handler, `serf run`, a
//! check, a failure and a leave. Plain `cargo test` runs these tests, so they need neither root nor other programs
//! than a shell and its usual tools.
#![allow(clippy::disallowed_methods, reason = "tests read clocks, files and sockets; rules do not")]

mod members;
mod scripts;

/// The part of the harness that needs only the public API.
#[path = "../agents/harness"]
#[allow(dead_code, reason = "tests/agents uses the rest")]
mod harness {
    mod agent;
    pub(crate) mod event_records;
    mod kernel;
    mod log_thread;
    mod machine;
    mod members;
    mod network;
    mod notes;
    mod program;
    pub(crate) mod rpc;
    mod scratch;
    mod spec;
    mod wait;

    pub(crate) use agent::{Agent, Signal};
    pub(crate) use members::{check_exact_members, check_statuses, has_tags};
    pub(crate) use network::Network;
    pub(crate) use program::{command, serf, serf_ctl};
    pub(crate) use scratch::Scratch;
    pub(crate) use spec::AgentSpec;
    pub(crate) use wait::{check_throughout, soon, wait_until};
}
