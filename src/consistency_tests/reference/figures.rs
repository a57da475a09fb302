//! Checks that each figure appears in only one topic of the manual, because a second copy would become outdated.
//! Measured figures belong in the topic `performance`.

use super::{generated_tables, read_readme, topic_names, topic_path};
use std::collections::BTreeMap;

/// Units that mark the number before them as a quantity.
const UNITS: [&str; 17] = [
    "µs", "ms", "s", "min", "h", "second", "seconds", "minutes", "hour", "hours", "bytes", "KiB", "MiB",
    "KB", "MB", "%", "words",
];

/// Returns the numbers with units in a line, such as `5 s`. Skips inline code.
fn find_quantities(line: &str) -> Vec<String> {
    let text: String = line.split('`').step_by(2).collect::<Vec<_>>().join(" x ");
    let words: Vec<&str> = text.split_whitespace().collect();
    let bare = |word: &str| word.trim_matches(|c: char| !c.is_alphanumeric() && c != '%').to_string();
    let pairs = words.windows(2).map(|pair| (bare(pair[0]), bare(pair[1])));
    let quantity = |(number, unit): &(String, String)| {
        number.starts_with(|c: char| c.is_ascii_digit()) && UNITS.contains(&unit.as_str())
    };
    pairs.filter(quantity).map(|(number, unit)| format!("{number} {unit}")).collect()
}

/// Returns a message for each quantity that appears in more than one text. Skips indented examples.
fn find_repeated_quantities(texts: &[(String, String)]) -> Vec<String> {
    let mut places: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (name, text) in texts {
        for quantity in text.lines().filter(|line| !line.starts_with("    ")).flat_map(find_quantities) {
            let places = places.entry(quantity).or_default();
            if !places.contains(&name.as_str()) {
                places.push(name);
            }
        }
    }
    let repeated = places.into_iter().filter(|(_, places)| places.len() > 1);
    repeated.map(|(quantity, places)| format!("'{quantity}' appears in {}", places.join(", "))).collect()
}

#[test]
fn no_figure_appears_in_two_topics() {
    // Generated tables are skipped, because they cannot become outdated.
    let generated: Vec<String> = generated_tables().into_iter().flat_map(|(_, table)| table).collect();
    let written = |topic: &String| {
        let text = std::fs::read_to_string(topic_path(topic)).unwrap();
        let lines = text.lines().filter(|line| !generated.iter().any(|row| row == line));
        lines.collect::<Vec<_>>().join("\n")
    };
    let texts: Vec<(String, String)> =
        topic_names().into_iter().map(|topic| (topic.clone(), written(&topic))).collect();
    let repeated = find_repeated_quantities(&texts);
    assert!(repeated.is_empty(), "\n{}", repeated.join("\n"));
}

/// Each row of the tables in `performance` has to end with the command that measures its figure. The README may only
/// repeat figures of these tables.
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

#[test]
fn repeated_figures_are_detected() {
    let texts = [
        ("a", "It takes 1,400 bytes, or (5 s).\n\n    sleep 3 s\n"),
        ("b", "`x` has 1,400 bytes; 3 s `5 s`.\n"),
        ("c", "3 sons.\n"),
    ];
    let texts = texts.map(|(name, text)| (name.to_string(), text.to_string()));
    assert_eq!(find_repeated_quantities(&texts), ["'1,400 bytes' appears in a, b"]);
}
