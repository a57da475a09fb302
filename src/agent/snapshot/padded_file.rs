//! A snapshot file on a full disk. The file is overwritten in place, within the blocks that it already has.
//!
//! When the content shrinks, the file keeps its length, because another process could take any block that is freed. The
//! unused space is padded with comment lines, and new lines overwrite this padding.
//!
//! A crash during the overwrite leaves a mix of new and old content. The record that an event was handled may be lost,
//! and its handler would run again. To prevent this, the first line is a *guard*: it marks all events up to the latest
//! handled one as handled. The guard is commented out once the write is complete.

use crate::node::snapshot::{ClockKind, Line, SnapshotState};
use crate::system::links;
use rustix::fs::OFlags;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Length of each comment line that pads the file, in bytes. Snapshot parsers warn about very long lines.
const PADDING_LINE_BYTES: usize = 128;
/// Shortest valid padding: an empty comment line. A bare line feed would make snapshot readers warn about an empty
/// line.
const MIN_PADDING: &[u8] = b"#\n";
/// Maximum size of the padding, in bytes. A longer file is truncated, which frees the space for other programs.
const MAX_PADDING_BYTES: usize = 32 * 1024;
/// Bytes that comment out the first line of the file, the guard. If a crash interrupts an overwrite, the guard keeps
/// handled events from running again. After a complete overwrite, it is no longer needed.
const DISABLED_GUARD: &[u8] = b"##";

/// How much of the snapshot state fits into the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    Everything,
    /// Only the clocks and other essential records, and as many member addresses as fit. See
    /// [`SnapshotState::reduce_to_fit`].
    Minimum,
}

#[derive(Debug)]
pub(super) struct PaddedFile {
    file: File,
    length: usize,
    /// Offset at which the padding starts.
    content_end: usize,
}

impl PaddedFile {
    /// Opens the file without changing it. Call `overwrite` before `append`, because `append` needs the padding that
    /// `overwrite` creates.
    pub(super) fn open(path: &Path) -> io::Result<PaddedFile> {
        let file = links::open(path, OFlags::WRONLY)?;
        let length = usize::try_from(file.metadata()?.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
        Ok(PaddedFile { file, length, content_end: length })
    }

    /// Returns the maximum size of the content, in bytes.
    fn capacity(&self) -> usize {
        self.length.saturating_sub(MIN_PADDING.len())
    }

    pub(super) fn length(&self) -> u64 {
        self.length as u64
    }

    pub(super) fn has_original_length(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.len() == self.length())
    }

    /// Overwrites the whole file with the state. If the full state does not fit, writes only its essential part.
    pub(super) fn overwrite(&mut self, state: &SnapshotState) -> io::Result<Extent> {
        // A crash during this write can destroy the list of handled events, and their handlers would run again. So the
        // first line summarizes that list: "all events before this Lamport time are handled". The second line is a
        // standard clock record, by which even a damaged file is recognized as a snapshot.
        let guard = Line::HandledBefore(state.floor_above_handled());
        let mut text =
            [guard.to_bytes(), Line::Clock(ClockKind::Query, state.clocks().query).to_bytes()].concat();
        let room = self.capacity().saturating_sub(text.len());
        let everything = state.to_bytes();
        self.length = self.length.min(everything.len() + MAX_PADDING_BYTES);
        let extent = if everything.len() <= room { Extent::Everything } else { Extent::Minimum };
        text.extend(if extent == Extent::Everything {
            everything
        } else {
            state.reduce_to_fit(room).to_bytes()
        });
        let content_end = text.len();
        if content_end > self.capacity() {
            return Err(io::Error::other("the file is too small"));
        }
        text.resize(self.length, b'#');
        let padding = &mut text[content_end..];
        // Split the padding into lines. Never put a line feed into the first byte, because that would create an empty
        // line.
        padding.iter_mut().skip(1).rev().step_by(PADDING_LINE_BYTES).for_each(|byte| *byte = b'\n');
        self.file.write_all_at(&text, 0)?;
        self.file.set_len(self.length())?;
        self.file.write_all_at(DISABLED_GUARD, 0)?;
        // If the state did not fit, members are missing from the file. Appending is then unsafe, because a later line
        // could mark the member list as complete. Treat the file as full, so that the next change rewrites it.
        self.content_end = if extent == Extent::Everything { content_end } else { self.length };
        Ok(extent)
    }

    /// Appends complete lines by overwriting the start of the padding. Fails with `StorageFull` if the padding is too
    /// short.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if self.content_end + lines.len() > self.capacity() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // The new lines overwrite the start of a comment line. Write a `#` after them, so that the rest of that line is
        // still a comment.
        self.file.write_all_at(&[lines, b"#"].concat(), self.content_end as u64)?;
        self.content_end += lines.len();
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}
