//! Generates the manual's table of settings from the option table.

use crate::config::options::{AGENT, FILE_ONLY, OptionSpec, Syntax};

/// Returns the lines of the Markdown table. Settings with a flag come first, in the order of `-h`, followed by settings
/// that only configuration files can contain.
pub(super) fn settings_table() -> Vec<String> {
    let head = ["| flag | key | value | default | meaning |", "| --- | --- | --- | --- | --- |"];
    let manual = std::fs::read_to_string(super::topic_path("settings")).unwrap();
    let rows = AGENT.options.iter().chain(FILE_ONLY).map(|option| format_option_row(option, &manual));
    head.into_iter().map(str::to_string).chain(rows).collect()
}

fn format_option_row(option: &OptionSpec, manual: &str) -> String {
    let flag = option.flag_name().map(|flag| format!("`-{flag}`")).unwrap_or_default();
    let key = option.key.map(|key| format!("`{key}`")).unwrap_or_default();
    let default = match option.default_text().as_str() {
        "" if option.kind.syntax() == Syntax::Switch => "`false`".to_string(),
        "" => String::new(),
        words if words.contains(' ') => words.to_string(),
        value => format!("`{value}`"),
    };
    // If the setting has a command-line flag, use the first sentence of the flag's help text. Other settings are
    // described only in the manual, so keep their existing description.
    let help = option.help();
    let meaning = match option.flag_name() {
        Some(_) => help.split_once(". ").map_or(help.clone(), |(first, _)| format!("{first}.")),
        None => description_from_manual(option, manual),
    };
    let cells = [flag, key, format_value_type(option), default, meaning];
    // A `|` within a cell has to be escaped, because it separates the cells.
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |", cells.join(" | ")).replace("  ", " ")
}

/// Returns the description of a setting that has no flag. It is copied from the manual's existing table, because the
/// code does not contain it.
fn description_from_manual(option: &OptionSpec, manual: &str) -> String {
    let start = format!("| | `{}` |", option.key());
    let row = manual.lines().find(|line| line.starts_with(&start)).unwrap_or_default();
    let meaning = row.trim_end_matches(" |").rsplit(" | ").next().unwrap_or_default().to_string();
    let key = option.key();
    let limits = option.help();
    assert!(meaning.ends_with('.'), "describe {key} in the table of src/manual/settings.md: '{start} ... |'");
    assert!(meaning.ends_with(limits.trim()), "{key}: the manual does not name the limits:{limits}");
    meaning
}

/// Returns the type of the value, as the table shows it.
fn format_value_type(option: &OptionSpec) -> String {
    let choices = format!("`{}`", option.placeholder().replace('|', "`, `"));
    match (option.kind.syntax(), option.repeatable) {
        (Syntax::Switch, _) => "switch".to_string(),
        (Syntax::Number, _) => "number".to_string(),
        (Syntax::Duration, _) => "duration".to_string(),
        (Syntax::Text, true) => format!("list of {choices}"),
        (Syntax::Pair, _) => format!("object of {choices}"),
        (Syntax::Text, false) => choices,
    }
}
