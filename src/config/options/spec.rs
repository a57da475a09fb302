//! Types that describe commands, flags and settings in the option table.
//!
//! Each row of the table is an [`OptionSpec`] with the name, type, default, limits and help of one option. The parser,
//! the validation, the reload, the help and the manual use these rows.

use crate::model::{Problem, Text, format_duration, parse_duration};
use std::borrow::Cow;
use std::marker::PhantomData;
use std::time::Duration;

/// Syntax of a value on the command line and in a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    /// A boolean flag. It takes no value, or `=true`, `=false` or one of Go's short forms such as `=t` and `=0`.
    Switch,
    /// Any text. An empty string is treated as unset.
    Text,
    /// An integer. On the command line, it follows the syntax of Go's `flag` package. Zero is treated as unset, unless
    /// `OptionSpec::allows_zero` is true.
    Number,
    /// A duration in Go's syntax. An empty string is treated as unset. So is zero, unless `OptionSpec::allows_zero` is
    /// true.
    Duration,
    /// `key=value` on the command line. A configuration file contains one object with all pairs.
    Pair,
}

/// Type of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SettingKind {
    Switch,
    Text,
    /// Path of a file or directory.
    Path,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// An address to listen on. The field is the default port; if it is `None`, the address must include a port.
    Listen(Option<u16>),
    /// Address of a member to join. Host names are resolved when the agent joins.
    Member,
    /// Name of a member.
    MemberName,
    /// A host and a port. Host names are resolved when the agent connects.
    HostPort,
    Number,
    /// Size in bytes.
    Size,
    Duration,
    /// A key with a value.
    Pair,
    /// A health check: a name and a script. In a configuration file, it is an object that can have further options.
    Check,
    /// An object with the scripts of an election, in configuration files only.
    Election,
}

impl SettingKind {
    /// Returns an example entry for error messages, if the entries of this setting are JSON objects.
    pub(crate) const fn object_example(self) -> Option<&'static str> {
        match self {
            SettingKind::Check => Some("{\"script\": \"true\"}"),
            SettingKind::Election => Some("{\"start\": \"true\", \"stop\": \"true\"}"),
            _ => None,
        }
    }

    pub(crate) const fn syntax(self) -> Syntax {
        self.syntax_and_placeholder().0
    }

    /// Returns the syntax of this kind of setting, and the placeholder that stands for its value in the help text.
    const fn syntax_and_placeholder(self) -> (Syntax, &'static str) {
        match self {
            SettingKind::Switch => (Syntax::Switch, ""),
            SettingKind::Text | SettingKind::Choice(_) => (Syntax::Text, "text"),
            SettingKind::Path => (Syntax::Text, "path"),
            SettingKind::Listen(None) => (Syntax::Text, "addr:port"),
            SettingKind::Listen(Some(_)) | SettingKind::Member => (Syntax::Text, "addr[:port]"),
            SettingKind::MemberName => (Syntax::Text, "name"),
            SettingKind::HostPort => (Syntax::Text, "host:port"),
            SettingKind::Number => (Syntax::Number, "n"),
            SettingKind::Size => (Syntax::Number, "bytes"),
            SettingKind::Duration => (Syntax::Duration, "duration"),
            SettingKind::Pair => (Syntax::Pair, "key=value"),
            SettingKind::Check => (Syntax::Pair, "name=script"),
            SettingKind::Election => (Syntax::Pair, "name=scripts"),
        }
    }
}

/// Default value of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DefaultValue {
    /// No value. A switch is off.
    None,
    /// The switch is on.
    On,
    Text(&'static str),
    /// A number, or a size in bytes.
    Number(i64),
    Duration(Duration),
    /// Description of a default that is determined at run time.
    Words(&'static str),
}

/// Range of the accepted values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limits {
    None,
    /// Minimum and maximum of a number or size. Other values are rejected.
    Between(i64, i64),
    /// Minimum of a number. Lower numbers are raised to the minimum.
    NotBelow(i64),
    /// Minimum of a duration. Shorter durations are raised to the minimum, with a warning.
    AtLeast(Duration),
    /// Minimum and maximum of a duration. Other durations are rejected.
    Within(Duration, Duration),
    /// Maximum length of a text in bytes. Longer texts are rejected.
    Length(usize),
}

/// An option of a command, or a setting of an agent.
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    /// Flag with two dashes, such as `--bind`. Empty for a setting that only configuration files can contain.
    pub(crate) long: &'static str,
    pub(crate) kind: SettingKind,
    /// Placeholder for the value in the help text. If empty, the default placeholder for `kind` is used.
    placeholder: &'static str,
    /// Whether the option can be repeated to form a list. If false, the last value wins.
    pub(crate) repeatable: bool,
    /// Default value.
    pub(crate) default: DefaultValue,
    /// Range of the accepted values.
    pub(crate) limits: Limits,
    /// Help text, to which the limits are appended. Empty for a setting without a flag, because `-h` lists only flags.
    help: &'static str,
    /// Key of the setting in a configuration file.
    pub key: Option<&'static str>,
    /// Whether the value is secret and must not appear in messages.
    pub(crate) secret: bool,
    /// Whether zero is a valid value. If false, zero is treated as unset, as in HashiCorp's Serf.
    pub(crate) allows_zero: bool,
    /// Whether a reload applies changes of the setting. Other changes take effect after a restart.
    pub(crate) is_reloadable: bool,
    /// Heading in the help, if this option is the first of a group.
    pub(crate) heading: Option<&'static str>,
}

/// Creates the description of a flag, without a default or limits. The builder methods of [`OptionSpec`] add them.
pub(crate) const fn option(kind: SettingKind, long: &'static str, help: &'static str) -> OptionSpec {
    OptionSpec {
        long,
        kind,
        placeholder: "",
        repeatable: matches!(kind, SettingKind::Member | SettingKind::MemberName)
            || matches!(kind.syntax(), Syntax::Pair),
        default: DefaultValue::None,
        limits: Limits::None,
        help,
        key: None,
        secret: false,
        allows_zero: false,
        is_reloadable: false,
        heading: None,
    }
}

/// Creates the description of a setting that only configuration files can contain.
pub(crate) const fn file_setting(kind: SettingKind, key: &'static str) -> OptionSpec {
    option(kind, "", "").with_key(key)
}

impl OptionSpec {
    /// Returns the flag without dashes. Empty for a setting that only configuration files can contain.
    pub fn name(&self) -> &'static str {
        self.long.trim_start_matches('-')
    }

    /// Returns the flag without dashes, if there is a flag.
    pub(crate) fn flag_name(&self) -> Option<&'static str> {
        Some(self.name()).filter(|name| !name.is_empty())
    }

    /// Returns the key in configuration files. Empty for an option that only the command line accepts.
    pub(crate) fn key(&self) -> &'static str {
        self.key.unwrap_or_default()
    }

    /// Returns the placeholder for the value in the help and the manual. Empty for a switch.
    pub(crate) fn placeholder(&self) -> Cow<'static, str> {
        match self.kind {
            _ if !self.placeholder.is_empty() => self.placeholder.into(),
            SettingKind::Choice(words) => words.join("|").into(),
            kind => kind.syntax_and_placeholder().1.into(),
        }
    }

    /// Returns whether the values have the form `key=value`. A filter does too, although its kind is `Text`.
    pub(crate) fn takes_pairs(&self) -> bool {
        self.kind.syntax() == Syntax::Pair || self.placeholder.starts_with("key=")
    }

    /// Parses a duration. Negative durations are normally an error. For compatibility with HashiCorp's Serf, a setting
    /// with a minimum accepts them: this function returns 1 ns, and the caller raises that to the minimum.
    pub(crate) fn parse_duration(&self, text: &str) -> Result<Duration, Problem> {
        match (text.strip_prefix('-'), self.limits) {
            (Some(length), Limits::AtLeast(_)) if !length.starts_with('+') => {
                let length = parse_duration(length)?;
                Ok(if length.is_zero() { length } else { Duration::from_nanos(1) })
            }
            _ => parse_duration(text),
        }
    }

    /// Returns the option's help text followed by its limits, for `-h` and the manual.
    pub(crate) fn help(&self) -> String {
        let limits = match self.limits {
            Limits::None | Limits::NotBelow(_) => return self.help.to_string(),
            Limits::Between(least, most) => format!("The value must be between {least} and {most}"),
            Limits::AtLeast(least) => format!("The minimum is {}", format_short_duration(least)),
            Limits::Within(min, max) => {
                let [min, max] = [min, max].map(format_short_duration);
                format!("The value must be between {min} and {max}")
            }
            Limits::Length(most) => format!("The maximum length is {most} bytes"),
        };
        format!("{} {limits}.", self.help)
    }

    /// Returns the default value as text for the help and the manual, or an empty string if there is no default.
    pub(crate) fn default_text(&self) -> String {
        match (self.default, self.kind) {
            (DefaultValue::None, _) => String::new(),
            (DefaultValue::On, _) => "true".to_string(),
            (DefaultValue::Text(text), SettingKind::Listen(Some(port))) => format!("{text}:{port}"),
            (DefaultValue::Text(text) | DefaultValue::Words(text), _) => text.to_string(),
            (DefaultValue::Number(number), _) => number.to_string(),
            (DefaultValue::Duration(duration), _) => format_short_duration(duration),
        }
    }

    pub(crate) const fn with_placeholder(mut self, placeholder: &'static str) -> OptionSpec {
        self.placeholder = placeholder;
        self
    }

    pub(crate) const fn default(mut self, default: DefaultValue) -> OptionSpec {
        self.default = default;
        self
    }

    pub(crate) const fn limits(mut self, limits: Limits) -> OptionSpec {
        self.limits = limits;
        self
    }

    pub(crate) const fn with_key(mut self, key: &'static str) -> OptionSpec {
        self.key = Some(key);
        self
    }

    pub(crate) const fn begins_group(mut self, heading: &'static str) -> OptionSpec {
        self.heading = Some(heading);
        self
    }

    pub(crate) const fn repeatable(mut self) -> OptionSpec {
        self.repeatable = true;
        self
    }

    pub(crate) const fn secret(mut self) -> OptionSpec {
        self.secret = true;
        self
    }

    pub(crate) const fn allows_zero(mut self) -> OptionSpec {
        self.allows_zero = true;
        self
    }

    pub(crate) const fn reloadable(mut self) -> OptionSpec {
        self.is_reloadable = true;
        self
    }

    /// Converts the option to a typed flag. In a const context, compilation fails if `T` does not match the option's
    /// kind.
    pub(crate) const fn into_flag<T: FlagValue>(self) -> Flag<T> {
        assert!(self.kind.syntax() as u8 == T::SYNTAX as u8 && self.repeatable == T::IS_LIST);
        Flag { spec: self, value: PhantomData }
    }
}

/// A flag whose value has the type `T`. [`Flags`](crate::config::Flags) returns the value.
pub(crate) struct Flag<T> {
    pub(crate) spec: OptionSpec,
    value: PhantomData<T>,
}

/// Type of the value of a flag.
pub(crate) trait FlagValue {
    const SYNTAX: Syntax;
    const IS_LIST: bool = false;
}

impl FlagValue for bool {
    const SYNTAX: Syntax = Syntax::Switch;
}

impl FlagValue for Text {
    const SYNTAX: Syntax = Syntax::Text;
}

impl FlagValue for Vec<Text> {
    const SYNTAX: Syntax = Syntax::Text;
    const IS_LIST: bool = true;
}

impl FlagValue for i64 {
    const SYNTAX: Syntax = Syntax::Number;
}

impl FlagValue for Duration {
    const SYNTAX: Syntax = Syntax::Duration;
}

/// Formats a duration without the zero units that Go prints: `24h` instead of `24h0m0s`.
pub(crate) fn format_short_duration(duration: Duration) -> String {
    let text = format_duration(duration);
    let text = text.strip_suffix("m0s").map_or(text.clone(), |minutes| format!("{minutes}m"));
    text.strip_suffix("h0m").map_or(text.clone(), |hours| format!("{hours}h"))
}

/// Kind of positional arguments that a command accepts. Used for parsing and for shell completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operands {
    MemberNames,
    /// One of these words.
    Words(&'static [&'static str]),
    /// Any arguments.
    Others,
    /// No arguments. As in HashiCorp's Serf, additional arguments cause only a warning.
    None,
    /// No arguments. As in HashiCorp's Serf, additional arguments and unknown flags are ignored.
    Ignored,
}

impl Operands {
    /// Returns the accepted words, if the argument must be one of them.
    pub(crate) fn accepted_words(self) -> &'static [&'static str] {
        if let Operands::Words(words) = self { words } else { &[] }
    }
}

/// Name, arguments and help of a command.
#[derive(Clone, Copy, Debug)]
pub struct CommandSpec {
    /// Name of the command.
    pub name: &'static str,
    /// Text that follows the command name in the usage line.
    pub(crate) arguments: &'static str,
    /// Kind of the arguments that are not flags.
    pub(crate) operands: Operands,
    /// Short description for the list of commands.
    pub(crate) synopsis: &'static str,
    /// Description for `-h`.
    pub(crate) about: &'static str,
    /// Options in the order in which `-h` lists them.
    pub options: &'static [OptionSpec],
}

impl CommandSpec {
    pub(crate) fn find_option(&self, name: &str) -> Option<&'static OptionSpec> {
        self.options.iter().find(|o| o.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_without_zero_units() {
        for (seconds, text) in
            [(0, "0s"), (5, "5s"), (30, "30s"), (60, "1m"), (90, "1m30s"), (86_400, "24h"), (86_460, "24h1m")]
        {
            assert_eq!(format_short_duration(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn help_contains_limits_and_default_is_formatted() {
        let row = option(SettingKind::Duration, "--pause", "A pause.")
            .limits(Limits::AtLeast(Duration::from_millis(300)))
            .default(DefaultValue::Duration(Duration::from_secs(90)));
        assert_eq!(
            (row.help().as_str(), row.default_text().as_str()),
            ("A pause. The minimum is 300ms.", "1m30s")
        );
        let row = option(SettingKind::Choice(&["red", "blue"]), "--colour", "A colour.");
        assert_eq!((row.placeholder().as_ref(), row.default_text().as_str()), ("red|blue", ""));
    }
}
