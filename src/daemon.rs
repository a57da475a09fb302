//! The `serf agent` program. It runs a cluster member and adds the process-level parts, such as signal handling,
//! scripts and servers. The daemon accesses the member only through its [`Handle`](crate::agent::Handle).
//!
//! | module | threads | contents |
//! | --- | --- | --- |
//! | `process`, `main_loop`, `messages` | main | the logger and the exit status; the phases of the daemon: joining, serving, leaving |
//! | `start`, `services` | | start and stop of the member and of the threads around it |
//! | `reload`, `changes`, `tags`, `maintenance` | main | configuration reloads, tag changes and their files |
//! | `leader`, `withdrawal_limits` | main | withdrawal from elections |
//! | `findings/` | | validation of a configuration against this host, for reloads and for the commands that check or restart the agent |
//! | `assistants` | | entry point of the helper processes that outlive the agent: job keepers and the address sweeper |
//! | `readiness` | | whether the agent is ready, for `/readyz` and `serf ready` |
//! | `signals`, `limits` | | signals; warnings about resource limits |
//! | `dump`, `notify`, `terminal` | | metrics on standard error, notifications to the service manager, messages to the terminal |
//! | `executor/` | `serf-handlers` | runs event handlers, jobs, checks and the scripts of elections; reaps orphans |
//! | `floating/` | `serf-handlers` | adds, announces and removes the floating addresses of elections |
//! | `launcher` | `serf-launch` | starts the processes of `executor/` and `floating/` |
//! | `timeline/`, `history`, `journal` | `serf-journal` | the entries for `serf history`, the records for `serf jobs`, and their files |
//! | `rpc/`, `requests`, `stats`, `concerns`, `declared_tags` | `serf-rpc` | RPC connections, and the requests that clients can send |
//! | `metrics/`, `gauges` | `serf-metrics` | statsd and statsite |
//! | `http/` | `serf-http` | the HTTP server |
//! | `dns/` | `serf-dns` | the DNS server |
//!
//! `serf-log` writes the log, and `serf-archive` finalizes the files of finished jobs. The threads for metrics, HTTP,
//! DNS, process launches, the journals and the archive exist only if their feature is used.
#![allow(clippy::disallowed_methods, reason = "this layer does I/O")]

mod assistants;
mod changes;
mod concerns;
mod declared_tags;
mod dns;
mod dump;
mod executor;
mod failed_stops;
pub(crate) mod findings;
mod floating;
mod gauges;
mod history;
mod http;
mod journal;
mod launcher;
mod leader;
mod limits;
mod main_loop;
mod maintenance;
mod messages;
mod metrics;
mod notify;
mod process;
mod readiness;
mod reload;
mod requests;
mod rpc;
mod services;
mod signals;
mod start;
mod stats;
mod tags;
mod terminal;
#[cfg(test)]
mod tests;
mod timeline;
mod withdrawal_limits;

pub(crate) use assistants::run_assistant;
pub(crate) use executor::{
    EVENT_VARIABLE, is_script_variable, is_unprotected_handler, remove_untrusted_tags,
};
#[cfg(test)]
pub(crate) use http::PATHS as HTTP_PATHS;
pub(crate) use process::run;
pub(crate) use signals::EarlyReload;
pub(crate) use terminal::{copy_to_syslog, message_start};
