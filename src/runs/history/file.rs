//! Format of the file in which an agent stores its history.
//!
//! The first line is a response without entries, which contains the fingerprint of the key. Each further line is an
//! entry. A changed entry is appended again, and **the last line of an entry counts**. Evicted entries stay in the file
//! until it is rewritten, so the limits of the history have to be applied again after reading.
//!
//! Each line is in base64, and ends with a checksum. Without the checksum, a corrupted record could be mistaken for a
//! valid record of another run.
//!
//! Releases up to 1.10.0 stored one response with all entries and a checksum, without base64.

use super::payload::{decode_response, encode_entry, encode_history, read_entry};
use crate::model::{FNV_START, HistoryEntry, HistoryStorage, MemberHistory, Problem, fnv1a};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Returns the content of a new file. Each of `entries` is a result of [`encode_entry`].
pub fn encode_file(entries: &[Vec<u8>], key: Option<u32>) -> Vec<u8> {
    let mut content = encode_header(key);
    entries.iter().for_each(|entry| content.extend(encode_line(entry)));
    content
}

fn encode_header(key: Option<u32>) -> Vec<u8> {
    let empty = MemberHistory { key, storage: HistoryStorage::File, ..MemberHistory::default() };
    encode_line(&encode_history(&[], &empty, ""))
}

fn encode_line(record: &[u8]) -> Vec<u8> {
    let sealed = [record, &fnv1a(FNV_START, record).to_be_bytes()].concat();
    (STANDARD.encode(sealed) + "\n").into_bytes()
}

/// Decodes a file. If it has damaged entries, returns the others, and marks them [`HistoryStorage::OutdatedFile`].
pub fn decode_file(content: &[u8]) -> Result<MemberHistory, Problem> {
    if let Some(response) = strip_checksum(content) {
        return decode_response(response);
    }
    let mut records = split_lines(content).map(decode_line);
    let mut history = decode_response(&records.next().flatten().ok_or("its checksum is wrong")?)?;
    for record in records {
        let Some(entry) = record.and_then(|record| read_entry(&record).ok()) else {
            history.storage = HistoryStorage::OutdatedFile;
            continue;
        };
        let is_same =
            |it: &&mut HistoryEntry| it.label.id == entry.label.id && it.part.role() == entry.part.role();
        match history.entries.iter_mut().rfind(is_same) {
            Some(earlier) => *earlier = entry,
            None => history.entries.push(entry),
        }
    }
    Ok(history)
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
    /// Returns the lines of a file with this `content`, from which `history` was decoded.
    pub fn from_file(content: &[u8], history: &MemberHistory) -> WrittenLines {
        let mut lines = WrittenLines::default();
        if history.storage == HistoryStorage::File && content.starts_with(&encode_header(history.key)) {
            let entries: Vec<Vec<u8>> = history.entries.iter().map(encode_entry).collect();
            lines.update(&encode_file(&entries, history.key));
        }
        lines
    }

    /// Returns the lines to append, so that the file gets the meaning of `content`, a result of [`encode_file`].
    /// Returns `None` if the file has to be replaced instead. That is necessary after a change of the key, because the
    /// old entries may belong to another cluster.
    pub fn update(&mut self, content: &[u8]) -> Option<Vec<u8>> {
        let before = std::mem::take(&mut self.0);
        let mut new_lines = Vec::new();
        for line in split_lines(content) {
            let hash = fnv1a(FNV_START, line);
            self.0.push(hash);
            if !before.contains(&hash) {
                new_lines.extend_from_slice(line);
            }
        }
        (before.first() == self.0.first()).then_some(new_lines)
    }
}
