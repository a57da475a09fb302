//! `serf leader`: prints the leader of an election, or checks whether this host is the leader.

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::model::{Text, format_duration, parse_duration};
use crate::node::leader::{Role, choose_leader};
use crate::rpc::record::{MembersFilteredCall, Stats};
use crate::rpc::{Client, ClientError};
use serde::Serialize;
use std::time::{Duration, Instant};

/// Interval at which `-wait` polls the agent for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "leader",
    arguments: "[options] election",
    operands: Operands::Others,
    synopsis: "Shows the leader of an election",
    about: "Prints the name of the leader of an election, for example the member with a floating address. The \
            exit status is 1 if there is no leader. 'serf help elections' explains how to set up an election.",
    options: &[IS_SELF.spec, WAIT.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const IS_SELF: Flag<bool> = option(
    SettingKind::Switch,
    "--self",
    "Check whether this host is the leader, and print nothing. The exit status is 0 if it is. With 'serf \
     leader -self -wait=30s vip && backup', a cron job runs on one host only.",
)
.into_flag();

const WAIT: Flag<Duration> = option(
    SettingKind::Duration,
    "--wait",
    "Wait for up to this time until there is a leader, for example '30s'. On a host that takes part in the \
     election, a leader counts only if the voters have confirmed it after the command has started.",
)
.into_flag();

#[derive(Serialize)]
struct Leader<'a> {
    leader: &'a str,
}

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let [election] = flags.rest.as_slice() else {
        return Err(Failure::Misuse("Exactly one election must be specified".into()));
    };
    let (is_self, wait) = (flags.is_enabled(&IS_SELF), flags.duration_value(&WAIT).unwrap_or_default());
    let started = Instant::now();
    let mut client = connect(flags)?;
    loop {
        // With `-wait`, only a leader that was confirmed after this command started counts. Measure the elapsed time
        // before the request, so that a slow reply cannot make an older confirmation pass this test.
        let waited = started.elapsed();
        let stats = client.stats().map_err(agent_query_error)?;
        let entry = |group: &str| stats.get(group)?.get(election);
        let age = entry("leader_confirmed").map(|age| parse_duration(&age.to_lossy()));
        let is_current =
            wait.is_zero() || age.as_ref().is_none_or(|age| age.as_ref().is_ok_and(|age| *age < waited));
        if is_self && let Some(state) = entry("leader") {
            // Check the agent's election state rather than its election tag, because the tag is updated only some time
            // after the agent has lost its quorum.
            if is_current && state.starts_with("active") {
                return Ok(());
            }
            // Agents of earlier releases do not report `leader_confirmed`, so their leader is looked up in the tags.
            if wait.is_zero()
                || is_current
                    && (age.is_some() || find_leader_by_tags(&mut client, election, &stats)?.is_some())
            {
                return Err(Failure::Printed);
            }
        } else if is_self {
            // An agent that is starting has the tag of its election shortly before it has a state in the election.
            if entry("tags").is_none_or(|role| *role != Role::Changing.as_str()) {
                return Err(Failure::Message(format!(
                    "This host takes no part in the election '{election}'"
                )));
            }
        } else if is_current && let Some(name) = find_leader_by_tags(&mut client, election, &stats)? {
            console.print_json(&Leader { leader: &name.to_lossy() })?;
            return console.print_line(console.reader.escape(&name));
        }
        if waited >= wait {
            let after =
                if wait.is_zero() { String::new() } else { format!(" after {}", format_duration(wait)) };
            return Err(Failure::Message(format!("The election '{election}' has no leader{after}")));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn agent_query_error(error: ClientError) -> Failure {
    Failure::with_context("Error querying agent", error)
}

/// Returns the live member whose tag for this election is `active`. If there are several, prefers a member that is not
/// suspected.
fn find_leader_by_tags(client: &mut Client, election: &Text, stats: &Stats) -> Result<Option<Text>, Failure> {
    let tags = [(election.clone(), "active".into())].into();
    let filter = MembersFilteredCall { tags, status: "alive".into(), ..MembersFilteredCall::default() };
    let is_suspected =
        |name: &Text| stats.get("suspected_leaders").is_some_and(|group| group.contains_key(name));
    let names =
        client.members_filtered(&filter).map_err(agent_query_error)?.into_iter().map(|member| member.name);
    Ok(choose_leader(names, |name| (is_suspected(name), name.clone())))
}
