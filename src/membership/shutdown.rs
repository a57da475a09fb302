//! Last message of an agent that stops without leaving the cluster.
//!
//! An operator can replace this program by a HashiCorp agent before other members detect that it has stopped. The other
//! members would then send messages in the native dialect, and the HashiCorp agent would log an error for each of them.
//! Therefore the last alive message announces protocol versions that make all members use HashiCorp's dialect. If the
//! next process is a native agent again, it soon announces its own versions.

use super::effects::{Effects, Transmit};
use super::table::{LocalStatus, Members};
use crate::model::{Incarnation, Moment, Versions};
use crate::wire::message::Message;
use fastrand::Rng;

/// Maximum number of members that receive the final alive message directly. They broadcast it to all others.
const MAX_RECEIVERS: usize = 32;

impl Members {
    /// Sends a final alive message to some random members before this agent stops without leaving the cluster.
    pub fn announce_shutdown(&mut self, now: Moment, rng: &mut Rng, effects: &mut Effects) {
        if self.local_status() != LocalStatus::Alive || self.config().native_only {
            return;
        }
        self.change_local_row(|row| row.versions = Versions::STOPPED);
        self.raise_incarnation(Incarnation::default(), now, effects);
        let last = Message::from(self.local_row().alive_message());
        let receivers = self
            .random_rows(MAX_RECEIVERS, rng, |row| row.is_active() && row.versions.supports_native_dialect());
        let transmits = receivers.into_iter().map(|row| Transmit::new(row.target(), vec![last.clone()]));
        effects.transmits.extend(transmits);
    }
}
