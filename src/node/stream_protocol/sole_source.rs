//! Keeps an agent that returns after a long downtime from copying stale failed and left members from a host that was
//! also offline.

use crate::model::{Moment, NodeName};
use std::time::Duration;

/// Time for which failed and left members are accepted only from the [`SoleSource`] member. By then, all syncs that
/// were already in progress have ended.
const SOLE_SOURCE_TIME: Duration = Duration::from_secs(5);

/// The only member from which this agent temporarily accepts lists of failed and left members. It is the member whose
/// sync has just revealed that this agent was offline for a long time.
///
/// Other members may have been offline too, so their lists may contain members that the cluster has long reaped. A new
/// sync with this agent corrects such a list, but a sync that is already in progress could still deliver it.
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
