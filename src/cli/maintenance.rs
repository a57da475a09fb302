//! `serf maintenance`: takes this host out of service in all its health checks and elections, or puts it back into
//! service.
//!
//! The agent has no separate maintenance mode. The command only sets and deletes tags, as `serf tags` would.

mod host;
mod last_host;

use super::connection::{RPC_ADDR, RPC_AUTH, agent_query_error, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::election::DEFAULT_SCRIPT_LIMIT;
use crate::model::compact::CollectMap;
use crate::model::{ResultTag, Text, format_duration};
use crate::rpc::Client;
use crate::rpc::record::TagsCall;
use host::{Election, Host, Others};
use last_host::refuse_last_passing_host;
use std::time::{Duration, Instant};

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "maintenance",
    arguments: "[options] [on|off]",
    operands: Operands::Words(&["on", "off"]),
    synopsis: "Takes this host out of service, or returns it",
    about: "'on' sets the tags of all checks and elections of this host to 'maintenance', and waits until other \
            members lead the elections. If no other member takes over, it fails, and the host stays in service. \
            'off' ends the maintenance. Without an argument, the command only shows the state.",
    options: &[FORCE.spec, TIMEOUT.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const FORCE: Flag<bool> = option(
    SettingKind::Switch,
    "--force",
    "With 'on', take this host out of service even if that leaves an election without a leader, or a check \
     without a passing member. With 'off', also end the drain that a failed rollout has left.",
)
.into_flag();

/// Default of `-timeout`. It covers this host's `stop` script, the election, and the successor's `start` script.
const DEFAULT_TIMEOUT: Duration =
    DEFAULT_SCRIPT_LIMIT.saturating_mul(2).saturating_add(Duration::from_secs(20));
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const TIMEOUT: Flag<Duration> = option(
    SettingKind::Duration,
    "--timeout",
    "Fail if the change is not complete after this time. Raise it if the scripts of an election take longer.",
)
.default(DefaultValue::Duration(DEFAULT_TIMEOUT))
.into_flag();

#[derive(Clone, Copy, PartialEq, Eq)]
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
    let force = flags.is_enabled(&FORCE);
    let timeout = flags.duration_value(&TIMEOUT).unwrap_or(DEFAULT_TIMEOUT);
    let after = match request {
        Request::Show => before.clone(),
        Request::Begin if force => begin_by_force(&mut client, &before, timeout)?,
        Request::Begin => begin(&mut client, &before, timeout)?,
        Request::End => {
            if !force {
                refuse_to_end_drains(&before)?;
            }
            end(&mut client, &before, timeout)?
        }
    };
    after.print(&before, console)?;
    after.warnings().iter().for_each(|warning| console.warn(&console.error_reader.escape(warning)));
    if request == Request::Begin && !force {
        check_has_stopped(&after)?;
    }
    Ok(())
}

/// Fails if the `stop` script of an election has failed, or is still running.
fn check_has_stopped(host: &Host) -> Result<(), Failure> {
    let (name, state) = match (host.failed_stop(), host.overdue_stop()) {
        (Some(name), _) => (name, "has failed"),
        (None, Some(name)) => (name, "is still running"),
        (None, None) => return Ok(()),
    };
    Err(Failure::Message(format!(
        "The script 'stop' of '{name}' {state}, so this host may still act as a leader. See: serf status"
    )))
}

/// Takes the host out of service, and waits for other members to take over its elections. Returns the resulting state.
/// If a handover fails, the host is put back into service, so that the election is not left without a leader.
fn begin(client: &mut Client, before: &Host, timeout: Duration) -> Result<Host, Failure> {
    let is_needed = |election: &Election| !election.is_in_maintenance() && election.others < Others::Ready;
    if let Some((name, _)) = before.elections.iter().find(|(_, election)| is_needed(election)) {
        return Err(Failure::Message(format!(
            "Nothing was changed, because no other live member leads '{name}' or is standby there. See: serf status. \
             To go on anyway, add -force."
        )));
    }
    refuse_last_passing_host(client, before)?;
    // Skip, for now, the health checks that a rollout has taken out of service (tag `drained`). If the leader handover
    // below fails, this function rolls back by deleting the tags that it has set. For a drained check, that would
    // wrongly put it back into service.
    let added = set_tags(client, before, before.undrained_names())?;
    // Also stop waiting if no successor is left. A successor can drop out because its `start` script fails, or because
    // it is put into maintenance too.
    let has_ended = |election: &Election| election.is_handed_over() || election.others == Others::Unable;
    // After a failure, another member can lead while this host's `stop` script is still running.
    let is_done = |host: &Host| host.elections.values().all(has_ended) && host.overdue_stop().is_none();
    let after = wait_for(client, timeout, is_done)?;
    let Some((name, election)) = after.elections.iter().find(|(_, election)| !election.is_handed_over())
    else {
        set_tags(client, &after, after.drained_checks())?;
        return Host::fetch(client).map_err(agent_query_error);
    };
    let outcome = if added.contains(name) {
        "The change was undone"
    } else {
        "To lead again, run 'serf maintenance off'"
    };
    change_tags(client, &TagsCall { delete_tags: added, ..TagsCall::default() })?;
    let cause = match election.others {
        Others::Unable => format!("No other member can take over '{name}'"),
        _ => format!("No other member has taken over '{name}' within {}", format_duration(timeout)),
    };
    Err(Failure::Message(format!("{cause}. {outcome}. See: serf status")))
}

/// Takes the host out of service even if no other member can take over its elections. Waits for a handover only where a
/// successor exists.
fn begin_by_force(client: &mut Client, before: &Host, timeout: Duration) -> Result<Host, Failure> {
    set_tags(client, before, before.undrained_names().chain(before.drained_checks()))?;
    let has_ended =
        |it: &Election| it.is_handed_over() || it.is_in_maintenance() && it.others == Others::Unable;
    let after = wait_for(client, timeout, |host| host.elections.values().all(has_ended))?;
    match after.elections.iter().find(|(_, election)| !has_ended(election)) {
        Some((name, _)) => Err(Failure::Message(format!(
            "The maintenance has begun, but no other member has taken over '{name}' within {}. See: serf status",
            format_duration(timeout)
        ))),
        None => Ok(after),
    }
}

/// Sets the tags in `names` to `maintenance`. Returns the names of the tags that were not already set to `maintenance`.
fn set_tags<'a>(
    client: &mut Client,
    before: &Host,
    names: impl Iterator<Item = &'a Text>,
) -> Result<Vec<Text>, Failure> {
    let tags = names.map(|name| (name.clone(), ResultTag::Maintenance.as_str().into())).collect_map();
    let call = TagsCall { tags, delete_tags: Vec::new() };
    if !call.tags.is_empty() {
        change_tags(client, &call)?;
    }
    Ok(call
        .tags
        .into_keys()
        .filter(|name| !before.names_in_maintenance().any(|known| known == name))
        .collect())
}

/// Fails if a health check is in maintenance and has also been taken out of service (drained) by a rollout.
///
/// Ending the maintenance would put the check back into service, although the rollout is still running or has failed.
/// The user may not know about the rollout, because the check's tag shows only `maintenance`.
fn refuse_to_end_drains(host: &Host) -> Result<(), Failure> {
    match host.names_in_maintenance().find(|name| host.is_drained(name)) {
        Some(name) => Err(Failure::Message(format!(
            "Nothing was changed, because a rollout has drained '{name}', and is running or has failed (see: serf \
             jobs). After a failure, repair this host first: repeat the rollout, or add -force."
        ))),
        None => Ok(()),
    }
}

/// Ends the maintenance. Returns the state of the host afterwards.
fn end(client: &mut Client, before: &Host, timeout: Duration) -> Result<Host, Failure> {
    let checks =
        before.checks.iter().filter(|(_, tag)| **tag == Some(ResultTag::Maintenance)).map(|(name, _)| name);
    // Delete the tags of all elections, not just those that show `maintenance`. A leader that was just put into
    // maintenance still shows its old role until its `stop` script has finished.
    let delete_tags = checks.chain(before.elections.keys()).cloned().collect();
    change_tags(client, &TagsCall { delete_tags, ..TagsCall::default() })?;
    // Wait until the host is back in service. A check that a rollout had also taken out of service goes from
    // `maintenance` through `drained` to its real result, so wait until both values are gone.
    let after = wait_for(client, timeout, |host| {
        let is_drained = |name| host.checks.get(name) == Some(&Some(ResultTag::Drained));
        host.names_in_maintenance().next().is_none() && !before.names_in_maintenance().any(is_drained)
    })?;
    if let Some(name) = after.names_in_maintenance().next() {
        let timeout = format_duration(timeout);
        return Err(Failure::Message(format!(
            "'{name}' is still in maintenance after {timeout}. See: serf status"
        )));
    }
    Ok(after)
}

fn change_tags(client: &mut Client, call: &TagsCall) -> Result<(), Failure> {
    client.call(call).map_err(|e| Failure::from_request("Error setting tags", e))
}

/// Polls the agent until the state meets a condition, or until the timeout. Returns the last state.
fn wait_for(
    client: &mut Client,
    timeout: Duration,
    is_done: impl Fn(&Host) -> bool,
) -> Result<Host, Failure> {
    let start = Instant::now();
    loop {
        let host = Host::fetch(client).map_err(agent_query_error)?;
        if is_done(&host) || start.elapsed() >= timeout {
            return Ok(host);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
