//! Log lines, metrics and summaries that describe how a script has ended.

use super::output::{OutputTail, summarize_output};
use crate::model::{JobOutcome, JobResult, Text, format_duration};
use crate::system::shell::ShellProcess;
use crate::telemetry::counters;
use log::Level;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

/// Maximum number of output bytes in a log line.
const MAX_LOGGED_OUTPUT: usize = 2 * 1024;

/// Reason why the agent has ended a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopReason {
    /// The script has run for too long.
    Timeout,
    /// The agent is shutting down, or it has cancelled the script in order to run a different script.
    Interrupt,
}

/// Logs that an event handler has timed out, and increments the timeout counter.
pub(super) fn log_timeout(script: &Text, run_time: Duration) {
    counters::HANDLERS_TIMED_OUT.inc();
    let millis = u64::try_from(run_time.as_millis()).unwrap_or(u64::MAX);
    let ran = format_duration(Duration::from_millis(millis));
    log::error!(target: "agent", "Error invoking script '{script}': still running after {ran}; ending it");
}

/// Logs the output and the result of a finished event handler, and updates the failure counters. `event` is the event
/// type.
pub(super) fn log_end(
    script: &Text,
    event: &str,
    outcome: &JobOutcome,
    tail: &OutputTail,
    stop_reason: Option<StopReason>,
) {
    if tail.is_truncated() {
        log::warn!(
            target: "agent", "Script '{script}' generated {} bytes of output, truncated to {}",
            tail.total_bytes(), tail.bytes().len()
        );
    }
    // Strip the trailing newline, because the logger adds its own.
    let text_output = outcome.output.trim_suffix(b"\n");
    let has_failed = outcome.result != JobResult::Ok && stop_reason != Some(StopReason::Interrupt);
    let level = if has_failed && !text_output.is_empty() { Level::Error } else { Level::Debug };
    // Log only the tail of long output, because scripts usually print the reason for a failure last.
    let last = text_output.get(text_output.len().saturating_sub(MAX_LOGGED_OUTPUT)..).unwrap_or_default();
    let cut = if last.len() < text_output.len() { "…" } else { "" };
    log::log!(target: "agent", level, "Event '{event}' script output: {cut}{}", String::from_utf8_lossy(last));
    if has_failed {
        counters::HANDLERS_FAILED.inc();
    }
    match stop_reason {
        Some(StopReason::Interrupt) => {
            log::warn!(target: "agent", "Script '{script}' was ended because the agent stops")
        }
        None if has_failed => {
            // The time limit of a `serf run` script is enforced by a helper process (the keeper), not by the agent. The
            // agent has therefore not called `log_timeout`, so count the timeout here.
            if outcome.result == JobResult::Timeout {
                counters::HANDLERS_TIMED_OUT.inc();
            }
            log::error!(target: "agent", "Error invoking script '{script}': {}", describe_exit(outcome));
        }
        // Nothing to log: a timeout has already been logged by `log_timeout`.
        Some(StopReason::Timeout) | None => {}
    }
}

/// Returns one line with the output of a check or an election script, and the reason if it has failed.
pub(super) fn summarize_end(outcome: &JobOutcome, process: &ShellProcess) -> String {
    let output = summarize_output(&outcome.output);
    let why = match (outcome.result, process.exit_status()) {
        (JobResult::Timeout, None) if !process.is_spared() => "it hangs and cannot be ended".to_string(),
        (JobResult::Timeout, _) => "it takes too long".to_string(),
        (JobResult::Ok, _) if !output.is_empty() => return output,
        _ => describe_exit(outcome),
    };
    if output.is_empty() { why } else { format!("{output}, {why}") }
}

/// Describes how a script ended. If the shell could not run it, the reason is included.
fn describe_exit(outcome: &JobOutcome) -> String {
    let status = match (outcome.exit_status, outcome.signal) {
        (Some(code), _) => format!("exit status {code}"),
        (_, Some(signal)) => ExitStatus::from_raw(signal.into()).to_string(),
        (None, None) => return outcome.to_string(),
    };
    if outcome.message.is_empty() { status } else { format!("{status} ({})", outcome.message) }
}
