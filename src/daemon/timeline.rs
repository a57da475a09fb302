//! The timeline: the changes of members and of their tags that this agent has seen, for `serf history` and the status
//! page. With a snapshot, it is stored in the journal `SNAPSHOT.timeline`.
//!
//! Architecture invariant: no decision depends on the timeline, so its dates can come from the wall clock.

mod changes;
mod entries;
#[cfg(test)]
mod tests;

use super::journal::{Change, Journal, Records, Writer};
use crate::channel::Mailbox;
use crate::config::{AgentConfig, BesideSnapshot};
use crate::model::{Lock, MemberEvent, Moment};
use crate::rpc::record::{EntryKind, TimelineCall, TimelineEntry, TimelineReply};
use crate::system::atomic_file;
use crate::system::clock::Clock;
use crate::telemetry::wall_clock::unix_millis;
use changes::Observer;
use entries::{Entries, MAX_BYTES};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Maximum memory for the entries with their index, and for the lines that wait for the disk, in bytes.
#[cfg(test)]
pub(super) const MAX_MEMORY_BYTES: usize = MAX_BYTES + 96 * entries::MAX_ENTRIES + MAX_FILE_BYTES;
const MAX_FILE_BYTES: usize = 2 * MAX_BYTES;
/// Minimum time between two rewrites of the file. It limits the data that the busiest cluster writes to 13 MB a day.
const REWRITE_INTERVAL: Duration = Duration::from_hours(1);

/// Handle to the timeline. Each thread has a clone.
#[derive(Clone)]
pub(crate) struct Timeline {
    state: Arc<Lock<State>>,
    /// Channel that wakes the thread of the journal. `None` if the timeline is not stored.
    writer: Option<Mailbox<Infallible>>,
    clock: Clock,
}

struct State {
    observer: Observer,
    entries: Entries,
    /// Change that the thread of the journal has not taken yet. It stays [`Change::Rewrite`] without such a thread.
    unwritten: Change,
    /// Time at which this process has started, in milliseconds since 1970.
    started: u64,
}

impl Timeline {
    /// Reads the stored timeline, and starts the thread that writes it.
    pub(super) fn open(config: &AgentConfig, clock: Clock) -> io::Result<(Timeline, Option<Writer>)> {
        let journal = locate_journal(config);
        let (entries, unwritten) =
            journal.as_ref().map_or((Entries::default(), Change::Rewrite), read_entries);
        let observer = Observer::new(config.node_name.clone());
        let state = Arc::new(Lock::new(State { observer, entries, unwritten, started: unix_millis() }));
        let writer = journal.map(|it| it.spawn_writer(Box::new(Arc::clone(&state)), clock)).transpose()?;
        Ok((Timeline { state, writer: writer.as_ref().map(|writer| writer.sender.clone()), clock }, writer))
    }

    pub(super) fn record_events(&self, events: &[MemberEvent]) {
        let mut has_added = false;
        {
            let State { observer, entries, unwritten, .. } = &mut *self.state.lock();
            observer.observe(events, self.clock.now(), unix_millis(), &mut |entry| {
                queue_line(unwritten, entries.add(&entry));
                has_added = true;
            });
        }
        if has_added && let Some(writer) = &self.writer {
            writer.wake();
        }
    }

    /// Records that the agent exits. Stop the thread of the journal afterwards, which writes the entry.
    pub(super) fn record_stop(&self) {
        let State { observer, entries, unwritten, .. } = &mut *self.state.lock();
        queue_line(unwritten, entries.add(&observer.own_entry(EntryKind::Stop, unix_millis())));
    }

    pub(super) fn list(&self, call: &TimelineCall) -> TimelineReply {
        let since = call.max_age.map(|nanos| unix_millis().saturating_sub(nanos / 1_000_000));
        let is_stored = self.writer.is_some();
        let state = self.state.lock();
        // A request for all entries is complete if it gets everything since the start.
        let lost_by_restart = (!is_stored && since.is_some()).then_some(state.started);
        let since = since.unwrap_or(0);
        let begins = state.entries.dropped_until.or(lost_by_restart).filter(|begins| since < *begins);
        let mut lines = Vec::new();
        state.entries.lines_since(since).for_each(|line| lines.extend_from_slice(line));
        TimelineReply { begins, lines, is_stored }
    }

    /// Returns up to `limit` entries, the newest first.
    pub(super) fn list_latest(&self, limit: usize) -> Vec<TimelineEntry> {
        self.state
            .lock()
            .entries
            .lines_since(0)
            .rev()
            .take(limit)
            .filter_map(TimelineEntry::from_line)
            .collect()
    }

    /// Returns whether a member that this agent has listed as active since the time `at` may have been active long
    /// before, because the agent has found it at its first join.
    pub(super) fn is_in_first_join(&self, at: Moment) -> bool {
        self.state.lock().observer.is_in_first_join(at)
    }
}

impl Records for Arc<Lock<State>> {
    fn take_change(&mut self) -> Change {
        std::mem::replace(&mut self.lock().unwritten, Change::Append(Vec::new()))
    }

    fn take_all(&mut self) -> Vec<u8> {
        let mut state = self.lock();
        state.unwritten = Change::Append(Vec::new());
        state.entries.to_file()
    }
}

fn queue_line(unwritten: &mut Change, line: &[u8]) {
    match unwritten {
        // Lines beyond the size of the file are not needed, because they cause a rewrite from the entries.
        Change::Append(lines) if lines.len() <= MAX_FILE_BYTES => lines.extend_from_slice(line),
        Change::Append(_) | Change::Rewrite => {}
    }
}

/// Returns the journal, or `None` if the agent has no place for it.
fn locate_journal(config: &AgentConfig) -> Option<Journal> {
    let path = BesideSnapshot::TIMELINE.locate(config)?;
    // A snapshot also works in a folder that is not writable, for example as a file that is mounted into a container.
    // That must not become a lasting concern.
    if !atomic_file::is_replaceable(&path) {
        log::warn!(target: "agent", "'serf history' will not outlast a restart: cannot write {}", path.display());
        return None;
    }
    let content = "entries for 'serf history'";
    Some(Journal {
        path,
        content,
        max_bytes: MAX_FILE_BYTES,
        rewrite_interval: REWRITE_INTERVAL,
        syncs: false,
    })
}

/// Returns the stored entries, and the change with which the journal begins.
fn read_entries(journal: &Journal) -> (Entries, Change) {
    let path = journal.path.display();
    match journal.read().map(|content| Entries::from_file(&content.unwrap_or_default())) {
        Ok((entries, 0)) => (entries, Change::Append(Vec::new())),
        Ok((entries, num_damaged)) => {
            log::warn!(target: "agent", "Skipping {num_damaged} damaged line(s) in {path}");
            (entries, Change::Rewrite)
        }
        Err(why) => {
            log::warn!(target: "agent", "Ignoring the entries for 'serf history' in {path}: {why}");
            (Entries::default(), Change::Rewrite)
        }
    }
}
