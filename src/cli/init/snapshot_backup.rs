//! Restores the snapshot after a failed join.
//!
//! After a failed join, `serf init` deletes the new cluster's key again. The agent may already have written that
//! cluster's members to the snapshot. A later `serf init` would then find members but no key, and wrongly conclude that
//! this host has been locked out of its cluster.

use super::files::remove_if_present;
use super::host::stop_service_and_wait;
use crate::agent::is_snapshot_in_use;
use crate::system::{links, with_context};
use rustix::fs::OFlags;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Snapshot as it was before the agent was restarted.
pub(super) struct SnapshotBackup<'a> {
    path: &'a Path,
    /// Copy of the file, or `None` if there was no file. A read error is reported only if the join fails and the copy
    /// is needed.
    saved: io::Result<Option<SavedFile>>,
}

struct SavedFile {
    content: Vec<u8>,
    owner: u32,
}

impl SnapshotBackup<'_> {
    pub(super) fn save(path: &Path) -> SnapshotBackup<'_> {
        let is_absent = fs::symlink_metadata(path).is_err_and(|why| why.kind() == ErrorKind::NotFound);
        let saved = if is_absent { Ok(None) } else { SavedFile::read(path).map(Some) };
        SnapshotBackup { path, saved }
    }

    /// Stops the service and restores the snapshot. The agent must be stopped first, or it would write its members to
    /// the file again.
    pub(super) fn stop_agent_and_restore(self) -> io::Result<()> {
        let path = self.path;
        let restore = || {
            let saved = self.saved?;
            if !stop_service_and_wait(&|| is_snapshot_in_use(path)) {
                return Err(io::Error::other("an agent still uses it"));
            }
            match saved {
                Some(file) => file.write_back(path),
                None => remove_if_present(path),
            }
        };
        restore().map_err(with_context(&path.display().to_string()))
    }
}

impl SavedFile {
    fn read(path: &Path) -> io::Result<SavedFile> {
        let file = links::open(path, OFlags::RDONLY | OFlags::NONBLOCK)?;
        let metadata = file.metadata()?;
        let mut content = Vec::new();
        file.take(metadata.len()).read_to_end(&mut content)?;
        Ok(SavedFile { content, owner: metadata.uid() })
    }

    /// Overwrites the file in place, so that it keeps its owner and its permissions.
    fn write_back(&self, path: &Path) -> io::Result<()> {
        let mut file = links::open(path, OFlags::WRONLY | OFlags::NONBLOCK)?;
        let metadata = file.metadata()?;
        // Check that the owner is unchanged. The agent's user owns the directory, and could have swapped the snapshot
        // for another user's file, which root would then overwrite.
        if metadata.uid() != self.owner {
            return Err(io::Error::other("its owner has changed"));
        }
        // There is nothing to restore if the path is not a regular file. Users set it to `/dev/null` to disable the
        // snapshot.
        if !metadata.is_file() {
            return Ok(());
        }
        file.set_len(0)?;
        file.write_all(&self.content)?;
        file.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_written_only_to_a_file_of_the_same_owner() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("snapshot");
        fs::write(&path, "old").unwrap();
        let saved = SavedFile::read(&path).unwrap();
        fs::write(&path, "new and longer").unwrap();
        let of_another_user = SavedFile { content: Vec::new(), owner: saved.owner + 1 };
        assert!(of_another_user.write_back(&path).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"new and longer");
        saved.write_back(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
    }
}
