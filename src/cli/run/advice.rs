//! The next step that `serf run` advises after a failure.

use super::flags::{COMMAND, EXPECT, RETRY, STATUS, TAG};
use super::report::Report;
use crate::cli::connection::RPC_AUTH;
use crate::config::Flags;
use crate::config::options::SettingKind;
use crate::model::{JobResult, Text};
use crate::rpc::record::RunCall;

/// State of the connection over which a run was started.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Connection {
    Intact,
    /// The agent has probably restarted, so its record can differ from the report.
    Broken,
}

/// Returns the advice for a run that has failed. `id` is `None` if the agent reports no ids.
pub(super) fn advise(
    flags: &Flags,
    call: &RunCall,
    id: Option<u32>,
    report: &Report,
    connection: Connection,
) -> Option<String> {
    let results = report.results();
    // A dry run has no record.
    let id = id.filter(|_| !call.dry_run).map(|id| format!("{id:08x}"));
    let has_only = |wanted: [JobResult; 2]| results.iter().all(|result| wanted.contains(result));
    let is_blocked = results.contains(&JobResult::Down) && results.contains(&JobResult::Skipped);
    let mut options: Vec<(&str, Text)> =
        flags.given().filter(|(name, _)| *name != RPC_AUTH.spec.name()).cloned().collect();
    if is_blocked {
        options.retain(|(name, _)| *name != STATUS.spec.name());
        options.push((STATUS.spec.name(), "alive".into()));
    }
    if is_blocked && has_only([JobResult::Down, JobResult::Skipped]) {
        let run = id.map(|id| format!("The run {id} has started no script. ")).unwrap_or_default();
        let command = format_command(&options, &flags.rest);
        return Some(format!(
            "{run}To leave the members that are down for a later run with -node, use:\n    {command}"
        ));
    }
    let id = id?;
    let failure = format!("The run {id} has failed (see: serf jobs {id}).");
    if has_only([JobResult::Ok, JobResult::Lost]) {
        return Some(failure);
    }
    // `-retry` refuses such a run.
    if report.stop_reason.is_some() && results.contains(&JobResult::Ok) {
        return Some(format!(
            "{failure} Repeat the rollout only after the repair, when all members that it has changed are healthy."
        ));
    }
    if connection == Connection::Broken {
        return Some(format!("{failure} After the repair, select the remaining members with -node."));
    }
    // A retry selects fewer members than `-expect` demands. `-tag` could leave out a member that its failure has
    // drained, and the record limits the members anyway.
    options.retain(|(name, _)| ![RETRY.spec.name(), EXPECT.spec.name(), TAG.spec.name()].contains(name));
    options.push((RETRY.spec.name(), id.into()));
    Some(format!(
        "{failure} After the repair, try again with:\n    {}",
        format_command(&options, &flags.rest)
    ))
}

/// Returns a command line for a shell.
fn format_command(options: &[(&str, Text)], operands: &[Text]) -> String {
    let mut words = vec!["serf run".to_string()];
    for (name, value) in options {
        let is_switch = COMMAND.find_option(name).is_some_and(|it| matches!(it.kind, SettingKind::Switch));
        words.push(if is_switch && *value == "true" {
            format!("-{name}")
        } else {
            format!("-{name}={}", quote(value))
        });
    }
    if operands.iter().any(|word| word.starts_with("-") && *word != "-") {
        words.push("--".into());
    }
    words.extend(operands.iter().map(quote));
    words.join(" ")
}

fn quote(word: &Text) -> String {
    let word = word.to_lossy();
    if !word.is_empty()
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%+,-./:=@_".contains(&byte))
    {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
