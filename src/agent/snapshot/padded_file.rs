//! A snapshot file on a full disk. The file is overwritten within the blocks that it already has.
//!
//! The file keeps its length, because another process could take any block that is freed. Comment lines fill the unused
//! part, and new lines overwrite these comments.

use crate::node::snapshot::DISABLED_GUARD;
use crate::system::links;
use rustix::fs::OFlags;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Length of a line of padding, in bytes. Readers warn about very long lines.
const PADDING_LINE_BYTES: usize = 128;
/// Padding that always remains behind the content. Readers would warn about a line feed without the `#`.
const MIN_PADDING: &[u8] = b"#\n";

#[derive(Debug)]
pub(super) struct PaddedFile {
    file: File,
    length: usize,
    /// Offset at which the padding starts.
    content_end: usize,
}

impl PaddedFile {
    /// Opens the file without changing it. There is no room to append until the file has been overwritten.
    pub(super) fn open(path: &Path) -> io::Result<PaddedFile> {
        let file = links::open(path, OFlags::WRONLY)?;
        let length = usize::try_from(file.metadata()?.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
        Ok(PaddedFile { file, length, content_end: length })
    }

    /// Returns the maximum size of the content, in bytes.
    pub(super) fn capacity(&self) -> usize {
        self.length.saturating_sub(MIN_PADDING.len())
    }

    pub(super) fn has_original_length(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.len() == self.length as u64)
    }

    /// Overwrites the whole file, and then disables the guard with which `content` begins. The content must not exceed
    /// the capacity.
    pub(super) fn overwrite(&mut self, content: &[u8]) -> io::Result<()> {
        let mut text = content.to_vec();
        text.resize(self.length, b'#');
        let padding = &mut text[content.len()..];
        // The first byte is skipped, so that the first line of the padding is not empty.
        padding.iter_mut().skip(1).rev().step_by(PADDING_LINE_BYTES).for_each(|byte| *byte = b'\n');
        self.file.write_all_at(&text, 0)?;
        self.content_end = content.len();
        self.file.write_all_at(DISABLED_GUARD, 0)
    }

    /// Writes complete lines behind the content. Fails with `StorageFull` if the padding is too short.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if self.content_end + lines.len() > self.capacity() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // The `#` keeps the next line a comment if only its line feed remains.
        self.file.write_all_at(&[lines, b"#"].concat(), self.content_end as u64)?;
        self.content_end += lines.len();
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}
