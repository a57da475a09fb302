//! `serf run -retry`: selects the members on which an earlier run did not succeed, using the job history that
//! `serf jobs` shows.

use crate::cli::connection::agent_query_error;
use crate::cli::console::{Console, Failure};
use crate::cli::survey::ask_for_histories;
use crate::model::compact::CollectSet;
use crate::model::{JobResult, Text};
use crate::rpc::Client;
use crate::rpc::record::{JobsCall, RunCall};
use crate::runs::{RunState, RunSummary, TargetState, summarize_runs};

pub(super) enum Retry {
    /// The earlier run succeeded, so there is nothing to retry.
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

/// Selects the members on which to retry run `id`. Prints a warning about members that did not succeed but are not
/// retried.
pub(super) fn select_members(
    client: &mut Client,
    id: u32,
    call: &RunCall,
    console: &mut Console<'_>,
) -> Result<Retry, Failure> {
    let run = fetch_run(client, id, call)?;
    if run.label.is_payload_cut {
        console.warn(b"the record has only the beginning of the payload, so the rest was not compared");
    }
    let with_verdict = |verdict| -> Vec<&Text> {
        run.targets.iter().filter(|it| judge(&it.state) == verdict).map(|it| &it.name).collect()
    };
    if run.state == RunState::Ended && with_verdict(Verdict::Succeeded).len() == run.targets.len() {
        return Ok(Retry::Unneeded);
    }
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
    let filter_nodes = named.into_iter().cloned().collect();
    Ok(Retry::Call(Box::new(RunCall {
        filter_nodes,
        batch: choose_batch(&run, call, console),
        ..call.clone()
    })))
}

/// Returns the batch size for a retry. The history does not record whether the earlier run used `-batch`. If that run
/// skipped members, it probably did, so the retry defaults to one member at a time.
fn choose_batch(run: &RunSummary, call: &RunCall, console: &mut Console<'_>) -> String {
    let is_skipped =
        |state: &TargetState| matches!(state, TargetState::Ended(it) if it.result == JobResult::Skipped);
    if !call.batch.is_empty() || !run.targets.iter().any(|it| is_skipped(&it.state)) {
        return call.batch.clone();
    }
    console.warn(
        b"the earlier run has skipped members, so this one uses -batch=1; for all at once, add -batch=100%. \
          -check and -drain are not kept from the earlier run",
    );
    "1".into()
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
