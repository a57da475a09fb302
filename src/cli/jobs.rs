//! `serf jobs`: asks the members for their histories, and lists the recent runs of `serf run`.

mod listing;

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use super::run::{NODE, TAG, parse_tag_filters};
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::messaging::runs::{MAX_HISTORY_ENTRIES, ReceivedHistory, RunState, RunSummary, summarize_runs};
use crate::model::{HistoryStorage, Text};
use crate::rpc::record::{JobsCall, JobsReply};
use crate::rpc::{Client, ClientError, QueryAnswer, Record, Refusal};
use crate::wire::payload::history::decode_response;
use listing::{Detail, Gap, GapReason, Listing};
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "jobs",
    arguments: "[options] [id]",
    operands: Operands::Others,
    synopsis: "Lists the recent runs of handlers and their results",
    about: "Asks the members for their records of 'serf run', and lists the runs, the newest first. With the id of \
            a run, it prints only that run, and adds the end of each output. The exit status is 1 if a \
            selected member that has not left sends no record. The results do not affect it. 'serf help \
            rollouts' explains the list.",
    options: &[FORMAT.spec, NODE.spec, TAG.spec, LAST.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const LAST: Flag<i64> =
    option(SettingKind::Number, "--last", "List this many runs instead of the last 20.").into_flag();

const DEFAULT_LAST: u32 = 20;
/// Maximum time without a record from the agent. After that, the connection counts as broken.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// Result of one `jobs` request.
struct Responses {
    reply: JobsReply,
    histories: Vec<ReceivedHistory>,
    /// Members whose responses cannot be decoded.
    unreadable: Vec<Text>,
}

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let call = parse_jobs_call(flags)?;
    let mut client = connect(flags)?;
    let mut responses = ask(&mut client, &call).map_err(describe_error)?;
    let JobsReply { asked, down, left, unsupported, restricted } = &responses.reply;
    let mut selected = BTreeSet::new();
    selected.extend(asked.iter().chain(down).chain(left).chain(unsupported).cloned());
    let detail = match call.id {
        _ if *restricted => Detail::Results,
        Some(_) => Detail::Output,
        None => Detail::Payloads,
    };
    let gaps = find_gaps(&responses);
    let drained = responses.histories.iter().filter(|it| !it.history.drained_for.is_empty());
    let drained = drained.map(|it| it.member.clone()).collect();

    let has_filters = !call.filter_nodes.is_empty() || !call.filter_tags.is_empty();
    let summarize = |histories: &[ReceivedHistory]| {
        let mut runs = summarize_runs(histories, has_filters.then_some(&selected));
        runs.truncate(call.last as usize);
        runs
    };
    let mut runs = summarize(&responses.histories);
    // Without filters, each caller that can respond has done so already.
    if has_filters {
        for received in ask_callers(&mut client, &call, &runs, &gaps).map_err(describe_error)? {
            responses.histories.retain(|known| known.member != received.member);
            responses.histories.push(received);
        }
        runs = summarize(&responses.histories);
    }

    let listing = Listing { runs, drained, gaps, detail };
    // A closed pipe, as in `serf jobs | head`, must not hide missing members from the exit status.
    match listing.print(console) {
        Ok(()) | Err(Failure::ReaderGone) => {}
        Err(failure) => return Err(failure),
    }
    match call.id {
        Some(id) if listing.runs.is_empty() => {
            Err(Failure::Message(format!("No record of the run {id:08x} was found.")))
        }
        _ if listing.gaps.iter().any(|gap| gap.reason.is_failure()) => Err(Failure::Printed),
        _ => Ok(()),
    }
}

fn parse_jobs_call(flags: &Flags) -> Result<JobsCall, Failure> {
    let id = match flags.rest.as_slice() {
        [] => None,
        [word] => Some(u32::from_str_radix(&word.to_lossy(), 16).map_err(|_| {
            Failure::Misuse(format!("'{word:.64}' is not the id of a run. 'serf jobs' lists the ids."))
        })?),
        _ => return Err(Failure::Misuse("Specify at most one id, and write flags before it.".into())),
    };
    let last = match flags.number_value(&LAST) {
        None => DEFAULT_LAST,
        Some(count @ 1..) => u32::try_from(count).unwrap_or(u32::MAX),
        Some(_) => return Err(Failure::Misuse("-last has to be greater than 0.".into())),
    };
    Ok(JobsCall { filter_nodes: flags.text_values(&NODE), filter_tags: parse_tag_filters(flags)?, id, last })
}

fn describe_error(error: ClientError) -> Failure {
    let context = "Error listing the jobs";
    match error.refusal() {
        Some(Refusal::UnsupportedCommand) => {
            Failure::with_context(context, "this agent does not support 'jobs'; upgrade it")
        }
        _ => Failure::from_request(context, error),
    }
}

/// Sends a request, and receives the responses of the members. The histories are ordered by the names of their members.
fn ask(client: &mut Client, call: &JobsCall) -> Result<Responses, ClientError> {
    let (stream, reply) = client.start_survey(call)?;
    let mut responses = Responses { reply, histories: Vec::new(), unreadable: Vec::new() };
    loop {
        match client.next_record_of(stream, Some(MAX_SILENCE))?.ok_or(ClientError::Closed)? {
            Record::Answer(QueryAnswer::Response { from, payload }) => match decode_response(&payload) {
                Ok(history) => {
                    let at = responses.histories.partition_point(|known| known.member < from);
                    responses.histories.insert(at, ReceivedHistory { member: from, history });
                }
                Err(_) => responses.unreadable.push(from),
            },
            Record::Answer(QueryAnswer::Done) => return Ok(responses),
            _ => {}
        }
    }
}

/// Returns the histories of the callers whose entries the runs lack, because the filters have left these callers out.
fn ask_callers(
    client: &mut Client,
    call: &JobsCall,
    runs: &[RunSummary],
    gaps: &[Gap],
) -> Result<Vec<ReceivedHistory>, ClientError> {
    let incomplete = runs.iter().filter(|run| run.state == RunState::Unknown);
    let mut callers: Vec<Text> = incomplete.map(|run| run.label.caller.clone()).collect();
    callers.retain(|name| !gaps.iter().any(|gap| gap.name == *name && gap.reason.is_failure()));
    if !callers.is_empty() {
        // The agent refuses a request that names a member that has been removed.
        let members = client.members()?;
        callers.retain(|name| members.iter().any(|member| member.name == *name));
    }
    if callers.is_empty() {
        return Ok(Vec::new());
    }
    // The newest runs of a caller may all have had other targets.
    let last = MAX_HISTORY_ENTRIES as u32;
    Ok(ask(client, &JobsCall { filter_nodes: callers, id: call.id, last, ..JobsCall::default() })?.histories)
}

/// Returns the selected members whose histories are missing or incomplete.
fn find_gaps(Responses { reply, histories, unreadable }: &Responses) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let mut add = |name: &Text, reason| gaps.push(Gap { name: name.clone(), reason });
    reply.down.iter().for_each(|name| add(name, GapReason::Down));
    reply.left.iter().for_each(|name| add(name, GapReason::Left));
    reply.unsupported.iter().for_each(|name| add(name, GapReason::Unsupported));
    for name in &reply.asked {
        let at = histories.binary_search_by(|received| received.member.cmp(name));
        match at.ok().and_then(|at| histories.get(at)).map(|received| received.history.storage) {
            None if unreadable.contains(name) => add(name, GapReason::Unreadable),
            None => add(name, GapReason::NoResponse),
            Some(HistoryStorage::Memory) => add(name, GapReason::NoSnapshot),
            Some(HistoryStorage::DamagedFile) => add(name, GapReason::Damaged),
            Some(HistoryStorage::File) => {}
        }
    }
    gaps
}
