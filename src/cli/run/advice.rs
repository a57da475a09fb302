//! Chooses the advice that `serf run` prints after a failed run.

use super::flags::{COMMAND, EXPECT, RETRY, TAG};
use super::report::Report;
use crate::cli::connection::{RPC_AUTH, connect};
use crate::config::Flags;
use crate::config::options::SettingKind;
use crate::model::{JobResult, Status, TagKind, TagTally, Text};
use crate::rpc::record::{MemberInfo, RunCall};

/// Advice to print if a selected member is down. It deliberately suggests no retry command, because the script may have
/// brought that member down, and would do the same to the next one.
const MEMBER_IS_DOWN: &str = "A selected member is down. Repair or start it first. If it will not return, run 'sudo serf \
                              force-leave -prune NAME'. To leave it out, add -status=alive, unless this script has \
                              brought it down.";
const SELECT_BY_NAME: &str = "After the repair, select the remaining members with -node.";

/// State of the connection over which a run was started.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Connection {
    Intact,
    /// The connection broke, probably because the agent restarted. The agent's record of the run may differ from this
    /// command's report.
    Broken,
}

/// Returns the advice for a run that has failed.
pub(super) fn advise(
    flags: &Flags,
    call: &RunCall,
    report: &Report,
    connection: Connection,
) -> Option<String> {
    let results = report.results();
    let Some(id) = &report.id else {
        return results.contains(&JobResult::Down).then(|| MEMBER_IS_DOWN.into());
    };
    let has_only = |wanted: [JobResult; 2]| results.iter().all(|result| wanted.contains(result));
    if results.contains(&JobResult::Down) && has_only([JobResult::Down, JobResult::Skipped]) {
        return Some(format!("The run {id} has started no script. {MEMBER_IS_DOWN}"));
    }
    let failure = format!("The run {id} has failed (see: serf jobs {id}).");
    if has_only([JobResult::Ok, JobResult::Lost]) {
        return Some(failure);
    }
    // The rollout stopped after it had succeeded on some members. `-retry` refuses such runs, so do not suggest it.
    if report.stop_reason.is_some() && results.contains(&JobResult::Ok) {
        return Some(format!(
            "{failure} Repeat the rollout only after the repair, when all members that it has changed are healthy."
        ));
    }
    let members = match connection {
        Connection::Intact => connect(flags).ok().and_then(|mut client| client.members().ok()),
        Connection::Broken => None,
    };
    let Some(members) = members else { return Some(format!("{failure} {SELECT_BY_NAME}")) };
    // The result `down` marks only members that were down before the run. To find members that went down during the
    // run, also check the current member list.
    let is_down = |it: &MemberInfo| it.status != Status::Alive.as_str() && report.has_result_of(&it.name);
    if results.contains(&JobResult::Down) || members.iter().any(is_down) {
        return Some(format!("{failure} {MEMBER_IS_DOWN}"));
    }
    if let Some(election) = call.filter_tags.keys().find(|key| is_election(key, &members)) {
        return Some(format!(
            "{failure} The roles in the election '{election}' can change. {SELECT_BY_NAME}"
        ));
    }
    Some(format!("{failure} After the repair, try again with:\n    {}", format_retry(flags, id)))
}

fn is_election(key: &Text, members: &[MemberInfo]) -> bool {
    let mut tally = TagTally::default();
    let present = members.iter().filter(|member| member.status != Status::Left.as_str());
    present.filter_map(|member| member.tags.get(key)).for_each(|value| tally.add(value.as_bytes()));
    tally.kind_for_report() == TagKind::Election
}

fn format_retry(flags: &Flags, id: &str) -> String {
    // Copy the original flags, except those that would break the retry. `-expect` would fail, because a retry selects
    // fewer members. `-tag` could miss a failed member whose tag has changed to `drained`. Dropping `-tag` selects no
    // extra members, because `-retry` is limited to those of the original run.
    let omitted = [RPC_AUTH.spec.name(), RETRY.spec.name(), EXPECT.spec.name(), TAG.spec.name()];
    let mut options: Vec<(&str, Text)> =
        flags.given().filter(|(name, _)| !omitted.contains(name)).cloned().collect();
    options.push((RETRY.spec.name(), id.into()));
    format_command(&options, &flags.rest)
}

/// Formats a `serf run` command line, quoted so that it can be pasted into a shell.
fn format_command(options: &[(&str, Text)], operands: &[Text]) -> String {
    let mut words = vec!["serf run".to_string()];
    for (name, value) in options {
        let is_switch = COMMAND.find_option(name).is_some_and(|it| matches!(it.kind, SettingKind::Switch));
        words.push(if is_switch && *value == "true" {
            format!("-{name}")
        } else {
            format!("-{name}={}", value.quote_for_shell())
        });
    }
    if operands.iter().any(|word| word.starts_with("-") && *word != "-") {
        words.push("--".into());
    }
    words.extend(operands.iter().map(Text::quote_for_shell));
    words.join(" ")
}
