//! `serf status`: sums up the cluster, and lists what needs attention.

mod changes;
mod report;
mod watch;

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::model::Text;
use report::Report;
use std::time::Duration;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "status",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Shows whether anything needs attention",
    about: "Sums up the members, the checks and the elections, as the local agent knows them. Lists everything that \
            needs attention, each with the next step. The exit status is 0 if nothing does, and 1 otherwise.",
    options: &[EXPECT.spec, FOR.spec, FORMAT.spec, RUN.spec, WATCH.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const DEFAULT_FOR: Duration = Duration::from_secs(30);

const EXPECT: Flag<i64> = option(
    SettingKind::Number,
    "--expect",
    "Report a concern if fewer than this many members are alive. Without this flag, a member that has left is no \
     concern.",
)
.into_flag();

const FOR: Flag<Duration> = option(
    SettingKind::Duration,
    "--for",
    "With -watch, report a change only after it has lasted for this time, so that a restart sends no message.",
)
.default(DefaultValue::Duration(DEFAULT_FOR))
.into_flag();

const RUN: Flag<Text> = option(
    SettingKind::Text,
    "--run",
    "With -watch, pass each new report to this shell command on standard input, instead of printing it. At the \
     start, the command runs only if there is a concern. If it fails or takes more than a minute, it is repeated \
     with the latest report, at intervals of up to 1 minute.",
)
.with_placeholder("command")
.into_flag();

const WATCH: Flag<bool> = option(
    SettingKind::Switch,
    "--watch",
    "Print the report, and then a new one whenever the concerns have changed, until you press Ctrl-C. An agent that \
     does not respond is a concern too. With -format=json, each report is one line.",
)
.into_flag();

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let expect = match flags.number_value(&EXPECT) {
        Some(..1) => return Err(Failure::Misuse("-expect has to be greater than 0.".into())),
        Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
        None => 0,
    };
    if flags.text_value(&RUN).is_some_and(|command| command.as_bytes().trim_ascii().is_empty()) {
        return Err(Failure::Misuse("-run needs a command.".into()));
    }
    if flags.is_enabled(&WATCH) {
        return watch::run(flags, expect, console);
    }
    if let Some(flag) = [&FOR.spec, &RUN.spec].into_iter().find(|flag| flags.is_given(flag)) {
        return Err(Failure::Misuse(format!("-{} needs -watch.", flag.name())));
    }
    let report = Report::fetch(&mut connect(flags)?, expect);
    let report = report.map_err(|why| Failure::from_request("Error querying agent", why))?;
    match report.print(console) {
        // A reader such as `head` must not turn the result into a success.
        Ok(()) | Err(Failure::ReaderGone) if !report.attention.is_empty() => Err(Failure::Printed),
        printed => printed,
    }
}
