//! Formats the help text of the commands.

use crate::config::options::{CommandSpec, OptionSpec, Syntax};
use crate::manual::wrap_words;
use crate::model::compact;
use std::fmt::Write;

/// Maximum width of the help text in columns, chosen to fit small terminals.
const WIDTH: usize = 80;
/// Column at which the description of each option starts.
const TEXT_COLUMN: usize = 30;
/// Names of the commands that the list of commands shows first, in this order.
const EVERYDAY_COMMANDS: [&str; 8] = ["status", "members", "run", "jobs", "leader", "tags", "top", "init"];

/// Line that tells users of `serf-ctl`, which has no built-in manual, where to find the manual.
pub(super) const MANUAL_ELSEWHERE: &str =
    "Manual: 'serf help' on a host with the agent, or src/manual in the source code";

/// Returns the usage line of a command, or of the whole program.
fn usage_line(program: &str, command: Option<&CommandSpec>) -> String {
    match command {
        Some(command) => format!("Usage: {program} {} {}", command.name, command.arguments).trim_end().into(),
        None => format!("Usage: {program} [--version] [--help] <command> [<args>]"),
    }
}

/// Returns the usage hint that is printed after an error about invalid arguments.
pub(super) fn short_usage(program: &str, command: Option<&CommandSpec>) -> String {
    let name = command.map(|command| format!(" {}", command.name)).unwrap_or_default();
    format!("\n{}\nFor help, run '{program}{name} -h'.", usage_line(program, command))
}

/// Returns the description of a command, with `serf completion` replaced by the actual program name. Each program has
/// its own completion script, and a host may have only `serf-ctl`.
pub(super) fn describe_command(program: &str, command: &CommandSpec) -> String {
    command.about.replace("serf completion", &format!("{program} completion"))
}

/// Returns the help text of a command, without a final line break.
pub(super) fn command_help(program: &str, command: &CommandSpec) -> String {
    let mut out = usage_line(program, Some(command)) + "\n\n";
    for line in wrap_words(&describe_command(program, command), WIDTH - 2) {
        let _ = writeln!(out, "  {line}");
    }
    for (index, option) in command.options.iter().enumerate() {
        if let Some(heading) = option.heading.or((index == 0).then_some("Options")) {
            let _ = write!(out, "\n{heading}:\n\n");
        }
        write_option(&mut out, option);
    }
    if program != "serf" && out.contains("'serf help") {
        let _ = write!(out, "\n{MANUAL_ELSEWHERE}");
    }
    out.truncate(out.trim_end().len());
    out
}

/// Returns the program's usage line and the list of its commands. The most common commands come first, separated from
/// the rest by an empty line.
pub(super) fn format_command_list<'a>(
    program: &str,
    has_manual: bool,
    commands: impl IntoIterator<Item = &'a CommandSpec>,
) -> String {
    let mut commands: Vec<_> =
        commands.into_iter().map(|command| (command.name, command.synopsis.into())).collect();
    let rank = |name: &str| EVERYDAY_COMMANDS.iter().position(|everyday| *everyday == name);
    compact::sort_by_key(&mut commands, |(name, _)| (rank(name).unwrap_or(usize::MAX), *name));
    let num_everyday = commands.partition_point(|(name, _)| rank(name).is_some());
    let table = format_name_table(commands);
    let mut lines: Vec<&str> = table.lines().collect();
    lines.insert(num_everyday, "");
    let usage = usage_line(program, None);
    let manual = if has_manual { &format!("Manual: {program} help") } else { MANUAL_ELSEWHERE };
    format!("{usage}\n{manual}\n\nAvailable commands are:\n{}\n", lines.join("\n"))
}

/// Formats names and their descriptions in two columns.
pub(super) fn format_name_table(names: Vec<(&str, String)>) -> String {
    let width = names.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    names.iter().map(|(name, about)| format!("    {name:width$}    {about}\n")).collect()
}

/// Returns an option with a placeholder for its value, such as `-bind=<addr[:port]>`.
pub(super) fn flag_with_placeholder(option: &OptionSpec) -> String {
    match option.kind.syntax() {
        Syntax::Switch => format!("-{}", option.name()),
        Syntax::Text | Syntax::Pair | Syntax::Number | Syntax::Duration => {
            format!("-{}=<{}>", option.name(), option.placeholder())
        }
    }
}

fn write_option(out: &mut String, option: &OptionSpec) {
    let mut head = flag_with_placeholder(option);
    let text = option_description(option);
    if head.len() + 4 > TEXT_COLUMN {
        let _ = writeln!(out, "  {head}");
        head.clear();
    }
    for line in wrap_words(&text, WIDTH - TEXT_COLUMN) {
        let _ = writeln!(out, "  {head:width$}{line}", width = TEXT_COLUMN - 2);
        head.clear();
    }
}

/// Returns the description of an option, with notes on its default and on whether it can be repeated.
pub(super) fn option_description(option: &OptionSpec) -> String {
    let mut text = option.help();
    let default = option.default_text();
    if option.repeatable {
        text.push_str(" You can repeat this flag.");
    }
    if !default.is_empty() {
        let _ = write!(text, " Default: {default}.");
    }
    text
}

/// Returns the first sentence of a text, without the full stop.
pub(super) fn first_sentence(text: &str) -> String {
    let end = text.find(". ").unwrap_or(text.len());
    text[..end].trim_end_matches('.').to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{force_leave, info, leader, members};
    use crate::config::options;

    #[test]
    fn help_names_every_option() {
        for command in crate::cli::commands() {
            let text = command_help("serf", command);
            assert!(text.starts_with(&format!("Usage: serf {}", command.name)));
            for option in command.options {
                let found = text.lines().any(|l| {
                    let word = l.trim_start().split(['=', ' ']).next().unwrap_or("");
                    word == format!("-{}", option.name())
                });
                assert!(found, "{} -{}\n{text}", command.name, option.name());
                let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
                assert!(words.contains(&option.default_text()), "{}", option.name());
            }
            assert!(
                command.options.iter().all(|o| option_description(o).matches("repeat this flag").count() < 2)
            );
            assert!(text.lines().all(|l| l.chars().count() <= WIDTH), "{text}");
            assert!(!text.lines().any(|l| l.ends_with(' ')), "{text}");
        }
    }

    #[test]
    fn help_has_the_expected_layout() {
        assert_eq!(
            command_help("serf", &crate::cli::keygen::COMMAND),
            "Usage: serf keygen [options]\n\
             \n\
             \x20 Prints a new random key of 32 bytes, encoded in base64. Give the same key to\n\
             \x20 all agents of a cluster to encrypt the traffic between them, for example with\n\
             \x20 'serf agent -encrypt'.\n\
             \n\
             Options:\n\
             \n\
             \x20 -format=<text|json>         Print the output in this format: 'text' for\n\
             \x20                             people, or 'json' for programs. Default: text."
        );
        let agent = command_help("serf", &options::AGENT);
        let places = ["\nCommon options:\n\n  -node=", "\nTimings:\n", "  -protocol="]
            .map(|it| agent.find(it).unwrap());
        assert!(places.is_sorted());
    }

    #[test]
    fn all_descriptions_in_the_command_list_have_the_same_form() {
        for command in crate::cli::commands() {
            assert!(command.synopsis.split(' ').next().unwrap().ends_with('s'), "{}", command.synopsis);
        }
    }

    #[test]
    fn command_list_begins_with_the_everyday_commands() {
        assert_eq!(
            format_command_list(
                "serf-ctl",
                false,
                [&force_leave::COMMAND, &info::COMMAND, &leader::COMMAND, &members::COMMAND]
            ),
            "Usage: serf-ctl [--version] [--help] <command> [<args>]\n\
             Manual: 'serf help' on a host with the agent, or src/manual in the source code\n\
             \n\
             Available commands are:\n\
             \x20   members        Lists the members of a Serf cluster\n\
             \x20   leader         Shows the leader of an election\n\
             \n\
             \x20   force-leave    Marks a failed member as left\n\
             \x20   info           Shows the state and the counters of the agent\n"
        );
    }
}
