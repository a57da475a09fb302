//! The entries of the timeline, their limits, and the format of its file. No I/O.
//!
//! **Each subject keeps its latest [`MAX_PER_SUBJECT`] entries, and the oldest of them counts the dropped entries.
//! Beyond the total limits, the oldest entry is dropped.** A subject is the status of a member, or one of its tags. So a
//! check that flaps on a few members cannot displace the other entries.
//!
//! The file has one line of JSON for each entry. Reading it applies the limits again, so it may contain entries
//! that have been dropped since. A line with only a number is the time of the latest entry that the total limits have
//! dropped. Entries are kept as such lines in memory too, which takes a third of the space of decoded entries.

use crate::model::{FNV_START, fnv1a};
use crate::rpc::record::TimelineEntry;
use std::collections::{HashMap, VecDeque};

pub(super) const MAX_PER_SUBJECT: u8 = 32;
pub(super) const MAX_ENTRIES: usize = 4096;
/// Maximum total size of the lines, in bytes.
pub(super) const MAX_BYTES: usize = 256 * 1024;

#[derive(Debug)]
struct Slot {
    /// Hash of the member's name and the tag's name.
    subject: u64,
    time: u64,
    line: Box<[u8]>,
}

#[derive(Debug, Default)]
pub(super) struct Entries {
    /// Entries, the oldest first.
    slots: VecDeque<Slot>,
    /// Number of entries of each subject.
    counts: HashMap<u64, u8>,
    bytes: usize,
    /// Time of the latest entry that the total limits have dropped.
    pub(super) dropped_until: Option<u64>,
}

impl Entries {
    /// Reads the content of a file. Also returns the number of damaged lines, which are skipped.
    pub(super) fn from_file(content: &[u8]) -> (Entries, usize) {
        let mut entries = Entries::default();
        let mut num_damaged = 0;
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            // After a line without its end, the next appended line would be lost too.
            let complete = line.strip_suffix(b"\n").unwrap_or_default();
            if let Some(entry) = TimelineEntry::from_line(complete) {
                entries.add(&entry);
            } else if let Ok(time) = String::from_utf8_lossy(complete).parse() {
                entries.dropped_until = Some(time);
            } else {
                num_damaged += 1;
            }
        }
        (entries, num_damaged)
    }

    pub(super) fn to_file(&self) -> Vec<u8> {
        let mut content = self.dropped_until.map(|time| format!("{time}\n")).unwrap_or_default().into_bytes();
        self.slots.iter().for_each(|slot| content.extend_from_slice(&slot.line));
        content
    }

    /// Adds an entry, and returns the line to append to the file.
    pub(super) fn add(&mut self, entry: &TimelineEntry) -> &[u8] {
        let subject = hash_subject(entry);
        let line = entry.to_line();
        self.bytes += line.len();
        self.slots.push_back(Slot { subject, time: entry.time, line });
        let count = self.counts.entry(subject).or_default();
        if *count < MAX_PER_SUBJECT {
            *count += 1;
        } else {
            self.fold_oldest(subject);
        }
        while (self.slots.len() > MAX_ENTRIES || self.bytes > MAX_BYTES)
            && let Some(oldest) = self.slots.pop_front()
        {
            self.bytes -= oldest.line.len();
            self.dropped_until = Some(oldest.time);
            if let Some(count @ 2..) = self.counts.remove(&oldest.subject) {
                self.counts.insert(oldest.subject, count - 1);
            }
        }
        self.slots.back().map_or(&[], |slot| &slot.line)
    }

    /// Drops the oldest entry of a subject, and counts it in the next one.
    fn fold_oldest(&mut self, subject: u64) -> Option<()> {
        let at = self.slots.iter().position(|slot| slot.subject == subject)?;
        let dropped = self.slots.remove(at)?.line;
        self.bytes -= dropped.len();
        let next = self.slots.range_mut(at..).find(|slot| slot.subject == subject)?;
        let dropped = TimelineEntry::from_line(&dropped)?;
        let mut entry = TimelineEntry::from_line(&next.line)?;
        entry.earlier = dropped.earlier.saturating_add(1);
        entry.earlier_since = dropped.earlier_since.or(Some(dropped.time));
        let line = entry.to_line();
        self.bytes = self.bytes + line.len() - next.line.len();
        next.line = line;
        Some(())
    }

    /// Returns the lines of the entries from the time `since` on, the oldest first.
    pub(super) fn lines_since(&self, since: u64) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.slots.iter().filter(move |slot| slot.time >= since).map(|slot| &*slot.line)
    }
}

fn hash_subject(entry: &TimelineEntry) -> u64 {
    let node = fnv1a(FNV_START, entry.node.as_bytes());
    // No UTF-8 text contains the separator.
    entry.name.as_ref().map_or(node, |name| fnv1a(fnv1a(node, b"\xff"), name.as_bytes()))
}
