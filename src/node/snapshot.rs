//! Format and content of the snapshot file. A restarted agent reads from this file which members to rejoin, and which
//! user events and queries it has already received.
//!
//! This module does no I/O; `agent/snapshot` reads and writes the file.

mod buffer;
pub mod line;
pub mod reader;
pub mod state;

pub use buffer::{SnapshotBuffer, UPDATE_DELAY};
#[cfg(test)]
pub use line::ClockKind;
pub use line::{Clocks, Line};
pub use reader::{ReplayedSnapshot, SnapshotReader};
pub use state::SnapshotState;
