//! `serf history`: prints the changes of members that the agent has seen.

use super::connection::{RPC_ADDR, RPC_AUTH, agent_query_error, connect};
use super::console::{Console, Failure};
use super::date::Date;
use super::format::{FORMAT, escape_unsafe_chars};
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::model::Text;
use crate::rpc::record::{TimelineCall, TimelineEntry};
use crate::rpc::{ClientError, Refusal};
use serde::Serialize;
use std::time::Duration;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "history",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Lists the changes of members that the agent has seen",
    about: "Lists when members have joined, failed or left, and when their tags have changed, the oldest change \
            first. Checks, leaders and maintenance are tags too. An agent with a snapshot keeps this history \
            across restarts.",
    options: &[FORMAT.spec, SINCE.spec, NODE.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const SINCE: Flag<Duration> = option(
    SettingKind::Duration,
    "--since",
    "List only the changes of this last period, such as 30m or 12h.",
)
.into_flag();

const NODE: Flag<Vec<Text>> =
    option(SettingKind::MemberName, "--node", "List only the changes of the member with this name.")
        .into_flag();

#[derive(Serialize)]
struct JsonHistory<'a> {
    entries: Vec<JsonEntry<'a>>,
}

#[derive(Serialize)]
struct JsonEntry<'a> {
    time: Date,
    node: &'a str,
    kind: &'static str,
    name: Option<&'a str>,
    from: Option<&'a str>,
    to: Option<&'a str>,
    earlier: u64,
    earlier_since: Option<Date>,
}

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let max_age = flags.duration_value(&SINCE).map(|age| u64::try_from(age.as_nanos()).unwrap_or(u64::MAX));
    let history = connect(flags)?.call(&TimelineCall { max_age }).map_err(describe_error)?;
    if let Some(begins) = history.begins.map(Date::from_unix_millis) {
        let why =
            if history.is_stored { "older entries were dropped" } else { "the agent does not store it" };
        console.warn(format!("the history begins only at {begins}, because {why}").as_bytes());
    }
    let nodes = flags.text_values(&NODE);
    let is_selected =
        |entry: &TimelineEntry| nodes.is_empty() || nodes.iter().any(|node| node.to_lossy() == entry.node);
    let lines = history.lines.split(|byte| *byte == b'\n');
    let entries: Vec<_> = lines.filter_map(TimelineEntry::from_line).filter(is_selected).collect();
    if console.format.is_json() {
        return console.print_json(&JsonHistory { entries: entries.iter().map(to_json).collect() });
    }
    if entries.is_empty() {
        return Ok(());
    }
    console.print_line(format_lines(&entries))
}

fn describe_error(error: ClientError) -> Failure {
    match error.refusal() {
        Some(Refusal::UnsupportedCommand) => Failure::Message(
            "This agent keeps no history, because it is HashiCorp's or of an earlier release. Restart it if you \
             have upgraded this host, or run the command on another host."
                .into(),
        ),
        _ => agent_query_error(error),
    }
}

/// Returns a line for each entry. Texts are escaped even in a pipe, so that a member cannot forge a line.
fn format_lines(entries: &[TimelineEntry]) -> String {
    let width = entries.iter().map(|entry| entry.node.chars().count()).max().unwrap_or(0);
    let mut text = String::new();
    for entry in entries {
        let time = Date::from_unix_millis(entry.time);
        let mut line = format!("{time}  {:width$}  {}", entry.node, entry.describe());
        if let Some(since) = entry.earlier_since.map(Date::from_unix_millis) {
            let plural = if entry.earlier == 1 { "" } else { "s" };
            line += &format!(" (and {} earlier change{plural} since {since})", entry.earlier);
        }
        if !text.is_empty() {
            text.push('\n');
        }
        text += &escape_unsafe_chars(&line);
    }
    text
}

fn to_json(entry: &TimelineEntry) -> JsonEntry<'_> {
    JsonEntry {
        time: Date::from_unix_millis(entry.time),
        node: &entry.node,
        kind: entry.kind.as_str(),
        name: entry.name.as_deref(),
        from: entry.from.as_deref(),
        to: entry.to.as_deref(),
        earlier: entry.earlier,
        earlier_since: entry.earlier_since.map(Date::from_unix_millis),
    }
}
