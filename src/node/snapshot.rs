//! Format and content of the snapshot file. A restarted agent reads from this file which members to rejoin, and which
//! user events and queries it has already received.
//!
//! This module does no I/O; `agent/snapshot` reads and writes the file.

mod buffer;
mod comment;
pub mod line;
pub mod reader;
pub mod size;
pub mod state;

pub use buffer::{SnapshotBuffer, UPDATE_DELAY};
#[cfg(test)]
pub use line::ClockKind;
pub use line::{Clocks, Line};
pub use reader::{ReplayedSnapshot, SnapshotReader};
pub use size::FileSize;
pub use state::SnapshotState;
