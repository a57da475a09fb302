//! Rules for writing the state files that the next agent process reads. A new drain takes effect only after it has been
//! written. All other changes take effect immediately, and a failed write is retried until it succeeds.

use super::drains::DrainMap;
use crate::model::{Moment, Problem, ResultTag, Text, format_duration};
use crate::telemetry::unwritten;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time between two attempts to write a file.
pub const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Retry state of a file whose write can fail.
#[derive(Debug)]
pub struct WriteRetry {
    /// Name of the file's content, for log messages.
    content: &'static str,
    /// Time of the next attempt. `None` if the file is up to date.
    due: Option<Moment>,
}

impl WriteRetry {
    pub fn new(content: &'static str) -> WriteRetry {
        WriteRetry { content, due: None }
    }

    /// Records the result of a write. Of several failures in a row, only the first is logged.
    pub fn record(&mut self, result: &Result<(), Problem>, now: Moment) {
        let content = self.content;
        match result {
            Ok(()) if self.is_pending() => log::info!(target: "agent", "The {content} are stored again"),
            Err(why) if !self.is_pending() => log::error!(
                target: "agent",
                "Failed to store the {content}: {why}. Trying again every {}",
                format_duration(WRITE_RETRY_INTERVAL)
            ),
            Ok(()) | Err(_) => {}
        }
        unwritten::record(content, result.is_err());
        self.due = result.is_err().then(|| now + WRITE_RETRY_INTERVAL);
    }

    /// Returns whether the last write has failed.
    pub fn is_pending(&self) -> bool {
        self.due.is_some()
    }

    /// Schedules the retry of a failed write immediately, because an agent that is about to exit cannot wait.
    pub fn make_due_now(&mut self) {
        self.due = self.due.min(Some(Moment::ZERO));
    }

    pub fn is_due(&self, now: Moment) -> bool {
        self.due.is_some_and(|due| now >= due)
    }

    pub fn next_deadline(&self) -> Moment {
        self.due.unwrap_or(Moment::NEVER)
    }
}

/// Result of an attempt to store the drains.
#[derive(Debug)]
pub struct DrainWrite {
    pub drains: DrainMap,
    pub result: Result<(), Problem>,
}

/// State of the file with the drains.
#[derive(Debug)]
pub struct DrainFile {
    /// Drains that the file should contain. `None` until the script executor has sent its first results.
    drains: Option<DrainMap>,
    pub retry: WriteRetry,
}

impl Default for DrainFile {
    fn default() -> DrainFile {
        DrainFile { drains: None, retry: WriteRetry::new("drained checks") }
    }
}

impl DrainFile {
    /// Returns whether `drains` has to be written to the file now. After the write, call [`DrainFile::record`].
    pub fn needs_write(&self, drains: &DrainMap, now: Moment) -> bool {
        self.drains.as_ref() != Some(drains) || self.retry.is_due(now)
    }

    pub fn record(&mut self, write: &DrainWrite, now: Moment) {
        self.drains = Some(write.drains.clone());
        self.retry.record(&write.result, now);
    }

    /// Sets the tag of each check in the drain file to `drained`. The tags are announced right after the file is
    /// written. At that point, `Scripts::tags` does not include a new drain yet, because `Scripts` learns of the write
    /// only afterwards.
    pub fn add_stored_drains(&self, tags: &mut BTreeMap<Text, ResultTag>) {
        if !self.retry.is_pending() {
            for check in self.drains.iter().flat_map(DrainMap::keys) {
                tags.insert(check.clone(), ResultTag::Drained);
            }
        }
    }

    /// Returns whether the check is drained. Also returns true while the drains are not known yet.
    pub fn may_be_drained(&self, check: &Text) -> bool {
        self.drains.as_ref().is_none_or(|drains| drains.contains_key(check))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_write_is_repeated_after_the_interval_or_at_the_exit() {
        let mut retry = WriteRetry::new("tags");
        retry.make_due_now();
        assert_eq!(retry.next_deadline(), Moment::NEVER);
        let now = Moment::ZERO + WRITE_RETRY_INTERVAL;
        retry.record(&Err("no space".into()), now);
        assert!(!retry.is_due(now) && retry.is_due(now + WRITE_RETRY_INTERVAL));
        retry.make_due_now();
        assert!(retry.is_due(now));
        retry.record(&Ok(()), now);
        assert_eq!(retry.next_deadline(), Moment::NEVER);
    }
}
