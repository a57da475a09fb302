//! Parses command-line arguments like Go's `flag` package: flags start with one or two dashes, take values as `-k v` or
//! `-k=v`, and end at the first positional argument. Go silently ignores some mistyped flags, but this parser rejects
//! arguments that look like such a mistake.
//!
//! This file does not interpret the values.

use super::error_text::redact_keys;
use super::nearest::suggest_flag;
use super::options::{CommandSpec, DefaultValue, Flag, Operands, OptionSpec, SettingKind, Syntax};
use crate::model::{Problem, Text, describe_lookalike, parse_duration, parse_number, problem, split_pair};
use crate::wire::key_text::KeyText;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

const STRAY_KEY: &str = "found an encryption key that belongs to no flag (write -encrypt=KEY for an agent, or \
                         -install=KEY for 'serf keys')";

/// Parsed flags, and the arguments after them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// Names and values of the flags, in the order of the arguments.
    given: Vec<(&'static str, Text)>,
    /// The arguments after the last flag.
    pub(crate) rest: Vec<Text>,
    /// Whether `--` has ended the flags.
    has_terminator: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Parsed {
    Run(Flags),
    /// `-h` or `-help`: print the help of the command.
    Help,
    /// `-v` or `-version`: print the version of the program.
    Version,
}

impl Flags {
    /// Returns flags that make an agent load the configuration file or directory at `path`.
    pub(crate) fn for_config_path(path: &str) -> Flags {
        Flags { given: vec![("config-dir", path.into())], ..Flags::default() }
    }

    /// Returns the names and values of the flags, in the order of the arguments.
    pub(crate) fn given(&self) -> impl Iterator<Item = &(&'static str, Text)> {
        self.given.iter()
    }

    /// Returns the last value of a string flag, which can be empty. Returns `None` if the flag was not given.
    pub(crate) fn text_value(&self, flag: &Flag<Text>) -> Option<&Text> {
        self.last_value(flag.spec.name())
    }

    /// Returns all values of a repeatable flag in the order of the arguments, including empty values.
    pub(crate) fn text_values(&self, flag: &Flag<Vec<Text>>) -> Vec<Text> {
        self.all_values(&[flag.spec.name()])
    }

    /// Returns whether a later value of a flag replaces a different one, as in `-remove A -remove B` or `-tag a=1 -tag
    /// a=2`. An earlier empty value, as in `-remove= -remove B`, is ignored.
    pub(crate) fn has_overridden_value(&self, flag: &OptionSpec) -> bool {
        let values = self.all_values(&[flag.name()]);
        if !flag.repeatable {
            return values.iter().any(|value| !value.is_empty() && Some(value) != values.last());
        }
        let mut latest = BTreeMap::new();
        let mut pairs = values.iter().filter_map(|value| split_pair(value.as_bytes()));
        flag.takes_pairs()
            && pairs.any(|(key, value)| latest.insert(key, value).is_some_and(|old| old != value))
    }

    /// Returns the value of a boolean flag, or its default.
    pub(crate) fn is_enabled(&self, flag: &Flag<bool>) -> bool {
        self.last_value(flag.spec.name())
            .map_or(flag.spec.default == DefaultValue::On, |text| *text == "true")
    }

    /// Returns the last value of an integer flag, or `None` if the flag was not given.
    pub(crate) fn number_value(&self, flag: &Flag<i64>) -> Option<i64> {
        self.last_value(flag.spec.name())?.to_lossy().parse().ok()
    }

    /// Returns the last value of a duration flag, or `None` if the flag was not given.
    pub(crate) fn duration_value(&self, flag: &Flag<Duration>) -> Option<Duration> {
        parse_duration(&self.last_value(flag.spec.name())?.to_lossy()).ok()
    }

    /// Returns whether a flag was given. A boolean flag counts only if its value is true.
    pub(crate) fn is_given(&self, flag: &OptionSpec) -> bool {
        if flag.kind == SettingKind::Switch {
            self.is_set_to_true(flag.name())
        } else {
            self.last_value(flag.name()).is_some()
        }
    }

    /// Returns the first positional argument that looks like a flag. Returns `None` if `--` ended the flags.
    pub(crate) fn flag_among_operands(&self) -> Option<&Text> {
        self.rest.iter().find(|word| !self.has_terminator && guess_flag_name(&word.to_lossy()).is_some())
    }

    /// Returns the names of the given flags, without a dash.
    pub(crate) fn names(&self) -> Vec<&'static str> {
        self.given.iter().map(|(name, _)| *name).collect()
    }

    /// Returns the paths given with `-config-file` and `-config-dir`, in command-line order.
    pub(crate) fn config_paths(&self) -> Vec<Text> {
        self.all_values(&["config-file", "config-dir"])
    }

    pub(crate) fn num_given(&self) -> usize {
        self.given.len()
    }

    pub(super) fn is_set_to_true(&self, name: &str) -> bool {
        self.last_value(name).is_some_and(|text| *text == "true")
    }

    fn last_value(&self, name: &str) -> Option<&Text> {
        self.given.iter().rfind(|(given, _)| *given == name).map(|(_, text)| text)
    }

    /// Returns the values of all flags with the given names, in command-line order.
    pub(super) fn all_values(&self, names: &[&str]) -> Vec<Text> {
        let given = self.given.iter().filter(|(name, _)| names.contains(name));
        given.map(|(_, text)| text.clone()).collect()
    }
}

/// Parses the arguments after the name of a command. Error messages do not contain values that may be secret.
pub(crate) fn parse_arguments(command: &CommandSpec, arguments: Vec<OsString>) -> Result<Parsed, Problem> {
    // As in HashiCorp's Serf, a help flag is recognised anywhere before `--`. Otherwise `serf join host -h` would try
    // to join a host named "-h", and `serf agent -node -h` would start an agent named "-h".
    let before_end = arguments.iter().take_while(|argument| *argument != "--").cloned().collect();
    let mut help_or_version = pico_args::Arguments::from_vec(before_end);
    if help_or_version.contains(["-v", "--version"]) {
        return Ok(Parsed::Version);
    }
    if help_or_version.contains(["-h", "--help"])
        || help_or_version.finish().iter().any(|argument| argument == "-help")
    {
        return Ok(Parsed::Help);
    }
    let mut arguments = arguments.into_iter().map(|argument| Text::from(argument.into_vec()));
    let mut flags = Flags::default();
    // Commands without options parse all arguments themselves.
    while !command.options.is_empty()
        && let Some(argument) = arguments.next()
    {
        // After `--`, all arguments are positional. The exception is a command without positional arguments: in
        // `serf agent -- -node a`, the user probably meant `-node` as a flag. `reject_misplaced_flags` reports that
        // case below.
        if argument == "--" && command.operands != Operands::None {
            flags.rest.extend(arguments);
            return Ok(Parsed::Run(Flags { has_terminator: true, ..flags }));
        }
        let Some(body) =
            argument.as_bytes().strip_prefix(b"-").filter(|body| ![&b""[..], b"-"].contains(body))
        else {
            flags.rest.push(argument);
            // Flags normally end at the first positional argument. Commands that take a fixed keyword also accept flags
            // after it, as in `serf maintenance on -force`.
            if matches!(command.operands, Operands::Words(_)) {
                continue;
            }
            break;
        };
        let body = body.trim_prefix(b"-");
        let mut halves = body.splitn(2, |byte| *byte == b'=');
        let name = String::from_utf8_lossy(halves.next().unwrap_or_default());
        let inline = halves.next();
        let Some(option) = command.find_option(&name).filter(|_| !name.is_empty()) else {
            match &*name {
                "h" | "help" => return Ok(Parsed::Help),
                "v" | "version" => return Ok(Parsed::Version),
                _ if name.is_empty() || name.starts_with('-') => return Err(unknown_flag_error(&argument)),
                _ if command.operands == Operands::Ignored => continue,
                _ if name.contains(char::is_whitespace) => return Err(unknown_flag_error(&argument)),
                _ if contains_encryption_key(&argument.to_lossy()) => return Err(STRAY_KEY.into()),
                _ => {
                    let meant = suggest_flag(command, &name).map(|meant| format!(" (did you mean {meant}?)"));
                    return Err(problem!("unknown flag: -{name}{}", meant.unwrap_or_default()));
                }
            }
        };
        let name = option.name();
        let value = match inline {
            Some(value) => value.into(),
            None if option.kind == SettingKind::Switch => "true".into(),
            None => arguments.next().ok_or_else(|| format!("flag -{name} needs a value"))?,
        };
        // Check whether the value has swallowed the next flag. This happens with commands pasted from a document that
        // uses no-break spaces, because the shell does not split arguments at them.
        let text = value.to_lossy();
        let mut words = text.split(|c: char| c.is_whitespace() && !c.is_ascii());
        if inline.is_some() {
            words.next();
        }
        if let Some(next) = words.find_map(|word| command.find_option(guess_flag_name(word)?)) {
            let next = next.name();
            return Err(problem!(
                "flag -{name} needs a value, but -{next} follows (if this is the value, write -{name}=VALUE)"
            ));
        }
        flags.given.push((name, parse_value(option, value)?));
    }
    flags.rest.extend(arguments);
    reject_misplaced_flags(command, &flags.rest)?;
    Ok(Parsed::Run(flags))
}

/// Returns an error if a flag follows a positional argument, where the flag would be silently ignored. A word such as
/// `-5` is still a valid positional argument, because it does not name one of the command's flags.
fn reject_misplaced_flags(command: &CommandSpec, words: &[Text]) -> Result<(), Problem> {
    if matches!(command.operands, Operands::Ignored | Operands::Words(_)) {
        return Ok(());
    }
    let takes_none = command.operands == Operands::None;
    for (i, word) in words.iter().enumerate() {
        let text = word.to_lossy();
        match guess_flag_name(&text).filter(|name| takes_none || command.find_option(name).is_some()) {
            Some(_) if i == 0 => return Err(unknown_flag_error(word)),
            Some(flag) => return Err(problem!("flag -{flag} must come before '{}'", words[0])),
            None if takes_none && contains_encryption_key(&text) => return Err(STRAY_KEY.into()),
            None => {}
        }
    }
    Ok(())
}

/// Returns the name of the flag that the user probably meant. Tolerates Unicode dashes and leading spaces or quotes,
/// which are common in text copied from a document.
fn guess_flag_name(word: &str) -> Option<&str> {
    let is_dash = |c| matches!(c, '-' | '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{ff0d}');
    let word = word.trim_start_matches(|c| !is_dash(c) && (c == ' ' || describe_lookalike(c).is_some()));
    let name = word.trim_start_matches(is_dash).split('=').next()?;
    (word.starts_with(is_dash) && name.starts_with(|c: char| c.is_ascii_alphabetic())).then_some(name)
}

/// Returns whether the argument contains an encryption key or seems to set one, such as `encrypt=KEY`.
fn contains_encryption_key(word: &str) -> bool {
    redact_keys(word) != word
        || word.split_once(['=', ':']).is_some_and(|(name, _)| name.ends_with("encrypt"))
}

/// Returns the error for an argument that is not a valid flag. The error does not contain the value, which may be an
/// encryption key.
fn unknown_flag_error(word: &Text) -> Problem {
    let mut has_name = false;
    let ends = |c: char| {
        has_name |= c.is_alphanumeric();
        c == '=' || has_name && c.is_whitespace()
    };
    let text = word.to_lossy();
    let text = text.split_inclusive(ends).next().unwrap_or_default();
    problem!("not a flag: '{text}' (expected -name or -name=value)")
}

/// Checks the syntax of a value. Normalizes booleans and numbers to the notation of a configuration file.
fn parse_value(option: &OptionSpec, text: Text) -> Result<Text, Problem> {
    let shown = text.to_lossy();
    let (value, expected) = match option.kind.syntax() {
        // Reject an encryption key that was passed as `name=value` by mistake. A base64 key ends in `=`, so it would be
        // accepted as a tag name and published to the whole cluster.
        Syntax::Pair if KeyText::parse(&shown).is_ok() => return Err(STRAY_KEY.into()),
        Syntax::Text | Syntax::Pair => return Ok(text),
        // These are the values that Go's `strconv.ParseBool` accepts.
        Syntax::Switch => match &*shown {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => return Ok("true".into()),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => return Ok("false".into()),
            _ => (None, "true or false"),
        },
        Syntax::Number => (parse_number(&shown).map(|number| number.to_string().into()), "a whole number"),
        // Accept an empty duration if the flag corresponds to a setting in the configuration file. HashiCorp's Serf
        // does the same.
        Syntax::Duration if text.is_empty() && option.key.is_some() => return Ok(text),
        Syntax::Duration => {
            let value = option.parse_duration(&shown).ok().map(|_| text.clone());
            (value, "a duration, such as 300ms, 30s or 1h15m")
        }
    };
    value
        .ok_or_else(|| problem!("invalid value \"{shown}\" for flag -{}: expected {expected}", option.name()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::{AGENT, option};
    use proptest::prelude::*;
    use std::assert_matches;
    use std::os::unix::ffi::OsStringExt;

    const REPLAY: OptionSpec = option(SettingKind::Switch, "--replay", "");
    const RPC_ADDR: OptionSpec = option(SettingKind::Text, "--rpc-addr", "");
    // Test commands, one for each kind of positional argument, modelled on the real commands in `cli/`.
    const JOIN: CommandSpec =
        CommandSpec { operands: Operands::Others, options: &[REPLAY, RPC_ADDR], ..AGENT };
    const EVENT: CommandSpec =
        CommandSpec { options: &[option(SettingKind::Switch, "--coalesce", "")], ..JOIN };
    const FORCE_LEAVE: CommandSpec = CommandSpec {
        operands: Operands::MemberNames,
        options: &[option(SettingKind::Switch, "--prune", "")],
        ..AGENT
    };
    const KEYGEN: CommandSpec = CommandSpec { operands: Operands::Ignored, ..JOIN };
    const LEAVE: CommandSpec = CommandSpec { options: &[RPC_ADDR], ..AGENT };
    const MEMBERS: CommandSpec = CommandSpec {
        options: &[
            option(SettingKind::Text, "--name", ""),
            option(SettingKind::Text, "--tag", "").repeatable(),
        ],
        ..AGENT
    };
    const COMMANDS: [&CommandSpec; 7] = [&AGENT, &JOIN, &EVENT, &FORCE_LEAVE, &KEYGEN, &LEAVE, &MEMBERS];

    fn read(command: &CommandSpec, arguments: &[&str]) -> Result<Parsed, Problem> {
        parse_arguments(command, arguments.iter().map(OsString::from).collect())
    }

    fn flags(command: &CommandSpec, arguments: &[&str]) -> Flags {
        match read(command, arguments) {
            Ok(Parsed::Run(flags)) => flags,
            other => panic!("{arguments:?}: {other:?}"),
        }
    }

    #[test]
    fn all_flags_accept_one_or_two_dashes_and_both_forms_of_values() {
        for command in COMMANDS {
            for option in command.options {
                let name = option.name();
                let text = match option.kind.syntax() {
                    Syntax::Switch => "true",
                    Syntax::Text | Syntax::Pair => "some text",
                    Syntax::Number => "-4",
                    Syntax::Duration => "1m30s",
                };
                let inline = [format!("-{name}={text}"), format!("--{name}={text}")];
                for argument in &inline {
                    assert_eq!(
                        flags(command, &[argument]).last_value(name),
                        Some(&text.into()),
                        "{argument}"
                    );
                }
                for flag in [format!("-{name}"), format!("--{name}")] {
                    let given = match option.kind.syntax() {
                        Syntax::Switch => flags(command, &[&flag]),
                        _ => {
                            assert_eq!(read(command, &[&flag]), Err(problem!("flag -{name} needs a value")));
                            flags(command, &[&flag, text])
                        }
                    };
                    assert_eq!(given.last_value(name), Some(&text.into()), "{flag}");
                    assert!(given.rest.is_empty());
                }
            }
        }
    }

    #[test]
    fn values_with_special_characters_are_unchanged() {
        for value in
            ["", "\"", "'", "\"quoted\"", "'q", "a\"", "-x", "-.*", ".*-name", "a=b=c", "=", " ", "é\n"]
        {
            for arguments in [vec!["-tag".to_string(), value.into()], vec![format!("--tag={value}")]] {
                let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
                assert_eq!(flags(&MEMBERS, &arguments).all_values(&["tag"]), [value], "{arguments:?}");
            }
        }
        assert_eq!(flags(&MEMBERS, &["-name", "--"]).last_value("name"), Some(&"--".into()));
        assert_eq!(flags(&MEMBERS, &["-name=--name=y"]).last_value("name"), Some(&"--name=y".into()));
    }

    #[test]
    fn last_value_counts_unless_the_flag_is_repeatable() {
        let given =
            flags(&AGENT, &["-node=a", "-join=x", "-node", "b", "-join", "y", "-replay", "-replay=f"]);
        assert_eq!(given.last_value("node"), Some(&"b".into()));
        assert_eq!(given.all_values(&["join"]), ["x", "y"]);
        assert!(given.last_value("replay").is_some() && !given.is_set_to_true("replay"));
        assert_eq!(flags(&AGENT, &["-node=a", "-node="]).last_value("node"), Some(&Text::default()));
    }

    #[test]
    fn values_of_several_flags_keep_their_order() {
        let given = flags(&AGENT, &["-config-dir=d", "-config-file=b", "-node=n", "-config-dir", "c"]);
        assert_eq!(given.all_values(&["config-file", "config-dir"]), ["d", "b", "c"]);
        assert_eq!(given.all_values(&["config-file"]), ["b"]);
        assert!(Flags::default().all_values(&["config-file"]).is_empty());
    }

    #[test]
    fn switches_do_not_consume_the_next_argument() {
        let given = flags(&JOIN, &["-replay", "false"]);
        assert!(given.is_set_to_true("replay"));
        assert_eq!(given.rest, ["false"]);
        for (text, on) in
            [("1", true), ("T", true), ("True", true), ("0", false), ("FALSE", false), ("f", false)]
        {
            assert_eq!(flags(&JOIN, &[&format!("-replay={text}")]).is_set_to_true("replay"), on, "{text}");
        }
    }

    #[test]
    fn misspelled_flags_are_rejected_without_showing_keys() {
        const KEY: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";
        let key = |flag: &str| format!("{flag}{KEY}");
        let refused = |command: &CommandSpec, arguments: &[&str], reason: &str| {
            let error = read(command, arguments).expect_err(&format!("{arguments:?}"));
            assert!(error.starts_with(reason) && !error.contains(KEY), "{arguments:?}: {error}");
        };
        let unread = "flag -encrypt must come before 'rack=7'";
        refused(&AGENT, &["-tag", "role=web", "rack=7", &key("-encrypt=")], unread);
        refused(&AGENT, &["-rejoin", "true", "-bogus"], "flag -bogus must come before 'true'");
        refused(&AGENT, &["--", &key("-encrypt=")], "flag -encrypt must come before '--'");
        for typed in ["–encrypt=", "—encrypt=", "\u{a0}-encrypt=", " -encrypt=", "“-encrypt="] {
            refused(&AGENT, &[&key(typed)], &problem!("not a flag: '{typed}'"));
        }
        refused(&AGENT, &[&key("-encrypt ")], "not a flag: '-encrypt '");
        refused(&AGENT, &[&key("---encrypt=")], "not a flag: '---encrypt='");
        for arguments in [&["-encrypt=", KEY][..], &["encrypt", KEY], &["-", &key("encrypt=")]] {
            refused(&AGENT, arguments, "found an encryption key that belongs to no flag");
        }
        for argument in [
            key("encrypt:"),
            key("-encrypt:"),
            key("'-encrypt=") + "'",
            "encrypt=gaT5mSRS4Nh1OedHkEl8r9EoG0cxva0x".into(),
        ] {
            refused(&AGENT, &[&argument], "found an encryption key that belongs to no flag");
        }
        refused(&AGENT, &["-tag", KEY], "found an encryption key that belongs to no flag");
        let followed = "flag -tag needs a value, but -encrypt follows";
        refused(&AGENT, &["-tag", &key("-encrypt=")], followed);
        refused(&AGENT, &["-tag", &key("–encrypt=")], followed);
        refused(&AGENT, &[&key("-tag=role=web\u{a0}-encrypt=")], followed);
        refused(&LEAVE, &["–rpc-addr=other"], "not a flag: '–rpc-addr='");
        refused(&JOIN, &["a", "-rpc-addr=other"], "flag -rpc-addr must come before 'a'");
        refused(&EVENT, &["deploy", "-coalesce=false"], "flag -coalesce must come before 'deploy'");
        refused(&FORCE_LEAVE, &["–prune", "n1"], "not a flag: '–prune'");
        // Positional arguments may start with a dash unless they name a known flag. After `--`, anything is accepted.
        for rest in [["deploy", "-5"], ["deploy", "-bogus"], ["–x", "- name"]] {
            assert_eq!(flags(&EVENT, &rest).rest, rest);
        }
        assert_eq!(flags(&EVENT, &["--", "x", "-coalesce"]).rest, ["x", "-coalesce"]);
        assert_eq!(flags(&AGENT, &["web", "-", "role=web", "-5", "--"]).rest.len(), 5);
    }

    #[test]
    fn flags_end_at_the_first_other_argument() {
        assert_eq!(flags(&JOIN, &["a", "-x"]).rest, ["a", "-x"]);
        assert_eq!(flags(&JOIN, &["-", "b"]).rest, ["-", "b"]);
        assert_eq!(flags(&JOIN, &["--", "-replay", "-h"]).rest, ["-replay", "-h"]);
        assert_eq!(flags(&JOIN, &["a", "--", "-h"]).rest, ["a", "--", "-h"]);
    }

    #[test]
    fn commands_without_arguments_ignore_unknown_flags() {
        for arguments in [&["-bogus"][..], &["x", "y"], &["--", "x"]] {
            assert_matches!(read(&KEYGEN, arguments), Ok(Parsed::Run(_)), "{arguments:?}");
        }
        assert_eq!(read(&KEYGEN, &["x", "-h"]), Ok(Parsed::Help));
    }

    #[test]
    fn help_and_version_are_found() {
        for arguments in [
            &["-h"][..],
            &["--help"],
            &["-help"],
            &["-replay", "-h"],
            &["host", "-h"],
            &["-rpc-addr", "-h"],
            &["-h=false"],
        ] {
            assert_eq!(read(&JOIN, arguments), Ok(Parsed::Help), "{arguments:?}");
        }
        for arguments in [&["-v"][..], &["--version"], &["host", "-v"]] {
            assert_eq!(read(&JOIN, arguments), Ok(Parsed::Version), "{arguments:?}");
        }
    }

    #[test]
    fn errors_name_the_flag_and_the_value() {
        for (arguments, text) in [
            (&["-bogus"][..], "unknown flag: -bogus"),
            (&["--bogus=1"], "unknown flag: -bogus"),
            (&["-encrpt=x"], "unknown flag: -encrpt (did you mean -encrypt?)"),
            (&["-Log_Level=x"], "unknown flag: -Log_Level (did you mean -log-level?)"),
            (&["-start-join=x"], "unknown flag: -start-join (did you mean -join?)"),
            (&["-rpc-auth=x"], "unknown flag: -rpc-auth (did you mean 'rpc_auth' in a configuration file?)"),
            (&["---x"], "not a flag: '---x' (expected -name or -name=value)"),
            (&["-=x"], "not a flag: '-=' (expected -name or -name=value)"),
            (&["--=x"], "not a flag: '--=' (expected -name or -name=value)"),
            (&["-bind"], "flag -bind needs a value"),
            (&["-protocol=x"], "invalid value \"x\" for flag -protocol: expected a whole number"),
            (&["-protocol="], "invalid value \"\" for flag -protocol: expected a whole number"),
            (&["-replay=zz"], "invalid value \"zz\" for flag -replay: expected true or false"),
            (&["-replay="], "invalid value \"\" for flag -replay: expected true or false"),
            (
                &["-broadcast-timeout", "5"],
                "invalid value \"5\" for flag -broadcast-timeout: \
                 expected a duration, such as 300ms, 30s or 1h15m",
            ),
        ] {
            assert_eq!(read(&AGENT, arguments).unwrap_err(), text);
        }
    }

    proptest! {
        #[test]
        fn no_arguments_panic(
            arguments in proptest::collection::vec(
                prop_oneof![
                    proptest::collection::vec(any::<u8>(), 0..12),
                    "-{0,3}[a-z\"'=-]{0,6}".prop_map(String::into_bytes),
                    (0usize..30, "(=.{0,8})?").prop_map(|(i, tail)| {
                        format!("-{}{tail}", AGENT.options[i % AGENT.options.len()].name()).into_bytes()
                    }),
                ],
                0..8,
            ),
        ) {
            for command in COMMANDS {
                let _ = parse_arguments(command, arguments.iter().cloned().map(OsString::from_vec).collect());
            }
        }

        #[test]
        fn texts_round_trip(
            values in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..12), 0..5),
        ) {
            prop_assume!(values.iter().all(|value| value != b"-h" && value != b"-v"));
            let arguments = values.iter().flat_map(|v| ["-tag".into(), OsString::from_vec(v.clone())]).collect();
            let Ok(Parsed::Run(given)) = parse_arguments(&AGENT, arguments) else { panic!("refused") };
            prop_assert_eq!(given.all_values(&["tag"]), values.into_iter().map(Text::from).collect::<Vec<_>>());
        }
    }
}
