//! Stores the values of all settings with their sources, and applies the defaults and limits of the option table.
//!
//! Values from files come first, in the order in which the files are loaded, followed by values from flags. For a
//! single-valued setting, the last value wins, so flags take precedence over files. For a list, the values accumulate.

use super::flags::Flags;
use super::ignored_text::IgnoredText;
use super::options::{AGENT, DefaultValue, OptionSpec, Syntax, setting_spec};
use crate::model::{Problem, Text, problem};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// Values of all settings, by key. Later values of a setting take precedence over earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawConfig {
    /// Whether the configuration is being loaded for a reload rather than at startup.
    pub(super) is_reload: bool,
    /// Value of the environment variable for the encryption key.
    pub(super) key_variable: Option<Text>,
    pub(super) settings: BTreeMap<&'static str, Vec<Value>>,
    /// Settings that were given an empty or zero value and are therefore treated as unset, each with the value's
    /// source.
    pub(super) empty_values: BTreeMap<&'static str, ValueSource>,
    /// Files that have been read.
    pub(super) files: Vec<PathBuf>,
    /// Entries of configuration directories that were skipped, for example because their names do not end in `.json`.
    pub(super) skipped_files: Vec<PathBuf>,
    pub(super) ignored_texts: Vec<IgnoredText>,
    /// Warnings about the configuration, one line each.
    pub(super) warnings: Vec<ConfigWarning>,
}

/// Non-fatal problem in the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConfigWarning {
    /// Words that are printed before the text, such as `Warning`.
    pub(super) heading: &'static str,
    pub(super) text: String,
}

impl RawConfig {
    pub(super) fn warn(&mut self, text: String) {
        self.warnings.push(ConfigWarning { heading: "Warning", text });
    }

    pub(super) fn ignore(&mut self, text: IgnoredText) {
        self.warn(text.description.clone());
        self.ignored_texts.push(text);
    }

    /// Warns if two different entries of the setting `key` have the same name. The later entry replaces the earlier one
    /// entirely, whereas users may expect the two to be merged. `kind` is the noun used in the warning, such as
    /// "check".
    pub(super) fn warn_about_replaced_entries(&mut self, key: &str, kind: &str) {
        let mut latest = BTreeMap::new();
        let mut warnings = Vec::new();
        for value in self.all_values(key) {
            if let Some(name) = &value.name
                && let Some(earlier) = latest.insert(name, value)
                && earlier.text != value.text
            {
                warnings.push(format!(
                    "the {kind} '{name}' in {} replaces the whole {kind} in {}; write all its keys in one place",
                    value.source, earlier.source
                ));
            }
        }
        warnings.into_iter().for_each(|text| self.warn(text));
    }

    pub(super) fn warning_lines(&self) -> Vec<String> {
        self.warnings.iter().map(|ConfigWarning { heading, text }| format!("{heading}: {text}")).collect()
    }

    /// Adds a value for a setting. As in HashiCorp's Serf, an empty string is treated as unset. So is zero, unless the
    /// setting has `allows_zero`. List items are always added.
    pub(super) fn push_value(&mut self, row: &OptionSpec, value: Value) {
        let is_zero = || match row.kind.syntax() {
            Syntax::Number => value.text == "0",
            Syntax::Duration => row.parse_duration(&value.text.to_lossy()).is_ok_and(|time| time.is_zero()),
            Syntax::Switch | Syntax::Text | Syntax::Pair => false,
        };
        if !row.repeatable && (value.text.is_empty() || !row.allows_zero && is_zero()) {
            self.empty_values.insert(row.key(), value.source);
        } else {
            self.settings.entry(row.key()).or_default().push(value);
        }
    }

    pub(super) fn push_flags(&mut self, flags: &Flags) {
        for option in AGENT.options.iter().filter(|option| option.key.is_some()) {
            let given = flags.all_values(&[option.name()]);
            let counting = if option.repeatable { 0 } else { given.len().saturating_sub(1) };
            for text in given.into_iter().skip(counting) {
                self.push_value(option, Value { name: None, text, source: ValueSource::Flag(option.name()) });
            }
        }
        // Only the flag `-disable-compression` turns compression off. The value of `enable_compression` in a
        // configuration file is always overridden here, as in HashiCorp's Serf.
        let flag = "disable-compression";
        let row = const { setting_spec("enable_compression") };
        let text = if flags.is_set_to_true(flag) { "false" } else { "true" };
        self.push_value(row, Value { name: None, text: text.into(), source: ValueSource::Flag(flag) });
    }

    pub(super) fn all_values(&self, key: &str) -> &[Value] {
        self.settings.get(key).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the source of the last value, which takes precedence over the others.
    pub(super) fn value_source(&self, key: &str) -> ValueSource {
        self.all_values(key).last().map_or(ValueSource::Default, |value| value.source.clone())
    }

    /// Formats an error message about the last value of a setting.
    pub(super) fn error_message(&self, key: &str, problem: impl fmt::Display) -> Problem {
        self.value_source(key).error_message(problem)
    }

    /// Returns the text of the last value, or the default. A switch is off by default.
    pub(super) fn text_or_default(&self, row: &OptionSpec) -> Option<Text> {
        let default = match row.default {
            DefaultValue::None if row.kind.syntax() == Syntax::Switch => Some("false".into()),
            DefaultValue::None | DefaultValue::Words(_) => None,
            _ => Some(row.default_text().into()),
        };
        self.all_values(row.key()).last().map(|value| value.text.clone()).or(default)
    }
}

pub(super) fn invalid_value_message(row: &OptionSpec, value: &str, expected: &str) -> Problem {
    problem!("Invalid {}: {value} (expected {expected})", row.key())
}

/// Value of a setting whose syntax has been checked. The `reading` module converts it to the setting's type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value {
    /// Name of the entry, for settings that are JSON objects. For `"tags": {"role": "web"}`, this is `role`. For the
    /// flag `-tag role=web`, it is `None`, and `text` holds the whole pair.
    pub(super) name: Option<Text>,
    /// Value as text. Booleans are normalized to `true` or `false`, and numbers to decimal notation.
    pub(super) text: Text,
    pub(super) source: ValueSource,
}

/// Source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueSource {
    /// The default value.
    Default,
    /// The command-line flag with this name.
    Flag(&'static str),
    /// A program that embeds the library has set the value, by calling the `Config` method with this name.
    Program(&'static str),
    /// The environment variable with this name.
    Environment(&'static str),
    /// A configuration file, with the line of the value and the full key.
    File { path: PathBuf, line: usize, key: &'static str },
}

impl ValueSource {
    /// Formats an error message about a value. For a file or an environment variable, the message names the source.
    pub(super) fn error_message(&self, problem: impl fmt::Display) -> Problem {
        match self {
            // Control characters are replaced, so that the message stays on one line.
            ValueSource::File { .. } | ValueSource::Environment(_) => {
                problem!("Error in {self}: {}", problem.to_string().replace(char::is_control, " "))
            }
            // The source is omitted for flags: the message already names the setting, and the user has just typed the
            // flag.
            ValueSource::Flag(_) | ValueSource::Default => Problem::new(problem),
            ValueSource::Program(_) => problem!("{self}: {problem}"),
        }
    }
}

impl fmt::Display for ValueSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ValueSource::Default => f.write_str("default"),
            ValueSource::Flag(flag) => write!(f, "-{flag}"),
            ValueSource::Environment(name) => f.write_str(name),
            ValueSource::Program(method) => write!(f, "Config::{method}"),
            ValueSource::File { path, line, key } => {
                write!(f, "'{}', line {line}, key '{key}'", path.display())
            }
        }
    }
}
