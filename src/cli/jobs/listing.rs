//! Prints the runs that `serf jobs` has found, and the members whose records are missing.
//!
//! As in the report of `serf run`, text from other hosts is always escaped, so that a member cannot forge a line.

use crate::cli::console::{Console, Failure};
use crate::cli::date::Date;
use crate::cli::format::{OutputReader, escape_unsafe_chars};
use crate::cli::run::{format_result_group, format_success_count};
use crate::model::{JobOutcome, JobResult, RunLabel, Text, compact, shorten_list};
use crate::runs::{RunState, RunSummary, TargetState, TargetSummary};
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

/// Maximum number of characters of a payload in the list of all runs.
const MAX_LISTED_PAYLOAD: usize = 60;
/// Maximum number of names to print in each of the lists of failed and left members. Over months, these lists can grow
/// to thousands of names.
const MAX_LISTED_DEPARTED: usize = 5;
/// Indentation of the lines that belong to a run.
const INDENT: &str = "  ";

/// Level of detail in the histories that the members have sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// Results only. Sent to users with read-only access.
    Results,
    /// Results, payloads and messages. Sent when several runs are listed.
    Payloads,
    /// Like `Payloads`, plus the tail of each script's output. Sent when a single run is shown.
    Output,
}

/// Member whose record is missing or incomplete.
#[derive(Serialize)]
pub(super) struct Gap {
    pub(super) name: Text,
    pub(super) reason: GapReason,
}

/// Reason why a record is missing or incomplete. The names of the variants appear in the JSON output.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum GapReason {
    NoSnapshot,
    Damaged,
    OtherKey,
    Outdated,
    Unwritten,
    Left,
    Unsupported,
    Unreadable,
    Down,
    NoResponse,
}

impl GapReason {
    const ALL: [GapReason; 10] = [
        GapReason::NoSnapshot,
        GapReason::Damaged,
        GapReason::OtherKey,
        GapReason::Outdated,
        GapReason::Unwritten,
        GapReason::Left,
        GapReason::Unsupported,
        GapReason::Unreadable,
        GapReason::Down,
        GapReason::NoResponse,
    ];

    /// Returns whether a current member has provided no job history at all, as opposed to an incomplete history.
    pub(super) fn is_failure(self) -> bool {
        matches!(
            self,
            GapReason::Unsupported | GapReason::Unreadable | GapReason::Down | GapReason::NoResponse
        )
    }

    fn heading(self) -> &'static str {
        match self {
            GapReason::NoSnapshot => "No record from before the agent's start (no snapshot)",
            GapReason::Damaged => "No record from before the agent's start (damaged file)",
            GapReason::OtherKey => "No record from before the agent's start (the host had another key)",
            GapReason::Outdated => {
                "Runs from before the agent's start may be missing (the file is incomplete)"
            }
            GapReason::Unwritten => "A restart would lose runs (the file cannot be written)",
            GapReason::Left => "No record (left)",
            GapReason::Unsupported => "No record (an agent of HashiCorp or of an earlier release)",
            GapReason::Unreadable => "No record (unreadable response)",
            GapReason::Down => "No record (down)",
            GapReason::NoResponse => "No record (no response)",
        }
    }
}

pub(super) struct Listing {
    pub(super) runs: Vec<RunSummary>,
    /// Hosts that a rollout has taken out of service (drained) and not yet returned, even if that rollout is not in
    /// `runs`.
    pub(super) drained: Vec<Text>,
    pub(super) gaps: Vec<Gap>,
    /// Members that match `-node` and `-tag`.
    pub(super) selected: BTreeSet<Text>,
    pub(super) detail: Detail,
}

#[derive(Serialize)]
struct Document<'a> {
    runs: Vec<RunObject<'a>>,
    drained: &'a Vec<Text>,
    missing: &'a [Gap],
}

#[derive(Serialize)]
struct RunObject<'a> {
    id: String,
    time: Date,
    handler: &'a Text,
    payload: Option<&'a Text>,
    payload_truncated: bool,
    caller: &'a Text,
    user: Option<&'a Text>,
    state: &'static str,
    message: &'a Text,
    members: Vec<MemberObject<'a>>,
}

#[derive(Serialize)]
struct MemberObject<'a> {
    name: &'a Text,
    result: &'static str,
    exit_status: Option<u8>,
    signal: Option<u8>,
    message: &'a Text,
    output: Option<Cow<'a, str>>,
    truncated: bool,
    drained: bool,
}

impl Listing {
    pub(super) fn print(&self, console: &mut Console<'_>) -> Result<(), Failure> {
        if console.format.is_json() {
            return self.print_json(console);
        }
        let mut paragraphs: Vec<String> =
            self.runs.iter().map(|run| self.format_run(run, console.reader)).collect();
        if paragraphs.is_empty() && self.detail != Detail::Output {
            paragraphs.push("No runs were found.".into());
        }
        let notes = self.format_notes(console.reader);
        if !notes.is_empty() {
            paragraphs.push(notes.join("\n"));
        }
        if paragraphs.is_empty() { Ok(()) } else { console.print_line(paragraphs.join("\n\n")) }
    }

    fn format_run(&self, run: &RunSummary, reader: OutputReader) -> String {
        let mut lines = vec![self.format_heading(&run.label)];
        lines.extend(self.format_groups(&run.targets, reader));
        let is_ok = |target: &&TargetSummary| outcome_of(target).is_some_and(|it| it.result == JobResult::Ok);
        let count = format_success_count(run.targets.iter().filter(is_ok).count(), run.targets.len());
        lines.push(match &run.state {
            RunState::Ended => format!("{INDENT}{count}"),
            RunState::Running => format!("{INDENT}still running; {count} so far"),
            RunState::Stopped(why) if why.is_empty() => format!("{INDENT}{count}; the run has stopped"),
            RunState::Stopped(why) => format!("{INDENT}{count}; the run has stopped: {}", escape(why)),
            RunState::Unknown => format!(
                "{INDENT}incomplete: without the record of {}, members may be missing here",
                escape(&run.label.caller)
            ),
        });
        lines.join("\n")
    }

    fn format_heading(&self, label: &RunLabel) -> String {
        let mut line = format!("{:08x}  {}  {}", label.id.0, start_date(label), escape(&label.handler));
        let payload = label.payload.to_lossy();
        let cut = payload.char_indices().nth(MAX_LISTED_PAYLOAD).filter(|_| self.detail != Detail::Output);
        let cut = cut.map(|(at, _)| at).or(label.is_payload_cut.then_some(payload.len()));
        match cut.and_then(|at| payload.get(..at)) {
            Some(beginning) => line += &format!(" \"{}\"...", escape_unsafe_chars(beginning)),
            None if payload.is_empty() => {}
            None => line += &format!(" \"{}\"", escape_unsafe_chars(&payload)),
        }
        let user = label.user.as_ref().map(|user| format!(" by {}", escape(user))).unwrap_or_default();
        format!("{line}  started{user} on {}", escape(&label.caller))
    }

    /// Groups the target members by result, and returns the formatted text of each group. As in `serf run`, successes
    /// come before failures.
    fn format_groups(&self, targets: &[TargetSummary], reader: OutputReader) -> Vec<String> {
        let mut rows: Vec<Row> =
            targets.iter().map(|target| Row { target, description: self.describe(target) }).collect();
        compact::sort_by(&mut rows, |a, b| a.key().cmp(&b.key()));
        let mut texts = Vec::new();
        for group in rows.chunk_by(|a, b| a.key() == b.key()) {
            let Some(Row { target, description }) = group.first() else { continue };
            let names: Vec<&Text> = group.iter().map(|row| &row.target.name).collect();
            let no_output = JobOutcome::default();
            texts.push(format_result_group(
                &reader.format_report_names(&names),
                description,
                outcome_of(target).unwrap_or(&no_output),
                INDENT,
            ));
        }
        texts
    }

    fn describe(&self, target: &TargetSummary) -> String {
        let mut text = outcome_of(target).map_or(result_name(target).into(), JobOutcome::to_string);
        if target.is_drained {
            text += "; still drained";
        }
        let may_have_output = outcome_of(target).is_some_and(|it| {
            !matches!(it.result, JobResult::Skipped | JobResult::NoHandler | JobResult::Down)
        });
        if self.detail == Detail::Output && may_have_output && target.date.is_none() {
            text += "; no record of the output";
        }
        text
    }

    fn format_notes(&self, reader: OutputReader) -> Vec<String> {
        let mut notes = Vec::new();
        let mut add = |heading: &str, names: String| {
            if !names.is_empty() {
                notes.push(format!("{heading}: {names}"));
            }
        };
        add("Still drained", reader.format_report_names(&self.drained.iter().collect::<Vec<_>>()));
        for reason in GapReason::ALL {
            let mut names: Vec<&Text> =
                self.gaps.iter().filter(|gap| gap.reason == reason).map(|gap| &gap.name).collect();
            if matches!(reason, GapReason::Down | GapReason::Left) {
                names.retain(|name| self.selected.contains(*name));
                let hint = if names.len() > MAX_LISTED_DEPARTED { " (see -format=json)" } else { "" };
                add(
                    reason.heading(),
                    shorten_list(names.into_iter().map(escape), MAX_LISTED_DEPARTED) + hint,
                );
            } else {
                add(reason.heading(), reader.format_report_names(&names));
            }
        }
        if self.detail == Detail::Results {
            notes.push("Payloads, messages and output are hidden, because this user may only read.".into());
        }
        notes
    }

    fn print_json(&self, console: &mut Console<'_>) -> Result<(), Failure> {
        let no_outcome = JobOutcome::default();
        let mut runs = Vec::new();
        for RunSummary { label, state, targets, .. } in &self.runs {
            let members = targets.iter().map(|target| {
                let outcome = outcome_of(target).unwrap_or(&no_outcome);
                let has_output = self.detail == Detail::Output && target.date.is_some();
                MemberObject {
                    name: &target.name,
                    result: result_name(target),
                    exit_status: outcome.exit_status,
                    signal: outcome.signal,
                    message: &outcome.message,
                    output: has_output.then(|| String::from_utf8_lossy(&outcome.output)),
                    truncated: outcome.is_truncated,
                    drained: target.is_drained,
                }
            });
            runs.push(RunObject {
                id: format!("{:08x}", label.id.0),
                time: start_date(label),
                handler: &label.handler,
                payload: (self.detail != Detail::Results).then_some(&label.payload),
                payload_truncated: label.is_payload_cut,
                caller: &label.caller,
                user: label.user.as_ref(),
                state: match state {
                    RunState::Running => "running",
                    RunState::Ended => "ended",
                    RunState::Stopped(_) => "stopped",
                    RunState::Unknown => "incomplete",
                },
                message: if let RunState::Stopped(why) = state { why } else { &no_outcome.message },
                members: members.collect(),
            });
        }
        console.print_json(&Document { runs, drained: &self.drained, missing: &self.gaps })
    }
}

/// Target member of a run, with the description of its result.
struct Row<'a> {
    target: &'a TargetSummary,
    description: String,
}

impl Row<'_> {
    /// Returns the key by which rows are sorted and grouped.
    fn key(&self) -> (&TargetState, &str) {
        (&self.target.state, &self.description)
    }
}

fn outcome_of(target: &TargetSummary) -> Option<&JobOutcome> {
    if let TargetState::Ended(outcome) = &target.state { Some(outcome) } else { None }
}

fn result_name(target: &TargetSummary) -> &'static str {
    match &target.state {
        TargetState::Ended(outcome) => outcome.result.as_str(),
        TargetState::Running => "running",
        TargetState::Waiting => "waiting",
    }
}

fn start_date(label: &RunLabel) -> Date {
    Date::new(UNIX_EPOCH.checked_add(label.date).unwrap_or(UNIX_EPOCH))
}

fn escape(text: &Text) -> String {
    escape_unsafe_chars(&text.to_lossy())
}
