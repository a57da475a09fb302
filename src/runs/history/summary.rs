//! Combines the histories of the members into one summary for each run.
//!
//! The caller's result for a target takes precedence, because only the caller observes all steps, including the reboot.
//! The target's own entry is the fallback if the caller has no result, or has lost contact with the target. If neither
//! source has a result, the target is never reported as successful.

use crate::model::{
    HistoryEntry, JobOutcome, JobResult, MemberHistory, RunFlags, RunLabel, RunPart, TargetPart, TargetStep,
    Text, compact,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// History that a member has sent.
#[derive(Clone, Debug)]
pub struct ReceivedHistory {
    pub member: Text,
    pub history: MemberHistory,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunSummary {
    pub label: RunLabel,
    pub state: RunState,
    /// `None` if the caller has not recorded its flags, or has sent no entry.
    pub flags: Option<RunFlags>,
    /// Targets of the run that match the client's filters, ordered by name.
    pub targets: Vec<TargetSummary>,
}

/// State of a run according to its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunState {
    Running,
    Ended,
    /// The run as a whole has failed, for this reason. The reason is empty for read-only clients.
    Stopped(Text),
    /// The member that started the run has sent no history entry for it, so the list of targets may be incomplete.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetSummary {
    pub name: Text,
    pub state: TargetState,
    /// Unix time at which the job has arrived, by the target's clock. `None` if the target has sent no history entry
    /// for the run. The script's output is then unknown too.
    pub date: Option<Duration>,
    /// Whether the host is still drained for this run.
    pub is_drained: bool,
}

/// State of a run on one target. Reports sort the states in the order of these variants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetState {
    Ended(JobOutcome),
    Running,
    /// The run is in progress, and the target has not reported a job yet.
    Waiting,
}

/// History entry, together with the member that sent it.
#[derive(Clone, Copy)]
struct Source<'a> {
    sender: &'a ReceivedHistory,
    entry: &'a HistoryEntry,
}

/// Information that one history entry has about a target.
enum Mention<'a> {
    /// The caller lists the member as a target, but has no result for it.
    Unfinished,
    Reported(&'a JobOutcome),
    Own(Source<'a>, &'a TargetPart),
}

/// Returns the runs that have had one of the `selected` members as a target, the newest first. `None` selects all
/// targets, including those that are no longer members.
pub fn summarize_runs(histories: &[ReceivedHistory], selected: Option<&BTreeSet<Text>>) -> Vec<RunSummary> {
    let mut sources = Vec::new();
    for sender in histories {
        sources.extend(sender.history.entries.iter().map(|entry| Source { sender, entry }));
    }
    // Group the entries by run. The first entry of each group provides the run's label. That is the entry of the member
    // that started the run or, if it is missing, the oldest entry.
    compact::sort_by_key(&mut sources, |Source { entry, .. }| {
        (entry.label.id, entry.part.role(), entry.label.date)
    });
    let mut runs = Vec::new();
    for of_run in sources.chunk_by(|a, b| a.entry.label.id == b.entry.label.id) {
        runs.extend(summarize_run(of_run, selected).filter(|run| !run.targets.is_empty()));
    }
    compact::sort_by(&mut runs, |a, b| b.label.date.cmp(&a.label.date));
    runs
}

fn summarize_run(sources: &[Source], selected: Option<&BTreeSet<Text>>) -> Option<RunSummary> {
    let label = &sources.first()?.entry.label;
    let mut state = RunState::Unknown;
    let mut flags = None;
    // Reserve two mentions per entry, because each target usually appears in its own entry and in the caller's entry.
    let mut mentions: Vec<(&Text, Mention)> = Vec::with_capacity(2 * sources.len());
    for source in sources {
        match &source.entry.part {
            RunPart::Target(part) => mentions.push((&part.name, Mention::Own(*source, part))),
            RunPart::Caller(part) => {
                flags.clone_from(&part.flags);
                state = match &part.stop_reason {
                    Some(why) => RunState::Stopped(why.clone()),
                    None if source.entry.is_running => RunState::Running,
                    None => RunState::Ended,
                };
                mentions.extend(part.unfinished.iter().map(|name| (name, Mention::Unfinished)));
                for group in &part.results {
                    mentions
                        .extend(group.members.iter().map(|name| (name, Mention::Reported(&group.outcome))));
                }
            }
        }
    }
    mentions.retain(|(name, _)| selected.is_none_or(|selected| selected.contains(*name)));
    compact::sort_by_key(&mut mentions, |(name, _)| *name);
    let of_targets = mentions.chunk_by(|a, b| a.0 == b.0);
    let targets = of_targets.filter_map(|mentions| summarize_target(mentions, &state)).collect();
    Some(RunSummary { label: label.clone(), state, flags, targets })
}

fn summarize_target(mentions: &[(&Text, Mention)], run: &RunState) -> Option<TargetSummary> {
    let mut reported = None;
    let mut own = None;
    let mut is_drained = false;
    for (_, mention) in mentions {
        match mention {
            Mention::Unfinished => {}
            Mention::Reported(outcome) => reported = Some(*outcome),
            // A host that was cloned from a disk image has a copy of the original host's history. Prefer the entry from
            // the original host, because the copy may be stale.
            Mention::Own(Source { sender, .. }, part) if own.is_some() && sender.member != part.name => {}
            Mention::Own(Source { sender, entry }, part) => {
                own = Some(OwnView { part, is_running: entry.is_running, date: entry.label.date });
                is_drained = sender.history.drained_for.contains(&entry.label.id);
            }
        }
    }
    let mut state = decide_state(reported, own, run);
    if let (TargetState::Ended(outcome), Some(own)) = (&mut state, own) {
        outcome.output.clone_from(&own.part.outcome.output);
        outcome.is_truncated = own.part.outcome.is_truncated;
    }
    Some(TargetSummary {
        name: mentions.first()?.0.clone(),
        state,
        date: own.map(|own| own.date),
        is_drained,
    })
}

/// Report of a target about its own job.
#[derive(Clone, Copy)]
struct OwnView<'a> {
    part: &'a TargetPart,
    is_running: bool,
    date: Duration,
}

/// Returns whether the target reports success only because its host has rebooted after the script. Such a report is
/// unreliable. The target does not know when the run timed out, so it reports success even if the host rebooted days
/// later for another reason.
fn is_success_by_reboot(part: &TargetPart) -> bool {
    part.reboot && !part.has_check && part.outcome.result == JobResult::Ok
}

fn decide_state(reported: Option<&JobOutcome>, own: Option<OwnView>, run: &RunState) -> TargetState {
    let lost = |why: &str| TargetState::Ended(JobResult::Lost.with_message(why));
    let is_turn_open = reported.is_none() && *run == RunState::Running;
    match (reported, own) {
        (Some(outcome), _) if outcome.result != JobResult::Lost => TargetState::Ended(outcome.clone()),
        (_, Some(own)) if own.is_running || is_turn_open => TargetState::Running,
        (_, Some(own)) => match own.part.step {
            TargetStep::Script => lost("the agent has stopped before the script had a result"),
            TargetStep::Reboot => lost("the script has ended, but the host has not rebooted"),
            TargetStep::Check => lost("the script has succeeded, but the check has no result"),
            TargetStep::Done if reported.is_some() && is_success_by_reboot(own.part) => {
                lost("the host has rebooted, but perhaps later and for another reason")
            }
            TargetStep::Done => TargetState::Ended(own.part.outcome.clone()),
        },
        (Some(outcome), None) => TargetState::Ended(outcome.clone()),
        (None, None) if is_turn_open => TargetState::Waiting,
        (None, None) => lost("no result is recorded; the script may not have started"),
    }
}
