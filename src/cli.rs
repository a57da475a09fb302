//! The commands of the programs `serf` and `serf-ctl`, one file per command.
//!
//! | file | contents |
//! | --- | --- |
//! | `agent`, `init` | start an agent, and set up its host |
//! | `as_root` | runs a program as root for a script of the agent |
//! | `completion` | scripts that complete commands in a shell |
//! | `event`, `force_leave`, `history`, `info`, `jobs`, `join`, `keygen`, `keys`, `leader`, `leave`, `maintenance`, `members`, `monitor`, `query`, `reachability`, `ready`, `reload`, `rtt`, `run`, `status`, `tags`, `top`, `version` | the command with this name |
//! | `help`, `man` | `help WORDS` prints a command's help, or a topic or section of the manual; `help -man PAGE` prints a manual page |
//! | `usage` | formats the help of a command |
//! | `pager` | shows long pages of `help` in the user's pager |
//! | `repeated_flags` | refuses a flag whose first value would be dropped, or warns about it |
//! | `connection` | connects client commands to an agent |
//! | `check_config`, `service_check` | check a configuration for users, and before a start or a restart of the service |
//! | `survey` | asks all members, for `jobs` and `version -all` |
//! | `payload` | reads the payload of events and queries |
//! | `run_command` | runs and repeats the shell command of `members -run` and `status -run` |
//! | `interrupt` | signal handling of commands that wait |
//! | `console` | standard output and standard error, and how commands fail |
//! | `format` | output formats, aligned columns, and escapes for text from other hosts |
//!
//! To add a command, write a file here and add it to `CLIENT_COMMANDS`. The file starts with the help (`COMMAND`) and
//! the flags. The JSON output belongs in `manual/commands.md`, and requests to the agent in `rpc/commands.rs`.
//!
//! Results go to standard output, and so does the text of `help` and `-h`, so that a pager can show it. Errors go to
//! standard error. With `-format=json`, both streams contain JSON. The exit status is 0 for success, 1 for an error,
//! and 127 if the command does not exist. `as-root` also has other statuses.
//!
//! `config/` parses flags and `rpc/` sends requests. Most commands only connect the two and print the results. Rules
//! that only one command needs are in its folder, such as the decisions of `init`, the supervision of `as_root`, and
//! the choice of the reports that `status -watch` sends.
#![allow(clippy::disallowed_methods)] // Commands may touch files, clocks and sockets.

mod agent;
mod as_root;
mod check_config;
mod completion;
mod connection;
mod console;
mod date;
mod event;
mod force_leave;
mod format;
mod help;
mod history;
mod info;
mod init;
mod interrupt;
mod jobs;
mod join;
mod keygen;
mod keys;
mod leader;
mod leave;
mod maintenance;
mod man;
mod members;
mod monitor;
mod pager;
mod payload;
mod query;
mod reachability;
mod ready;
mod reload;
mod repeated_flags;
mod rtt;
mod run;
mod run_command;
mod service_check;
mod status;
mod survey;
mod tags;
mod top;
mod usage;
mod version;

use crate::config::nearest::most_similar_word;
use crate::config::options::{self, CommandSpec, Operands, SettingKind};
use crate::config::{Flags, Parsed, parse_arguments};
use crate::manual;
use crate::model::Text;
use crate::system::restart_check::CHECK_FLAG;
use crate::telemetry::metrics;
use console::{Console, Failure};
use format::{FORMAT, OutputFormat};
pub use help::Program;
use help::{Action, CliCommand, CommandFn};
use std::ffi::{OsStr, OsString};
use std::process::ExitCode;
use usage::{command_help, format_command_list, short_usage};

const HELP_FLAGS: [&str; 3] = ["-h", "-help", "--help"];
/// Exit status if the command does not exist, as in a shell.
const NO_SUCH_COMMAND: u8 = 127;

/// The program `serf` with all commands and the manual.
pub const SERF: Program = Program {
    name: "serf",
    host_commands: HOST_COMMANDS,
    assistant: run_assistant,
    client_commands: CLIENT_COMMANDS,
    topics: manual::TOPICS,
    metrics: metrics::markdown_table,
};
/// The program `serf-ctl` with all commands except `agent`, `as-root` and `init`.
pub const SERF_CTL: Program = Program {
    name: "serf-ctl",
    host_commands: &[],
    assistant: |_| None,
    client_commands: CLIENT_COMMANDS,
    topics: &[],
    metrics: Vec::new,
};

/// Commands that depend on the agent's code, and are therefore not part of `serf-ctl`.
const HOST_COMMANDS: &[CliCommand] = &[
    CliCommand { spec: &options::AGENT, action: Action::Agent(agent::run) },
    client_command(&as_root::COMMAND, as_root::run),
    client_command(&init::COMMAND, init::run),
];

fn run_assistant(arguments: &[OsString]) -> Option<ExitCode> {
    match arguments {
        [flag, rest @ ..] if flag == CHECK_FLAG => Some(service_check::run(rest)),
        [flag] if flag == service_check::SKIPPED_FLAG => Some(service_check::report_skipped_restart()),
        _ => crate::daemon::run_assistant(arguments),
    }
}

const fn client_command(spec: &'static CommandSpec, run: CommandFn) -> CliCommand {
    CliCommand { spec, action: Action::Client(run) }
}

/// Client commands, sorted by name. Both programs have them.
const CLIENT_COMMANDS: &[CliCommand] = &[
    CliCommand { spec: &completion::COMMAND, action: Action::Describe(completion::run) },
    client_command(&event::COMMAND, event::run),
    client_command(&force_leave::COMMAND, force_leave::run),
    client_command(&history::COMMAND, history::run),
    client_command(&info::COMMAND, info::run),
    client_command(&jobs::COMMAND, jobs::run),
    client_command(&join::COMMAND, join::run),
    client_command(&keygen::COMMAND, keygen::run),
    client_command(&keys::COMMAND, keys::run),
    client_command(&leader::COMMAND, leader::run),
    client_command(&leave::COMMAND, leave::run),
    client_command(&maintenance::COMMAND, maintenance::run),
    client_command(&members::COMMAND, members::run),
    client_command(&monitor::COMMAND, monitor::run),
    client_command(&query::COMMAND, query::run),
    client_command(&reachability::COMMAND, reachability::run),
    client_command(&ready::COMMAND, ready::run),
    client_command(&reload::COMMAND, reload::run),
    client_command(&rtt::COMMAND, rtt::run),
    client_command(&run::COMMAND, run::run),
    client_command(&status::COMMAND, status::run),
    client_command(&tags::COMMAND, tags::run),
    client_command(&top::COMMAND, top::run),
    client_command(&version::COMMAND, version::run),
];

/// Returns all commands in alphabetical order.
#[cfg(test)]
pub(crate) fn commands() -> Vec<&'static CommandSpec> {
    SERF.command_specs().collect()
}

impl Program {
    fn format_command_list(self) -> String {
        format_command_list(self.name, !self.topics.is_empty(), self.command_specs())
    }

    /// Returns the error message for an unknown command. The message suggests the most similar command.
    fn unknown_command_error(self, name: &str) -> String {
        let word = name.to_lowercase();
        match most_similar_word(&word, self.command_specs().map(|spec| spec.name)) {
            Some(meant) => format!("{} has no command '{name}': did you mean '{meant}'?", self.name),
            None => format!("{} has no command '{name}'.", self.name),
        }
    }

    /// Runs the command `help`. Without arguments, it lists all commands and topics.
    fn run_help_command(self, words: &[String], console: &mut Console<'_>) -> Result<(), Failure> {
        match words {
            [] => {
                let topics = help::format_topic_list(self.name, self.topics);
                pager::print_page([self.format_command_list(), topics].join("\n").trim_end(), console)
            }
            [flag, rest @ ..] if ["-man", "--man"].contains(&flag.as_str()) => {
                man::print_man_page(self, rest, console)
            }
            _ => help::print_help(self, words, console),
        }
    }
}

/// Runs a program with the arguments and standard streams of the process. Returns the exit status.
pub fn run_program(program: Program) -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if let Some(status) = (program.assistant)(&arguments) {
        return status;
    }
    let mut out = std::io::stdout();
    let mut err = std::io::stderr();
    let mut console = Console::for_std_streams(&mut out, &mut err);
    dispatch_command(program, arguments, &mut console)
}

/// Finds and runs the command, reports errors, and returns the exit status.
fn dispatch_command(program: Program, mut arguments: Vec<OsString>, console: &mut Console<'_>) -> ExitCode {
    let is_command = |word: &OsString| word == "help" || program.commands().any(|it| word == it.spec.name);
    let flags_before = match arguments.iter().take_while(|a| a.as_encoded_bytes().starts_with(b"-")).count() {
        0 => 0,
        // The user has put flags before the command, as in `serf -rpc-addr ADDR members`. Search for a known command
        // name, because the first word without a dash may be a flag's value.
        count => arguments.iter().position(is_command).unwrap_or(count),
    };
    let mut rest = arguments.split_off(flags_before).into_iter();
    let name = rest.next();
    let command =
        program.commands().find(|command| name.as_ref().is_some_and(|name| name == command.spec.name));
    let has = |words: &[&str]| arguments.iter().any(|argument| words.iter().any(|word| argument == word));
    let wants_help = has(&HELP_FLAGS);
    let outcome = match (command, name) {
        _ if has(&["-v", "-version", "--version"]) => version::print_version(console),
        (Some(command), _) if wants_help => console.print_line(command_help(program.name, command.spec)),
        (Some(command), _) if flags_before > 0 => {
            let text = format!("Flags go after the command: {} {} ...", program.name, command.spec.name);
            Err(Failure::Misuse(text))
        }
        (Some(command), _) => parse_and_run_command(program, command, rest.collect(), console),
        (None, Some(name)) if name == "help" && (flags_before == 0 || wants_help) => {
            let words = rest.map(|word| word.to_string_lossy().into_owned());
            let words: Vec<String> = words.filter(|word| !HELP_FLAGS.contains(&word.as_str())).collect();
            program.run_help_command(&words, console)
        }
        (None, None) if wants_help => console.print_line(program.format_command_list()),
        (None, None) if flags_before == 0 => {
            console.print_error_line(program.format_command_list());
            return ExitCode::from(NO_SUCH_COMMAND);
        }
        (None, name) => {
            // Do not print the unknown word if it follows flags. The word may be a flag's value, such as an auth key.
            let error = match name.filter(|_| flags_before == 0 || wants_help) {
                Some(name) => program.unknown_command_error(&name.to_string_lossy()),
                None => "The command has to come first, and flags after it.".into(),
            };
            console.print_error_line(error);
            console.print_error_line(short_usage(program.name, None));
            return ExitCode::from(NO_SUCH_COMMAND);
        }
    };
    match outcome {
        Ok(()) | Err(Failure::ReaderGone) => {
            console.report_as_json(None);
            return ExitCode::SUCCESS;
        }
        Err(Failure::Output(error)) => console.report_error(&format!("Error writing output: {error}")),
        Err(Failure::Status(status)) => return ExitCode::from(status),
        Err(Failure::MessageWithStatus(text, status)) => {
            console.report_error(&text);
            return ExitCode::from(status);
        }
        Err(Failure::Printed) => console.report_as_json(None),
        Err(Failure::Message(text)) => console.report_error(&text),
        Err(Failure::NoAuthKey(text)) => console.report_error_with_hint(&text, connection::AUTH_KEY_HINT),
        Err(Failure::Misuse(text)) => {
            console.report_error(&text);
            console.print_error_line(short_usage(program.name, command.map(|command| command.spec)));
        }
    }
    console.print_advice();
    ExitCode::FAILURE
}

fn parse_and_run_command(
    program: Program,
    command: &CliCommand,
    arguments: Vec<OsString>,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    // Joining the arguments with '=' makes the search match both `-format=json` and `-format json`.
    let wants_json = arguments.join(OsStr::new("=")).to_string_lossy().contains("-format=json");
    let flags = match parse_arguments(command.spec, arguments) {
        Ok(Parsed::Run(flags)) => flags,
        Ok(Parsed::Version) => return version::print_version(console),
        Ok(Parsed::Help) => return console.print_line(command_help(program.name, command.spec)),
        Err(error) => {
            if wants_json {
                console.format = OutputFormat::Json;
            }
            return Err(Failure::Misuse(error.to_string()));
        }
    };
    if let Action::Client(_) = command.action {
        log_to_stderr();
        console.format = output_format(command.spec, &flags)?;
    }
    warn_about_ignored_arguments(command.spec, &flags, console);
    repeated_flags::check(command.spec, &flags, console)?;
    match command.action {
        Action::Agent(run) | Action::Client(run) => run(&flags, console),
        Action::Describe(run) => run(program, &flags, console),
    }
}

/// Prints a warning for each argument that the command ignores. HashiCorp's Serf ignores such arguments, too, so they
/// are not an error.
fn warn_about_ignored_arguments(command: &CommandSpec, flags: &Flags, console: &mut Console<'_>) {
    let is_ignored = |word: &&Text| command.operands == Operands::None && **word != "--";
    for word in flags.rest.iter().filter(is_ignored) {
        let word = console.error_reader.escape(word);
        let why = format!("' is ignored: {} accepts only flags", command.name);
        console.warn(&[b"'", &*word, why.as_bytes()].concat());
    }
}

fn output_format(command: &CommandSpec, flags: &Flags) -> Result<OutputFormat, Failure> {
    let Some(word) = flags.text_value(&FORMAT).map(Text::to_lossy) else { return Ok(OutputFormat::Text) };
    let has = |kind| matches!(kind, SettingKind::Choice(words) if words.contains(&&*word));
    let format = OutputFormat::from_name(&word)
        .filter(|_| command.find_option(FORMAT.spec.name()).is_some_and(|o| has(o.kind)));
    format.ok_or_else(|| {
        // The same messages as in HashiCorp's Serf.
        Failure::Message(match command.name {
            "query" => format!("Invalid format: {word}"),
            _ => format!("Encoding error: Invalid output format \"{word}\""),
        })
    })
}

/// Makes a client command log to standard error if `SERF_LOG` is set, for debugging. Agents set up their own log.
fn log_to_stderr() {
    let wanted = env_logger::Env::new().filter_or("SERF_LOG", "off");
    // Fails only if a logger exists already, for example in tests.
    let _ = env_logger::Builder::from_env(wanted).try_init();
}

#[cfg(test)]
pub(crate) mod tests;
