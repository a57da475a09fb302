//! `serf run`: runs a named handler on members, and reports the result of each.

mod report;

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::payload::read_name_and_payload;
use crate::config::Flags;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::model::{Tags, Text};
use crate::rpc::record::{RunCall, RunRecord, StopCall};
use crate::rpc::{Client, ClientError};
use crate::system::thread;
use report::Report;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "run",
    arguments: "[options] name [payload]",
    operands: Operands::Others,
    synopsis: "Run a handler on members and report each result",
    about: "Runs the event handlers 'query:NAME' on the selected members, and prints the result and the output of \
            each member. The exit status is 0 only if all of them have succeeded. The payload is optional text \
            for the handlers. If it is '-', the command reads it from standard input. 'serf help rollouts' \
            explains the results.",
    options: &[
        FORMAT.spec,
        NODE.spec,
        TAG.spec,
        STATUS.spec,
        TIMEOUT.spec,
        BATCH.spec,
        CHECK.spec,
        REBOOT.spec,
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

const NODE: Flag<Vec<Text>> = option(
    SettingKind::MemberName,
    "--node",
    "Select the member with this name. Without -node and -tag, all members are selected.",
)
.into_flag();

const TAG: Flag<Vec<Text>> = option(
    SettingKind::Text,
    "--tag",
    "Select only members with a certain tag. The text after '=' is a regular expression, which has to match the \
     whole value: 'role=web|db' does not select the role 'webmail'. If you repeat this flag for other tags, all \
     expressions must match.",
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
    "Give each batch this much time, for example '10m', including -check and -reboot. Scripts that take longer \
     are ended. Without this flag, the time is one minute.",
)
.into_flag();

const BATCH: Flag<Text> = option(
    SettingKind::Text,
    "--batch",
    "Run the handler on this many members at a time, for example '2' or '25%', in the order of their names and \
     on this host last. After a failure, no further batch starts.",
)
.with_placeholder("size")
.into_flag();

const CHECK: Flag<Text> = option(
    SettingKind::Text,
    "--check",
    "After the script, wait on each member until a new run of the check with this name has passed.",
)
.with_placeholder("name")
.into_flag();

const REBOOT: Flag<bool> = option(
    SettingKind::Switch,
    "--reboot",
    "After the script, wait on each member until its agent has started anew.",
)
.into_flag();

/// Interval at which the progress line is updated, and at which an interrupt is noticed.
const REFRESH: Duration = Duration::from_millis(100);
/// Time that the command waits for data from the agent in addition to `-timeout`. After that, the connection counts as
/// broken.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum time to wait for the agent's remaining records after an interrupt.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let call = parse_run_call(flags)?;
    let mut client = connect(flags)?;
    let (interrupted, mut signals) =
        catch_interrupts().map_err(|e| Failure::with_context("Error starting the run", e))?;
    let (seq, targets) = client.start_run(&call).map_err(|error| match error {
        ClientError::Server(why) if why == "Unsupported command" => {
            Failure::with_context("Error starting the run", "this agent does not support 'run'; upgrade it")
        }
        error => Failure::with_context("Error starting the run", error),
    })?;
    // A separate thread cancels the run on a signal, because the main thread may be blocked by a full pipe.
    let cancel = client
        .prepare_deferred_call(&StopCall { stop: seq })
        .map_err(|e| Failure::with_context("Error following the run", e))?;
    let stop_waiting = signals.handle();
    let canceller =
        thread::spawn_named("serf-interrupt", move || drop(signals.forever().next().map(|_| cancel())));
    let canceller = canceller.map_err(|e| Failure::with_context("Error following the run", e))?;
    let mut report = Report::new(targets);
    let max_silence = flags.duration_value(&TIMEOUT).unwrap_or_default().saturating_add(EXTRA_TIMEOUT);
    let ending = collect_run_records(&mut client, seq, max_silence, &interrupted, &mut report, console);
    // Closing the connection cancels the run, so that no batch starts while the report is printed.
    stop_waiting.close();
    drop((canceller.join(), client));
    console.show_progress("");
    let all_succeeded = report.print_final_report(console)?;
    ending.map_err(|error| Failure::with_context("Error reading from the agent", error))?;
    if all_succeeded { Ok(()) } else { Err(Failure::Printed) }
}

fn parse_run_call(flags: &Flags) -> Result<RunCall, Failure> {
    // Reject empty flag values. Otherwise `-batch="$UNSET"` would run the handler on all members at once.
    let text = |flag: &Flag<Text>| match flags.text_value(flag) {
        Some(text) if text.is_empty() => {
            Err(Failure::Misuse(format!("-{} needs a value.", flag.spec.name())))
        }
        text => Ok(text.cloned().unwrap_or_default()),
    };
    let filter_tags =
        Tags::from_pairs(flags.text_values(&TAG)).map_err(|e| Failure::with_context("Error", e))?.0;
    if filter_tags.len() < flags.text_values(&TAG).len() {
        return Err(Failure::Misuse(
            "-tag has the same key twice. For either value, write 'key=one|two'.".into(),
        ));
    }
    let (name, payload) = read_name_and_payload("A handler", &flags.rest, std::io::stdin())?;
    Ok(RunCall {
        batch: text(&BATCH)?.to_string(),
        check: text(&CHECK)?,
        filter_nodes: flags.text_values(&NODE),
        filter_status: text(&STATUS)?,
        filter_tags,
        name: name.clone(),
        payload,
        reboot: flags.is_enabled(&REBOOT),
        timeout: flags
            .duration_value(&TIMEOUT)
            .map_or(0, |t| i64::try_from(t.as_nanos()).unwrap_or(i64::MAX)),
    })
}

/// Returns a flag that the first SIGINT or SIGTERM sets, and an iterator over these signals. A second signal ends the
/// process.
fn catch_interrupts() -> std::io::Result<(Arc<AtomicBool>, Signals)> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(signal, 1, Arc::clone(&interrupted))?;
        signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
    }
    Ok((interrupted, Signals::new([SIGINT, SIGTERM])?))
}

/// Adds the agent's records for this run to the report until the run has ended. `seq` is the run's RPC sequence number.
fn collect_run_records(
    client: &mut Client,
    seq: u64,
    mut max_silence: Duration,
    interrupted: &AtomicBool,
    report: &mut Report,
    console: &mut Console<'_>,
) -> Result<(), ClientError> {
    let (mut received_at, mut shown_at, mut is_stopping) = (Instant::now(), Instant::now(), false);
    loop {
        if interrupted.load(Ordering::Relaxed) && !is_stopping {
            (received_at, max_silence, is_stopping) = (Instant::now(), STOP_TIMEOUT, true);
        }
        match client.next_run_record(seq, REFRESH) {
            Ok(record) if record.kind == RunRecord::DONE => return Ok(()),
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
}
