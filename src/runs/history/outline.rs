//! The first step of `serf jobs`: each member sends only the ids, dates and targets of its runs (an *outline*), and the
//! command chooses the runs whose entries it requests.
//!
//! Architecture invariant: members neither filter nor truncate their outlines. A single member cannot tell which runs
//! are the newest in the cluster, or which targets they had. The command filters and truncates after merging the
//! outlines, so the result is the same as if it had fetched all histories in full.

use super::summary::ReceivedHistory;
use crate::model::compact::CollectSet;
use crate::model::{
    DatedRun, HistoryEntry, JobId, MAX_LISTED_RUNS, OutlineGroup, RunPart, RunRole, Text, compact,
};
use std::collections::BTreeSet;

/// Returns the outline of a history: the ids and dates of its runs, grouped by this member's role and by the targets.
pub fn outline_entries(entries: &[HistoryEntry]) -> Vec<OutlineGroup> {
    let mut groups: Vec<OutlineGroup> = Vec::new();
    let mut targets: Vec<&Text> = Vec::new();
    for entry in entries {
        targets.clear();
        match &entry.part {
            RunPart::Target(part) => targets.push(&part.name),
            RunPart::Caller(part) => {
                let finished = part.results.iter().flat_map(|group| &group.members);
                targets.extend(finished.chain(&part.unfinished));
                compact::sort(&mut targets);
                targets.dedup();
            }
        }
        let role = entry.part.role();
        let run = DatedRun { id: entry.label.id, date: entry.label.date };
        match groups
            .iter_mut()
            .find(|group| group.role == role && group.targets.iter().eq(targets.iter().copied()))
        {
            Some(group) => group.runs.push(run),
            None => {
                let targets = targets.iter().copied().cloned().collect_set();
                groups.push(OutlineGroup { role, targets, runs: vec![run] });
            }
        }
    }
    groups
}

/// One member's outline entry for a run.
struct Mention {
    run: DatedRun,
    role: RunRole,
    has_selected_target: bool,
}

/// Returns the ids of the newest `count` runs, in chunks that each fit into one request. These are the same runs that
/// [`summarize_runs`](super::summary::summarize_runs) would list first if it had the complete histories.
pub fn choose_runs(
    outlines: &[ReceivedHistory],
    selected: Option<&BTreeSet<Text>>,
    count: usize,
) -> Vec<Vec<JobId>> {
    let is_selected = |name| selected.is_none_or(|selected| selected.contains(name));
    let mut mentions = Vec::new();
    for group in outlines.iter().flat_map(|received| &received.history.outline) {
        let has_selected_target = group.targets.iter().any(is_selected);
        mentions.extend(group.runs.iter().map(|&run| Mention { run, role: group.role, has_selected_target }));
    }
    compact::sort_by_key(&mut mentions, |mention| (mention.run.id, mention.role, mention.run.date));
    let mut runs = Vec::new();
    for of_run in mentions.chunk_by(|a, b| a.run.id == b.run.id) {
        if of_run.iter().any(|mention| mention.has_selected_target) {
            runs.extend(of_run.first().map(|mention| mention.run));
        }
    }
    compact::sort_by(&mut runs, |a, b| b.date.cmp(&a.date));
    runs.truncate(count);
    runs.chunks(MAX_LISTED_RUNS).map(|chunk| chunk.iter().map(|run| run.id).collect()).collect()
}
