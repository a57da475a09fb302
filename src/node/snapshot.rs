//! Format and content of the snapshot file. A restarted agent reads from this file which members to rejoin and to list,
//! which user events and queries it has already received, and which events still wait for event handlers.
//!
//! This module does no I/O; `agent/snapshot` reads and writes the file.

mod buffer;
mod comment;
pub mod field;
pub mod line;
mod member_lines;
mod member_parser;
pub mod reader;
pub mod state;
mod stored_members;
#[cfg(test)]
mod tests;
mod unhandled;
mod unhandled_parser;
pub mod waiting;
mod waiting_changes;
mod waiting_lines;

pub use buffer::{SnapshotBuffer, UPDATE_DELAY};
pub use line::{ClockKind, Clocks, Line};
pub use member_parser::MemberParser;
pub use reader::{ReplayedSnapshot, SnapshotReader};
pub use state::SnapshotState;
pub use unhandled::DepartureEvent;
