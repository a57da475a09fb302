//! Lock on the snapshot file. Without a lock, two agents that use the same file by mistake would read each other's
//! members, and the first one to leave would empty the file.
//!
//! The lock is an advisory lock on a separate file next to the snapshot. That file also contains the name of the agent
//! that holds the lock. The kernel releases the lock when the process ends for any reason. The lock file is left
//! behind, which is harmless. The snapshot itself cannot be locked, because it is replaced by a new file from time to
//! time.

use crate::config::BesideSnapshot;
use crate::system::links;
use rustix::fs::OFlags;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

/// Maximum number of attempts to acquire the lock. Retrying helps if the previous agent is still shutting down.
const MAX_ATTEMPTS: u32 = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of bytes read from the lock file.
const MAX_HOLDER_BYTES: u64 = 1024;

/// Acquires the lock. `owner` is the name of this agent. The lock is held until the returned file is closed. Returns
/// `None` if the file system does not support locks, because this should not prevent the agent from starting.
pub(super) fn acquire(snapshot: &Path, owner: &str) -> io::Result<Option<File>> {
    let path = BesideSnapshot::LOCK.path(snapshot);
    let unlocked = |why: io::Error| {
        // If the directory does not exist, the error is reported when the snapshot is opened.
        if why.kind() != io::ErrorKind::NotFound {
            log::warn!(
                target: "serf",
                "Nothing keeps another agent from using the snapshot {}: no lock on {}: {why}",
                snapshot.display(), path.display()
            );
        }
        Ok(None)
    };
    let mut file = match open_lock_file(&path) {
        Ok(file) => file,
        Err(why) => return unlocked(why),
    };
    for attempt in 1.. {
        match file.try_lock() {
            Ok(()) => break,
            Err(TryLockError::WouldBlock) if attempt >= MAX_ATTEMPTS => {
                let holder = match read_lock_owner(&mut file) {
                    unknown if unknown.is_empty() => "another agent".to_string(),
                    holder => format!("the agent {holder}"),
                };
                return Err(io::Error::other(format!("{} is in use by {holder}", snapshot.display())));
            }
            Err(TryLockError::WouldBlock) => std::thread::sleep(RETRY_INTERVAL),
            Err(TryLockError::Error(why)) if why.kind() == io::ErrorKind::Interrupted => {}
            Err(TryLockError::Error(why)) => return unlocked(why),
        }
    }
    // Write this agent's name into the lock file, but only if the file is empty or holds the name of an agent. Any
    // other content belongs to another program, and must not be overwritten.
    if file.metadata().is_ok_and(|found| found.len() == 0) || !read_lock_owner(&mut file).is_empty() {
        // Write errors are ignored, because the name is needed only for the error message of another agent.
        let text = format!("'{owner}' (process {})\n", std::process::id());
        let _ = file.set_len(0).and_then(|()| file.write_all(text.as_bytes()));
    }
    Ok(Some(file))
}

/// Returns whether an agent holds the lock on this snapshot. Creates no file.
pub(crate) fn is_snapshot_in_use(snapshot: &Path) -> bool {
    open_held_lock(snapshot).is_some()
}

/// Returns the process id of the agent that holds the lock on this snapshot.
pub(crate) fn find_snapshot_holder(snapshot: &Path) -> Option<u32> {
    let owner = read_lock_owner(&mut open_held_lock(snapshot)?);
    owner.rsplit_once("(process ")?.1.strip_suffix(')')?.parse().ok()
}

fn open_held_lock(snapshot: &Path) -> Option<File> {
    open_if_locked(&BesideSnapshot::LOCK.path(&links::resolve(snapshot).ok()?))
}

/// Opens a file for reading if another process holds an exclusive lock on it. Does not follow symbolic links.
pub(crate) fn open_if_locked(path: &Path) -> Option<File> {
    let file = links::open(path, OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK).ok()?;
    matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)).then_some(file)
}

fn open_lock_file(path: &Path) -> io::Result<File> {
    // Do not follow a symbolic link, because it could lead to any other file.
    let flags = OFlags::RDWR | OFlags::APPEND | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = links::open(path, flags)?;
    // Reading from a named pipe would block forever.
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is no regular file")) }
}

/// Returns the lock owner's name and process id from the lock file, or an empty string if no agent wrote the file.
fn read_lock_owner(file: &mut File) -> String {
    let mut text = Vec::new();
    let _ = file.take(MAX_HOLDER_BYTES).read_to_end(&mut text);
    let text = String::from_utf8_lossy(&text);
    let is_ours = text.starts_with('\'') && text.contains("' (process ");
    text.chars().filter(|c| is_ours && !c.is_control()).collect()
}
