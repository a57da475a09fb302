//! Messages of the tests for the person who runs them. They are written directly to standard error, because the test
//! runner hides the output of `eprintln!` for tests that pass.

use std::io::Write;
use std::thread;

/// Prints a line to standard error.
pub(crate) fn note(text: &str) {
    // If standard error is closed, the line is lost, but the test continues.
    // A single write keeps the line apart from the output of other tests.
    let _ = std::io::stderr().write_all(format!("{text}\n").as_bytes());
}

/// Reports that the test or a part of it is skipped. `scripts/test` repeats these lines at its end.
pub(crate) fn note_skipped(why: &str) {
    note(&format!("SKIPPED: {}: {why}", test_name()));
}

/// Reports that the test is skipped and returns `None`. Fails the test if `CI=true` is set.
pub(crate) fn skip<T>(why: &str) -> Option<T> {
    assert!(!std::env::var("CI").is_ok_and(|value| value == "true"), "required, but {why}");
    note_skipped(why);
    None
}

/// Returns whether tests should run more rounds (`SERF_TEST_LONG=1`), as in `scripts/test release`.
pub(crate) fn is_long_run() -> bool {
    std::env::var("SERF_TEST_LONG").is_ok_and(|value| value == "1")
}

/// Returns the seed for the random choices of a test: `SERF_TEST_SEED`, or else `default`. Tests have to pass with
/// any seed.
pub(crate) fn seed(default: u64) -> u64 {
    let seed = match std::env::var("SERF_TEST_SEED") {
        Ok(text) => text.parse().expect("SERF_TEST_SEED is a number"),
        Err(_) => default,
    };
    note(&format!("{}: SERF_TEST_SEED={seed}", test_name()));
    seed
}

pub(super) fn test_name() -> String {
    thread::current().name().unwrap_or("a test").to_string()
}
