//! Compares the membership digests in acks with this agent's own digest, and requests a sync if they keep differing.

use super::Prober;
use crate::membership::effects::Effects;
use crate::membership::table::Members;
use crate::model::{Moment, NodeName};
use std::time::Duration;

impl Prober {
    /// Requests a sync if the digest of another member differs from this agent's digest for longer than gossip needs to
    /// spread a change. This waiting time doubles with each sync, up to the push/pull interval, because the difference
    /// is permanent if one of the two members rejects a row of the other.
    pub(super) fn compare_digest(
        &mut self,
        theirs: u64,
        node: &NodeName,
        members: &Members,
        now: Moment,
        effects: &mut Effects,
    ) {
        let mine = members.digest();
        if theirs == mine {
            self.digest_differs_since = None;
            self.digest_sync_delay = gossip_convergence_time(members);
            return;
        }
        // Restart the wait whenever this agent's own digest changes, because gossip may still remove the difference.
        match self.digest_differs_since.filter(|(_, digest)| *digest == mine) {
            None => self.digest_differs_since = Some((now, mine)),
            Some((since, _)) if now.since(since) < self.digest_sync_delay => {}
            Some(_) => {
                self.digest_differs_since = None;
                self.digest_sync_delay =
                    (self.digest_sync_delay * 2).min(members.config().push_pull_interval);
                if let Some(row) = members.row(node).filter(|r| r.is_alive()) {
                    log::debug!(target: "memberlist", "Digest differs from that of {node}; starting a push/pull");
                    effects.streams.push(row.push_pull_request());
                }
            }
        }
    }
}

/// Returns the time in which gossip normally spreads a change to all members.
pub(super) fn gossip_convergence_time(members: &Members) -> Duration {
    members.config().gossip_interval * 5
}
