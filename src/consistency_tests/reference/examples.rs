//! Checks that the program accepts each example command of the manual. Tests with real agents check the output.

use super::{topic_names, topic_path};
use crate::cli::commands;
use crate::cli::tests::{CommandOutput, UNREACHABLE_AGENT, serf};
use crate::config::parse_arguments;
use crate::consistency_tests::read_production_sources;
use std::ffi::OsString;

/// Returns the arguments of each `serf` command in the examples of a topic, also after `sudo` and in a pipeline. Skips
/// commands that contain `$(`, and cuts off redirections, comments and `&`.
fn extract_commands(text: &str) -> Vec<Vec<String>> {
    let examples: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    let joined = examples.join("\n").replace("\\\n", " ");
    let lines = joined.lines().filter(|line| !line.contains("$(")).flat_map(|line| line.split(" | "));
    let commands = lines.map(|line| strip_sudo(line.trim_start_matches("$ ").trim()));
    let commands = commands.filter(|line| line.starts_with("serf "));
    commands.map(|line| split_arguments(line.split(['&', '>', '#']).next().unwrap_or_default())).collect()
}

fn strip_sudo(line: &str) -> &str {
    let on_host =
        line.strip_prefix("ssh ").and_then(|rest| rest.split_once(' ')).map_or(line, |(_, rest)| rest);
    on_host.trim_start_matches("sudo -u serf ").trim_start_matches("sudo ")
}

/// Splits a command line into arguments, respecting single quotes. Omits the name of the program.
fn split_arguments(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for (i, part) in line.split('\'').enumerate() {
        for (j, piece) in part.split(|c: char| c == ' ' && i % 2 == 0).enumerate() {
            if j > 0 {
                words.push(String::new());
            }
            words.last_mut().expect("there is one").push_str(piece);
        }
    }
    words.into_iter().filter(|word| !word.is_empty()).skip(1).collect()
}

/// Runs a command against an address at which no agent listens. `serf agent` is run with `-check-config` instead, so
/// that no agent starts.
fn run_without_agent(command: &[String]) -> CommandOutput {
    let (name, rest) = command.split_first().expect("the command has a name");
    let flag = if name == "agent" { "-check-config" } else { UNREACHABLE_AGENT };
    let rest = rest.iter().map(String::as_str).filter(|word| !word.starts_with("-rpc-addr"));
    // Set the timeout of `serf ready` to zero, so that it does not wait for an agent that never starts.
    let rest = rest.map(|word| if name == "ready" && word.starts_with("-wait=") { "-wait=0s" } else { word });
    // Add a dummy flag to `serf agent`. If `-check-config` were the only flag, it would read the real `/etc/serf`.
    let rest = (name == "agent").then_some("-tag=dummy=1").into_iter().chain(rest);
    let takes_flag = !["keygen", "help", "version", "completion"].contains(&name.as_str());
    serf(&[name.as_str()].into_iter().chain(takes_flag.then_some(flag)).chain(rest).collect::<Vec<_>>())
}

/// Returns whether a command succeeded, or failed only because the agent or a file does not exist.
fn arguments_were_accepted(ran: &CommandOutput) -> bool {
    let absent = ["Error connecting to Serf agent", "No such file"];
    ran.err.lines().all(|line| line.starts_with("Read '"))
        || absent.iter().any(|why| ran.err.contains(why)) && !ran.err.contains("Usage:")
}

/// Returns whether a command is unsafe to run in a unit test, even without an agent: it would modify this machine, run
/// a script, or read `/etc/serf` or standard input. `tests/agents` runs such commands on virtual hosts.
fn uses_this_machine(command: &[String]) -> bool {
    ["as-root", "init"].contains(&command[0].as_str())
        || command.iter().any(|word| word.starts_with("-run="))
        || command
            .iter()
            .any(|word| word == "-allow-addresses" || word.ends_with("=/etc/serf") || word.ends_with("=-"))
}

/// Checks that the program accepts an example command, and returns the error message if not. The command is run without
/// an agent. A command that would touch the local machine is only parsed.
fn check_example(command: &[String]) -> Result<(), String> {
    if uses_this_machine(command) {
        let spec = commands().into_iter().find(|spec| spec.name == command[0]).ok_or("unknown command")?;
        let arguments = command[1..].iter().map(OsString::from).collect();
        return parse_arguments(spec, arguments).map(drop).map_err(|why| why.to_string());
    }
    let ran = run_without_agent(command);
    if arguments_were_accepted(&ran) { Ok(()) } else { Err(ran.err) }
}

#[test]
fn example_commands_are_accepted() {
    let mut tested = 0;
    // Skip the topic `recipes`. Its examples are whole scripts, and `tests/agents/recipes.rs` runs them.
    for topic in topic_names().into_iter().filter(|topic| topic != "recipes") {
        for command in extract_commands(&std::fs::read_to_string(topic_path(&topic)).unwrap()) {
            assert_eq!(check_example(&command), Ok(()), "{topic}: {command:?}");
            tested += 1;
        }
    }
    assert!(tested > 30, "{tested} examples");
}

/// The listed manual topics contain complete configuration files, so the program has to accept them unchanged.
#[test]
fn examples_of_configuration_files_are_valid() {
    for topic in ["cluster", "events", "settings"] {
        let text = std::fs::read_to_string(topic_path(topic)).unwrap();
        let (_, example) = text.split_once("\n    {\n").expect("the topic has a configuration file");
        let (example, _) = example.split_once("\n    }\n").expect("the example ends");
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("example.json");
        std::fs::write(&path, format!("{{{example}}}")).unwrap();
        let ran = serf(&["agent", "-check-config", "-config-file", path.to_str().unwrap()]);
        assert!(arguments_were_accepted(&ran), "{topic}: {}", ran.err);
    }
}

/// Checks that the source code contains the log lines that the manual quotes for troubleshooting. The example node name
/// `db-2` in the quoted lines is ignored.
#[test]
fn the_program_writes_the_log_lines_of_the_manual() {
    let [troubleshooting, events] =
        ["troubleshooting", "events"].map(|topic| std::fs::read_to_string(topic_path(topic)).unwrap());
    let table = |head: &str| -> Vec<&str> {
        let rows = troubleshooting
            .lines()
            .skip_while(|line| !line.starts_with(head))
            .take_while(|line| line.starts_with('|'));
        rows.skip(2).filter_map(|row| row.split('`').nth(1)).collect()
    };
    let debugging = events.split("\n## ").find(|section| section.starts_with("Debug a handler")).unwrap();
    let of_handlers = debugging.split('`').skip(1).step_by(2).collect();
    let code = read_production_sources().concat();
    for lines in [table("| log line |"), table("| after `Failed to join` |"), of_handlers] {
        assert!(lines.len() > 2, "{lines:?}");
        for line in lines {
            let missing = line.split("db-2").find(|piece| !code.contains(piece.trim()));
            assert_eq!(missing, None, "{line}");
        }
    }
}

#[test]
fn invalid_example_commands_are_detected() {
    let found = extract_commands("x\n    $ serf event 'a  b' c \\\n        -d &\n    1 serf\n");
    assert_eq!(found, [["event", "a  b", "c", "-d"]]);
    let found =
        extract_commands("    $ sudo serf jobs  # x\n    ssh h sudo serf init -token | sudo serf init -join");
    assert_eq!(found, [&["jobs"][..], &["init", "-token"], &["init", "-join"]]);
    for line in ["serf members -bogus", "serf agent -tag no-value", "serf memebers", "serf init -bogus"] {
        assert!(check_example(&split_arguments(line)).is_err(), "{line}");
    }
}
