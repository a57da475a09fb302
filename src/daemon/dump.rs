//! Writes the metrics to standard error after a SIGUSR1.

use crate::agent::Handle;
use crate::daemon::gauges;
use crate::system::thread;
use crate::telemetry::{report, wall_clock};
use std::io::{self, Write};
use std::thread::JoinHandle;

/// Writes one dump of the metrics at a time. Standard error may be a pipe that nobody reads, so each dump is written
/// by a thread of its own, `serf-dump`, and no other thread waits for it.
#[derive(Debug, Default)]
pub(crate) struct MetricsDump {
    writing: Option<JoinHandle<()>>,
}

impl MetricsDump {
    /// Writes the current metrics, unless the previous dump is still being written.
    pub(crate) fn write_metrics(&mut self, handle: &Handle) {
        if self.writing.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return log::warn!(target: "agent", "Nobody reads standard error: the last dump of metrics is still being written");
        }
        gauges::update_gauges(handle);
        let text = report::format_dump(wall_clock::now());
        let write = move || {
            // Errors are ignored, because standard error may be closed.
            let _ = io::stderr().write_all(text.as_bytes());
        };
        match thread::spawn_named("serf-dump", write) {
            Ok(thread) => self.writing = Some(thread),
            Err(e) => log::error!(target: "agent", "cannot start a thread to dump the metrics: {e}"),
        }
    }
}
