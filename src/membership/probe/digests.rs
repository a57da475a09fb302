//! Compares the membership digests in acks with this agent's own digest, and requests a sync if they keep differing.

use crate::membership::effects::Effects;
use crate::membership::table::Members;
use crate::model::{Moment, NodeName};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct DigestMonitor {
    /// Time at which the digests in received acks began to differ from the local digest, and the local digest at that
    /// time.
    differs_since: Option<(Moment, u64)>,
    /// Time for which the digests have to differ before this agent requests a sync.
    sync_delay: Duration,
}

impl DigestMonitor {
    pub(super) fn new(members: &Members) -> DigestMonitor {
        DigestMonitor { differs_since: None, sync_delay: gossip_convergence_time(members) }
    }

    /// Requests a sync if another member's digest still differs from the local one after gossip has had time to spread
    /// a change.
    ///
    /// Some differences are permanent, for example if one side rejects a row of the other. To avoid constant syncs, the
    /// wait doubles after each sync, up to the push/pull interval.
    pub(super) fn compare(
        &mut self,
        theirs: u64,
        node: &NodeName,
        members: &Members,
        now: Moment,
        effects: &mut Effects,
    ) {
        let mine = members.digest();
        if theirs == mine {
            self.differs_since = None;
            self.sync_delay = gossip_convergence_time(members);
            return;
        }
        // Restart the wait whenever this agent's own digest changes, because gossip may still remove the difference.
        match self.differs_since.filter(|(_, digest)| *digest == mine) {
            None => self.differs_since = Some((now, mine)),
            Some((since, _)) if now.since(since) < self.sync_delay => {}
            Some(_) => {
                self.differs_since = None;
                self.sync_delay = (self.sync_delay * 2).min(members.config().push_pull_interval);
                if let Some(row) = members.row(node).filter(|r| r.is_alive()) {
                    log::debug!(target: "memberlist", "Digest differs from that of {node}; starting a push/pull");
                    effects.streams.push(row.push_pull_request());
                }
            }
        }
    }
}

/// Returns the time in which gossip normally spreads a change to all members.
fn gossip_convergence_time(members: &Members) -> Duration {
    members.config().gossip_interval * 5
}
