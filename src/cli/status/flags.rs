//! Help and flags of `serf status`.

use crate::cli::connection::{RPC_ADDR, RPC_AUTH};
use crate::cli::format::FORMAT;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::model::Text;
use std::time::Duration;

pub(in crate::cli) const COMMAND: CommandSpec = CommandSpec {
    name: "status",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Shows whether anything needs attention",
    about: "Sums up the members, the checks and the elections, as the local agent knows them. Lists everything that \
            needs attention, each with the next step. The exit status is 0 if nothing does, and 1 otherwise.",
    options: &[
        EXPECT.spec,
        FOR.spec,
        FORMAT.spec,
        LEADERS.spec,
        RUN.spec,
        TAG.spec,
        WATCH.spec,
        RPC_ADDR.spec,
        RPC_AUTH.spec,
    ],
};

pub(super) const DEFAULT_FOR: Duration = Duration::from_secs(30);

pub(super) const EXPECT: Flag<i64> = option(
    SettingKind::Number,
    "--expect",
    "Report a concern if fewer than this many members are alive. Without this flag, a member that has left for \
     good or was removed is no concern.",
)
.into_flag();

pub(super) const FOR: Flag<Duration> = option(
    SettingKind::Duration,
    "--for",
    "With -watch, report a change only after it has lasted for this time, so that a restart sends no message. A \
     concern about one host that comes and goes faster is reported when it begins for the third time.",
)
.default(DefaultValue::Duration(DEFAULT_FOR))
.into_flag();

pub(super) const LEADERS: Flag<bool> = option(
    SettingKind::Switch,
    "--leaders",
    "With -watch, also report when an election has another leader, at most once in the time of -for.",
)
.into_flag();

pub(super) const RUN: Flag<Text> = option(
    SettingKind::Text,
    "--run",
    "With -watch, pass each new report to this shell command on standard input, instead of printing it. At the \
     start, the command runs only if there is a concern. If it fails or takes more than a minute, it is repeated \
     with the latest report, at intervals of up to 1 minute.",
)
.with_placeholder("command")
.into_flag();

/// Same as the `-tag` flag of `serf run`, but with a help text for `serf status`.
const TAG: Flag<Vec<Text>> = option(
    SettingKind::Text,
    "--tag",
    "Count only members with this tag for failures, shutdowns and -expect, for example to leave out laptops. The text after \
     '=' is a regular expression, which has to match the whole value. With several tags, all expressions must match.",
)
.with_placeholder("key=regexp")
.repeatable()
.into_flag();

pub(super) const WATCH: Flag<bool> = option(
    SettingKind::Switch,
    "--watch",
    "Print the report, and then a new one whenever the concerns have changed, until you press Ctrl-C. An agent that \
     does not respond is a concern too. A member that is shut down is one only after ten minutes. With \
     -format=json, each report is one line.",
)
.into_flag();
