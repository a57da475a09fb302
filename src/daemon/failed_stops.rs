//! The file `SNAPSHOT.failed-stops`, which lists the elections whose `stop` script has failed. It tells a restarted
//! agent that the leader's service may still be running on this host. The file exists only after such a failure, and is
//! ignored after a reboot.

use crate::config::{AgentConfig, BesideSnapshot};
use crate::model::{Moment, Text, problem};
use crate::system::{atomic_file, links};
use crate::tasks::WriteRetry;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Serialize, Deserialize)]
struct Content {
    /// Boot id of the host, if the system has one.
    boot: Option<u64>,
    elections: Vec<Text>,
}

pub(super) struct FailedStopsFile {
    /// Path of the file. `None` if the agent has no snapshot.
    path: Option<PathBuf>,
    content: Content,
    pub(super) retry: WriteRetry,
}

impl FailedStopsFile {
    /// Reads the file, and removes it if it is from an earlier boot.
    pub(super) fn open(config: &AgentConfig, boot: Option<u64>) -> FailedStopsFile {
        let path = BesideSnapshot::FAILED_STOPS.locate(config);
        let mut elections = Vec::new();
        if let Some(path) = path.as_ref().filter(|path| path.exists()) {
            match links::read(path).and_then(|text| Ok(serde_json::from_slice::<Content>(&text)?)) {
                Ok(stored) if stored.boot == boot => elections = stored.elections,
                // The file is from an earlier boot. A failure to remove it is harmless, because its boot id never
                // matches again.
                Ok(_) => links::remove_file(path).unwrap_or_default(),
                Err(why) => {
                    log::warn!(target: "agent", "Ignoring the failed stops in {}: {why}", path.display())
                }
            }
        }
        FailedStopsFile { path, content: Content { boot, elections }, retry: WriteRetry::new("failed stops") }
    }

    pub(super) fn elections(&self) -> &[Text] {
        &self.content.elections
    }

    /// Writes the file if the list of elections has changed, or if the retry of a failed write is due.
    pub(super) fn store(&mut self, elections: Vec<Text>, now: Moment) {
        let Some(path) = &self.path else { return };
        if elections != self.content.elections || self.retry.is_due(now) {
            self.content.elections = elections;
            let result = write(path, &self.content).map_err(|why| problem!("{}: {why}", path.display()));
            self.retry.record(&result, now);
        }
    }
}

fn write(path: &Path, content: &Content) -> io::Result<()> {
    if !content.elections.is_empty() {
        atomic_file::replace(path, &serde_json::to_vec(content)?)
    } else if path.exists() {
        links::remove_file(path)
    } else {
        Ok(())
    }
}
