//! `serf maintenance`: takes all checks and elections of this host out of service, or returns them.
//!
//! The agent has no state for this. The command sets and deletes the same tags as `serf tags` would.

mod host;

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::model::compact::CollectMap;
use crate::model::{ResultTag, Text, format_duration};
use crate::rpc::record::TagsCall;
use crate::rpc::{Client, ClientError};
use host::{Host, Leader};
use std::time::{Duration, Instant};

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "maintenance",
    arguments: "[options] [on|off]",
    operands: Operands::Words(&["on", "off"]),
    synopsis: "Takes this host out of service, or returns it",
    about: "'on' sets the tags of all checks and elections of this host to 'maintenance', and waits until other \
            members lead the elections. It refuses if no other member can take over. 'off' ends the maintenance. \
            Without an argument, the command only shows the state. 'serf help checks' has an example.",
    options: &[FORCE.spec, TIMEOUT.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const FORCE: Flag<bool> = option(
    SettingKind::Switch,
    "--force",
    "With 'on', give up the leadership even if no other member is 'standby'. The election may then have no leader.",
)
.into_flag();

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const TIMEOUT: Flag<Duration> = option(
    SettingKind::Duration,
    "--timeout",
    "Fail if the change is not complete after this time. The command does not undo the change.",
)
.default(DefaultValue::Duration(DEFAULT_TIMEOUT))
.into_flag();

#[derive(Clone, Copy)]
enum Request {
    Show,
    Begin,
    End,
}

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let request = match flags.rest.as_slice() {
        [] => Request::Show,
        [word] if *word == "on" => Request::Begin,
        [word] if *word == "off" => Request::End,
        _ => {
            let why = "Specify 'on', 'off' or nothing. The command changes only the host on which it runs.";
            return Err(Failure::Misuse(why.into()));
        }
    };
    let mut client = connect(flags)?;
    let before = Host::fetch(&mut client).map_err(agent_query_error)?;
    if before.checks.is_empty() && before.elections.is_empty() {
        console
            .warn(b"This host has neither a check nor an election, so it has nothing to take out of service");
        return before.print(&before, console);
    }
    let after = match request {
        Request::Show => before.clone(),
        Request::Begin => begin(&mut client, &before, flags)?,
        Request::End => end(&mut client, &before, flags)?,
    };
    after.print(&before, console)?;
    after.warnings().iter().for_each(|warning| console.warn(&console.error_reader.escape(warning)));
    Ok(())
}

/// Takes the host out of service. Returns its state after the handovers.
fn begin(client: &mut Client, before: &Host, flags: &Flags) -> Result<Host, Failure> {
    let irreplaceable =
        before.elections.iter().filter(|(_, it)| it.leader == Leader::ThisHost && !it.has_successor);
    let irreplaceable: Vec<&Text> = irreplaceable.map(|(name, _)| name).collect();
    if !irreplaceable.is_empty() && !flags.is_enabled(&FORCE) {
        return Err(Failure::Message(format!(
            "Nothing was changed: this host leads {}, and no other live member is standby there. See: serf status. \
             To go on anyway, add -force.",
            quote_names(&irreplaceable)
        )));
    }
    // The end of a maintenance would also end the drain.
    let checks =
        before.checks.iter().filter(|(_, tag)| **tag != Some(ResultTag::Drained)).map(|(name, _)| name);
    let tags = checks
        .chain(before.elections.keys())
        .map(|name| (name.clone(), ResultTag::Maintenance.as_str().into()));
    change_tags(client, &TagsCall { tags: tags.collect_map(), delete_tags: Vec::new() })?;

    let outcome =
        "The maintenance goes on until you run: serf maintenance off. For the reason, see: serf status";
    wait_for(client, flags, outcome, |host| {
        host.elections.iter().find_map(|(name, election)| {
            let expects_leader = before.elections.get(name).is_some_and(|it| it.has_successor);
            match election.leader {
                _ if !election.is_in_maintenance() => Some(format!("This host has not given up '{name}'")),
                Leader::Other(_) => None,
                Leader::ThisHost | Leader::Nobody => {
                    expects_leader.then(|| format!("No other member has taken over '{name}'"))
                }
            }
        })
    })
}

/// Ends the maintenance. Returns the state of the host afterwards.
fn end(client: &mut Client, before: &Host, flags: &Flags) -> Result<Host, Failure> {
    let checks =
        before.checks.iter().filter(|(_, tag)| **tag == Some(ResultTag::Maintenance)).map(|(name, _)| name);
    // All elections are included, because the tag of a leader hides its maintenance until `stop` has ended.
    let delete_tags = checks.chain(before.elections.keys()).cloned().collect();
    change_tags(client, &TagsCall { delete_tags, ..TagsCall::default() })?;
    wait_for(client, flags, "See: serf status", |host| {
        host.names_in_maintenance().next().map(|name| format!("'{name}' has not returned to service"))
    })
}

fn change_tags(client: &mut Client, call: &TagsCall) -> Result<(), Failure> {
    client.call(call).map_err(|e| Failure::from_request("Error setting tags", e))
}

/// Polls the agent until `find_unfinished` describes nothing more. After the timeout, the error has that description,
/// followed by `advice`.
fn wait_for(
    client: &mut Client,
    flags: &Flags,
    advice: &str,
    find_unfinished: impl Fn(&Host) -> Option<String>,
) -> Result<Host, Failure> {
    let timeout = flags.duration_value(&TIMEOUT).unwrap_or(DEFAULT_TIMEOUT);
    let start = Instant::now();
    loop {
        let host = Host::fetch(client).map_err(agent_query_error)?;
        match find_unfinished(&host) {
            None => return Ok(host),
            Some(what) if start.elapsed() >= timeout => {
                return Err(Failure::Message(format!(
                    "{what} within {}. {advice}",
                    format_duration(timeout)
                )));
            }
            Some(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

fn agent_query_error(error: ClientError) -> Failure {
    Failure::from_request("Error querying agent", error)
}

fn quote_names(names: &[&Text]) -> String {
    names.iter().map(|name| format!("'{name}'")).collect::<Vec<_>>().join(" and ")
}
