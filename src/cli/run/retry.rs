//! `serf run -retry`: selects the members on which an earlier run did not succeed, using the job history that
//! `serf jobs` shows.

use super::flags::{has_rollout_flag, inherit_flags};
use crate::cli::connection::agent_query_error;
use crate::cli::console::{Console, Failure};
use crate::cli::survey::ask_for_histories;
use crate::config::Flags;
use crate::model::compact::CollectSet;
use crate::model::{JobResult, RunLabel, Text};
use crate::rpc::Client;
use crate::rpc::record::{JobsCall, RunCall};
use crate::runs::{RunState, RunSummary, TargetState, TargetSummary, choose_runs, summarize_runs};
use std::collections::BTreeSet;

pub(super) enum Retry {
    /// The script has succeeded on all members of the earlier run, so there is nothing to retry.
    Unneeded,
    /// Request that reruns the handler. Its member filter is never empty, because an empty filter would select all
    /// members.
    Call(Box<RunCall>),
}

/// How `-retry` treats a member, based on that member's result in the earlier run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Succeeded,
    Repeat,
    /// The result was lost. The script may have succeeded, so it is not rerun automatically.
    Lost,
    Unfinished,
}

fn judge(state: &TargetState) -> Verdict {
    match state {
        TargetState::Ended(outcome) => judge_result(outcome.result),
        TargetState::Running | TargetState::Waiting => Verdict::Unfinished,
    }
}

fn judge_result(result: JobResult) -> Verdict {
    match result {
        JobResult::Ok => Verdict::Succeeded,
        JobResult::Lost => Verdict::Lost,
        JobResult::Failed
        | JobResult::Timeout
        | JobResult::NoHandler
        | JobResult::Down
        | JobResult::Skipped => Verdict::Repeat,
    }
}

/// Selects the members on which to retry run `id`, and takes over its flags. Prints a warning about members that did not
/// succeed but are not retried.
pub(super) fn select_members(
    client: &mut Client,
    id: u32,
    call: &RunCall,
    flags: &Flags,
    console: &mut Console<'_>,
) -> Result<Retry, Failure> {
    let run = fetch_run(client, id, call)?;
    if run.label.is_payload_cut {
        console.warn(b"the record has only the beginning of the payload, so the rest was not compared");
    }
    let mut open: Vec<_> = run.targets.iter().filter(|it| judge(&it.state) != Verdict::Succeeded).collect();
    let repaired =
        find_later_successes(client, &run.label, open.iter().map(|it| it.name.clone()).collect_set())?;
    warn_of_omission("a later run has succeeded there", &repaired.iter().collect::<Vec<_>>(), console);
    open.retain(|it| !repaired.contains(&it.name));
    if run.state == RunState::Ended && open.is_empty() {
        return Ok(Retry::Unneeded);
    }
    let with_verdict = |verdict| -> Vec<&Text> {
        open.iter().filter(|it| judge(&it.state) == verdict).map(|it| &it.name).collect()
    };
    warn_of_omission(
        "the result is lost, and the script may have run",
        &with_verdict(Verdict::Lost),
        console,
    );
    warn_of_omission("the earlier run is still running there", &with_verdict(Verdict::Unfinished), console);
    let members = client.members().map_err(agent_query_error)?.into_iter().map(|it| it.name).collect_set();
    let (known, removed): (Vec<_>, Vec<_>) =
        with_verdict(Verdict::Repeat).into_iter().partition(|name| members.contains(*name));
    warn_of_omission("the cluster no longer has such a member", &removed, console);
    let (named, others): (Vec<_>, Vec<_>) =
        known.into_iter().partition(|name| call.filter_nodes.is_empty() || call.filter_nodes.contains(name));
    warn_of_omission("-node does not match", &others, console);
    if named.is_empty() {
        return Err(Failure::Message(format!(
            "Nothing has run, because no member is left to try again. See: serf jobs {id:08x}"
        )));
    }
    let mut retry = RunCall { filter_nodes: named.into_iter().cloned().collect(), ..call.clone() };
    match run.flags.clone() {
        Some(earlier) => inherit_flags(&mut retry, earlier, flags),
        None if has_rollout_flag(flags) => {}
        None => {
            return Err(Failure::Message(format!(
                "Cannot retry the run {id:08x}: an earlier release has recorded it without its flags. Repeat them, such \
                 as -batch, -check and -drain. For all members at once, add -batch=100%."
            )));
        }
    }
    Ok(Retry::Call(Box::new(retry)))
}

/// Returns the members among `open` whose latest run of the handler came after the run with `label`, had the same
/// payload, and has succeeded. The runs are ordered as in `serf jobs`.
fn find_later_successes(
    client: &mut Client,
    label: &RunLabel,
    mut open: BTreeSet<Text>,
) -> Result<BTreeSet<Text>, Failure> {
    let mut repaired = BTreeSet::new();
    let outlines = ask_for_histories(client, &JobsCall::default())?.histories;
    for ids in choose_runs(&outlines, Some(&open), usize::MAX) {
        let request = JobsCall { runs: ids.iter().map(|id| id.0).collect(), ..JobsCall::default() };
        for run in summarize_runs(&ask_for_histories(client, &request)?.histories, Some(&open)) {
            if run.label.date <= label.date {
                return Ok(repaired);
            }
            let is_same_work = run.label.payload == label.payload && !run.label.is_payload_cut;
            // A rollout can stop because a member has broken after its success.
            let is_trusted = !matches!(run.state, RunState::Stopped(_));
            for target in
                run.targets.iter().filter(|it| run.label.handler == label.handler && may_have_run(it))
            {
                let is_latest = open.remove(&target.name);
                if is_latest && is_same_work && is_trusted && judge(&target.state) == Verdict::Succeeded {
                    repaired.insert(target.name.clone());
                }
            }
        }
    }
    Ok(repaired)
}

fn may_have_run(target: &TargetSummary) -> bool {
    match &target.state {
        TargetState::Ended(outcome) => {
            !matches!(outcome.result, JobResult::Skipped | JobResult::Down | JobResult::NoHandler)
        }
        TargetState::Running => true,
        TargetState::Waiting => false,
    }
}

/// Warns about members that should be retried, but that the agent has excluded because of `-tag` or `-status`. This is
/// common, because a failure often changes a member's tags.
pub(super) fn warn_of_filtered_members(call: &RunCall, targets: &[Text], console: &mut Console<'_>) {
    let targets = targets.iter().cloned().collect_set();
    let others: Vec<_> = call.filter_nodes.iter().filter(|name| !targets.contains(*name)).collect();
    warn_of_omission("-tag or -status does not match", &others, console);
}

fn warn_of_omission(why: &str, names: &[&Text], console: &mut Console<'_>) {
    if !names.is_empty() {
        let names = console.error_reader.format_name_list(names);
        console.warn(&[b"-retry leaves out ", &*names, b", because ", why.as_bytes()].concat());
    }
}

/// Fetches the record of run `id`. Fails if that run cannot be retried with `call`, for example because the handler or
/// the payload differs.
fn fetch_run(client: &mut Client, id: u32, call: &RunCall) -> Result<RunSummary, Failure> {
    // The `-node` names do not filter the reply. They are sent only to catch typos: the agent rejects an unknown name.
    let request = JobsCall { id: Some(id), filter_nodes: call.filter_nodes.clone(), ..JobsCall::default() };
    let responses = ask_for_histories(client, &request)?;
    let refuse = |why: &str| Err(Failure::Message(format!("Cannot retry the run {id:08x}: {why}")));
    if responses.reply.restricted {
        return refuse("this user may only read (see rpc_users). Use sudo.");
    }
    let Some(run) = summarize_runs(&responses.histories, None).pop() else {
        return refuse("no record of it was found. 'serf jobs' lists the ids.");
    };
    let label = &run.label;
    let recorded = label.payload.as_bytes();
    let is_same_payload =
        call.payload.starts_with(recorded) && label.is_payload_cut == (call.payload.len() > recorded.len());
    if label.handler != call.name {
        refuse(&format!("it had the handler '{}'.", label.handler))
    } else if !is_same_payload {
        refuse(&format!("it had another payload, '{:.64}'.", label.payload))
    } else if run.state == RunState::Unknown {
        refuse(&format!(
            "only its caller '{}' had the list of all targets, and has not sent it. Use -node instead of -retry.",
            label.caller
        ))
    } else if let RunState::Stopped(why) = &run.state
        && run.targets.iter().any(|it| judge(&it.state) == Verdict::Succeeded)
    {
        // Refuse to retry a rollout that stopped after it had succeeded on some members. It may have stopped because
        // the deployed change later crashed one of those members. A retry skips successful members, so it would miss
        // the damage and break the next host too.
        refuse(&format!(
            "it has stopped ({why}), and a retry would overlook members that broke after their success. \
             When these are healthy, leave out -retry, or use -node instead."
        ))
    } else {
        Ok(run)
    }
}
