//! The files in which an agent stores its state. Both the agent and `serf init -reset` get the paths from this module,
//! so that a reset deletes every file that the agent writes.

use super::agent::AgentConfig;
use super::encryption::KeySource;
use crate::system::atomic_file::{append_to_file_name, temporary_path};
use std::path::{Path, PathBuf};

/// File or folder whose name is that of the snapshot with a suffix.
#[derive(Clone, Copy)]
pub(crate) struct BesideSnapshot {
    suffix: &'static str,
}

impl BesideSnapshot {
    /// Lock against a second agent with the same snapshot.
    pub(crate) const LOCK: BesideSnapshot = BesideSnapshot { suffix: ".lock" };
    /// Folder for the jobs and the drains of `serf run`.
    pub(crate) const JOBS: BesideSnapshot = BesideSnapshot { suffix: ".jobs" };
    /// Record for `serf jobs`.
    pub(crate) const HISTORY: BesideSnapshot = BesideSnapshot { suffix: ".history" };
    /// Empty file that exists while the record for `serf jobs` lacks entries, because it could not be written.
    pub(crate) const HISTORY_MARK: BesideSnapshot = BesideSnapshot { suffix: ".history-outdated" };
    /// Elections whose `stop` script has failed since the host has booted.
    pub(crate) const FAILED_STOPS: BesideSnapshot = BesideSnapshot { suffix: ".failed-stops" };

    const ALL: &[BesideSnapshot] = &[
        BesideSnapshot::LOCK,
        BesideSnapshot::JOBS,
        BesideSnapshot::HISTORY,
        BesideSnapshot::HISTORY_MARK,
        BesideSnapshot::FAILED_STOPS,
    ];

    pub(crate) fn path(self, snapshot: &Path) -> PathBuf {
        append_to_file_name(snapshot, self.suffix)
    }
}

/// Paths of the files that an agent replaces while it runs.
#[derive(Clone, Default)]
pub(crate) struct StoredFiles {
    pub(crate) keyring: Option<PathBuf>,
    pub(crate) snapshot: Option<PathBuf>,
    pub(crate) tags: Option<PathBuf>,
}

impl StoredFiles {
    pub(crate) fn from_config(config: &AgentConfig) -> StoredFiles {
        let keyring = if let KeySource::File(path) = &config.keys { Some(path.clone()) } else { None };
        StoredFiles { keyring, snapshot: config.snapshot_path.clone(), tags: config.tags_file.clone() }
    }

    /// Returns the paths that the settings name. They can be links or devices.
    pub(crate) fn configured_paths(&self) -> Vec<PathBuf> {
        let StoredFiles { keyring, snapshot, tags } = self.clone();
        [keyring, snapshot, tags].into_iter().flatten().collect()
    }

    /// Returns the files and folders whose names the agent chooses itself, including the temporary files that a crash
    /// can leave behind.
    pub(crate) fn derived_paths(&self) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        if let Some(snapshot) = &self.snapshot {
            paths.extend(BesideSnapshot::ALL.iter().map(|file| file.path(snapshot)));
        }
        let temporary: Vec<PathBuf> =
            self.configured_paths().iter().chain(&paths).map(|path| temporary_path(path)).collect();
        paths.extend(temporary);
        paths
    }
}
