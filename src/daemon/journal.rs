//! Files that grow by appended lines, and the thread `serf-journal`, of which each such file has one.
//!
//! **New records are appended. The file is rewritten with only the current records when it reaches its size limit, and
//! after a failed write.** A rewrite for each record would wear out flash memory.
//!
//! No other thread waits for a write, so a blocked disk delays nothing else. A power failure can cut the last line, so
//! the owner of a file has to skip damaged lines when it reads them.

use crate::channel::{Mailbox, ParkedReceiver, bounded};
use crate::model::{Moment, problem};
use crate::system::clock::Clock;
use crate::system::thread::{Actor, Service, StopFlag, Thread};
use crate::system::{atomic_file, links};
use crate::tasks::WriteRetry;
use rustix::fs::OFlags;
use std::convert::Infallible;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Minimum free disk space that must remain after a write, in bytes. The space is reserved for the state files of
/// `serf run` (jobs and drained checks), because `serf run` fails if it cannot write them.
const DISK_RESERVE_BYTES: u64 = 64 * 1024;

/// Thread of a journal, with a channel that only wakes it. Stopping the thread makes a last attempt to write.
pub(super) type Writer = Service<Mailbox<Infallible>>;

#[derive(Clone)]
pub(super) struct Journal {
    pub(super) path: PathBuf,
    /// Name of the file's content, for log messages.
    pub(super) content: &'static str,
    /// Maximum size of the file, in bytes.
    pub(super) max_bytes: usize,
    /// Minimum time between two rewrites of a full file. New records stay in memory meanwhile.
    pub(super) rewrite_interval: Duration,
    /// Whether appended lines are synced to the disk, so that they survive a sudden reboot.
    pub(super) syncs: bool,
}

/// Records that a journal stores. The thread of the journal calls these methods.
pub(super) trait Records: Send {
    /// Returns what has changed since the last call of this method or of [`Records::take_all`].
    fn take_change(&mut self) -> Change;

    /// Returns the complete content for a new file.
    fn take_all(&mut self) -> Vec<u8>;

    /// Receives the result of a write.
    fn record_result(&mut self, _is_written: bool) {}
}

pub(super) enum Change {
    /// Lines to append, which are empty if nothing has changed.
    Append(Vec<u8>),
    /// Appended lines cannot bring the file up to date.
    Rewrite,
}

impl Journal {
    /// Returns the content of the file, or `None` if it does not exist.
    pub(super) fn read(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::metadata(&self.path) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            // Reading a named pipe would block the start of the agent.
            Ok(found) if !found.is_file() => Err(io::Error::other("it is no regular file")),
            Ok(found) if found.len() > self.max_bytes as u64 => Err(io::Error::other("it is too large")),
            _ => links::read(&self.path).map(Some),
        }
    }

    /// Starts the thread, which writes the changes of `records` whenever it is woken.
    pub(super) fn spawn_writer(self, records: Box<dyn Records>, clock: Clock) -> io::Result<Writer> {
        let (sender, wake_ups) = Mailbox::with_parking(bounded(1));
        let actor = JournalActor { file: JournalFile::new(self, records), wake_ups, clock };
        let waker = sender.clone();
        Ok(Service { sender, thread: Thread::spawn(move || actor, move || waker.wake())? })
    }

    /// Appends the lines, unless the file would exceed its size limit.
    fn append(&self, lines: &[u8]) -> io::Result<Appended> {
        self.check_free_space(lines)?;
        let mut file = links::open(&self.path, OFlags::WRONLY | OFlags::APPEND | OFlags::NONBLOCK)?;
        match file.metadata()?.len() {
            // The remaining lines would be incomplete without the earlier ones.
            0 => return Err(io::Error::other("another program has emptied the file")),
            size if size + lines.len() as u64 > self.max_bytes as u64 => return Ok(Appended::FileIsFull),
            _ => file.write_all(lines)?,
        }
        if self.syncs {
            file.sync_data()?;
        }
        Ok(Appended::Written)
    }

    fn rewrite(&self, content: &[u8]) -> io::Result<()> {
        self.check_free_space(content)?;
        atomic_file::replace(&self.path, content)
    }

    fn check_free_space(&self, content: &[u8]) -> io::Result<()> {
        let folder = self.path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
        // Skip the check on file systems that report a size of zero. If they are full, the write itself fails.
        if let Ok(disk) = rustix::fs::statvfs(folder)
            && disk.f_blocks > 0
            && disk.f_bavail.saturating_mul(disk.f_frsize) < content.len() as u64 + DISK_RESERVE_BYTES
        {
            return Err(io::Error::other("the disk is almost full"));
        }
        Ok(())
    }
}

enum Appended {
    Written,
    FileIsFull,
}

/// State of a journal that is being written.
struct JournalFile {
    journal: Journal,
    records: Box<dyn Records>,
    retry: WriteRetry,
    /// Time of the pending rewrite. Nothing is appended until then, because the file lacks earlier changes.
    rewrite_at: Option<Moment>,
    /// Earliest time at which a full file may be rewritten.
    next_allowed_rewrite: Moment,
}

impl JournalFile {
    fn new(journal: Journal, records: Box<dyn Records>) -> JournalFile {
        let retry = WriteRetry::new(journal.content);
        JournalFile { journal, records, retry, rewrite_at: None, next_allowed_rewrite: Moment::ZERO }
    }

    fn write_change(&mut self, now: Moment) {
        match self.records.take_change() {
            _ if self.rewrite_at.is_some() => {}
            Change::Rewrite => self.rewrite_at = Some(now),
            Change::Append(lines) if lines.is_empty() => {}
            Change::Append(lines) => match self.journal.append(&lines) {
                Ok(Appended::Written) => self.records.record_result(true),
                Ok(Appended::FileIsFull) => {
                    let due = self.next_allowed_rewrite.max(now);
                    self.rewrite_at = Some(due);
                    self.next_allowed_rewrite = due + self.journal.rewrite_interval;
                }
                // The file may be missing, or end with a part of the lines. If the rewrite fails too, it is logged.
                Err(_) => self.rewrite_at = Some(now),
            },
        }
        if self.rewrite_at.is_some_and(|due| now >= due) {
            self.rewrite(now);
        }
    }

    /// Writes all remaining changes without waiting, because the agent exits.
    fn close(&mut self, now: Moment) {
        self.rewrite_at = self.rewrite_at.map(|_| now);
        self.next_allowed_rewrite = now;
        self.write_change(now);
    }

    fn rewrite(&mut self, now: Moment) {
        let result = self.journal.rewrite(&self.records.take_all());
        let result = result.map_err(|why| problem!("{}: {why}", self.journal.path.display()));
        self.records.record_result(result.is_ok());
        self.retry.record(&result, now);
        self.rewrite_at = result.is_err().then(|| self.retry.next_deadline());
    }
}

struct JournalActor {
    file: JournalFile,
    wake_ups: ParkedReceiver<Infallible>,
    clock: Clock,
}

impl Actor for JournalActor {
    const NAME: &'static str = "serf-journal";

    fn run(mut self: Box<Self>, stop: &StopFlag) {
        loop {
            self.wake_ups.wait(self.file.rewrite_at.unwrap_or(Moment::NEVER), |at| self.clock.time_until(at));
            if stop.is_raised() {
                return self.file.close(self.clock.now());
            }
            self.file.write_change(self.clock.now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Lock;
    use crate::tasks::WRITE_RETRY_INTERVAL;
    use std::sync::Arc;

    const HOUR: Duration = Duration::from_hours(1);

    /// Records of which only the latest is current. The number counts those that the journal has taken.
    struct Latest(Arc<Lock<Vec<u8>>>, usize);

    impl Records for Latest {
        fn take_change(&mut self) -> Change {
            let all = self.0.lock();
            Change::Append(all[std::mem::replace(&mut self.1, all.len())..].to_vec())
        }

        fn take_all(&mut self) -> Vec<u8> {
            Vec::from_iter(self.0.lock().last().copied())
        }
    }

    /// Journal that has room for three records of one byte.
    struct Fixture {
        file: JournalFile,
        records: Arc<Lock<Vec<u8>>>,
        _folder: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Fixture {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("journal");
            let journal =
                Journal { path, content: "tests", max_bytes: 3, rewrite_interval: HOUR, syncs: false };
            let records = Arc::default();
            let file = JournalFile::new(journal, Box::new(Latest(Arc::clone(&records), 0)));
            Fixture { file, records, _folder: folder }
        }

        /// Adds each record separately, and returns the content of the file afterwards.
        fn add(&mut self, records: &str, after: Duration) -> String {
            for record in records.bytes() {
                self.records.lock().push(record);
                self.file.write_change(Moment::ZERO + after);
            }
            self.content()
        }

        fn content(&self) -> String {
            fs::read_to_string(&self.file.journal.path).unwrap_or_default()
        }
    }

    #[test]
    fn full_file_is_rewritten_at_most_once_in_the_interval_and_at_the_exit() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.add("abc", Duration::ZERO), "abc");
        assert_eq!(fixture.add("def", Duration::ZERO), "def");
        assert_eq!(fixture.add("gh", HOUR / 2), "def");
        assert_eq!(fixture.file.rewrite_at, Some(Moment::ZERO + HOUR));
        assert_eq!(fixture.add("ijkl", HOUR), "ijk");
        fixture.file.close(Moment::ZERO + HOUR);
        assert_eq!(fixture.content(), "l");

        // The last record is the one that no longer fits.
        fixture.add("mn", HOUR);
        fixture.records.lock().push(b'o');
        fixture.file.close(Moment::ZERO + HOUR);
        assert_eq!(fixture.content(), "o");
    }

    #[test]
    fn file_that_was_removed_or_emptied_is_rewritten_at_once() {
        let damages: [fn(&Path) -> io::Result<()>; 2] =
            [|path| fs::remove_file(path), |path| fs::write(path, "")];
        for damage in damages {
            let mut fixture = Fixture::new();
            fixture.add("abcd", Duration::ZERO);
            damage(&fixture.file.journal.path).unwrap();
            assert_eq!(fixture.add("ef", Duration::ZERO), "ef");
        }
    }

    #[test]
    fn failed_write_is_repeated_as_a_rewrite() {
        let mut fixture = Fixture::new();
        fs::create_dir(&fixture.file.journal.path).unwrap();
        fixture.add("a", Duration::ZERO);
        fs::remove_dir(&fixture.file.journal.path).unwrap();
        assert_eq!(fixture.add("b", Duration::ZERO), "");
        assert_eq!(fixture.add("cd", WRITE_RETRY_INTERVAL), "cd");
    }
}
