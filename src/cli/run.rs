//! `serf run`: runs a named handler on members, and reports the result of each.

mod report;

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::payload::{describe_flag_like_operand, read_name_and_payload};
use crate::config::Flags;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::model::{Tags, Text};
use crate::rpc::record::RunCall;
use crate::rpc::{ClientError, Run};
use crate::system::{children, thread};
use report::Report;
pub(super) use report::{format_result_group, format_success_count};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "run",
    arguments: "[options] name [payload]",
    operands: Operands::Others,
    synopsis: "Runs a handler on members and reports each result",
    about: "Runs the event handlers 'query:NAME' on the selected members, and prints the result and the output of \
            each member. The exit status is 0 only if all of them have succeeded. The payload is optional text \
            for the handlers. If it is '-', the command reads it from standard input. If it looks like a \
            flag, put '--' before the name. 'serf help rollouts' explains the results.",
    options: &[
        FORMAT.spec,
        NODE.spec,
        TAG.spec,
        STATUS.spec,
        TIMEOUT.spec,
        BATCH.spec,
        CHECK.spec,
        DRAIN.spec,
        PAUSE.spec,
        MAX_FAILURES.spec,
        REBOOT.spec,
        EXPECT.spec,
        DRY_RUN.spec,
        RPC_ADDR.spec,
        RPC_AUTH.spec,
    ],
};

const FORMAT: Flag<Text> = option(
    SettingKind::Choice(&["text", "json", "jsonl"]),
    "--format",
    "Print the results in this format: 'text' groups equal results, 'json' prints a single JSON object at the \
     end, and 'jsonl' prints one JSON object for each result when it arrives.",
)
.default(DefaultValue::Text("text"))
.into_flag();

pub(super) const NODE: Flag<Vec<Text>> = option(
    SettingKind::MemberName,
    "--node",
    "Select the member with this name. Without -node and -tag, all members are selected.",
)
.into_flag();

pub(super) const TAG: Flag<Vec<Text>> = option(
    SettingKind::Text,
    "--tag",
    "Select only members with a certain tag. The text after '=' is a regular expression, which has to match the \
     whole value: 'role=web|db' does not select the role 'webmail'. With several tags, all expressions must \
     match.",
)
.with_placeholder("key=regexp")
.repeatable()
.into_flag();

const STATUS: Flag<Text> = option(
    SettingKind::Text,
    "--status",
    "Select only members with this status. Use 'alive' to leave out failed members, which are otherwise \
     reported as down.",
)
.with_placeholder("regexp")
.into_flag();

const TIMEOUT: Flag<Duration> = option(
    SettingKind::Duration,
    "--timeout",
    "Give each batch this much time, for example '10m', including the waits for -check, -reboot and elections. \
     Scripts that take longer are ended. Without this flag, the time is one minute, plus the time for the \
     'successes' of the check.",
)
.into_flag();

const BATCH: Flag<Text> = option(
    SettingKind::Text,
    "--batch",
    "Run the handler on this many members at a time, for example '2' or '25%', normally by name and \
     on this host last. After a failure, no further batch starts, unless -max-failures allows it.",
)
.with_placeholder("size")
.into_flag();

const CHECK: Flag<Text> = option(
    SettingKind::Text,
    "--check",
    "After the script, wait on each member until the check with this name has passed again, as often as its \
     setting 'successes' says.",
)
.with_placeholder("name")
.into_flag();

const REBOOT: Flag<bool> = option(
    SettingKind::Switch,
    "--reboot",
    "After the script, wait on each member until its agent has started anew.",
)
.into_flag();

const DRAIN: Flag<Duration> = option(
    SettingKind::Duration,
    "--drain",
    "Take each member out of the tag of -check, and wait this long before its script starts, for example '5s'. \
     The member returns when the check passes. After a failure, it stays out.",
)
.into_flag();

const PAUSE: Flag<Duration> = option(
    SettingKind::Duration,
    "--pause",
    "Wait this long between two batches, for example '2m'. The rollout goes on only if the finished members have \
     stayed alive, and their -check has kept passing.",
)
.into_flag();

const MAX_FAILURES: Flag<i64> = option(
    SettingKind::Number,
    "--max-failures",
    "Go on with the next batch while at most this many members have the result 'failed'. Results such as 'timeout' \
     and 'lost' still stop the rollout, and the exit status is still 1.",
)
.default(DefaultValue::Number(0))
.into_flag();

const EXPECT: Flag<i64> = option(
    SettingKind::Number,
    "--expect",
    "Run nothing unless at least this many of the selected members are alive.",
)
.into_flag();

const DRY_RUN: Flag<bool> = option(
    SettingKind::Switch,
    "--dry-run",
    "Run nothing. Only ask the members whether they have the handler and the check, and print the batches.",
)
.into_flag();

/// Interval at which the progress line is updated, and at which an interrupt is noticed.
const REFRESH: Duration = Duration::from_millis(100);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout of a batch if `-timeout` is missing.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Time that the command waits for data from the agent in addition to the longest possible batch. After that, the
/// connection counts as broken.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(150);
/// Maximum time to wait for the agent's remaining records after an interrupt.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let call = parse_run_call(flags)?;
    let mut client = connect(flags)?;
    let starting = |error| Failure::from_request("Error starting the run", error);
    // Only a run in batches gives this host a batch of its own, which the command can follow across a restart.
    let has_batches = !call.batch.is_empty() || call.drain > 0;
    let local_name = if has_batches { client.agent_info().map_err(starting)?.name } else { None };
    let interrupted = Arc::new(AtomicBool::new(false));
    let signals =
        catch_interrupts(&interrupted).map_err(|e| Failure::with_context("Error starting the run", e))?;
    let run = client.run(&call).map_err(starting)?;
    if call.drain > 0 && call.batch.is_empty() && run.members().len() > 1 {
        console.warn(
            b"without -batch, -drain takes nearly all selected members out of service at the same time",
        );
    }
    let mut report = Report::new(run.members(), &call);
    let id = run.reply().id;
    let timeout = flags.duration_value(&TIMEOUT).filter(|time| !time.is_zero()).unwrap_or(DEFAULT_TIMEOUT);
    let max_silence = 2 * timeout + flags.duration_value(&DRAIN).unwrap_or_default() + EXTRA_TIMEOUT;
    let follow = |run, report: &mut Report, console: &mut Console<'_>| {
        cancel_on_signal(run, &signals, &interrupted, |run| {
            follow_run(run, max_silence, &interrupted, report, console)
        })
    };
    let mut ending = follow(run, &mut report, console);
    let mut context = "Error reading from the agent";
    if let (Err(ClientError::Closed | ClientError::Io(_)), Some(local), Some(id)) = (&ending, local_name, id)
        && let Some(call) = report.resuming_call(id, &local, &call)
    {
        console.show_progress("waiting for the local agent to restart");
        match resume_run(flags, &call, timeout, &interrupted) {
            Some(Ok(run)) => ending = follow(run, &mut report, console),
            Some(Err(why)) => {
                context = "Error reading from the agent: the run cannot be resumed";
                ending = Err(why);
            }
            None => {}
        }
    }
    console.show_progress("");
    let stop_reason = report.stop_reason.take();
    let has_succeeded = report.print_final_report(console)?;
    ending.map_err(|error| Failure::from_request(context, error))?;
    match stop_reason {
        Some(why) => Err(Failure::with_context("The rollout has stopped", why)),
        None if has_succeeded => Ok(()),
        None => Err(Failure::Printed),
    }
}

/// Waits until the local agent, which its own script has restarted, has joined again and continues the rollout.
/// Returns the last refusal if it never does, and `None` if it has not returned.
fn resume_run(
    flags: &Flags,
    call: &RunCall,
    timeout: Duration,
    interrupted: &AtomicBool,
) -> Option<Result<Run, ClientError>> {
    let give_up = Instant::now() + timeout;
    let mut reply = None;
    while Instant::now() < give_up && !interrupted.load(Ordering::Relaxed) && !matches!(reply, Some(Ok(_))) {
        std::thread::sleep(RECONNECT_INTERVAL);
        reply = connect(flags).ok().map(|client| client.run(call));
    }
    reply
}

/// Returns the expressions of `-tag`, by the name of their tag.
pub(super) fn parse_tag_filters(flags: &Flags) -> Result<BTreeMap<Text, Text>, Failure> {
    let filters = Tags::from_pairs(flags.text_values(&TAG)).map_err(|e| Failure::with_context("Error", e))?.0;
    if filters.len() < flags.text_values(&TAG).len() {
        return Err(Failure::Misuse(
            "-tag has the same key twice. For either value, write 'key=one|two'.".into(),
        ));
    }
    Ok(filters)
}

fn parse_run_call(flags: &Flags) -> Result<RunCall, Failure> {
    // Reject empty flag values. Otherwise `-batch="$UNSET"` would run the handler on all members at once.
    let text = |flag: &Flag<Text>| match flags.text_value(flag) {
        Some(text) if text.is_empty() => {
            Err(Failure::Misuse(format!("-{} needs a value.", flag.spec.name())))
        }
        text => Ok(text.cloned().unwrap_or_default()),
    };
    let filter_tags = parse_tag_filters(flags)?;
    if let Some(message) = describe_flag_like_operand(flags) {
        return Err(Failure::Misuse(message));
    }
    let drain = flags.duration_value(&DRAIN);
    let expect = flags.number_value(&EXPECT);
    if drain.is_some_and(|time| time.is_zero()) || expect.is_some_and(|count| count < 1) {
        return Err(Failure::Misuse("-drain and -expect have to be greater than 0.".into()));
    }
    let max_failures = u64::try_from(flags.number_value(&MAX_FAILURES).unwrap_or(0))
        .map_err(|_| Failure::Misuse("-max-failures cannot be negative.".into()))?;
    let nanos =
        |time: Option<Duration>| time.map_or(0, |time| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX));
    let (name, payload) = read_name_and_payload("A handler", &flags.rest, std::io::stdin())?;
    Ok(RunCall {
        batch: text(&BATCH)?.to_string(),
        check: text(&CHECK)?,
        drain: nanos(drain),
        dry_run: flags.is_enabled(&DRY_RUN),
        expect: expect.unwrap_or_default().unsigned_abs(),
        filter_nodes: flags.text_values(&NODE),
        filter_status: text(&STATUS)?,
        filter_tags,
        max_failures,
        name: name.clone(),
        pause: nanos(flags.duration_value(&PAUSE)),
        payload,
        reboot: flags.is_enabled(&REBOOT),
        resume: None,
        finished: Vec::new(),
        timeout: nanos(flags.duration_value(&TIMEOUT)),
    })
}

/// Makes SIGINT, SIGTERM and SIGHUP set the flag, and returns these signals. Once the flag is set,
/// SIGINT and SIGTERM end the process. SIGHUP does not, because a terminal that closes sends it twice.
fn catch_interrupts(interrupted: &Arc<AtomicBool>) -> std::io::Result<Vec<c_int>> {
    // `nohup` asks for the run to go on without its terminal.
    let signals =
        [SIGINT, SIGTERM].into_iter().chain(Some(SIGHUP).filter(|signal| !children::is_ignored(*signal)));
    let signals: Vec<_> = signals.collect();
    for signal in &signals {
        if *signal != SIGHUP {
            signal_hook::flag::register_conditional_shutdown(*signal, 1, Arc::clone(interrupted))?;
        }
        signal_hook::flag::register(*signal, Arc::clone(interrupted))?;
    }
    Ok(signals)
}

/// Calls `follow` with the run. A separate thread cancels the run on a signal, because `follow` may be blocked by a
/// full pipe.
fn cancel_on_signal<T>(
    mut run: Run,
    signals: &[c_int],
    interrupted: &AtomicBool,
    follow: impl FnOnce(Run) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let (mut signals, cancel) =
        Signals::new(signals).and_then(|signals| Ok((signals, run.canceller()?))).map_err(ClientError::Io)?;
    let stop_waiting = signals.handle();
    let is_late = interrupted.load(Ordering::Relaxed);
    let wait = move || drop((is_late || signals.forever().next().is_some()).then(cancel));
    let canceller = thread::spawn_named("serf-interrupt", wait).map_err(ClientError::Io)?;
    let ending = follow(run);
    stop_waiting.close();
    drop(canceller.join());
    ending
}

/// Adds the records of a run to the report until the run has ended. The connection is closed afterwards, so that no
/// batch starts while the report is printed.
fn follow_run(
    mut run: Run,
    mut max_silence: Duration,
    interrupted: &AtomicBool,
    report: &mut Report,
    console: &mut Console<'_>,
) -> Result<(), ClientError> {
    let mut received_at = Instant::now();
    let mut shown_at = Instant::now();
    let mut is_stopping = false;
    while !report.has_ended {
        if interrupted.load(Ordering::Relaxed) && !is_stopping {
            received_at = Instant::now();
            max_silence = STOP_TIMEOUT;
            is_stopping = true;
        }
        match run.next_timeout(REFRESH) {
            Ok(record) => {
                report.add_record(record, console);
                received_at = Instant::now();
            }
            Err(ClientError::TimedOut(_)) if received_at.elapsed() < max_silence => {}
            Err(ClientError::TimedOut(_)) => return Err(ClientError::TimedOut(max_silence)),
            Err(error) => return Err(error),
        }
        if shown_at.elapsed() >= REFRESH {
            console.show_progress(&report.progress_line());
            shown_at = Instant::now();
        }
    }
    Ok(())
}
