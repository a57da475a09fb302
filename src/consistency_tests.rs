//! Tests that check the code's internal tables (of settings, commands and metrics) against the manual, and against the
//! names and sample data of released versions in `tests/promise`.
#![allow(clippy::disallowed_methods, reason = "these tests read files")]

mod options;
mod promise;
mod reference;

use std::path::Path;

/// Name of an environment variable. If it is set, these tests update the manual's tables and the lists of names in
/// `tests/promise` instead of checking them.
const UPDATE: &str = "SERF_UPDATE";

/// Returns the text of each Rust file below `src`, except for files that contain only tests.
fn read_production_sources() -> Vec<String> {
    read_sources("src")
}

/// Returns the texts of the Rust files in a folder of the repository, without modules named `tests`.
fn read_sources(folder: &str) -> Vec<String> {
    let mut texts = Vec::new();
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)];
    while let Some(path) = paths.pop() {
        if path.file_stem().is_some_and(|name| name == "tests" || name == "consistency_tests") {
            continue;
        }
        if path.is_dir() {
            paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            texts.push(std::fs::read_to_string(path).unwrap());
        }
    }
    texts
}

/// Checks that only `telemetry/wall_clock.rs` reads the wall clock. Clippy's `disallowed_methods` lint cannot enforce
/// this rule, because the modules that do I/O disable that lint.
#[test]
fn only_one_file_reads_the_wall_clock() {
    for text in read_production_sources() {
        let line = text.lines().find(|line| line.contains("SystemTime::now") || line.contains(".modified()"));
        assert_eq!(line, None, "this has 32 bits on some processors; see telemetry/wall_clock.rs");
    }
}
