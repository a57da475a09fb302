//! `serf join`: makes a running agent join a cluster.

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::model::contains_token;
use crate::rpc::Client;
use serde_json::json;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "join",
    arguments: "[options] address ...",
    operands: Operands::Others,
    synopsis: "Makes the agent join a cluster",
    about: "Makes a running agent join the cluster of the members at these addresses. One member that \
            responds is enough. An address is a host name or an IP address, followed by ':' and the port if \
            that differs from the agent's own port. 'srv:NAME' stands for the hosts in the DNS SRV records of \
            this name.",
    options: &[REPLAY.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const REPLAY: Flag<bool> = option(
    SettingKind::Switch,
    "--replay",
    "Also process user events that were sent before the agent joined the cluster. Without this flag, \
     the agent ignores them, and a later join cannot bring them back.",
)
.into_flag();

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    if flags.rest.is_empty() {
        return Err(Failure::Misuse("At least one address to join must be specified.".into()));
    }
    if flags.rest.iter().any(|word| contains_token(&word.to_lossy())) {
        return Err(Failure::Message(
            "This is a token, not an address. Run 'sudo serf init -join', and paste the token there.".into(),
        ));
    }
    let mut client = connect(flags)?;
    let contacted = client
        .join(&flags.rest, flags.is_enabled(&REPLAY))
        .map_err(|e| Failure::from_request("Error joining the cluster", e))?;
    // If the agent is still alone, print a warning but do not fail. All hosts may run the same join command, and it
    // must also succeed on the first host, when no other seed is up yet.
    if contacted < flags.rest.len() && reports_no_peers(&mut client) {
        console.warn(b"the agent is still alone; its log says why some addresses have failed");
    }
    console.print_json(&json!({ "contacted": contacted }))?;
    console.print_line(format!("Successfully joined cluster by contacting {contacted} nodes."))
}

/// Returns whether the agent reports that all other members have failed or left, or that there are none.
fn reports_no_peers(client: &mut Client) -> bool {
    client.agent_info().is_ok_and(|info| info.members.is_some_and(|members| members.running() == 1))
}
