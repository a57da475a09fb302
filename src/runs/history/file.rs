//! Format of the file in which an agent stores its history.
//!
//! The first line is a response without entries, which contains the fingerprint of the key. A further line is an entry,
//! or cancels an earlier line. A changed entry is appended again, and **the last line of an entry counts**.
//!
//! Each line is in base64, and ends with a checksum. Without the checksum, a corrupted record could be mistaken for a
//! valid record of another run.
//!
//! Releases up to 1.10.0 stored one response with all entries and a checksum, without base64.

use super::payload::{decode_response, encode_history, read_entry};
use crate::model::{FNV_START, HistoryEntry, HistoryStorage, MemberHistory, Problem, fnv1a};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// First byte of a record that cancels a line. The hash of that line follows. No entry begins with this byte.
const CANCELLATION: u8 = 0;

/// Returns the content of a new file. Each of `entries` is a result of `encode_entry`.
pub fn encode_file(entries: &[Vec<u8>], key: Option<u32>) -> Vec<u8> {
    let header = MemberHistory { key, storage: HistoryStorage::File, ..MemberHistory::default() };
    let mut content = encode_line(&encode_history(&[], &header, ""));
    entries.iter().for_each(|entry| content.extend(encode_line(entry)));
    content
}

fn encode_line(record: &[u8]) -> Vec<u8> {
    let sealed = [record, &fnv1a(FNV_START, record).to_be_bytes()].concat();
    (STANDARD.encode(sealed) + "\n").into_bytes()
}

#[cfg(any(test, feature = "internals"))]
pub fn decode_file(content: &[u8]) -> Result<MemberHistory, Problem> {
    read_file(content).map(|(history, _)| history)
}

/// Decodes a file. If it has damaged lines, returns the other entries, and marks them
/// [`HistoryStorage::OutdatedFile`].
pub fn read_file(content: &[u8]) -> Result<(MemberHistory, WrittenLines), Problem> {
    if let Some(response) = strip_checksum(content) {
        return Ok((decode_response(response)?, WrittenLines::default()));
    }
    let mut lines = split_lines(content);
    let header = lines.next().unwrap_or_default();
    let mut history = decode_response(&decode_line(header).ok_or("its checksum is wrong")?)?;
    let mut entries: Vec<(u64, HistoryEntry)> = Vec::new();
    for line in lines {
        let record = decode_line(line).unwrap_or_default();
        if let Some((&CANCELLATION, cancelled)) = record.split_first() {
            entries.retain(|(hash, _)| hash.to_be_bytes() != cancelled);
        } else if let Ok(entry) = read_entry(&record) {
            let identify = |entry: &HistoryEntry| (entry.label.id, entry.part.role());
            match entries.iter_mut().find(|(_, earlier)| identify(earlier) == identify(&entry)) {
                Some(earlier) => *earlier = (hash_line(line), entry),
                None => entries.push((hash_line(line), entry)),
            }
        } else {
            history.storage = HistoryStorage::OutdatedFile;
        }
    }
    let mut written = WrittenLines::default();
    // A line that is appended after a cut one would be lost too.
    if history.storage == HistoryStorage::File {
        written.0.push(hash_line(header));
        written.0.extend(entries.iter().map(|(hash, _)| *hash));
    }
    history.entries = entries.into_iter().map(|(_, entry)| entry).collect();
    Ok((history, written))
}

fn hash_line(line: &[u8]) -> u64 {
    fnv1a(FNV_START, line)
}

fn split_lines(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    content.split_inclusive(|byte| *byte == b'\n')
}

fn decode_line(line: &[u8]) -> Option<Vec<u8>> {
    let sealed = STANDARD.decode(line.strip_suffix(b"\n")?).ok()?;
    strip_checksum(&sealed).map(<[u8]>::to_vec)
}

fn strip_checksum(sealed: &[u8]) -> Option<&[u8]> {
    let (record, sum) = sealed.split_last_chunk()?;
    (fnv1a(FNV_START, record) == u64::from_be_bytes(*sum)).then_some(record)
}

/// Hashes of the lines that count in a file, beginning with its first line. Empty if the file has to be rewritten.
#[derive(Debug, Default)]
pub struct WrittenLines(Vec<u64>);

impl WrittenLines {
    /// Returns the lines to append, so that the file gets the meaning of `content`, a result of [`encode_file`].
    /// Returns `None` if the file has to be replaced instead. That is necessary after a change of the key, because the
    /// old entries may belong to another cluster.
    pub fn update(&mut self, content: &[u8]) -> Option<Vec<u8>> {
        let before = std::mem::take(&mut self.0);
        let mut new_lines = Vec::new();
        for line in split_lines(content) {
            let hash = hash_line(line);
            self.0.push(hash);
            if !before.contains(&hash) {
                new_lines.extend_from_slice(line);
            }
        }
        // Cancellations come last, so that a cut file has either the old or the new line of a changed entry.
        for hash in before.iter().filter(|hash| !self.0.contains(hash)) {
            new_lines.extend(encode_line(&[&[CANCELLATION][..], &hash.to_be_bytes()].concat()));
        }
        (before.first() == self.0.first()).then_some(new_lines)
    }
}
