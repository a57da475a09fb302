//! Tracks how long this host has held the floating addresses of an election, and records when it loses them
//! unintentionally. Every such loss is counted in a metric. If the addresses return to this host before another member
//! becomes the leader, the gap is also recorded as a [`Lapse`].

use super::addresses::{AddressConfig, Loss};
use crate::election::Lapse;
use crate::model::{Moment, Text};
use crate::telemetry::metrics::ADDRESS_LAPSES;
use std::sync::Arc;

/// Maximum number of lapses (temporary losses of the addresses) that are kept for reports to the operator.
const MAX_LAPSES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Tenure {
    /// Addresses that this host has, and the time since which it has had all of them without an interruption.
    held: Option<(Arc<AddressConfig>, Moment)>,
    /// Latest unintended loss of the addresses. It is recorded in `lapses` if the addresses return to this host.
    loss: Option<Loss>,
    /// Latest temporary losses of the addresses, the oldest first.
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

    /// Records that this host has lost the floating addresses. Nothing is recorded if a reload has changed the
    /// configured addresses (`wanted`). An address that is new in the configuration is missing too, but was never lost.
    pub(crate) fn record_loss(&mut self, election: &Text, wanted: Option<&Arc<AddressConfig>>, loss: Loss) {
        if self.held.take().is_some_and(|(held, _)| Some(&held) == wanted) {
            ADDRESS_LAPSES.inc(&election.to_lossy());
            self.loss = Some(loss);
        }
    }

    /// Discards the latest loss, so that it is not reported as a temporary gap if the addresses return. Called when
    /// another member leads, when this member must not lead, or when the configured addresses change.
    pub(crate) fn close_loss(&mut self) {
        self.loss = None;
    }
}
