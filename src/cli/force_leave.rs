//! `serf force-leave`: changes the status of a failed member to "left".

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::model::Status;
use serde_json::json;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "force-leave",
    arguments: "[options] name...",
    operands: Operands::MemberNames,
    synopsis: "Marks a failed member as left",
    about: "Changes the status of a failed member to 'left'. Use this command if the member will not come \
            back: the other members then stop trying to reconnect to it. If the member is still running, it \
            rejoins the cluster by itself. You can name several members.",
    options: &[PRUNE.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const PRUNE: Flag<bool> = option(
    SettingKind::Switch,
    "--prune",
    "Also remove the member from the list of members. Without this flag, the list shows it as 'left' \
     until tombstone_timeout has passed (24 hours by default).",
)
.into_flag();

/// Changes the status of each member. Prints no text if this succeeds, like HashiCorp's command.
pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let Some(first) = flags.rest.first() else {
        return Err(Failure::Misuse("A node name must be specified to force leave.".into()));
    };
    let prune = flags.is_enabled(&PRUNE);
    let mut client = connect(flags)?;
    let failure = |e| Failure::from_request("Error force leaving", e);
    let members = client.members().map_err(failure)?;
    let info = client.agent_info().map_err(failure)?;
    for node in &flags.rest {
        client.force_leave(node, prune).map_err(failure)?;
        // Warn if the member is unknown, or the command changes nothing. This is not an error, for compatibility with
        // HashiCorp's Serf.
        let why = match members.iter().find(|member| member.name == *node) {
            None if prune && info.reaped_members().any(|name| name == node) => continue,
            None => "is unknown to this agent",
            Some(member) if member.status == Status::Alive.as_str() => {
                "counts as alive, and stays a member if it is"
            }
            Some(member) if member.is_shut_down() && !prune => {
                "is shut down, and is expected to return until you add -prune"
            }
            Some(_) => continue,
        };
        console.warn(&[b"'", &*console.error_reader.escape(node), b"' ", why.as_bytes()].concat());
    }
    console.print_json(&json!({ "name": first, "names": flags.rest, "prune": prune }))
}
