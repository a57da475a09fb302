//! Integration tests that run the real `serf` programs as processes on loopback addresses and drive them the way
//! operators, clients and other members do.
//!
//! Each module covers one subject, and `scripts/test NAME` runs a single module. The shared test code is in
//! `harness`. Only `scripts/test release` runs `attacks` and the modules named `release`, whose tests take minutes or
//! need the machine for themselves.
#![allow(clippy::disallowed_methods, reason = "tests read clocks, files and sockets; rules do not")]

mod address;
mod harness;

// Membership
mod cluster;
mod coordinates;
mod crashes;
mod detection_time;
mod discovery;
mod history;
mod name_conflicts;
mod recovery;
mod seeds_by_dns;
mod snapshot;
mod status;
mod status_page;
mod tags;

// Messages
mod embedded;
mod encryption;
mod entrances;
mod event_warnings;
mod events;
mod keys;
mod late_messages;
mod past_events;
mod queries;
mod query_responses;
mod rpc_users;
mod run;

// The agent and its host
mod as_root;
mod check_config;
mod child_processes;
mod containers;
mod dns;
mod drills;
mod habits;
mod handler_turns;
mod handlers;
mod health_checks;
mod host_limits;
mod host_services;
mod http;
mod instances;
mod leader;
mod leader_history;
mod maintenance;
mod members_output;
mod metrics;
mod own_address;
mod public_client_api;
mod public_library_api;
mod reach_warnings;
mod readiness;
mod recipes;
mod released_agents;
mod reload;
mod service_manager;
mod shortages;
mod startup;
mod together;
mod wakeups;

// Commands and RPC clients
mod command_lines;
mod commands;
mod completion_and_man_pages;
mod first_steps;
mod init;
mod json_output;
mod rpc_clients;
mod rpc_library;
mod rpc_replies;
mod slow_consumers;
mod top;

// Attacks: small requests that cause large responses, and large amounts of invalid input
mod amplification;
#[path = "../attacks/attacks.rs"]
mod attacks;
mod floods;

// Compatibility with HashiCorp's agents
mod mixed;
mod shared_config;
