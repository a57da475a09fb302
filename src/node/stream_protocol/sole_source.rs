//! Keeps an agent that returns after a long downtime from copying stale failed and left members from a host that was
//! also offline.

use crate::model::{Moment, NodeName};
use std::time::Duration;

/// Time for which failed and left members are accepted only from the [`SoleSource`] member. By then, all syncs that
/// were already in progress have ended.
const SOLE_SOURCE_TIME: Duration = Duration::from_secs(5);

/// The only member from which this agent accepts lists of failed and left members for a few seconds. It is set when a
/// sync with that member reveals that this agent was offline for a long time.
///
/// Other hosts may have been offline too, and may still list members that the cluster reaped long ago. From now on, a
/// sync with this agent makes such a host drop those members first. However, a sync that began earlier could still
/// deliver the stale list.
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
