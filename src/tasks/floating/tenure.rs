//! Tracks since when this host has held the floating addresses of an election, and records its unintended losses of
//! them. The metric counts all these losses. A loss is a [`Lapse`] if the addresses return before another member leads.

use super::addresses::{AddressConfig, Loss};
use crate::election::Lapse;
use crate::model::{Moment, Text};
use crate::telemetry::metrics::ADDRESS_LAPSES;
use std::sync::Arc;

/// Maximum number of lapses that are kept for the operator.
const MAX_LAPSES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Tenure {
    /// Addresses that this host has, and the time since which it has had all of them without an interruption.
    held: Option<(Arc<AddressConfig>, Moment)>,
    /// Latest loss, while it can still turn out to be a lapse.
    loss: Option<Loss>,
    /// Latest lapses, the oldest first.
    pub(crate) lapses: Arc<Vec<Lapse>>,
}

impl Tenure {
    /// Returns the time since which this host has had exactly these addresses.
    pub(crate) fn held_since(&self, config: &AddressConfig) -> Option<Moment> {
        self.held.as_ref().filter(|(held, _)| **held == *config).map(|(_, since)| *since)
    }

    /// Records that the addresses have been added or renewed.
    pub(crate) fn record_hold(&mut self, election: &Text, config: &Arc<AddressConfig>, now: Moment) {
        if self.held_since(config).is_none() {
            self.held = Some((Arc::clone(config), now));
        }
        if let Some(Loss { at, cause }) = self.loss.take() {
            let lapse = Lapse { at, length: now.since(at), cause };
            log::warn!(target: "agent", "Election '{election}': {lapse}");
            let lapses = Arc::make_mut(&mut self.lapses);
            if lapses.len() == MAX_LAPSES {
                lapses.remove(0);
            }
            lapses.push(lapse);
        }
    }

    /// Records that the addresses are gone. Counts an unintended loss if this host should still have exactly these
    /// addresses; after a reload, a missing address can simply be a new one.
    pub(crate) fn record_loss(&mut self, election: &Text, wanted: Option<&Arc<AddressConfig>>, loss: Loss) {
        if self.held.take().is_some_and(|(held, _)| Some(&held) == wanted) {
            ADDRESS_LAPSES.inc(&election.to_lossy());
            self.loss = Some(loss);
        }
    }

    /// Records that the latest loss is no lapse, because another member leads, or because this one must not lead.
    pub(crate) fn close_loss(&mut self) {
        self.loss = None;
    }
}
