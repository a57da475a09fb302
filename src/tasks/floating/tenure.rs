//! Tracks since when this host has held the floating addresses of an election, and counts the *lapses*: unintended
//! losses of the addresses, because the votes were late or another program has removed an address.

use super::addresses::AddressConfig;
use crate::model::{Moment, Text};
use crate::telemetry::metrics::ADDRESS_LAPSES;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Tenure {
    /// Addresses that this host has, and the time since which it has had all of them without an interruption.
    held: Option<(Arc<AddressConfig>, Moment)>,
}

impl Tenure {
    /// Returns the time since which this host has had exactly these addresses.
    pub(crate) fn held_since(&self, config: &AddressConfig) -> Option<Moment> {
        self.held.as_ref().filter(|(held, _)| **held == *config).map(|(_, since)| *since)
    }

    /// Records that the addresses have been added or renewed.
    pub(crate) fn record_hold(
        &mut self,
        election: &Text,
        config: &Arc<AddressConfig>,
        was_missing: bool,
        now: Moment,
    ) {
        // Count a missing address as lost only if the configuration is unchanged. After a reload, it can simply be a
        // new address.
        if was_missing && self.held_since(config).is_some() {
            log::warn!(target: "agent", "Election '{election}': the address was missing, and has been added again");
            self.record_loss(election, Some(config));
        }
        if self.held_since(config).is_none() {
            self.held = Some((Arc::clone(config), now));
        }
    }

    /// Records that the addresses are gone. Counts an unintended loss if this host should still have exactly these
    /// addresses.
    pub(crate) fn record_loss(&mut self, election: &Text, wanted: Option<&Arc<AddressConfig>>) {
        if self.held.take().is_some_and(|(held, _)| Some(&held) == wanted) {
            ADDRESS_LAPSES.inc(&election.to_lossy());
        }
    }
}
