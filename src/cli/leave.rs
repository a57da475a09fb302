//! `serf leave`: makes a running agent leave its cluster and exit.

use super::connection::{RPC_ADDR, RPC_AUTH, connect_to_own_member};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Operands};
use serde_json::json;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "leave",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Leaves the cluster and stops the agent",
    about: "Makes a running agent leave the cluster and exit. The other members then list it as 'left', and \
            not as 'failed'. With rejoin_after_leave, which the installer sets, the agent joins again at its next \
            start. To remove a host for good, see 'serf help retire'.",
    options: &[FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    connect_to_own_member(flags)?.leave().map_err(|e| Failure::from_request("Error leaving", e))?;
    console.print_json(&json!({ "left": true }))?;
    console.print_line("Graceful leave complete")
}
