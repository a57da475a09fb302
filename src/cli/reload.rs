//! `serf reload`: makes a running agent read its configuration files again, and prints the result.

use super::connection::{RPC_ADDR, RPC_AUTH, client_config, explain_connect_error, refuse_other_member};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Operands};
use crate::model::Text;
use crate::rpc::record::{ReloadCall, ReloadReply};
use crate::rpc::{Client, ClientError};
use serde_json::json;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "reload",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Applies changed configuration files",
    about: "Makes a running agent read its configuration files again, as SIGHUP does, and waits for the result. Prints \
            the changed settings, any warnings, and the settings that need a restart. If the agent refuses the files, \
            it keeps all previous settings, and the command prints the cause and exits with status 1.",
    options: &[FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

/// Advice that is printed if the agent does not support the `reload` request, or rejects the auth key.
const SIGNAL_ADVICE: &str = "To reload an agent that does not take this command, send SIGHUP to its process, for \
                             example with 'sudo systemctl reload serf', and read the result in its log.";

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let ReloadReply { changed, needs_restart, warnings } = request_reload(flags, console)?;
    if console.format.is_json() {
        return console.print_json(
            &json!({ "changed": changed, "needs_restart": needs_restart, "warnings": warnings }),
        );
    }
    for warning in &warnings {
        console.warn(&console.error_reader.escape(warning));
    }
    let join = |keys: &[Text]| keys.iter().map(Text::to_string).collect::<Vec<_>>().join(", ");
    let applied = if changed.is_empty() { "nothing".into() } else { join(&changed) };
    console.print_line(console.reader.escape(format!("Reloaded the configuration. Applied: {applied}")))?;
    if !needs_restart.is_empty() {
        console.print_line(
            console.reader.escape(format!("Restart the agent to apply: {}", join(&needs_restart))),
        )?;
    } else if changed.is_empty() {
        console.print_line(
            "If you expected a change: flags override files, and files in a folder have to end in .json.",
        )?;
    }
    Ok(())
}

fn request_reload(flags: &Flags, console: &mut Console<'_>) -> Result<ReloadReply, Failure> {
    let agent = client_config(flags);
    let client = Client::connect(&agent).map_err(|error| {
        if matches!(error, ClientError::Server(_)) {
            console.advise(SIGNAL_ADVICE);
        }
        explain_connect_error(&agent, &error)
    })?;
    refuse_other_member(client, flags)?.call(&ReloadCall).map_err(|error| {
        if error.refusal().is_some() {
            console.advise(SIGNAL_ADVICE);
        }
        Failure::from_request("Error reloading", error)
    })
}
