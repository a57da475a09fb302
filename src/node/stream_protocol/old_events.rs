//! Rules for the user events that were sent before this agent has found its cluster.

use crate::membership::Members;
use crate::model::NodeName;
use crate::node::inputs::HistorySource;
use crate::wire::message::PushPull;
use std::collections::BTreeSet;

/// Treatment of past user events in the syncs by which this agent finds its first cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OldEvents {
    /// Past events are delivered, except by a join without replay.
    Delivered,
    /// The agent rejoins these members from its snapshot. It has missed their events while it was not running, so any
    /// sync with their cluster delivers them.
    MissedFrom(BTreeSet<NodeName>),
    /// The agent has no seeds yet. Past events are ignored as soon as it gets some, for example by a reload.
    IgnoredWithSeeds,
    /// The agent looks for its cluster, but may find it without a join.
    IgnoredInFirstSync,
    /// The agent joins at its start. Past events are ignored until that join gets its first response or, if the join
    /// fails, until the first sync. One sync is not enough, because it may be with another new agent, whose clock
    /// excludes nothing. An event that arrives only by a sync in the meantime counts as past. That is the smaller harm,
    /// compared with running an old one.
    IgnoredUntilJoin,
}

impl OldEvents {
    /// Returns whether the first sync with any member ignores past events.
    pub(super) fn are_ignored(&self) -> bool {
        matches!(self, OldEvents::IgnoredInFirstSync | OldEvents::IgnoredUntilJoin)
    }

    /// Removes former members from the set once the membership table lists them, to free memory.
    pub(super) fn forget_found_members(&mut self, members: &Members) {
        if let OldEvents::MissedFrom(former) = self {
            former.retain(|name| members.row(name).is_none());
        }
    }

    /// Corrects the source of a push/pull while the agent rejoins. Only the events of its former cluster were missed.
    /// Those of another cluster are past events, if this is the first sync (`is_first`) or a join without replay.
    pub(super) fn correct_source(
        &self,
        source: HistorySource,
        theirs: &PushPull,
        is_first: bool,
    ) -> HistorySource {
        let OldEvents::MissedFrom(former) = self else { return source };
        // A sender without events has just started, and has nothing to skip.
        let is_harmless = theirs.event_history.events.is_empty()
            || theirs.rows.iter().any(|row| former.contains(&row.node));
        // `JoinWithoutReplay` would exclude all events before the sender's clock, including the missed ones.
        match (source, is_harmless) {
            (HistorySource::JoinWithoutReplay, true) => HistorySource::JoinWithReplay,
            (HistorySource::JoinWithoutReplay, false) => HistorySource::OtherCluster,
            (HistorySource::OtherCluster, true) => HistorySource::Response,
            (HistorySource::Request | HistorySource::Response, false) if is_first => {
                HistorySource::OtherCluster
            }
            _ => source,
        }
    }
}
