//! `serf version`: prints the version of the program and of the Serf protocol, or the releases of all members.

mod all;

use super::connection::{RPC_ADDR, RPC_AUTH};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::model::Versions;
use serde_json::json;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "version",
    arguments: "[options]",
    operands: Operands::Ignored,
    synopsis: "Prints the Serf version",
    about: "Prints the version of this program and the versions of the Serf protocol that it supports.",
    options: &[ALL.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const ALL: Flag<bool> = option(
    SettingKind::Switch,
    "--all",
    "Ask the running agents of all members for their releases instead. The exit status is 1 if a member is down or \
     does not respond.",
)
.into_flag();

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    if flags.is_enabled(&ALL) { all::run(flags, console) } else { print_version(console) }
}

/// Prints the version. The flags `-v` and `--version` also call this function.
pub(super) fn print_version(console: &mut Console<'_>) -> Result<(), Failure> {
    let protocol = json!({ "max": Versions::SERF_PROTOCOL_MAX, "min": Versions::SERF_PROTOCOL_MIN });
    console.print_json(&json!({ "version": env!("CARGO_PKG_VERSION"), "protocol": protocol }))?;
    console.print_line(env!("CARGO_PKG_VERSION"))?;
    console.print_line(format!(
        "Agent Protocol: {} (Understands back to: {})",
        Versions::SERF_PROTOCOL_MAX,
        Versions::SERF_PROTOCOL_MIN
    ))
}
