//! The file `SNAPSHOT.history`, which keeps the history for `serf jobs` across restarts, and the thread `serf-history`,
//! which writes it.
//!
//! The thread is started when the first `serf run` job is recorded. Only the latest content is queued for writing, and
//! no other thread waits for a write, so a blocked disk delays nothing else.
//!
//! A failed write is reported to the member. It also creates an empty marker file, which tells the agent after a
//! restart that the history is stale. An empty file needs no data block, so it can usually be created on a full disk.

use crate::agent::Handle;
use crate::channel::{Mailbox, ParkedReceiver, bounded};
use crate::config::{AgentConfig, BesideSnapshot};
use crate::model::{HistoryStorage, Lock, MemberHistory, Problem, problem};
use crate::runs::MAX_HISTORY_BYTES;
use crate::runs::history::payload::decode_file;
use crate::system::thread::{Actor, Service, StopFlag, Thread};
use crate::system::{atomic_file, links};
use crate::tasks::WriteRetry;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// Minimum free disk space that must remain after the history is written, in bytes. The space is reserved for the state
/// files of `serf run` (jobs and drained checks), because `serf run` fails if it cannot write them.
const DISK_RESERVE_BYTES: u64 = 64 * 1024;
/// Maximum size of the file, in bytes. Only a damaged file exceeds it.
const MAX_FILE_BYTES: u64 = 2 * MAX_HISTORY_BYTES as u64;

/// Handle to the history file. All clones share one writer thread.
#[derive(Clone)]
pub(super) struct HistoryFile {
    path: PathBuf,
    mark: PathBuf,
    member: Handle,
    shared: Arc<Lock<Shared>>,
}

#[derive(Default)]
struct Shared {
    /// Latest content to write. `None` once the writer thread has taken it.
    content: Option<Vec<u8>>,
    /// Writer thread, with a channel that only wakes it.
    writer: Option<Service<Mailbox<Infallible>>>,
}

impl HistoryFile {
    /// Returns the history file next to the agent's snapshot, or `None` if the agent has no snapshot.
    pub(super) fn beside_snapshot(config: &AgentConfig, member: &Handle) -> Option<HistoryFile> {
        let snapshot = config.snapshot_path.as_ref().filter(|path| !path.starts_with("/dev/null"))?;
        Some(HistoryFile {
            path: BesideSnapshot::HISTORY.path(snapshot),
            mark: BesideSnapshot::HISTORY_MARK.path(snapshot),
            member: member.clone(),
            shared: Arc::default(),
        })
    }

    /// Returns the history of the previous process. If the file is damaged, returns an empty history that is marked
    /// [`HistoryStorage::DamagedFile`].
    pub(super) fn read(&self) -> MemberHistory {
        let mut history = read_file(&self.path).unwrap_or_else(|why| {
            let path = self.path.display();
            log::warn!(target: "agent", "Ignoring the record for 'serf jobs' in {path}: {why}");
            MemberHistory { storage: HistoryStorage::DamagedFile, ..MemberHistory::default() }
        });
        if self.mark.exists() {
            history.storage = HistoryStorage::OutdatedFile;
        }
        history
    }

    /// Queues `content` to replace the history file. Returns without waiting for the write.
    pub(super) fn store(&self, content: Vec<u8>) {
        let mut shared = self.shared.lock();
        shared.content = Some(content);
        if shared.writer.is_none() {
            match self.spawn_writer() {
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

    fn spawn_writer(&self) -> io::Result<Service<Mailbox<Infallible>>> {
        let (sender, wake_ups) = Mailbox::with_parking(bounded(1));
        let actor = HistoryActor { file: self.clone(), wake_ups };
        let waker = sender.clone();
        Ok(Service { sender, thread: Thread::spawn(move || actor, move || waker.wake())? })
    }
}

struct HistoryActor {
    file: HistoryFile,
    wake_ups: ParkedReceiver<Infallible>,
}

impl Actor for HistoryActor {
    const NAME: &'static str = "serf-history";

    fn run(self: Box<Self>, stop: &StopFlag) {
        let HistoryFile { path, mark, member, .. } = &self.file;
        let clock = member.clock();
        let mut retry = WriteRetry::new("records for 'serf jobs'");
        let mut unwritten = None;
        loop {
            let is_stopping = stop.is_raised();
            unwritten = self.file.shared.lock().content.take().or(unwritten);
            if let Some(content) = unwritten.take() {
                let result = write_file(path, &content).map_err(|why| problem!("{}: {why}", path.display()));
                // The marker file tells a restarted agent that the history on disk is stale. Errors from updating the
                // marker are ignored, because the failed history write is logged already.
                let _ = if result.is_ok() {
                    links::remove_file(mark)
                } else {
                    atomic_file::create_private_file(mark).map(drop)
                };
                if result.is_err() != retry.is_pending() {
                    member.set_history_unwritten(result.is_err());
                }
                retry.record(&result, clock.now());
                unwritten = result.is_err().then_some(content);
            }
            if is_stopping {
                return;
            }
            self.wake_ups.wait(retry.next_deadline(), |at| clock.time_until(at));
        }
    }
}

fn read_file(path: &Path) -> Result<MemberHistory, Problem> {
    match fs::metadata(path) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => {
            Ok(MemberHistory { storage: HistoryStorage::File, ..MemberHistory::default() })
        }
        // Reading a named pipe would block the start of the agent.
        Ok(found) if !found.is_file() => Err("it is no regular file".into()),
        Ok(found) if found.len() > MAX_FILE_BYTES => Err("it is too large".into()),
        _ => decode_file(&links::read(path).map_err(Problem::new)?),
    }
}

fn write_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Skip the free-space check on file systems that report a size of zero. If they are full, the write itself fails.
    if let Ok(disk) = rustix::fs::statvfs(folder)
        && disk.f_blocks > 0
        && disk.f_bavail.saturating_mul(disk.f_frsize) < content.len() as u64 + DISK_RESERVE_BYTES
    {
        return Err(io::Error::other("the disk is almost full"));
    }
    atomic_file::replace(path, content)
}
