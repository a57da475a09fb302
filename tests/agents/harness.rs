//! Shared code of these tests: starts real agents on loopback addresses and drives them through their command line,
//! the RPC protocol and their sockets.
//!
//! The harness uses the library only for its RPC client and its codecs. The tests therefore
//! also work with other programs that have Serf's command line, such as HashiCorp's agent (see `program`).
//!
//! All tests run in one process. To keep them independent of each other, each test claims its own [`Network`] and
//! uses unique names and directories. Waiting always means polling with a deadline ([`wait_until`]). Dropping an
//! [`Agent`] ends its process. A test that loads the machine, or needs a quiet one, uses [`Network::claim_exclusive`].

mod agent;
pub(crate) mod disk;
pub(crate) mod event_records;
pub(crate) mod fake_member;
pub(crate) mod hanging_disk;
pub(crate) mod hostile_packets;
pub(crate) mod kernel;
mod log_thread;
pub(crate) mod log_warnings;
pub(crate) mod machine;
mod members;
pub(crate) mod mixed_cluster;
pub(crate) mod netns;
mod network;
pub(crate) mod notes;
pub(crate) mod peers;
mod program;
pub(crate) mod raw_rpc;
mod relay;
pub(crate) mod rpc;
mod scratch;
mod spec;
mod tests;
pub(crate) mod virtual_host;
mod wait;

pub(crate) use agent::{Agent, Signal};
pub(crate) use members::{check_alive_at, check_exact_members, check_statuses, has_tags};
pub(crate) use network::{Network, free_ipv6_addresses};
pub(crate) use notes::is_long_run;
pub(crate) use program::{
    CommandOutput, RunningCommand, command, run, run_command, run_with_env, serf, serf_ctl,
    show_stderr_after_failure, wait_or_kill,
};
pub(crate) use relay::Relay;
pub(crate) use scratch::Scratch;
pub(crate) use spec::AgentSpec;
pub(crate) use wait::{Deadline, check_throughout, last_logs, poll_until, soon, wait_until, within};
