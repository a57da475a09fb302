//! Messages of the tests for the person who runs them. They are written directly to standard error, because the test
//! runner hides the output of `eprintln!` for tests that pass.

use std::io::Write;
use std::thread;

/// Prints a line to standard error.
pub(crate) fn note(text: &str) {
    // If standard error is closed, the line is lost, but the test continues.
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Prints a conspicuous message with the name of the test.
pub(crate) fn print_notice(text: &str) {
    note(&format!("\n**** {}: {text}\n", test_name()));
}

/// Reports that the test is skipped and returns `None`. Fails the test if `SERF_REQUIRE_PEERS=1` or `CI=true` is set.
pub(crate) fn skip<T>(why: &str) -> Option<T> {
    let required = |name: &str, value: &str| std::env::var(name).is_ok_and(|v| v == value);
    assert!(!required("SERF_REQUIRE_PEERS", "1") && !required("CI", "true"), "required, but {why}");
    note(&format!("SKIPPED: {}: {why}", test_name()));
    None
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
