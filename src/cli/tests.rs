//! Tests that run whole command lines of both programs and check the output and the exit status. Commands that need an
//! agent use an address at which no agent listens.

use super::*;
use crate::config::options::{Operands, SettingKind};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Flag with an address at which no agent listens.
pub(crate) const UNREACHABLE_AGENT: &str = "-rpc-addr=127.8.2.254:1";

pub(crate) struct CommandOutput {
    pub(crate) code: ExitCode,
    pub(crate) out: String,
    pub(crate) err: String,
}

fn ran(program: Program, arguments: &[&str]) -> CommandOutput {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let arguments = arguments.iter().map(OsString::from).collect();
    let code = dispatch_command(program, arguments, &mut Console::new(&mut out, &mut err));
    CommandOutput { code, out: String::from_utf8(out).unwrap(), err: String::from_utf8(err).unwrap() }
}

pub(crate) fn serf(arguments: &[&str]) -> CommandOutput {
    ran(SERF, arguments)
}

fn ran_as_ctl(arguments: &[&str]) -> CommandOutput {
    ran(SERF_CTL, arguments)
}

/// Standard output on which every write fails with this error.
struct FailingOutput(std::io::ErrorKind);

impl std::io::Write for FailingOutput {
    fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
        Err(self.0.into())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn closed_pipe_is_success_and_full_disk_is_an_error() {
    for (kind, code, expected) in [
        (std::io::ErrorKind::BrokenPipe, ExitCode::SUCCESS, ""),
        (std::io::ErrorKind::StorageFull, ExitCode::FAILURE, "Error writing output: no storage space\n"),
    ] {
        for command in [&["version"][..], &["-v"], &["keygen"], &["help", "limits"], &["help", "members"]] {
            let mut out = FailingOutput(kind);
            let mut err = Vec::new();
            let words = command.iter().map(OsString::from).collect();
            let ran = dispatch_command(SERF, words, &mut Console::new(&mut out, &mut err));
            assert_eq!((ran, String::from_utf8(err).unwrap().as_str()), (code, expected), "{command:?}");
        }
    }
}

#[test]
fn serf_ctl_has_all_commands_except_those_for_the_host() {
    let names = |p: Program| p.commands().map(|c| c.spec.name).collect::<Vec<_>>();
    let all: Vec<&str> = commands().iter().map(|c| c.name).collect();
    assert_eq!(names(SERF), all);
    let without: Vec<&str> = all.into_iter().filter(|n| !["agent", "as-root", "init"].contains(n)).collect();
    assert_eq!(names(SERF_CTL), without);
    let refused = ran(SERF_CTL, &["agent"]);
    assert_eq!(refused.code, ExitCode::from(127));
    assert!(
        refused.err.starts_with("serf-ctl has no command 'agent'.\n\nUsage: serf-ctl "),
        "{}",
        refused.err
    );
}

#[test]
fn unknown_or_missing_command_prints_usage_and_returns_127() {
    for arguments in [&[][..], &["bogus"], &["-bogus"], &["bogus", "-h"]] {
        let ran = serf(arguments);
        assert_eq!(ran.code, ExitCode::from(127), "{arguments:?}");
        assert!(ran.err.contains("Usage: serf [--version] [--help] <command> [<args>]\n"), "{}", ran.err);
        assert_eq!(ran.err.contains("Available commands are:"), arguments.is_empty(), "{arguments:?}");
        assert_eq!(ran.out, "");
    }
    for flag in ["-h", "-help", "--help"] {
        let ran = serf(&[flag]);
        assert_eq!((ran.code, ran.err), (ExitCode::SUCCESS, String::new()));
        assert!(ran.out.starts_with("Usage: serf [--version]"), "a pager reads standard output");
    }
}

#[test]
fn value_of_a_flag_before_the_command_is_not_taken_for_the_command() {
    let ran = serf(&["-profile", "lan", "agent"]);
    assert!(ran.err.starts_with("Flags go after the command: serf agent"), "{}", ran.err);
    assert!(serf(&["-rpc-auth", "secret", "membrs"]).err.starts_with("The command has to come first"));
}

#[test]
fn unknown_command_error_suggests_similar_command() {
    for (name, meant) in [("member", "members"), ("Event", "event"), ("force_leave", "force-leave")] {
        let expected =
            format!("serf has no command '{name}': did you mean '{meant}'?\n{}\n", short_usage("serf", None));
        assert_eq!(serf(&[name]).err, expected);
    }
}

#[test]
fn help_alone_lists_commands_and_topics() {
    let ran = serf(&["help"]);
    let topics = help::format_topic_list("serf", manual::TOPICS);
    assert_eq!((ran.code, ran.err.as_str()), (ExitCode::SUCCESS, ""));
    assert_eq!(ran.out, format!("{}\n{topics}", SERF.format_command_list()));
    for topic in manual::TOPICS {
        let listed =
            |line: &str| line.trim_start().starts_with(topic.name) && line.ends_with(&topic.description());
        assert!(topics.lines().any(|line| listed(line) && line.chars().count() <= 80), "{}", topic.name);
    }
    for arguments in [["help", "-h"], ["help", "--help"], ["-h", "help"]] {
        assert_eq!(serf(&arguments).out, ran.out, "{arguments:?}");
    }
    assert_eq!(ran_as_ctl(&["help"]).out, SERF_CTL.format_command_list());
}

#[test]
fn help_prints_topics_and_commands() {
    for topic in manual::TOPICS {
        assert!(commands().iter().all(|c| c.name != topic.name), "{} is a command", topic.name);
        let ran = serf(&["help", topic.name]);
        assert_eq!((ran.code, ran.err), (ExitCode::SUCCESS, String::new()), "{}", topic.name);
        assert_eq!(ran.out, topic.plain_text() + "\n");
        for other in topic.others {
            assert!(manual::TOPICS.iter().all(|topic| topic.name != *other), "{other}");
            assert_eq!(serf(&["help", other]).out, ran.out, "{other}");
        }
    }
    for command in commands() {
        let ran = serf(&["help", command.name]);
        assert_eq!((ran.code, ran.err), (ExitCode::SUCCESS, String::new()), "{}", command.name);
        assert!(ran.out.starts_with(&(command_help("serf", command) + "\n")), "{}", ran.out);
    }
    assert!(ran_as_ctl(&["help", "members"]).out.starts_with("Usage: serf-ctl members"));
}

#[test]
fn help_on_unknown_word_suggests_similar_topic() {
    for (words, text) in [
        (
            &["limts"][..],
            "serf has no help on 'limts'. Did you mean 'limits'? 'serf help' lists commands and topics.\n",
        ),
        (
            &["tuor"],
            "serf has no help on 'tuor'. Did you mean 'tour'? 'serf help' lists commands and topics.\n",
        ),
        (&["nonsense"], "serf has no help on 'nonsense'. 'serf help' lists commands and topics.\n"),
        (
            &["limits", "nonsense"],
            "serf has no help on 'limits nonsense'. 'serf help' lists commands and topics.\n",
        ),
    ] {
        let refused = serf(&[&["help"], words].concat());
        assert_eq!((refused.code, refused.out.as_str()), (ExitCode::FAILURE, ""), "{words:?}");
        assert_eq!(refused.err, text);
    }
    let refused = ran_as_ctl(&["help", "limits"]);
    assert!(refused.err.starts_with("serf-ctl has no help on 'limits'. 'serf-ctl help' lists commands."));
    assert!(refused.err.contains(usage::MANUAL_ELSEWHERE), "{}", refused.err);
    assert!(ran_as_ctl(&["ready", "-h"]).out.contains(usage::MANUAL_ELSEWHERE));
    let help = ran_as_ctl(&["completion", "-h"]).out;
    assert!(help.contains("<(serf-ctl") && !help.contains("(serf "), "{help}");
}

#[test]
fn version_command_and_flags_print_the_version() {
    let expected = format!("{}\nAgent Protocol: 5 (Understands back to: 2)\n", env!("CARGO_PKG_VERSION"));
    for arguments in [&["version"][..], &["-v"], &["--version"], &["-v", "members"], &["members", "-v"]] {
        let ran = serf(arguments);
        assert_eq!((ran.code, ran.out, ran.err), (ExitCode::SUCCESS, expected.clone(), String::new()));
    }
}

#[test]
fn every_command_has_help() {
    for command in commands() {
        for arguments in [[command.name, "-h"], [command.name, "--help"], ["-h", command.name]] {
            let ran = serf(&arguments);
            assert_eq!((ran.code, ran.err), (ExitCode::SUCCESS, String::new()), "{arguments:?}");
            assert_eq!(ran.out, command_help("serf", command) + "\n");
        }
    }
}

#[test]
fn wrong_flags_are_reported_with_the_usage_line() {
    for command in commands() {
        let usage = short_usage("serf", Some(command));
        let refused = serf(&[command.name, "-bogus"]);
        if command.operands == Operands::Ignored {
            assert_eq!((refused.code, refused.err), (ExitCode::SUCCESS, String::new()));
        } else {
            assert_eq!((refused.code, refused.out), (ExitCode::FAILURE, String::new()));
            let no_flag = command.options.is_empty() || refused.err.starts_with("unknown flag: -bogus\n");
            assert!(no_flag && refused.err.lines().count() == 4, "{}", refused.err);
        }
        for option in command.options.iter().filter(|o| o.kind != SettingKind::Switch) {
            let name = option.name();
            let refused = serf(&[command.name, &format!("-{name}")]);
            assert_eq!(refused.code, ExitCode::FAILURE);
            assert_eq!(refused.err, format!("flag -{name} needs a value\n{usage}\n"));
        }
    }
    let misplaced = serf(&["-detailed", "members"]);
    assert_eq!(misplaced.code, ExitCode::FAILURE);
    assert_eq!(
        misplaced.err,
        "Flags go after the command: serf members ...\n\nUsage: serf members [options]\nFor help, run 'serf members -h'.\n"
    );
}

#[test]
fn status_that_cannot_match_causes_a_warning() {
    for (status, warns) in [
        ("alvie", true),
        ("aliv", true),
        ("(left|failed)", false),
        ("", false),
        ("(", false),
        ("left|faild", true),
        ("dead.*", true),
        ("l.*", false),
        ("l.ft", false),
        ("(?i)LEFT", false),
    ] {
        let ran = serf(&["members", &format!("-status={status}"), "-rpc-addr=unix:/nonexistent"]);
        assert_eq!(ran.err.contains("in -status matches none of alive"), warns, "{status}: {}", ran.err);
    }
}

#[test]
fn missing_and_invalid_arguments_are_reported() {
    for (arguments, text) in [
        (&["join", UNREACHABLE_AGENT][..], "At least one address to join must be specified."),
        (&["completion"], "Specify one of these shells: bash, zsh, fish."),
        (
            &["completion", "tcsh"],
            "There is no completion for 'tcsh'. Specify one of these shells: bash, zsh, fish.",
        ),
        (&["force-leave", UNREACHABLE_AGENT], "A node name must be specified to force leave."),
        (&["event", UNREACHABLE_AGENT], "An event name must be specified."),
        (
            &["event", UNREACHABLE_AGENT, "a", "b", "c"],
            "Too many command line arguments. Only a name and payload must be specified.",
        ),
        (&["query", UNREACHABLE_AGENT], "A query name must be specified."),
        (
            &["query", UNREACHABLE_AGENT, "a", "b", "c"],
            "Too many command line arguments. Only a name and payload",
        ),
        (&["query", UNREACHABLE_AGENT, "-format=xml", "x"], "Invalid format: xml"),
        (&["query", UNREACHABLE_AGENT, "-tag", "foo", "x"], "Error: Invalid tag: 'foo' (expected key=value)"),
        (&["query", UNREACHABLE_AGENT, "-relay-factor=256", "x"], "Relay factor must be between 0 and 255"),
        (&["query", UNREACHABLE_AGENT, "-relay-factor=-1", "x"], "Relay factor must be between 0 and 255"),
        (
            &["query", UNREACHABLE_AGENT, "-timeout=-1s", "x"],
            "invalid value \"-1s\" for flag -timeout: expected a duration",
        ),
        (&["members", UNREACHABLE_AGENT, "-format=xml"], "Encoding error: Invalid output format \"xml\""),
        (&["info", UNREACHABLE_AGENT, "-format=xml"], "Encoding error: Invalid output format \"xml\""),
        (&["members", UNREACHABLE_AGENT, "-tag", "foo"], "Error: Invalid tag: 'foo' (expected key=value)"),
        (&["agent", "-tag", "foo"], "==> Error: Invalid tag: 'foo' (expected key=value)"),
        (&["agent", "-encrypt=x"], "==> Invalid encryption key: it is not base64 (see 'serf keygen')"),
    ] {
        let refused = serf(arguments);
        assert_eq!((refused.code, refused.out), (ExitCode::FAILURE, String::new()), "{arguments:?}");
        assert!(
            refused.err.starts_with(text) && refused.err.lines().count() <= 4,
            "{arguments:?}: {}",
            refused.err
        );
    }
}

/// `tests/corpus/config/broken.txt` contains invalid configuration files. Each begins with a line `==== title`,
/// followed by the file, a line `---- ` and the expected error message.
#[test]
fn invalid_configuration_files_have_the_expected_errors() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/config/broken.txt");
    let corpus = std::fs::read_to_string(corpus).unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let directory = scratch.path();
    let path = directory.join("c.json").display().to_string();
    let mut wrong = Vec::new();
    for case in corpus.split("\n==== ").skip(1) {
        let (title, rest) = case.split_once('\n').unwrap();
        let (text, expected) =
            rest.rsplit_once("\n---- ").unwrap_or_else(|| panic!("no expected error: {title}"));
        std::fs::write(&path, text).unwrap();
        let refused = serf(&["agent", "-check-config", "-node=n", "-config-file", &path]);
        let error = refused.err.replace(&path, "c.json");
        if error != format!("==> {}\n", expected.trim_end()) || refused.code != ExitCode::FAILURE {
            wrong.push(format!("{title}:\n  expected {expected}\n  but got {error}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn ignored_arguments_cause_only_a_warning() {
    let expected = "Warning: 'web' is ignored: members accepts only flags\nError connecting to Serf agent: ";
    let failed = serf(&["members", UNREACHABLE_AGENT, "web"]);
    assert!(failed.err.starts_with(expected), "{}", failed.err);
    let as_json = serf(&["members", UNREACHABLE_AGENT, "-format=json", "--", "web"]);
    let object: serde_json::Value = serde_json::from_str(&as_json.err).unwrap();
    assert!(object["error"].is_string() && object["warning"].is_string(), "{object}");
}

#[test]
fn endless_command_prints_its_json_warning_at_once() {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let mut console = Console::new(&mut out, &mut err);
    console.format = OutputFormat::Json;
    console.warn(b"odd");
    console.begin_endless_output();
    assert_eq!(err, b"{\"warning\":\"odd\"}\n");
}

#[test]
fn errors_describe_characters_that_look_like_others() {
    for (arguments, named) in [
        (
            ["agent", "-bind=10.0.0.5\u{a0}x"],
            "' is neither an address nor a host name (it has a no-break space, U+00A0)",
        ),
        (
            ["leave", "–rpc-addr=other:1"],
            "(expected -name or -name=value) (it has a typographic dash, U+2013)",
        ),
    ] {
        let refused = serf(&arguments);
        assert!(refused.err.lines().next().unwrap().ends_with(named), "{}", refused.err);
    }
}

#[test]
fn commands_fail_if_no_agent_listens() {
    for arguments in [
        &["members", UNREACHABLE_AGENT][..],
        &["info", UNREACHABLE_AGENT],
        &["join", UNREACHABLE_AGENT, "127.0.0.1"],
        &["leave", UNREACHABLE_AGENT],
        &["force-leave", UNREACHABLE_AGENT, "n"],
        &["monitor", UNREACHABLE_AGENT],
        &["event", UNREACHABLE_AGENT, "x"],
        &["query", UNREACHABLE_AGENT, "x"],
        &["reachability", UNREACHABLE_AGENT],
        &["rtt", UNREACHABLE_AGENT, "n"],
    ] {
        let failed = serf(arguments);
        assert_eq!((failed.code, failed.out), (ExitCode::FAILURE, String::new()), "{arguments:?}");
        assert!(failed.err.starts_with("Error connecting to Serf agent: "), "{arguments:?}: {}", failed.err);
        assert!(failed.err.contains("127.8.2.254:1") && failed.err.lines().count() == 1, "{}", failed.err);
        assert!(failed.err.contains("start one with 'serf agent'"), "{}", failed.err);
    }
}

/// With `-format=json`, a failing command writes exactly one JSON object to standard error.
#[test]
fn errors_are_json_with_format_json() {
    let error_message = |ran: &CommandOutput| {
        assert_eq!((ran.code, ran.out.as_str()), (ExitCode::FAILURE, ""));
        let object: BTreeMap<String, String> = serde_json::from_str(&ran.err).expect(&ran.err);
        assert!(object.len() == 1 && ran.err.lines().count() == 1, "{}", ran.err);
        object["error"].clone()
    };
    let has_format = |command: &&CommandSpec| command.find_option("format").is_some();
    let client_commands = commands().into_iter().filter(has_format);
    for command in client_commands.clone() {
        let refused = serf(&[command.name, "-format=json", "-rpc-addr"]);
        if command.operands != Operands::Ignored {
            assert_eq!(error_message(&refused), "flag -rpc-addr needs a value", "{}", command.name);
        }
    }
    assert_eq!(client_commands.count(), 21);
    let no_agent = error_message(&serf(&["members", UNREACHABLE_AGENT, "--format", "json"]));
    assert!(no_agent.starts_with("Error connecting to Serf agent: "), "{no_agent}");
    assert_eq!(
        error_message(&serf(&["query", UNREACHABLE_AGENT, "-format=jsonl"])),
        "A query name must be specified."
    );
    assert_eq!(
        error_message(&serf(&["event", UNREACHABLE_AGENT, "-format=json"])),
        "An event name must be specified."
    );
    let version = serf(&["version", "-format=json"]);
    assert!(
        version.code == ExitCode::SUCCESS && version.out.contains("\n  \"version\": \""),
        "{}",
        version.out
    );
    let help = serf(&["members", "-format=json", "-h"]);
    assert!(help.out.starts_with("Usage: "), "{}", help.err);
    assert!(serf(&["version", "-format=hosts"]).err.starts_with("Encoding error: "));
}

proptest! {
    #[test]
    fn no_arguments_panic(
        // Only commands that need neither an agent nor a connection.
        words in proptest::collection::vec("-{0,2}[a-z=\"]{0,5}|bogus|-h|-v|--", 0..5),
        command in "(keygen|version|nothing)?",
    ) {
        for program in [SERF, SERF_CTL] {
            let mut arguments: Vec<&str> = words.iter().map(String::as_str).collect();
            arguments.insert(0, &command);
            let _ = ran(program, &arguments);
        }
    }
}

#[test]
fn flag_whose_first_value_would_be_dropped_is_refused_unless_hashicorps_program_has_it() {
    const REFUSAL: &str = "has two different values. Give only one of them.";
    const WARNING: &str = "and only the last value counts";
    const NEITHER: &str = "Error connecting";
    for (line, expected) in [
        ("run -check=a -check=b deploy", REFUSAL),
        ("run -batch=1 -batch=5 deploy", REFUSAL),
        ("run -check=a -check=a -node=a -node=b deploy", NEITHER),
        ("run -tag=a=1 -tag=a=2 deploy", "-tag has the same key twice. For either value"),
        ("jobs -tag=a=1 -tag=a=2", "-tag has the same key twice. For either value"),
        ("status -watch -run=a -run=b", REFUSAL),
        ("members -output=a -output=b", REFUSAL),
        ("keys -remove=A -remove=B", REFUSAL),
        ("members -status=alive -status=failed", WARNING),
        ("members -tag=a=1 -tag=a=2", WARNING),
        ("members -tag=a=1 -tag=b=2", NEITHER),
        ("query -timeout=1s -timeout=2s load", WARNING),
        ("tags -set=a=1 -set=a=2", WARNING),
        ("tags -delete=a -delete=b", NEITHER),
        ("leader -rpc-auth=secret1 -rpc-auth=secret2", WARNING),
    ] {
        let mut arguments: Vec<&str> = line.split(' ').collect();
        arguments.insert(1, UNREACHABLE_AGENT);
        let err = serf(&arguments).err;
        assert!(err.lines().next().is_some_and(|first| first.contains(expected)), "{line}: {err}");
        assert_eq!(err.contains(NEITHER), [WARNING, NEITHER].contains(&expected), "{line}: {err}");
        assert!(!err.contains("secret"), "{err}");
    }
}
