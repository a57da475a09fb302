//! `serf ready`: checks whether the agent is ready, like `/readyz`.

use super::connection::{RPC_ADDR, client_config, connect_to};
use super::console::{Console, Failure};
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::model::Text;
use crate::rpc::record::{ReadyCall, ReadyReply};
use crate::rpc::{ClientConfig, Refusal};
use std::time::{Duration, Instant};

/// Interval at which `-wait` polls the agent. A shorter interval would flood the log, because the agent logs each
/// connection.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum timeout for a request to the agent, even if the `-wait` time has almost expired.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "ready",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Checks whether the agent is ready",
    about: "Exits with status 0 if the agent has started and votes in its elections. An agent with a seed other \
            than itself also has to have met another member. Otherwise, prints the reason and exits with status 1. \
            The command needs no auth key. 'serf help containers' has the exact conditions.",
    options: &[WAIT.spec, RPC_ADDR.spec],
};

const WAIT: Flag<Duration> = option(
    SettingKind::Duration,
    "--wait",
    "Wait for up to this time until the agent is ready, for example '1m'. The agent does not have to be running \
     yet.",
)
.into_flag();

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let wait = flags.duration_value(&WAIT);
    // Send no auth key. The request needs none, and the agent would refuse an outdated key from SERF_RPC_AUTH.
    let mut agent = ClientConfig { auth_key: Text::default(), ..client_config(flags) };
    let usual_timeout = agent.timeout;
    let started = Instant::now();
    // Each attempt has its own connection, because the agent may be restarting.
    let reply = loop {
        if let Some(wait) = wait {
            // Round down to whole seconds, because the timeout appears in an error message.
            let remaining = Duration::from_secs(wait.saturating_sub(started.elapsed()).as_secs());
            agent.timeout = remaining.max(MIN_TIMEOUT).min(usual_timeout);
        }
        match check_is_ready(&agent) {
            Ok(reply) => break reply,
            Err(failure) if started.elapsed() >= wait.unwrap_or_default() => return Err(failure),
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    };
    if !reply.reason.is_empty() {
        console.warn(reply.reason.as_bytes());
    }
    console.print_line("The agent is ready")
}

fn check_is_ready(agent: &ClientConfig) -> Result<ReadyReply, Failure> {
    match connect_to(agent)?.call(&ReadyCall) {
        Ok(reply) if reply.is_ready => Ok(reply),
        Ok(reply) => Err(Failure::Message(reply.reason)),
        // Treat `AuthRequired` as "unsupported" too. An agent that supports this request never asks for an auth key for
        // it. HashiCorp's agent does, because it checks the key before it looks at the command.
        Err(error)
            if matches!(error.refusal(), Some(Refusal::UnsupportedCommand | Refusal::AuthRequired)) =>
        {
            Err(Failure::Message(
                "HashiCorp's agent cannot report whether it is ready; use 'serf members' instead".into(),
            ))
        }
        Err(error) => Err(Failure::from_request("Error querying agent", error)),
    }
}
