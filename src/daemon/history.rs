//! The file `SNAPSHOT.history`, which keeps the history for `serf jobs` across restarts. It is a journal, whose thread
//! starts when the first `serf run` job is recorded.
//!
//! A failed write is reported to the member. It also creates an empty marker file, which tells the agent after a
//! restart that the history is stale. An empty file needs no data block, so it can usually be created on a full disk.

use super::journal::{Change, Journal, Records, Writer};
use crate::agent::Handle;
use crate::config::{AgentConfig, BesideSnapshot};
use crate::model::{HistoryStorage, Lock, MemberHistory, Problem};
use crate::runs::MAX_HISTORY_BYTES;
use crate::runs::history::file::{WrittenLines, read_file};
use crate::system::{atomic_file, links};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Handle to the history file. All clones share one writer thread.
#[derive(Clone)]
pub(super) struct HistoryFile {
    journal: Journal,
    mark: PathBuf,
    member: Handle,
    shared: Arc<Lock<Shared>>,
}

#[derive(Default)]
struct Shared {
    /// Latest content to write. `None` once the writer thread has taken it.
    content: Option<Vec<u8>>,
    /// Lines that the previous process has left in the file.
    found: WrittenLines,
    writer: Option<Writer>,
}

impl HistoryFile {
    /// Returns the history file next to the agent's snapshot, or `None` if the agent has no snapshot.
    pub(super) fn beside_snapshot(config: &AgentConfig, member: &Handle) -> Option<HistoryFile> {
        let journal = Journal {
            path: BesideSnapshot::HISTORY.locate(config)?,
            content: "records for 'serf jobs'",
            max_bytes: 2 * MAX_HISTORY_BYTES,
            // A rollout may reboot this host at any moment, and is then resumed with the help of these records.
            rewrite_interval: Duration::ZERO,
            syncs: true,
        };
        let mark = BesideSnapshot::HISTORY_MARK.locate(config)?;
        Some(HistoryFile { journal, mark, member: member.clone(), shared: Arc::default() })
    }

    /// Returns the history of the previous process. If the file is damaged, returns an empty history that is marked
    /// [`HistoryStorage::DamagedFile`].
    pub(super) fn read(&self) -> MemberHistory {
        let mut history = self.read_file().unwrap_or_else(|why| {
            let path = self.journal.path.display();
            log::warn!(target: "agent", "Ignoring the record for 'serf jobs' in {path}: {why}");
            MemberHistory { storage: HistoryStorage::DamagedFile, ..MemberHistory::default() }
        });
        if self.mark.exists() {
            history.storage = HistoryStorage::OutdatedFile;
        }
        history
    }

    fn read_file(&self) -> Result<MemberHistory, Problem> {
        let Some(content) = self.journal.read().map_err(Problem::new)? else {
            return Ok(MemberHistory { storage: HistoryStorage::File, ..MemberHistory::default() });
        };
        let (history, lines) = read_file(&content)?;
        self.shared.lock().found = lines;
        Ok(history)
    }

    /// Queues the complete `content` of the history. Returns without waiting for the write.
    pub(super) fn store(&self, content: Vec<u8>) {
        let mut shared = self.shared.lock();
        shared.content = Some(content);
        if shared.writer.is_none() {
            let written = std::mem::take(&mut shared.found);
            let records =
                RunRecords { file: self.clone(), written, unwritten: Vec::new(), has_failed: false };
            match self.journal.clone().spawn_writer(Box::new(records), self.member.clock()) {
                Ok(writer) => shared.writer = Some(writer),
                Err(why) => log::warn!(target: "agent", "Failed to store the record for 'serf jobs': {why}"),
            }
        }
        if let Some(writer) = &shared.writer {
            writer.sender.wake();
        }
    }

    /// Stops the thread after a last attempt to write. Call this after the member has stopped.
    pub(super) fn close(&self) {
        let writer = self.shared.lock().writer.take();
        if let Some(mut writer) = writer {
            writer.thread.stop();
        }
    }
}

struct RunRecords {
    file: HistoryFile,
    written: WrittenLines,
    /// Latest complete content, which is kept for a rewrite until a write has succeeded.
    unwritten: Vec<u8>,
    has_failed: bool,
}

impl Records for RunRecords {
    fn take_change(&mut self) -> Change {
        let Some(content) = self.file.shared.lock().content.take() else { return Change::Append(Vec::new()) };
        self.unwritten = content;
        self.written.update(&self.unwritten).map_or(Change::Rewrite, Change::Append)
    }

    fn take_all(&mut self) -> Vec<u8> {
        self.unwritten.clone()
    }

    fn record_result(&mut self, is_written: bool) {
        // Errors from updating the marker are ignored, because the journal logs the failed write.
        if is_written {
            self.unwritten = Vec::new();
            let _ = links::remove_file(&self.file.mark);
        } else {
            let _ = atomic_file::create_private_file(&self.file.mark);
        }
        if self.has_failed == is_written {
            self.has_failed = !is_written;
            self.file.member.set_history_unwritten(self.has_failed);
        }
    }
}
