//! Attacks by an insider: a process that can send valid messages. In a cluster without a key, this is any process that
//! can reach the gossip port. Each test attacks a small cluster of real agents with default settings, and then checks
//! that the cluster is healthy.
//!
//! | file | contents |
//! | --- | --- |
//! | `insider` | sends datagrams, streams and push/pulls in both dialects |
//! | `cluster`, `health` | the attacked agents, and the checks that a healthy cluster passes |
//! | `measurements` | measures the memory and the ping responses of agents during an attack |
//! | `faults`, `bad_links`, `soak` | faults without an attacker: many connections, small MTU, packet loss, crashes |
//! | `clocks` | the ceilings that an agent derives from the wall clock |
//! | other files | one kind of attack each |
//!
//! Attacks on the rules of the protocol that need no real process are in `tests/simulation`: `clock_ceilings`,
//! `name_claims` and `invented_members`.
//!
//! Each attack lasts 4 seconds, or as many seconds as the environment variable `SERF_TEST_ATTACK_SECONDS` contains. The
//! tests print their measurements.

mod cluster;
mod health;
mod insider;
mod measurements;

mod acks;
mod bad_links;
mod broadcasts;
mod clocks;
mod faults;
mod handlers;
mod idle_connections;
mod invented_members;
mod large_tables;
mod memory;
mod partitions;
mod queries;
mod relays;
mod runs;
mod soak;

use std::time::Duration;

/// Minimum duration of an attack after which the tests also run checks that take minutes.
const LONG: Duration = Duration::from_secs(60);

/// Returns the duration of attacks that have no natural end.
fn attack_time() -> Duration {
    let seconds = match std::env::var("SERF_TEST_ATTACK_SECONDS") {
        Ok(text) => text.parse().expect("SERF_TEST_ATTACK_SECONDS is a number"),
        Err(_) => 4,
    };
    Duration::from_secs(seconds)
}
