//! An empty file beside the snapshot, with which `serf init -join` tells the next agent that the host may have moved to
//! another cluster. That agent gives up the clocks from the snapshot, and takes them back only if the cluster that it
//! meets has them too.
//!
//! Without the marker, a host would bring its old clock into a new cluster of one member. The next host to move would
//! then take the new cluster for its own, and run its past events. The marker is a separate file, because the previous
//! agent can write the snapshot until it stops.

use crate::system::atomic_file;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the path of the marker. Symbolic links are not resolved, because root creates the marker, and the agent's
/// user could direct it to any folder.
pub(crate) fn join_marker_path(snapshot: &Path) -> PathBuf {
    atomic_file::append_to_file_name(snapshot, ".join")
}

/// Marker that was found at the start of this agent.
pub(super) struct JoinMarker(PathBuf);

impl JoinMarker {
    pub(super) fn find(snapshot: &Path) -> Option<JoinMarker> {
        Some(join_marker_path(snapshot)).filter(|path| path.symlink_metadata().is_ok()).map(JoinMarker)
    }

    pub(super) fn remove(self) {
        if let Err(why) = fs::remove_file(&self.0) {
            log::warn!(
                target: "serf",
                "Failed to remove {}: {why}. Remove it, or the agent can miss user events after a restart",
                self.0.display()
            );
        }
    }
}
