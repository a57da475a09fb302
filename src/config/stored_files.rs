//! The files in which an agent stores its state. Both the agent and `serf init -reset` get the paths from this module,
//! so that a reset deletes every file that the agent writes.

use super::agent::AgentConfig;
use super::encryption::KeySource;
use crate::system::atomic_file::{append_to_file_name, temporary_path};
use std::path::{Path, PathBuf};

/// File or directory stored next to the snapshot. Its path is the snapshot's path plus a suffix.
#[derive(Clone, Copy)]
pub(crate) struct BesideSnapshot {
    suffix: &'static str,
}

impl BesideSnapshot {
    /// Lock file that prevents two agents from using the same snapshot.
    pub(crate) const LOCK: BesideSnapshot = BesideSnapshot { suffix: ".lock" };
    /// Directory for the state of `serf run`: its jobs, and the checks that a rollout has taken out of service.
    pub(crate) const JOBS: BesideSnapshot = BesideSnapshot { suffix: ".jobs" };
    /// File with the run history that `serf jobs` shows.
    pub(crate) const HISTORY: BesideSnapshot = BesideSnapshot { suffix: ".history" };
    /// Empty marker file. It exists while the history file is out of date because a write failed.
    pub(crate) const HISTORY_MARK: BesideSnapshot = BesideSnapshot { suffix: ".history-outdated" };
    /// File with the changes of members that `serf history` shows.
    pub(crate) const TIMELINE: BesideSnapshot = BesideSnapshot { suffix: ".timeline" };
    /// File that lists the elections whose `stop` script has failed since the host booted.
    pub(crate) const FAILED_STOPS: BesideSnapshot = BesideSnapshot { suffix: ".failed-stops" };
    /// File that lists all checks and elections while the whole host is in maintenance.
    pub(crate) const MAINTENANCE: BesideSnapshot = BesideSnapshot { suffix: ".maintenance" };

    const ALL: &[BesideSnapshot] = &[
        BesideSnapshot::LOCK,
        BesideSnapshot::JOBS,
        BesideSnapshot::HISTORY,
        BesideSnapshot::HISTORY_MARK,
        BesideSnapshot::TIMELINE,
        BesideSnapshot::FAILED_STOPS,
        BesideSnapshot::MAINTENANCE,
    ];

    pub(crate) fn path(self, snapshot: &Path) -> PathBuf {
        append_to_file_name(snapshot, self.suffix)
    }

    /// Returns the path for an agent with this configuration, or `None` if it stores no snapshot.
    pub(crate) fn locate(self, config: &AgentConfig) -> Option<PathBuf> {
        let snapshot = config.snapshot_path.as_ref().filter(|path| !path.starts_with("/dev/null"))?;
        Some(self.path(snapshot))
    }
}

/// Paths of the state files that an agent rewrites while it runs.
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

    /// Returns the configured paths of the keyring, snapshot and tags files. A path may refer to a symlink or a device.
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
