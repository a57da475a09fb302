//! Connects client commands to an agent. The RPC address and the auth key come from the flags, the environment
//! variables or the defaults, in this order.

use super::console::{Console, Failure};
use crate::config::Flags;
use crate::config::options::{DefaultValue, Flag, SettingKind, option};
use crate::model::{Text, lookalike_hint};
use crate::rpc::record::MemberInfo;
use crate::rpc::{Client, ClientConfig, ClientError, Record};
use crate::system::sockets::is_local_address;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStringExt;
use std::time::{Duration, Instant};

pub(super) const RPC_ADDR: Flag<Text> = option(
    SettingKind::Text,
    "--rpc-addr",
    "Send the command to the agent at this address. For a Unix socket, write 'unix:' and its path. Instead \
     of this flag, you can set the environment variable SERF_RPC_ADDR.",
)
.with_placeholder("addr:port")
.default(DefaultValue::Text(DEFAULT_ADDR))
.into_flag();

pub(super) const RPC_AUTH: Flag<Text> = option(
    SettingKind::Text,
    "--rpc-auth",
    "Send this auth key to the agent. You need it if rpc_auth is set in the configuration of the agent. Other \
     users of this host can see the auth key in the process list. To hide it, set the environment variable \
     SERF_RPC_AUTH instead of this flag.",
)
.with_placeholder("auth-key")
.into_flag();

/// RPC address of an agent with the default configuration.
const DEFAULT_ADDR: &str = "127.0.0.1:7373";

/// Maximum time to wait for a starting agent to open its RPC port. If no agent is running, the error message is delayed
/// by this time.
const LISTENER_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval at which a command checks whether a starting agent is ready.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Hint that is added to the error message if no process listens at the address.
const NO_LISTENER: &str = ". No agent listens there: start one with 'serf agent' or 'sudo systemctl start serf', or set -rpc-addr to the address of a running one";

/// Hint that is added to the error message if the agent requires an auth key.
pub(super) const AUTH_KEY_HINT: &str =
    ". Set SERF_RPC_AUTH or -rpc-auth to the value of the agent's setting rpc_auth";

/// Environment variables with the RPC address and the auth key of the agent.
const ADDR_VARIABLE: &str = "SERF_RPC_ADDR";
const AUTH_VARIABLE: &str = "SERF_RPC_AUTH";

/// Connects to the agent that the flags or environment variables select.
pub(super) fn connect(flags: &Flags) -> Result<Client, Failure> {
    connect_to(&client_config(flags))
}

/// Connects to the agent for a cluster-wide request. `request` names the request in messages, for example "query".
///
/// Warns if the agent has not joined its cluster yet. The request then reaches only this host, and the user could
/// mistake the result for that of the whole cluster.
pub(super) fn connect_to_cluster(
    flags: &Flags,
    request: &str,
    console: &mut Console<'_>,
) -> Result<Client, Failure> {
    let mut client = connect(flags)?;
    // If the `stats` request fails, skip the warning. Reconnect, because a server that rejects `stats` may have closed
    // the connection.
    let Ok(info) = client.agent_info() else { return connect(flags) };
    if let Some(warning) = info.first_join().and_then(|join| join.warning(request)) {
        console.warn(warning.as_bytes());
    }
    Ok(client)
}

/// Connects to the agent for a command that affects only that agent. Fails if an argument names another member.
pub(super) fn connect_to_own_member(flags: &Flags) -> Result<Client, Failure> {
    refuse_other_member(connect(flags)?, flags)
}

/// Fails if a command-line argument names a member other than the connected agent. Commands such as `serf leave` ignore
/// their arguments, so `serf leave web-2` would act on the connected agent instead of `web-2`.
pub(super) fn refuse_other_member(mut client: Client, flags: &Flags) -> Result<Client, Failure> {
    if !flags.rest.is_empty() {
        let info = client.agent_info().map_err(agent_query_error)?;
        let members = client.members().map_err(agent_query_error)?;
        let own = info.name.as_ref();
        let is_named =
            |member: &&MemberInfo| flags.rest.iter().any(|word| names_host(&word.to_lossy(), member));
        // Several members can share an IP address or a short host name, so an argument may match both the connected
        // agent and another member. Assume that the user means the connected agent, unless an argument is the other
        // member's exact name.
        let means_own = members.iter().filter(is_named).any(|it| Some(&it.name) == own)
            && !members.iter().any(|it| Some(&it.name) != own && flags.rest.contains(&it.name));
        if let Some(other) = members.iter().filter(is_named).find(|it| !means_own && Some(&it.name) != own) {
            return Err(Failure::Message(format!(
                "This command cannot change '{}'. Run it on that host.",
                other.name
            )));
        }
    }
    Ok(client)
}

/// Converts the error of a read-only request into a failure with the message "Error querying agent".
pub(super) fn agent_query_error(error: ClientError) -> Failure {
    Failure::from_request("Error querying agent", error)
}

/// Returns whether `word` is the member's address or name. Names are compared ignoring case and any domain suffix.
fn names_host(word: &str, member: &MemberInfo) -> bool {
    let host = |name: &str| name.split('.').next().unwrap_or_default().to_lowercase();
    match word.parse::<IpAddr>().or(word.parse::<SocketAddr>().map(|addr| addr.ip())) {
        Ok(addr) => addr == member.addr.0 || member.name == word,
        Err(_) => host(word) == host(&member.name.to_lossy()),
    }
}

/// Returns the RPC address and the auth key of the agent that the flags or environment variables select.
pub(super) fn client_config(flags: &Flags) -> ClientConfig {
    client_config_with_env(flags, env_variable)
}

/// Returns whether the address of an agent belongs to this host. Names other than `localhost` are not resolved.
pub(super) fn is_on_this_host(ClientConfig { addr, .. }: &ClientConfig) -> bool {
    let without_port = addr.parse().map(|ip| SocketAddr::new(ip, 0));
    match addr.parse().or(without_port) {
        Ok(addr) => is_local_address(addr),
        Err(_) => matches!(addr.split(':').next(), Some("unix" | "localhost")),
    }
}

/// Connects to an agent. The error message explains how to correct the address or the auth key.
pub(super) fn connect_to(agent: &ClientConfig) -> Result<Client, Failure> {
    Client::connect(agent).map_err(|error| explain_connect_error(agent, &error))
}

/// Connects like [`connect`], but gives an agent that has just been started a moment to open its RPC port.
pub(super) fn connect_to_starting_agent(flags: &Flags) -> Result<Client, Failure> {
    let agent = client_config(flags);
    let start = Instant::now();
    loop {
        match Client::connect(&agent) {
            Err(error) if has_no_listener(&error) && start.elapsed() < LISTENER_TIMEOUT => {
                std::thread::sleep(POLL_INTERVAL);
            }
            result => return result.map_err(|error| explain_connect_error(&agent, &error)),
        }
    }
}

pub(super) fn explain_connect_error(agent: &ClientConfig, error: &ClientError) -> Failure {
    let advice = if has_no_listener(error) { NO_LISTENER } else { "" };
    let rejected = match error {
        ClientError::Resolve { .. } | ClientError::Connect { .. } | ClientError::NoAgent { .. } => {
            (ADDR_VARIABLE, agent.addr.clone())
        }
        _ => (AUTH_VARIABLE, agent.auth_key.to_string()),
    };
    Failure::with_context(
        "Error connecting to Serf agent",
        format!("{error}{}{advice}", rejected_value_hints(rejected, env_variable)),
    )
}

/// Returns whether the connection failed because no process listens at the address.
pub(super) fn has_no_listener(error: &ClientError) -> bool {
    use std::io::ErrorKind::{ConnectionRefused, NotFound};
    matches!(error, ClientError::Connect { error, .. } if [ConnectionRefused, NotFound].contains(&error.kind()))
}

/// Returns hints to append to the error message for a rejected value. The hints point out any lookalike Unicode
/// character in the value, and name the environment variable if the value came from one.
fn rejected_value_hints((name, value): (&str, String), environment: impl Fn(&str) -> Option<Text>) -> String {
    let is_from = environment(name).is_some_and(|text| !text.is_empty() && text.to_lossy() == value);
    lookalike_hint(&value) + &if is_from { format!(" (from {name})") } else { String::new() }
}

fn env_variable(name: &str) -> Option<Text> {
    Some(std::env::var_os(name)?.into_vec().into())
}

/// Waits for the next record of an endless stream, such as events or log lines. Returns an error if the agent ends the
/// stream.
pub(super) fn next_record(client: &mut Client) -> Result<Record, Failure> {
    match client.next_record(None) {
        Ok(Some((_, record))) => Ok(record),
        Ok(None) | Err(ClientError::Closed | ClientError::Io(_)) => Err(Failure::Message(
            "\nRemote side ended the monitor! This usually means that the\n\
             remote side has exited or crashed."
                .into(),
        )),
        Err(error) => Err(Failure::from_request("Error reading from the agent", error)),
    }
}

/// Reads the RPC address and the auth key from the flags, falling back to the environment.
///
/// An empty environment variable is treated as unset. An empty flag is used as given, as in HashiCorp's Serf, so that
/// `-rpc-addr="$UNSET"` fails instead of sending the command to the default agent.
fn client_config_with_env(flags: &Flags, environment: impl Fn(&str) -> Option<Text>) -> ClientConfig {
    let pick = |flag, variable: &str| {
        let given = flags.text_value(flag).cloned();
        given.or_else(|| environment(variable).filter(|text| !text.is_empty()))
    };
    let addr = pick(&RPC_ADDR, ADDR_VARIABLE).map_or_else(|| DEFAULT_ADDR.to_string(), |a| a.to_string());
    ClientConfig { auth_key: pick(&RPC_AUTH, AUTH_VARIABLE).unwrap_or_default(), ..ClientConfig::new(addr) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::leave::COMMAND as LEAVE;
    use crate::config::{Parsed, parse_arguments};

    #[test]
    fn flags_take_precedence_over_environment_and_defaults() {
        let both = |name: &str| Some(if name == "SERF_RPC_ADDR" { "env:1".into() } else { "envkey".into() });
        let empty = |_: &str| Some(Text::default());
        let nothing = |_: &str| None;
        let flags =
            |arguments: &[&str]| match parse_arguments(&LEAVE, arguments.iter().map(Into::into).collect()) {
                Ok(Parsed::Run(flags)) => flags,
                other => panic!("{other:?}"),
            };
        let check =
            |arguments: &[&str], environment: &dyn Fn(&str) -> Option<Text>, expected: (&str, &str)| {
                let found = client_config_with_env(&flags(arguments), environment);
                assert_eq!((found.addr.as_str(), &*found.auth_key.to_lossy()), expected, "{arguments:?}");
            };
        check(&["-rpc-addr=flag:1", "-rpc-auth=key"], &both, ("flag:1", "key"));
        check(&[], &both, ("env:1", "envkey"));
        check(&["-rpc-addr=", "-rpc-auth="], &both, ("", ""));
        check(&[], &empty, (DEFAULT_ADDR, ""));
        check(&[], &nothing, (DEFAULT_ADDR, ""));
    }

    #[test]
    fn error_names_the_environment_variable_with_the_rejected_value() {
        let hint = |value: &str| {
            rejected_value_hints((AUTH_VARIABLE, value.to_string()), |_| Some("key\u{a0}".into()))
        };
        assert_eq!(hint("key\u{a0}"), " (it has a no-break space, U+00A0) (from SERF_RPC_AUTH)");
        assert_eq!(hint("other"), "");
        assert_eq!(rejected_value_hints((AUTH_VARIABLE, String::new()), |_| Some(Text::default())), "");
    }
}
