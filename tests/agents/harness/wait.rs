//! Functions that wait by polling with a deadline. If the deadline passes, the test fails with the last state and the
//! end of the agents' logs.

use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

/// Minimum and maximum pause between two checks.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(400);

/// Number of lines from the end of each agent's log that a failure message shows.
const SHOWN_LOG_LINES: usize = 15;

/// Time after which a test stops waiting and fails. It only detects that something never happens: on a busy machine,
/// real agents cannot show how fast they are. The simulation asserts the documented times.
#[derive(Clone, Copy)]
pub(crate) struct Deadline(Duration);

/// Returns a deadline for an operation that needs another one than [`soon`].
pub(crate) fn within(seconds: u64) -> Deadline {
    Deadline(Duration::from_secs(seconds))
}

/// Returns the deadline for an operation that takes at most some seconds on a quiet machine.
pub(crate) fn soon() -> Deadline {
    within(60)
}

/// Calls `check` until it returns `Ok`, and returns the value. If the time limit passes first, the test fails and
/// shows the last error.
#[track_caller]
pub(crate) fn wait_until<T>(limit: Deadline, what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        let elapsed = start.elapsed();
        let last_error = match check() {
            Ok(value) => return value,
            Err(last_error) => last_error,
        };
        if elapsed >= limit.0 {
            panic!("not within {} s: {what}\n  last seen: {last_error}\n{}", limit.0.as_secs(), last_logs());
        }
        thread::sleep(pause_after_check(elapsed, start.elapsed() - elapsed));
    }
}

/// Returns a pause that grows with the time of waiting and with the duration of the check, so that polls do not add to
/// the overload of a busy machine.
fn pause_after_check(waited: Duration, check_time: Duration) -> Duration {
    (waited / 8).max(4 * check_time).clamp(MIN_PAUSE, MAX_PAUSE)
}

/// Calls `check` repeatedly for the whole `time` and fails at the first error. Use this function for events that must
/// not happen.
#[track_caller]
pub(crate) fn check_throughout(time: Duration, what: &str, mut check: impl FnMut() -> Result<(), String>) {
    let start = Instant::now();
    while start.elapsed() < time {
        let check_start = Instant::now();
        if let Err(last_error) = check() {
            panic!(
                "after {:.1} s no longer true: {what}\n  error: {last_error}\n{}",
                start.elapsed().as_secs_f64(),
                last_logs()
            );
        }
        // Some tests keep an agent paused until this function returns, so it must not return late.
        let pause = pause_after_check(start.elapsed(), check_start.elapsed());
        thread::sleep(pause.min(time.saturating_sub(start.elapsed())));
    }
}

/// Polls every few milliseconds until `done` returns true or `limit` has passed. Returns whether `done` returned true.
/// The function only controls the pace of a test, so a timeout is not a failure.
pub(crate) fn poll_until(limit: Duration, mut done: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    loop {
        if done() {
            return true;
        }
        if start.elapsed() >= limit {
            return false;
        }
        let pause = (start.elapsed() / 8).clamp(Duration::from_millis(1), 2 * MIN_PAUSE);
        thread::sleep(pause.min(limit.saturating_sub(start.elapsed())));
    }
}

thread_local! {
    /// Names and log files of the agents that the current test has started. Each test runs in its own thread, so the
    /// list is thread-local.
    static LOGS: RefCell<Vec<(String, PathBuf)>> = const { RefCell::new(Vec::new()) };
}

pub(crate) fn remember_log(name: &str, path: &Path) {
    LOGS.with_borrow_mut(|logs| logs.push((name.to_string(), path.to_path_buf())));
}

pub(crate) fn forget_log(path: &Path) {
    // The list may already have been destroyed if the thread is ending.
    let _ = LOGS.try_with(|logs| logs.borrow_mut().retain(|(_, p)| p != path));
}

/// Returns the last lines of the log of each agent that this test has started.
pub(crate) fn last_logs() -> String {
    LOGS.with_borrow(|logs| {
        let mut out = String::new();
        for (name, path) in logs {
            let text = fs::read(path).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            // The checks themselves cause this line, so it is omitted.
            let lines: Vec<&str> = text.lines().filter(|line| !line.contains("Accepted client")).collect();
            out += &format!("--- {name}: the last of {} lines\n", lines.len());
            for line in &lines[lines.len().saturating_sub(SHOWN_LOG_LINES)..] {
                out += &format!("  {line}\n");
            }
        }
        out
    })
}
