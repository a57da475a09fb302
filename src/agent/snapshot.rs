//! The thread `serf-snapshot`, which writes the snapshot file. After a crash, the agent reads from this file which
//! members it listed and what the Lamport times were.
//!
//! `serf-events` records member changes, queries, and user events that have no event handler. User events that have a
//! handler are recorded by the daemon's `serf-handlers` thread, when it queues them or starts their handlers. That
//! thread also records when all handlers have started for a departure.
//!
//! If any handler or client subscribes to user events, each event is written immediately, so that few events are
//! delivered again after a crash. A steady flow of other changes is written in batches, five times per second.
//!
//! Architecture invariant: no other thread waits for the disk. The other threads update the state in memory. If too
//! many lines are waiting, they are dropped, and the file is replaced by one with the current state.
//!
//! `sender.rs` buffers the changes, `actor.rs` runs the thread, `disk.rs` accesses the file, `padded_file.rs`
//! overwrites the file on a full disk, and `lock.rs` locks the file against other agents.
//! `node/snapshot` defines the format and the content of the file.

mod actor;
mod disk;
mod lock;
mod padded_file;
mod sender;
#[cfg(test)]
mod tests;

pub(crate) use lock::{find_snapshot_holder, is_snapshot_in_use, open_if_locked};
pub(crate) use sender::SnapshotSender;

use super::table::SharedTable;
use crate::membership::{Completeness, PreviousMembers};
use crate::model::NodeName;
use crate::node::snapshot::SnapshotState;
use crate::system::clock::Clock;
use crate::system::links;
use crate::system::thread::{OnPanic, Service, Thread};
use actor::SnapshotActor;
use disk::SnapshotFile;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Adds context to an error from opening the snapshot. Such an error aborts the startup on purpose. Otherwise the
/// operator would discover only after a crash that no snapshot was being written.
fn snapshot_error(why: io::Error) -> io::Error {
    io::Error::other(format!("Failed to setup snapshot: {why}"))
}

/// Resolves symbolic links, so that all paths to the same file use the same lock. Returns `None` for `/dev/null`.
fn resolve_path(path: &Path) -> io::Result<Option<PathBuf>> {
    Ok(Some(links::resolve(path).map_err(snapshot_error)?).filter(|path| path != Path::new("/dev/null")))
}

/// Snapshot that has been loaded from its file. [`Snapshot::spawn_writer`] starts the thread that updates it.
#[derive(Debug)]
pub(crate) struct Snapshot {
    file: SnapshotFile,
    /// State that the previous process has stored.
    pub(crate) state: SnapshotState,
}

impl Snapshot {
    /// Checks whether an agent could use this snapshot path, without changing anything.
    pub(crate) fn check_path(path: &Path) -> io::Result<()> {
        let Some(path) = resolve_path(path)? else { return Ok(()) };
        disk::check_snapshot_path(&path).map_err(snapshot_error)
    }

    /// Opens the file at `path`, or creates an empty one, and locks it for the agent `owner`. If `rejoin` is set, the
    /// stored members are kept even if the agent had left the cluster.
    ///
    /// Returns `None` for `/dev/null`, which stands for no snapshot.
    pub(crate) fn open(path: &Path, rejoin: bool, owner: &str) -> io::Result<Option<Snapshot>> {
        let Some(path) = resolve_path(path)? else { return Ok(None) };
        let (file, replayed) = SnapshotFile::open(&path, rejoin, owner).map_err(snapshot_error)?;
        Ok(Some(Snapshot { file, state: replayed.state }))
    }

    /// Returns the names and addresses of the members that were alive.
    pub(crate) fn last_alive_members(&self) -> Vec<(NodeName, SocketAddr)> {
        self.state.alive_members().map(|(name, addr)| (name.clone(), addr)).collect()
    }

    /// Returns the member list that the previous agent process saved in the snapshot.
    pub(crate) fn previous_members(&self) -> PreviousMembers {
        let previous = self.state.previous_members();
        // `completeness` tells whether failed or left members may be missing from the list. A new snapshot is assumed
        // to belong to a new cluster, which has no such members, so its list is complete. If the agent joins an
        // existing cluster instead, the first sync corrects this.
        let completeness = if self.file.is_new() { Completeness::Complete } else { previous.completeness };
        PreviousMembers { completeness, ..previous }
    }

    /// Starts the thread. When the thread is stopped, it writes the remaining changes.
    pub(crate) fn spawn_writer(
        self,
        table: SharedTable,
        clock: Clock,
        on_panic: OnPanic,
    ) -> io::Result<Service<SnapshotSender>> {
        let (sender, parked) = SnapshotSender::new(self.state, table, clock);
        let waker = sender.clone();
        let actor = SnapshotActor::new(self.file, sender.clone(), parked);
        let thread = Thread::spawn_with_panic_handler(move || actor, move || waker.wake(), on_panic)?;
        Ok(Service { sender, thread })
    }
}
