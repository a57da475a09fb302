//! Rules that decide which user events a member stores and runs.
//!
//! | file | content |
//! | --- | --- |
//! | `user_events` | the state that the threads share, which combines the other files |
//! | `event_store` | the recent events, for syncs and for the detection of duplicates |
//! | `event_rule` | the only decision whether an event runs or is skipped |
//! | `cluster_clocks` | the clocks that date events, and the time of this member's join |
//! | `event_memory` | the state that outlives the process |
//!
//! Each sync compares the clocks before it merges anything (`node/stream_protocol/encounter.rs`), and acks carry their
//! time. If the stamp of an event names an unknown clock, `node/clock_lookup.rs` starts a sync, which delivers the clock
//! and the event.

pub mod cluster_clocks;
pub mod event_memory;
pub mod event_rule;
mod event_store;
pub mod user_events;
