//! The folder `SNAPSHOT.jobs`, which stores the jobs of `serf run` so that the agent can recover them after a restart.
//!
//! | file | content |
//! | --- | --- |
//! | `ID-PART` | one handler of a job: its [`JobRecord`] as a line of JSON, followed by the encoded outcome once the handler has finished |
//! | `ID-logged` | nothing; the file exists if an agent has logged the result of the job |
//! | `drains` | the checks whose tags are drained, as JSON |
//!
//! Each handler runs under a keeper process, which writes the handler's file and holds a lock on it until the outcome
//! is written. An unlocked file without an outcome therefore means that the keeper was killed or that the host went
//! down. After the job has finished, the agent writes anything that the keeper could not (`archive.rs`).

use super::script_command::TEXT_VARIABLE;
use crate::config::{AgentConfig, BesideSnapshot};
use crate::model::{JobId, JobOutcome, JobRecord, JobResult, Moment, RecoveredJob, compact};
use crate::runs::payload::JobState;
use crate::system::shell::{OWN_PROGRAM, own_program};
use crate::system::{atomic_file, links, with_context};
use crate::tasks::{DrainMap, EndedJob, IfUnstored, Launch, ScriptId};
use rustix::fs::{OFlags, lstat};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Internal flag that makes this program run as a keeper, the process that supervises a `serf run` script. It may
/// change between releases.
pub(crate) const KEEPER_FLAG: &str = "--keep-job";
/// Command-line argument that tells the keeper process to run its script only if the job file was written successfully.
pub(super) const RECORD_REQUIRED: &str = "required";
/// Environment variable that passes the job record to the keeper process. The record is not a command-line argument,
/// because it contains the handler's name, which `pgrep -f` would then match.
pub(super) const RECORD_VARIABLE: &str = "_record";
const DRAINS: &str = "drains";
/// Number of finished jobs whose files are kept.
pub(super) const MAX_FINISHED_JOBS: usize = 16;
/// Sanity limits for reading job files after a restart: the maximum number of handlers per job, and the maximum file
/// size in bytes. Only a damaged file exceeds them.
const MAX_PARTS: usize = 1024;
const MAX_FILE_SIZE: u64 = 256 * 1024;

/// A job that was started before the agent restarted, as read from its files.
pub(super) struct RecordedJob {
    pub(super) job: RecoveredJob,
    /// Outcome of each handler, or `None` for a handler that is still running.
    pub(super) outcomes: Vec<Option<JobOutcome>>,
}

/// Parsed job file. A job has one such file for each handler that it runs.
struct JobFile {
    /// Job record from the first line of the file. `None` if that line is corrupt.
    record: Option<JobRecord>,
    /// Remainder of the file, starting at the newline after the record. It has the same format as the standard output
    /// of the keeper process.
    rest: Vec<u8>,
    /// Whether the keeper process still holds its lock on the file.
    is_running: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct JobFiles {
    folder: PathBuf,
    can_keep_jobs: bool,
}

impl JobFiles {
    /// Marker that a keeper process prints first when its script has started. No encoded outcome begins with this byte.
    pub(super) const STARTED: &[u8] = b"\n";
    /// Variant of the `STARTED` marker: the script has started, but the keeper process could not write the job file.
    /// This marker appears only on the keeper's standard output.
    pub(super) const STARTED_WITHOUT_RECORD: &[u8] = b"\n\n";

    /// Returns the jobs folder next to the agent's snapshot, or `None` if the agent has no snapshot.
    pub(crate) fn beside_snapshot(config: &AgentConfig) -> Option<JobFiles> {
        let folder = BesideSnapshot::JOBS.locate(config)?;
        // If the agent is process 1 of a container, all other processes end with it, so no job can outlive the agent.
        let can_keep_jobs = std::process::id() != 1 && Path::new(OWN_PROGRAM).is_symlink();
        Some(JobFiles { folder, can_keep_jobs })
    }

    pub(super) fn can_keep_jobs(&self) -> bool {
        self.can_keep_jobs
    }

    /// Returns the command for a process that waits until a running handler has finished, and then prints its outcome.
    pub(super) fn waiting_command(&self, job: JobId, part: usize) -> Command {
        let mut command = own_program("serf-job");
        command.arg(KEEPER_FLAG).arg(self.folder.join(file_name(job, part)));
        command
    }

    /// Returns the command that runs a script under a keeper process, which records the outcome even if the agent
    /// exits. Returns `None` if the script does not belong to a `serf run` job.
    pub(super) fn keeper_command(&self, launch: &Launch, now: Moment) -> Option<Command> {
        let (ScriptId::Job(job, part), Some(storage)) = (&launch.id, &launch.job) else { return None };
        let mut command = self.waiting_command(*job, *part);
        let time = launch.deadline.since(now);
        let need = match storage.if_unstored {
            IfUnstored::Run => "optional",
            IfUnstored::Refuse => RECORD_REQUIRED,
        };
        command
            .env(RECORD_VARIABLE, serde_json::to_string(&storage.record).ok()?)
            .arg(need)
            .arg(time.as_millis().to_string())
            .env(TEXT_VARIABLE, launch.command.as_os_str());
        Some(command)
    }

    /// Decodes a job outcome from the output of a keeper process, or from the part of a job file that follows the
    /// record.
    pub(super) fn decode_outcome(bytes: &[u8]) -> JobOutcome {
        let encoded =
            bytes.strip_prefix(JobFiles::STARTED_WITHOUT_RECORD).or(bytes.strip_prefix(JobFiles::STARTED));
        match JobState::decode(encoded.unwrap_or(bytes)) {
            Some(JobState::Ended { outcome, .. }) => outcome,
            // There is neither an outcome nor a start marker, so the script never ran. Report this as `failed`. The
            // result `lost` would hide the failure: `serf run -reboot` counts `lost` as success, because a script that
            // reboots the host is expected to be killed.
            _ if !bytes.starts_with(JobFiles::STARTED) => {
                JobResult::Failed.with_message("the script has not started")
            }
            _ => JobResult::Lost.with_message("the exit status is unknown; the host went down, or serf-job was killed and the script may still run"),
        }
    }

    pub(super) fn read_jobs(&self) -> Vec<RecordedJob> {
        let mut jobs = BTreeMap::new();
        for path in list_job_files(&self.folder) {
            let Ok(JobFile { record: Some(record), rest, is_running }) = read_job_file(&path) else {
                continue;
            };
            let parts = record.parts.min(MAX_PARTS);
            let missing = Some(JobFiles::decode_outcome(&[]));
            let is_this_file = |part: &usize| path.ends_with(file_name(record.id, *part));
            let Some(part) = (0..parts).find(is_this_file) else { continue };
            let is_logged = self.logged_mark(record.id).exists();
            let job = jobs.entry(record.id).or_insert_with(|| RecordedJob {
                job: RecoveredJob { record: JobRecord { parts, ..record }, is_logged },
                outcomes: vec![missing; parts],
            });
            if let Some(outcome) = job.outcomes.get_mut(part) {
                *outcome = (!is_running).then(|| JobFiles::decode_outcome(&rest));
            }
        }
        jobs.into_values().collect()
    }

    /// Returns the path of the empty marker file that shows that a job's result has been logged.
    fn logged_mark(&self, job: JobId) -> PathBuf {
        self.folder.join(format!("{:08x}-logged", job.0))
    }

    /// Finalizes the files of a finished job. Creates the marker file that shows that the job's result has been logged,
    /// and writes any handler outcomes that are still missing on disk.
    pub(super) fn complete_job(&self, job: &EndedJob) -> io::Result<()> {
        let complete = || -> io::Result<()> {
            create_folder(&self.folder)?;
            // Create the marker file first, because an empty file can usually be created even on a full disk.
            let mark = self.logged_mark(job.record.id);
            if !mark.exists() {
                atomic_file::create_private_file(&mark)?;
            }
            for (part, outcome) in job.outcomes.iter().enumerate() {
                self.complete_part(&job.record, part, outcome)?;
            }
            Ok(())
        };
        complete().map_err(with_context(&self.folder.display().to_string()))
    }

    fn complete_part(&self, record: &JobRecord, part: usize, outcome: &JobOutcome) -> io::Result<()> {
        let path = self.folder.join(file_name(record.id, part));
        // Leave the file alone while its keeper process is running, because the keeper will write the actual outcome.
        let is_complete = |file: JobFile| {
            file.is_running || file.record.is_some() && JobFiles::decode_outcome(&file.rest) == *outcome
        };
        if read_job_file(&path).is_ok_and(is_complete) {
            return Ok(());
        }
        let encoded = JobState::ended(outcome.clone()).encode();
        atomic_file::replace(&path, &[&serde_json::to_vec(record)?, JobFiles::STARTED, &encoded].concat())
    }

    pub(super) fn read_drains(&self) -> DrainMap {
        let path = self.folder.join(DRAINS);
        let drains = links::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        if let Some(why) = drains.as_ref().err().filter(|why| why.kind() != io::ErrorKind::NotFound) {
            log::warn!(target: "agent", "Ignoring the drained checks in {}: {why}", path.display());
        }
        drains.unwrap_or_default()
    }

    /// Saves the list of drained checks (health checks that `serf run -drain` has taken out of service). If the list is
    /// empty, the file is removed. If the list is unchanged, nothing is written. Neither case needs disk space, so both
    /// succeed on a full disk.
    pub(crate) fn write_drains(&self, drains: &DrainMap) -> io::Result<()> {
        let path = self.folder.join(DRAINS);
        let content = serde_json::to_vec(drains)?;
        let written = if drains.is_empty() {
            if path.exists() { links::remove_file(&path) } else { Ok(()) }
        } else if links::read(&path).is_ok_and(|stored| stored == content) {
            Ok(())
        } else {
            create_folder(&self.folder).and_then(|()| atomic_file::replace(&path, &content))
        };
        written.map_err(with_context(&path.display().to_string()))
    }
}

fn file_name(job: JobId, part: usize) -> String {
    format!("{:08x}-{part}", job.0)
}

fn create_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Returns the files of jobs, the newest first.
fn list_job_files(folder: &Path) -> Vec<PathBuf> {
    let entries = links::resolve(folder).and_then(fs::read_dir).into_iter().flatten().flatten();
    let is_job = |entry: &fs::DirEntry| entry.file_name().as_encoded_bytes().get(8) == Some(&b'-');
    // Call `lstat` directly: on 32-bit targets, the standard library would misread a time after 2038 as one before
    // 1970.
    let modified = |path: &Path| lstat(path).ok().map(|file| (file.st_mtime, file.st_mtime_nsec));
    let paths = entries.filter(is_job).map(|entry| entry.path());
    let mut files: Vec<_> = paths.map(|path| (modified(&path), path)).collect();
    compact::sort_by(&mut files, |a, b| b.cmp(a));
    files.into_iter().map(|(_, path)| path).collect()
}

/// Reads a job file without blocking, even if its keeper process still holds the lock.
fn read_job_file(path: &Path) -> io::Result<JobFile> {
    let file = links::open(path, OFlags::RDONLY)?;
    let is_running = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    read_content(file, is_running)
}

/// Blocks until the keeper process has released its lock on the job file. Returns the rest of the file after the
/// record, which is a copy of the keeper's output.
pub(super) fn wait_for_keeper(path: &Path) -> io::Result<Vec<u8>> {
    let file = links::open(path, OFlags::RDONLY)?;
    // A file system without locks cannot show the keeper, but still has the output so far.
    let _ = file.lock_shared();
    Ok(read_content(file, false)?.rest)
}

fn read_content(file: File, is_running: bool) -> io::Result<JobFile> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_SIZE).read_to_end(&mut bytes)?;
    let rest = bytes.split_off(bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len()));
    Ok(JobFile { record: serde_json::from_slice(&bytes).ok(), rest, is_running })
}

/// Creates and locks the file of a handler, and removes the files of old jobs. `record` is a line of JSON.
pub(super) fn create_job_file(path: &Path, record: &[u8]) -> io::Result<File> {
    let folder = path.parent().unwrap_or(path);
    create_folder(folder)?;
    let mut recent = Vec::new();
    for old in list_job_files(folder) {
        let job = old.file_name().and_then(|name| name.as_encoded_bytes().get(..8)).map(<[u8]>::to_vec);
        if !recent.contains(&job) && recent.len() < MAX_FINISHED_JOBS {
            recent.push(job);
        } else if !recent.contains(&job) && read_job_file(&old).is_ok_and(|file| !file.is_running) {
            // The keeper of another job may have removed the file already.
            let _ = links::remove_file(&old);
        }
    }
    let mut file = atomic_file::create_private_file(path)?;
    let written = file
        .lock()
        .and_then(|()| file.write_all(&[record, JobFiles::STARTED].concat()))
        .and_then(|()| file.sync_data());
    if let Err(why) = written {
        // Remove the incomplete file, because the next attempt would fail if the file exists.
        let _ = links::remove_file(path);
        return Err(why);
    }
    // The error is ignored, because some file systems cannot sync a folder. A power failure can then lose the file.
    let _ = File::open(folder).and_then(|folder| folder.sync_all());
    Ok(file)
}

/// Appends the outcome to a job file. If the write fails, as on a full disk, retries without the script's output. The
/// shorter entry fits into the disk block that is already allocated to the file.
///
/// The retry matters for `serf run -reboot`. If no outcome is stored, that command assumes that the reboot killed the
/// script, and reports success even if the script failed.
pub(super) fn append_outcome(mut file: &File, outcome: JobOutcome) -> io::Result<()> {
    let length = file.metadata()?.len();
    if file.write_all(&JobState::ended(outcome.clone()).encode()).is_err() {
        let is_truncated = !outcome.output.is_empty();
        file.set_len(length)?;
        file.write_all(
            &JobState::ended(JobOutcome { output: Vec::new(), is_truncated, ..outcome }).encode(),
        )?;
    }
    file.sync_data()
}
