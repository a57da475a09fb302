//! Compatibility tests. `tests/promise/surface` lists the names and values that users of released versions rely on.
//! `tests/promise/samples` contains files and messages that released versions have written.

mod history;
mod samples;
mod surface;

use super::UPDATE;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn promise_file_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/promise").join(name)
}

/// Asserts that the names in the current code (`offered`) match the released names in `surface/NAME.txt`, which users
/// rely on. With `SERF_UPDATE=1`, new names are added to the file, but none are removed. To remove a name, edit the
/// file by hand, and explain in the commit message why users do not need the name.
#[track_caller]
fn assert_surface_unchanged(name: &str, offered: impl IntoIterator<Item = String>) {
    let path = promise_file_path(&format!("surface/{name}.txt"));
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let mut promised: BTreeSet<String> = text.lines().map(str::to_string).collect();
    let offered: BTreeSet<String> = offered.into_iter().collect();
    if std::env::var_os(UPDATE).is_some() {
        promised.extend(offered.iter().cloned());
        let lines: String = promised.iter().flat_map(|line| [line, "\n"]).collect();
        std::fs::write(&path, lines).unwrap();
    }
    let differences = describe_differences(&promised, &offered);
    assert!(differences.is_empty(), "{}:\n{}", path.display(), differences.join("\n"));
}

fn describe_differences(promised: &BTreeSet<String>, offered: &BTreeSet<String>) -> Vec<String> {
    let gone = promised.difference(offered).map(|line| format!("released, but missing now: {line}"));
    let new = offered.difference(promised).map(|line| format!("new; {UPDATE}=1 adds it: {line}"));
    gone.chain(new).collect()
}

#[test]
fn missing_and_new_lines_are_reported() {
    let lines = |text: &str| text.split(' ').map(str::to_string).collect();
    assert_eq!(
        describe_differences(&lines("a b"), &lines("b c")),
        ["released, but missing now: a", "new; SERF_UPDATE=1 adds it: c"]
    );
    assert!(describe_differences(&lines("a b"), &lines("b a")).is_empty());
}
