//! Checks the imports of the source code: they go only to lower layers, and they form no cycles.
#![allow(clippy::disallowed_methods, reason = "these tests read the source files")]

mod cycles;
mod layers;
mod modules;

#[track_caller]
fn assert_no_problems(problems: Vec<String>) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

#[test]
fn imports_go_to_lower_layers() {
    assert_no_problems(layers::find_violations(&modules::read_crate("src")));
}

#[test]
fn imports_form_no_cycles() {
    for folder in ["src", "tests/agents"] {
        assert_no_problems(cycles::find_cycles(&modules::read_crate(folder)));
    }
}
