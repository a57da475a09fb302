//! Checks that the manual topic `performance` says how each benchmark result was measured.

use super::{read_readme, topic_path};

/// Each table row in the topic `performance` must end with the benchmark command that produces its numbers. The README
/// may only quote numbers from these tables.
#[test]
fn measured_figures_have_commands_and_the_readme_only_repeats_them() {
    let text = std::fs::read_to_string(topic_path("performance")).unwrap();
    let rows: Vec<Vec<&str>> = text
        .lines()
        .filter(|line| line.starts_with("| "))
        .map(|row| row.split('|').map(str::trim).collect())
        .collect();
    assert!(rows.len() > 10);
    for row in rows.iter().filter(|row| !["what", "---"].contains(&row[1])) {
        let last_cell = row[row.len() - 2];
        let command = last_cell.trim_matches('`').split(['`', ' ']).next().unwrap_or_default();
        let is_there = !command.contains('/') || super::repository_root().join(command).exists();
        assert!(last_cell.starts_with('`') && is_there, "{row:?}");
    }
    let readme = read_readme();
    let figures =
        readme.split("\n## ").find(|section| section.starts_with("Figures")).expect("the README has figures");
    let measured = |row: &str| {
        row.split('|').map(str::trim).skip(2).take(2).all(|c| rows.iter().any(|row| row.contains(&c)))
    };
    let own: Vec<&str> = figures.lines().filter(|line| line.starts_with("| ") && !measured(line)).collect();
    assert!(own.is_empty(), "not in 'serf help performance': {own:?}");
}
