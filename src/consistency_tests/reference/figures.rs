//! Checks that the manual topic `performance` names the benchmark of each result.

use super::topic_path;

/// Each table row in the topic `performance` must end with the benchmark command that produces its numbers, unless
/// the command stands above the table.
#[test]
fn measured_figures_have_commands() {
    let text = std::fs::read_to_string(topic_path("performance")).unwrap();
    let (text, _) = text.split_once("`scripts/bench interfaces` measures these tables").unwrap();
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
}
