//! Keeps an agent that returns after a long downtime from copying stale failed and left members from a host that was
//! also offline.

use crate::model::{Moment, NodeName};
use std::time::Duration;

/// Time for which failed and left members are accepted only from the [`SoleSource`] member. By then, all syncs that
/// were already in progress have ended.
const SOLE_SOURCE_TIME: Duration = Duration::from_secs(5);

/// Member whose sync has just revealed that this agent was offline for a long time. For a few seconds, this agent
/// accepts lists of failed and left members only from this member.
///
/// Other members may have been offline too, and still list members that the cluster has reaped. Their next sync with
/// this agent corrects their lists, but a sync that was already in progress does not.
#[derive(Debug)]
pub(super) struct SoleSource {
    name: NodeName,
    until: Moment,
}

impl SoleSource {
    pub(super) fn new(name: NodeName, now: Moment) -> SoleSource {
        SoleSource { name, until: now + SOLE_SOURCE_TIME }
    }

    /// Returns whether the list of failed and left members from `peer` must be ignored.
    pub(super) fn excludes(&self, peer: &NodeName, now: Moment) -> bool {
        *peer != self.name && now < self.until
    }
}
