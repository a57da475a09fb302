//! `serf run -retry`: selects the members on which an earlier run did not succeed, using the job history that
//! `serf jobs` shows.

use super::flags::{has_rollout_flag, inherit_flags};
use crate::cli::connection::agent_query_error;
use crate::cli::console::{Console, Failure};
use crate::cli::survey::ask_for_histories;
use crate::config::Flags;
use crate::model::compact::CollectSet;
use crate::model::{JobResult, Text, shorten_list};
use crate::rpc::Client;
use crate::rpc::record::{JobsCall, RunCall};
use crate::runs::{RunState, RunSummary, TargetState, TargetSummary, choose_runs, summarize_runs};
use std::collections::BTreeSet;

/// Maximum number of members that an error names.
const MAX_LISTED_NAMES: usize = 10;

pub(super) enum Retry {
    /// The script has succeeded on all members of the earlier run, so there is nothing to retry.
    Unneeded,
    Run {
        /// Request that reruns the handler. Its member filter is never empty, because an empty filter would select all
        /// members.
        call: Box<RunCall>,
        /// Error for the members that are left out although their results are unknown.
        incompleteness: Option<Failure>,
    },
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

/// Selects the members on which to retry run `id`, and takes over its flags. Prints a warning about members that did
/// not succeed but are not retried.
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
    let mut retry = call.clone();
    if let Some(earlier) = run.flags.clone() {
        inherit_flags(&mut retry, earlier, flags);
    }
    let mut open: Vec<_> = run.targets.iter().filter(|it| judge(&it.state) != Verdict::Succeeded).collect();
    let repaired =
        find_later_successes(client, &run, &retry, open.iter().map(|it| it.name.clone()).collect_set())?;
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
    let is_named = |name: &&Text| call.filter_nodes.is_empty() || call.filter_nodes.contains(name);
    let (named, others): (Vec<_>, Vec<_>) = known.into_iter().partition(is_named);
    warn_of_omission("-node does not match", &others, console);
    if named.is_empty() {
        return Err(Failure::Message(format!(
            "Nothing has run, because no member is left to try again. See: serf jobs {id:08x}"
        )));
    }
    if run.flags.is_none() && !has_rollout_flag(flags) {
        return Err(Failure::Message(format!(
            "Cannot retry the run {id:08x}: an earlier release has recorded it without its flags. Repeat them, such as \
             -batch, -check and -drain. For all members at once, add -batch=100%."
        )));
    }
    retry.filter_nodes = named.into_iter().cloned().collect();
    let mut unknown = [with_verdict(Verdict::Lost), with_verdict(Verdict::Unfinished)].concat();
    unknown.retain(|name| members.contains(*name) && is_named(name));
    let incompleteness = (!unknown.is_empty()).then(|| {
        let names = shorten_list(unknown.iter(), MAX_LISTED_NAMES);
        Failure::Message(format!(
            "The run {id:08x} still has no result on {names}. See: serf jobs {id:08x}. To run the script there again, \
             use -node instead of -retry."
        ))
    });
    Ok(Retry::Run { call: Box::new(retry), incompleteness })
}

/// Returns the members among `open` whose latest run of the handler came after `earlier`, has done the work of `retry`,
/// and has succeeded.
fn find_later_successes(
    client: &mut Client,
    earlier: &RunSummary,
    retry: &RunCall,
    mut open: BTreeSet<Text>,
) -> Result<BTreeSet<Text>, Failure> {
    let mut repaired = BTreeSet::new();
    let outlines = ask_for_histories(client, &JobsCall::default())?.histories;
    for ids in choose_runs(&outlines, Some(&open), usize::MAX) {
        let request = JobsCall { runs: ids.iter().map(|id| id.0).collect(), ..JobsCall::default() };
        for run in summarize_runs(&ask_for_histories(client, &request)?.histories, Some(&open)) {
            if run.label.date <= earlier.label.date {
                return Ok(repaired);
            }
            let is_repair = makes_up_for(&run, retry) && !has_preceded(&run, earlier);
            for target in run.targets.iter().filter(|it| run.label.handler == retry.name && may_have_run(it))
            {
                let is_latest = open.remove(&target.name);
                if is_latest && is_repair && judge(&target.state) == Verdict::Succeeded {
                    repaired.insert(target.name.clone());
                }
            }
        }
    }
    Ok(repaired)
}

/// Returns whether a success in `run` shows everything that a success in `retry` would.
fn makes_up_for(run: &RunSummary, retry: &RunCall) -> bool {
    let has_same_payload = run.label.payload.as_bytes() == retry.payload && !run.label.is_payload_cut;
    let has_waited = run.flags.as_ref().is_some_and(|flags| {
        (retry.check.is_empty() || flags.check.as_ref() == Some(&retry.check))
            && (flags.reboot || !retry.reboot)
    });
    // A rollout can stop because a member has broken after its success.
    has_same_payload && has_waited && !matches!(run.state, RunState::Stopped(_))
}

/// Returns whether a target of both runs has recorded `run` before `other`. The dates of the runs themselves can be in
/// the wrong order, because they come from the clocks of their callers.
fn has_preceded(run: &RunSummary, other: &RunSummary) -> bool {
    run.targets.iter().any(|target| {
        let at = other.targets.binary_search_by(|it| it.name.cmp(&target.name)).ok();
        target.date.zip(at.and_then(|at| other.targets[at].date)).is_some_and(|(own, other)| own < other)
    })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::RunLabel;
    use std::time::Duration;

    /// Returns a run whose targets `a` and `b` have recorded it at these seconds.
    fn run_recorded_at(seconds: [Option<u64>; 2]) -> RunSummary {
        let target = |(name, second): (&str, Option<u64>)| TargetSummary {
            name: name.into(),
            state: TargetState::Running,
            date: second.map(Duration::from_secs),
            is_drained: false,
        };
        let targets = ["a", "b"].into_iter().zip(seconds).map(target).collect();
        RunSummary { label: RunLabel::default(), state: RunState::Ended, flags: None, targets }
    }

    #[test]
    fn one_common_target_decides_the_order_of_two_runs() {
        let failed = run_recorded_at([Some(100), None]);
        for (seconds, expected) in
            [([Some(90), Some(500)], true), ([Some(110), Some(5)], false), ([None, Some(5)], false)]
        {
            assert_eq!(has_preceded(&run_recorded_at(seconds), &failed), expected, "{seconds:?}");
        }
    }
}
