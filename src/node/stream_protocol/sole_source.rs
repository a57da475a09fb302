//! Keeps an agent that returns after a long absence from copying the member list of a host that was off too.

use crate::model::{Moment, NodeName};
use std::time::Duration;

/// Time for which a [`SoleSource`] applies. The syncs that were in progress have ended by then.
const SOLE_SOURCE_TIME: Duration = Duration::from_secs(5);

/// Member that has just revealed a long absence of this agent, and is therefore the only source of departures.
///
/// Other members may have been off too, and still list members that the cluster has reaped. Their next sync with this
/// agent corrects them, but a sync that was already in progress does not.
#[derive(Debug)]
pub(super) struct SoleSource {
    name: NodeName,
    until: Moment,
}

impl SoleSource {
    pub(super) fn new(name: NodeName, now: Moment) -> SoleSource {
        SoleSource { name, until: now + SOLE_SOURCE_TIME }
    }

    /// Returns whether the departures of `peer` have to be ignored.
    pub(super) fn excludes(&self, peer: &NodeName, now: Moment) -> bool {
        *peer != self.name && now < self.until
    }
}
