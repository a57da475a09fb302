//! The snapshot file: opening with validation, appending lines, and replacing the whole file.
//!
//! Appended lines are not synced to the disk. They survive the end of the process, but a power failure can lose the
//! lines of the last seconds. Syncing each line would wear out the flash memory of small hosts. The file is synced
//! after a rewrite, after a leave, and when the agent stops.

use super::lock;
use super::padded_file::PaddedFile;
use crate::node::snapshot::{ReplayedSnapshot, SnapshotReader};
use crate::system::{atomic_file, links};
use crate::telemetry::counters;
use rustix::fs::OFlags;
use std::fs::{self, File, FileType, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Number of bytes per read.
const CHUNK: usize = 64 * 1024;

/// Current write mode of the snapshot file.
#[derive(Debug)]
enum Writer {
    /// No lines can be added. After a failed write, the last line may be incomplete.
    Closed,
    Appending(File),
    /// The disk is full, and new lines overwrite the padding of the file.
    Padded(PaddedFile),
}

/// Snapshot file that is open for appending.
#[derive(Debug)]
pub(super) struct SnapshotFile {
    path: PathBuf,
    writer: Writer,
    /// Length of the file, in bytes.
    size: u64,
    /// Whether there was no file when the agent started.
    is_new: bool,
    /// Lock on the snapshot, released on drop. `None` if the file system does not support locks.
    _lock: Option<File>,
}

impl SnapshotFile {
    /// Opens and reads the file, or creates an empty one, and locks it. `owner` is the name of this agent.
    ///
    /// A full disk does not prevent the agent from starting, because there may be free space later.
    pub(crate) fn open(
        path: &Path,
        rejoin: bool,
        owner: &str,
    ) -> io::Result<(SnapshotFile, ReplayedSnapshot)> {
        // Validate the file before anything is written, including the lock file.
        check_snapshot_path(path)?;
        // Acquire the lock before the file is read, because another agent could still be replacing it.
        let lock = lock::acquire(path, owner)?;
        let mut snapshot = SnapshotFile {
            path: path.to_path_buf(),
            writer: Writer::Closed,
            size: 0,
            is_new: fs::symlink_metadata(path).is_err(),
            _lock: lock,
        };
        match fs::symlink_metadata(path) {
            Ok(_) => {
                let file = open(path).map_err(with_context("open", path))?;
                // The file contains names and addresses, so only its owner may read it. Another program may have
                // created it with other permissions.
                if let Err(e) = file.set_permissions(Permissions::from_mode(atomic_file::MODE)) {
                    log::warn!(target: "serf", "Others may use the snapshot {}: its permissions cannot be narrowed: {e}", path.display());
                }
                snapshot.writer = Writer::Appending(file);
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => match atomic_file::create_private_file(path) {
                // The handle of the new file is write-only, so open the file again for reading and appending.
                Ok(_) => snapshot.writer = Writer::Appending(open(path).map_err(with_context("open", path))?),
                Err(e) if is_disk_full(&e) => {
                    log::error!(target: "serf", "Failed to create the snapshot {}: {e}", path.display());
                }
                Err(e) => return Err(with_context("open", path)(e)),
            },
            Err(e) => return Err(with_context("open", path)(e)),
        }
        let replayed = snapshot.replay_and_repair(rejoin)?;
        Ok((snapshot, replayed))
    }

    fn replay_and_repair(&mut self, rejoin: bool) -> io::Result<ReplayedSnapshot> {
        let replayed = match &self.writer {
            Writer::Appending(file) => replay_file(file, rejoin).map_err(with_context("read", &self.path))?,
            Writer::Closed | Writer::Padded(_) => SnapshotReader::new(rejoin).finish(),
        };
        self.size = replayed.length;
        if replayed.is_torn
            && let Writer::Appending(file) = &self.writer
            && let Err(e) = file.set_len(replayed.length)
        {
            log::warn!(target: "serf", "Failed to cut a torn line off the snapshot {}: {e}", self.path.display());
            self.close();
        }
        if replayed.skipped > 0 {
            counters::SNAPSHOT_LINES_SKIPPED.add(replayed.skipped);
            log::warn!(target: "serf", "Skipped {} torn or unknown lines of the snapshot {}", replayed.skipped, self.path.display());
        }
        Ok(replayed)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether lines can be appended.
    pub(crate) fn is_open(&self) -> bool {
        !matches!(self.writer, Writer::Closed)
    }

    /// Returns whether the file must be rewritten: it is closed, or it was overwritten in place on a full disk and may
    /// be incomplete.
    pub(crate) fn needs_replacement(&self) -> bool {
        !matches!(self.writer, Writer::Appending(_))
    }

    /// Closes the file. Called when lines have been lost, which leaves the file incomplete. Appending fails until the
    /// file has been rewritten.
    pub(crate) fn close(&mut self) {
        self.writer = Writer::Closed;
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Appends complete lines. After an error, the file has to be replaced before more lines can be appended.
    pub(crate) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let appended = match &mut self.writer {
            Writer::Closed => Err(io::ErrorKind::BrokenPipe.into()),
            Writer::Appending(file) => file.write_all(lines).map(|()| self.size += lines.len() as u64),
            Writer::Padded(file) => file.append(lines),
        };
        if appended.is_err() {
            self.close();
        }
        appended
    }

    /// Replaces the whole file. If this fails, lines can still be appended to the previous file.
    pub(crate) fn replace(&mut self, content: &[u8]) -> io::Result<()> {
        match atomic_file::replace_and_open(&self.path, content) {
            Ok(file) => {
                self.writer = Writer::Appending(file);
                self.size = content.len() as u64;
                Ok(())
            }
            Err(e) => {
                match &self.writer {
                    // The error may have occurred before or after the new file was renamed into place. Either file is
                    // complete, so reopen the path and keep appending.
                    Writer::Appending(_) => {
                        self.writer = open(&self.path).map_or(Writer::Closed, Writer::Appending)
                    }
                    // In a read-only directory, `replace_and_open` cannot create a new file, so it truncates and
                    // rewrites the existing one. A failure can then destroy the space that was reserved for new lines.
                    // If the length has changed, stop writing to the file.
                    Writer::Padded(file) if !file.has_original_length() => self.close(),
                    Writer::Padded(_) | Writer::Closed => {}
                }
                Err(e)
            }
        }
    }

    /// Returns whether the file system reports less than `bytes` of free space.
    pub(crate) fn lacks_room_for(&self, bytes: u64) -> bool {
        let stats = rustix::fs::statvfs(&self.path).ok().filter(|stats| stats.f_blocks > 0);
        stats.is_some_and(|stats| stats.f_bfree.saturating_mul(stats.f_frsize) < bytes)
    }

    /// Switches to the mode for a full disk. `file` ends in comment lines that reserve space, and new lines overwrite
    /// these comments instead of growing the file.
    pub(crate) fn continue_in_padding(&mut self, file: PaddedFile) {
        self.size = file.length();
        self.writer = Writer::Padded(file);
    }

    /// Empties the file. This is possible even if the disk is full.
    pub(crate) fn truncate(&mut self) -> io::Result<()> {
        let file = open(&self.path)?;
        file.set_len(0)?;
        file.sync_all()?;
        self.writer = Writer::Appending(file);
        self.size = 0;
        Ok(())
    }

    /// Syncs the file to the disk, so that its content survives a power failure.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match &self.writer {
            Writer::Closed => Ok(()),
            Writer::Appending(file) => file.sync_all(),
            Writer::Padded(file) => file.sync(),
        }
    }
}

/// Checks that the path either does not exist or is a snapshot. Changes nothing.
pub(super) fn check_snapshot_path(path: &Path) -> io::Result<()> {
    // Use `symlink_metadata`, so that a symbolic link is rejected instead of followed.
    match fs::symlink_metadata(path).map(|metadata| describe_non_file(metadata.file_type())) {
        Ok(Some(what)) => {
            let why = format!("{} is {what}; expected a regular file", path.display());
            return Err(io::Error::other(why));
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            let folder = path.parent().filter(|folder| *folder != Path::new(""));
            let result = folder.map_or(Ok(()), |folder| folder.metadata().map(drop));
            return result.map_err(with_context("open", path));
        }
        Ok(None) | Err(_) => {}
    }
    let file = links::open(path, OFlags::RDONLY).map_err(with_context("open", path))?;
    if replay_file(&file, false).map_err(with_context("read", path))?.is_snapshot {
        return Ok(());
    }
    let why = format!("{} is not a snapshot, and was not changed. Choose another path", path.display());
    Err(io::Error::other(why))
}

/// Adds the operation and the path to an error.
fn with_context(what: &str, path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |why| io::Error::other(format!("failed to {what} {}: {why}", path.display()))
}

/// Reads a snapshot file.
fn replay_file(mut file: &File, rejoin: bool) -> io::Result<ReplayedSnapshot> {
    let mut reader = SnapshotReader::new(rejoin);
    let mut chunk = vec![0; CHUNK];
    loop {
        match file.read(&mut chunk) {
            Ok(0) => return Ok(reader.finish()),
            Ok(n) => reader.push(&chunk[..n]),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    links::open(path, OFlags::RDWR | OFlags::APPEND)
}

fn describe_non_file(file_type: FileType) -> Option<&'static str> {
    match file_type {
        t if t.is_file() => None,
        t if t.is_symlink() => Some("a symbolic link"),
        t if t.is_dir() => Some("a directory"),
        t if t.is_fifo() => Some("a named pipe"),
        t if t.is_socket() => Some("a socket"),
        _ => Some("a device"),
    }
}

pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
