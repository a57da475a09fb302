//! `help WORDS`: prints the help of a command, a topic of the manual, or the section that the words describe.

use super::console::{Console, Failure};
use super::pager::print_page;
use super::usage;
use crate::config::Flags;
use crate::config::nearest::most_similar_word;
use crate::config::options::CommandSpec;
use crate::manual::search::{Match, Place, search_sections, split_answer};
use crate::manual::sections::format_commands;
use crate::manual::{Topic, TopicKind};
use std::ffi::OsString;
use std::process::ExitCode;

/// Maximum number of manual sections to list if a search has no single best match.
const MAX_SECTIONS: usize = 12;
/// Maximum number of additional manual sections to list below the best match of a search.
const MAX_OTHER_SECTIONS: usize = 5;

/// A program with its name, its commands and its manual.
///
/// `SERF_CTL` does not refer to the agent or the manual, so that the linker omits both. This reduces the size of
/// `serf-ctl` by more than half, which matters on routers.
#[derive(Clone, Copy)]
pub struct Program {
    pub(super) name: &'static str,
    pub(super) host_commands: &'static [CliCommand],
    /// Function that runs an internal helper mode, such as `--check-service`, if the arguments select one. Returns
    /// `None` for an ordinary command line.
    pub(super) assistant: fn(&[OsString]) -> Option<ExitCode>,
    pub(super) client_commands: &'static [CliCommand],
    pub(super) topics: &'static [Topic],
    pub(super) metrics: fn() -> Vec<String>,
}

pub(super) type CommandFn = fn(&Flags, &mut Console<'_>) -> Result<(), Failure>;

/// Kind of a command, with the function that runs the command.
#[derive(Clone, Copy)]
pub(super) enum Action {
    /// Sends requests to a running agent, or works without an agent.
    Client(CommandFn),
    /// Prints information about the program and its commands.
    Describe(fn(Program, &Flags, &mut Console<'_>) -> Result<(), Failure>),
    /// Runs an agent.
    Agent(CommandFn),
}

/// A command with its flags, its help and the function that runs it.
pub(super) struct CliCommand {
    pub(super) spec: &'static CommandSpec,
    pub(super) action: Action,
}

impl Program {
    pub(super) fn commands(self) -> impl Iterator<Item = &'static CliCommand> {
        let mut all: Vec<_> = self.host_commands.iter().chain(self.client_commands).collect();
        crate::model::compact::sort_by_key(&mut all, |command| command.spec.name);
        all.into_iter()
    }

    /// Returns the names, flags and help of all commands.
    pub(super) fn command_specs(self) -> impl Iterator<Item = &'static CommandSpec> {
        self.commands().map(|command| command.spec)
    }
}

/// Formats the list of manual topics for `serf help`. Returns an empty text if the program has no manual.
pub(super) fn format_topic_list(program: &str, topics: &[Topic]) -> String {
    if topics.is_empty() {
        return String::new();
    }
    let list =
        usage::format_name_table(topics.iter().map(|topic| (topic.name, topic.description())).collect());
    let of_kind = |kind: TopicKind| {
        let lines = list.lines().zip(topics).filter(|(_, topic)| topic.kind == kind);
        lines.map(|(line, _)| format!("{line}\n")).collect::<String>()
    };
    format!(
        "For a short answer, search the manual for one or two words of your task, as in\n\
         '{program} help open firewall'. That prints only the matching section.\n\n\
         Topics of the manual, for '{program} help <topic>':\n\n  Guides for a task:\n{}\n  Reference:\n{}",
        of_kind(TopicKind::Guide),
        of_kind(TopicKind::Reference)
    )
}

/// Prints the help for `words`. For a manual topic, prints that topic. For a command, prints its help and the manual
/// sections about it. For anything else, prints the results of a search in the manual.
pub(super) fn print_help(
    program: Program,
    words: &[String],
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    let commands = || program.command_specs();
    let topics = program.topics;
    let program = program.name;
    let wanted = words.join(" ");
    if let Some(topic) = topics.iter().find(|topic| topic.has_name(&wanted)) {
        return print_page(&topic.plain_text(), console);
    }
    let mut found = search_sections(topics, &wanted);
    let mut parts = Vec::new();
    if let Some(command) = commands().find(|command| command.name == wanted) {
        parts.push(usage::command_help(program, command));
        found.retain(|found| found.place >= Place::PartOfTitle && found.section.shows_command(command.name));
    }
    parts.extend(format_matches(&found));
    if !parts.is_empty() {
        return print_page(&parts.join("\n\n\n"), console);
    }
    let known = commands().map(|command| command.name).chain(topics.iter().map(|topic| topic.name));
    let meant = match most_similar_word(&wanted.to_lowercase(), known) {
        Some(meant) => format!(" Did you mean '{meant}'?"),
        None => String::new(),
    };
    let listed = if topics.is_empty() {
        &format!("commands.\n{}", usage::MANUAL_ELSEWHERE)
    } else {
        "commands and topics."
    };
    Err(Failure::Message(format!(
        "{program} has no help on '{wanted}'.{meant} '{program} help' lists {listed}"
    )))
}

/// Formats the results of a manual search: the full text of the best match, if any, and a list of the other matching
/// sections.
fn format_matches(found: &[Match]) -> Vec<String> {
    let (answer, others) = split_answer(found);
    let mut parts = Vec::from_iter(answer.map(|answer| answer.section.plain_text()));
    if !others.is_empty() {
        let (heading, limit) = match answer {
            Some(_) => ("Other sections with these words:", MAX_OTHER_SECTIONS),
            None => ("To print a section with these words, run its line:", MAX_SECTIONS),
        };
        let commands = format_commands(others.iter().take(limit).map(|found| &found.section));
        parts.push(format!("{heading}\n\n{commands}"));
    }
    parts
}
