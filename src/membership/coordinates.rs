//! Network coordinates of members. Each ack contains the coordinate of its sender. This agent uses it, together with
//! the round-trip time, to update its own coordinate (see `vivaldi`). The coordinates of other members are stored in
//! their rows.

use super::probe::ProbeOutcome;
use super::row::MemberCoordinate;
use super::table::Members;
use crate::model::Coordinate;
use crate::telemetry::counters;
use crate::wire::coordinate;
use fastrand::Rng;

impl Members {
    /// Returns the network coordinate of a member or of this agent. `None` if it is unknown, or if coordinates are
    /// disabled.
    pub fn coordinate(&self, name: impl AsRef<[u8]>) -> Option<&Coordinate> {
        let vivaldi = self.vivaldi.as_deref()?;
        if name.as_ref() == self.me.as_bytes() {
            return Some(vivaldi.coordinate());
        }
        self.row(name)?.coordinate.as_deref().map(|known| &known.coordinate)
    }

    /// Returns how often the coordinate of this agent was reset. `None` if coordinates are disabled.
    pub fn coordinate_resets(&self) -> Option<u64> {
        self.vivaldi.as_ref().map(|vivaldi| vivaldi.num_resets())
    }

    /// Returns the payload of this agent's acks, which is empty if coordinates are disabled.
    pub(super) fn ack_payload(&self) -> Vec<u8> {
        self.vivaldi.as_ref().map(|vivaldi| coordinate::encode(vivaldi.coordinate())).unwrap_or_default()
    }

    /// Updates the coordinate of this agent after a direct ack. If the received coordinate is invalid or the round-trip
    /// time is implausible, the coordinate stays unchanged and the rejection is counted.
    pub(super) fn update_coordinate(&mut self, outcome: &ProbeOutcome, rng: &mut Rng) {
        let Some(vivaldi) = &mut self.vivaldi else { return };
        let refuse = |why: &dyn std::fmt::Display| {
            counters::REFUSED_COORDINATE.inc();
            log::debug!(target: "serf", "Rejected coordinate from {}: {why}", outcome.node);
        };
        let theirs = match coordinate::decode(&outcome.payload) {
            Ok(Some(theirs)) => theirs,
            Ok(None) => return,
            Err(e) => return refuse(&e),
        };
        let Some(row) = self.rows.get_mut(&outcome.node) else { return };
        let mut round_trips = row.coordinate.as_ref().map(|l| l.round_trips).unwrap_or_default();
        if let Err(e) = vivaldi.observe_round_trip(&theirs, outcome.round_trip, &mut round_trips, rng) {
            return refuse(&e);
        }
        let updated = MemberCoordinate { coordinate: theirs, round_trips };
        match &mut row.coordinate {
            Some(known) => **known = updated,
            None => row.coordinate = Some(Box::new(updated)),
        }
    }
}
