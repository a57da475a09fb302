//! Size of a snapshot file, and the rule for when to compact the file.

/// Size of the lines in HashiCorp's format below which they cause no compaction, in bytes. Corresponds to
/// `snapshotSizeLimit` in Serf.
pub const MIN_COMPACT_BYTES: u64 = 128 * 1024;
/// Expected size of the line for one member, in bytes. Corresponds to `snapshotBytesPerNode` in Serf.
const BYTES_PER_MEMBER: u64 = 128;
/// The file is compacted when it exceeds its expected size by this factor. Corresponds to `snapshotCompactionThreshold`
/// in Serf.
const COMPACTION_THRESHOLD: u64 = 2;
/// Maximum growth of the comment lines between two compactions, in bytes. Each compaction syncs the file, so a low limit
/// would wear out flash memory. The `event-clock` lines of about 7,000 events cause a compaction anyway. This limit is
/// not reached sooner, even if all these events have the default maximum size and have to wait for their handler.
pub const MAX_COMMENT_GROWTH_BYTES: u64 = 6 * 1024 * 1024;

/// Size of the complete lines of a snapshot file, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileSize {
    plain: u64,
    comments: u64,
}

impl FileSize {
    pub fn total(self) -> u64 {
        self.plain + self.comments
    }

    /// Adds a line of `length` bytes that begins with `start`.
    pub fn add_line(&mut self, start: &[u8], length: u64) {
        if start.starts_with(b"#") {
            self.comments += length;
        } else {
            self.plain += length;
        }
    }

    pub fn add_lines(&mut self, text: &[u8]) {
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            self.add_line(line, line.len() as u64);
        }
    }

    /// Returns whether a file of this size should be compacted. `compacted` is the size after the last compaction.
    /// Taking it into account keeps a file that cannot shrink from being rewritten over and over.
    pub fn is_compaction_due(self, compacted: FileSize, num_members: usize) -> bool {
        let expected = num_members as u64 * BYTES_PER_MEMBER;
        self.plain > (COMPACTION_THRESHOLD * expected.max(compacted.plain)).max(MIN_COMPACT_BYTES)
            || self.comments > compacted.comments + MAX_COMMENT_GROWTH_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_is_due_at_twice_the_expected_size() {
        let is_due = |plain, compacted, num_members| {
            FileSize { plain, comments: 0 }
                .is_compaction_due(FileSize { plain: compacted, comments: 0 }, num_members)
        };
        assert!(!is_due(MIN_COMPACT_BYTES, 0, 0) && is_due(MIN_COMPACT_BYTES + 1, 0, 0));
        assert!(!is_due(256_000, 0, 1000) && is_due(256_001, 0, 1000));
        // Long names: 1,000 lines of 300 bytes.
        assert!(!is_due(600_000, 300_000, 1000) && is_due(600_001, 300_000, 1000));
    }

    #[test]
    fn comments_have_a_limit_of_their_own() {
        let mut compacted = FileSize::default();
        compacted.add_lines(b"# one\nclock: 1\n# two\n");
        assert_eq!(compacted, FileSize { plain: 9, comments: 12 });
        let mut size = compacted;
        size.add_line(b"#", MAX_COMMENT_GROWTH_BYTES);
        assert!(!size.is_compaction_due(compacted, 0));
        size.add_lines(b"#\n");
        assert!(size.is_compaction_due(compacted, 0));
    }
}
