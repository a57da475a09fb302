//! Creates the marker that makes the next agent give up the clocks of its former cluster, and takes it back.
//! `agent/join_marker.rs` explains the marker.

use super::files::remove_if_present;
use crate::agent::join_marker_path;
use crate::system::{atomic_file, with_context};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Creation of the marker, which can be undone.
pub(super) struct MarkerChange {
    path: PathBuf,
    /// Whether an earlier call has left the marker, and no agent has started since.
    was_present: bool,
}

impl MarkerChange {
    /// Creates the marker. Returns `None` if there is no snapshot, and thus no clock to give up.
    pub(super) fn begin(snapshot: &Path) -> io::Result<Option<MarkerChange>> {
        if !snapshot.is_file() {
            return Ok(None);
        }
        let path = join_marker_path(snapshot);
        let was_present = path.exists();
        create_marker(&path)?;
        Ok(Some(MarkerChange { path, was_present }))
    }

    /// Restores the previous state. The agent may have removed the marker in the meantime.
    pub(super) fn undo(self) -> io::Result<()> {
        if self.was_present { create_marker(&self.path) } else { remove_if_present(&self.path) }
    }
}

/// Creates an empty file. An existing name is never opened, because the agent's user owns the folder, and could have
/// put a link to a file of root there.
fn create_marker(path: &Path) -> io::Result<()> {
    let created = match atomic_file::create_private_file(path) {
        Err(why) if why.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result.and_then(|file| file.sync_all()),
    };
    created.map_err(with_context(&format!("Error creating {}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn marker_is_undone_to_its_previous_state_and_follows_no_link() {
        let folder = std::env::temp_dir().join(format!("serf-join-marker-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let snapshot = folder.join("snapshot");
        let marker = join_marker_path(&snapshot);
        assert!(MarkerChange::begin(&snapshot).unwrap().is_none());
        fs::write(&snapshot, "").unwrap();

        let first = MarkerChange::begin(&snapshot).unwrap().unwrap();
        let second = MarkerChange::begin(&snapshot).unwrap().unwrap();
        fs::remove_file(&marker).unwrap();
        second.undo().unwrap();
        assert!(marker.exists());
        first.undo().unwrap();
        assert!(!marker.exists());

        let target = folder.join("target");
        std::os::unix::fs::symlink(&target, &marker).unwrap();
        MarkerChange::begin(&snapshot).unwrap();
        assert!(!target.exists());
        fs::remove_dir_all(folder).unwrap();
    }
}
