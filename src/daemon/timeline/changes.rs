//! Derives the entries of the timeline from member events, and logs failed members and changed checks. No I/O.
//!
//! **Each change of a status or a tag gets an entry, except the joins of the members that the agent finds when it first
//! meets its cluster.** These members did not join at that time, and each restart would flood the timeline with them.

use crate::model::{
    CheckState, FormerState, MemberEvent, MemberEventKind, Moment, NodeName, ResultTag, Tags, Text,
};
use crate::rpc::record::{EntryKind, TimelineEntry};
use std::time::Duration;

/// Time after the first contact with another member in which the agent still learns the existing members. A large list
/// arrives in several parts.
const FIRST_JOIN_TIME: Duration = Duration::from_secs(5);
/// Maximum length of the name or the value of a tag in an entry, in bytes.
const MAX_TEXT_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Observer {
    me: NodeName,
    /// End of the first join. `None` until another member has appeared.
    first_join_end: Option<Moment>,
}

impl Observer {
    pub(super) fn new(me: NodeName) -> Observer {
        Observer { me, first_join_end: None }
    }

    /// Returns whether a member that became active at the time `at` may have been active long before.
    pub(super) fn is_in_first_join(&self, at: Moment) -> bool {
        self.first_join_end.is_none_or(|end| at < end)
    }

    /// Returns an entry about this agent. `time` is in milliseconds since 1970.
    pub(super) fn own_entry(&self, kind: EntryKind, time: u64) -> TimelineEntry {
        TimelineEntry { time, node: self.me.to_string(), kind, ..TimelineEntry::default() }
    }

    /// Passes the entries for a batch of events to `add`. `time` is in milliseconds since 1970.
    pub(super) fn observe(
        &mut self,
        events: &[MemberEvent],
        now: Moment,
        time: u64,
        add: &mut dyn FnMut(TimelineEntry),
    ) {
        let joins =
            || events.iter().filter(|it| it.kind == MemberEventKind::Join && it.member.name != self.me);
        if self.first_join_end.is_none() && joins().next().is_some() {
            self.first_join_end = Some(now + FIRST_JOIN_TIME);
        }
        let is_first_join = self.is_in_first_join(now);
        // A single stranger is a new host that joins this agent, as the second host of a cluster does.
        let has_found_cluster =
            is_first_join && joins().filter(|it| it.former == FormerState::Unknown).count() > 1;
        for event in events {
            let kind = match (event.kind, &event.former) {
                (MemberEventKind::Join, FormerState::Unknown) if event.member.name == self.me => {
                    Some(EntryKind::Start)
                }
                (MemberEventKind::Join, FormerState::Unknown) if has_found_cluster => None,
                (MemberEventKind::Join, FormerState::ActiveBeforeRestart) if is_first_join => None,
                (MemberEventKind::Join, _) => Some(EntryKind::Join),
                (MemberEventKind::Update, _) => None,
                (MemberEventKind::Failed, _) => Some(EntryKind::Failed),
                (MemberEventKind::Leave, _) => Some(EntryKind::Leave),
                (MemberEventKind::Reap, _) => Some(EntryKind::Reap),
            };
            if let Some(kind) = kind {
                add(TimelineEntry {
                    time,
                    node: event.member.name.to_string(),
                    kind,
                    ..TimelineEntry::default()
                });
            }
            if kind == Some(EntryKind::Failed) {
                // The line `EventMemberFailed` keeps the level that it has in HashiCorp's Serf, because users parse it.
                log::warn!(target: "agent", "Member {} at {} has failed", event.member.name, event.member.addr.ip());
            }
            match &event.former {
                FormerState::Active(former) | FormerState::Departed(former)
                    if *former != event.member.meta =>
                {
                    self.compare_tags(former.tags(), event, time, add);
                }
                // A check can fail before its member joins. The other tags of a new member are not worth an entry.
                FormerState::Unknown | FormerState::ActiveBeforeRestart if kind == Some(EntryKind::Join) => {
                    let mut others = event.member.meta.tags();
                    others.0.retain(|_, value| !is_failing_check(value));
                    self.compare_tags(others, event, time, add);
                }
                _ => {}
            }
        }
    }

    fn compare_tags(&self, former: Tags, event: &MemberEvent, time: u64, add: &mut dyn FnMut(TimelineEntry)) {
        let node = &event.member.name;
        let mut add_change = |name: &Text, from: Option<&Text>, to: Option<&Text>| {
            // This agent logs its own checks together with their output.
            if let Some(to) = to
                && *node != self.me
            {
                log_changed_check(node, name, from, to);
            }
            add(TimelineEntry {
                time,
                node: node.to_string(),
                kind: EntryKind::Tag,
                name: Some(shorten(name)),
                from: from.map(shorten),
                to: to.map(shorten),
                ..TimelineEntry::default()
            });
        };
        let mut remaining = former.0;
        for (name, value) in &event.member.meta.tags().0 {
            let before = remaining.remove(name);
            if before.as_ref() != Some(value) {
                add_change(name, before.as_ref(), Some(value));
            }
        }
        remaining.iter().for_each(|(name, value)| add_change(name, Some(value), None));
    }
}

/// Logs the change of a tag if it belongs to a check.
fn log_changed_check(node: &NodeName, name: &Text, from: Option<&Text>, to: &Text) {
    if from.is_some_and(ResultTag::is_check_result) || ResultTag::is_check_result(to) {
        let level = if is_failing_check(to) { log::Level::Warn } else { log::Level::Info };
        log::log!(target: "agent", level, "Check '{name}' on {node} has changed to {to}");
    }
}

fn is_failing_check(value: &Text) -> bool {
    matches!(ResultTag::parse(value), Some(ResultTag::Check(CheckState::Warning | CheckState::Critical)))
}

fn shorten(text: &Text) -> String {
    let mut text = text.to_lossy().into_owned();
    if text.len() > MAX_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        text.push_str("...");
    }
    text
}
