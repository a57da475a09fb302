//! Simulation of whole clusters in virtual time. The members run the same state machines (`src/node`, `src/tasks`) as
//! the agent. The simulation provides the network, timers, processes and files, injects faults, and checks invariants
//! after each step. All random choices depend on a seed, so that every failure can be replayed. No test opens a socket,
//! reads the system clock or sleeps.
//!
//! Start with `world` and `setup`. Modules named `…_checks` contain the invariants, and `check_tests` shows that each
//! of them can detect a violation. `tests/README.md` explains the three kinds of laws.

mod agreement;
mod calendar;
mod cells;
mod chaos;
mod check_tests;
mod churn;
mod clients;
mod clock_ceilings;
mod coalescing_and_leaves;
mod congestion;
mod coordinates;
mod daemon;
mod delivery_checks;
mod detection_times;
mod distant_probes;
mod event_law;
mod events_and_queries;
mod failure_detection;
mod forger;
mod forgeries;
mod forwarding_checks;
mod health_checks;
mod host;
#[path = "../fuzz/hostile.rs"]
mod hostile;
mod insider_attacks;
mod insiders;
mod invented_members;
mod joining;
mod key_operator;
mod key_rotation;
mod leader;
mod limits;
mod links;
mod membership_checks;
mod message_kinds;
mod name_claims;
mod name_votes;
mod narrow_links;
mod network;
mod node;
mod partitions;
mod patience_price;
mod pool;
mod pool_law;
mod process;
mod promised_times;
mod random_events;
mod random_partitions;
mod reachability_checks;
mod recorded_events;
mod recovery;
mod recovery_checks;
mod releases;
mod removal_laws;
mod restart_law;
mod restarts;
mod retry_join;
mod runs;
mod scale;
mod scenario;
mod script_checks;
mod seeds;
mod setup;
mod shortage;
mod sites;
mod streams;
mod switch;
mod tally;
mod tree_broadcast;
mod world;
