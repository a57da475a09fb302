//! Creates the messages about failed, left and pruned members.

use super::{Choices, Liar};
use serf::wire::departures::{AgedDeparture, Departure, DeparturePage, DepartureRequest, Fate, LastKnown};
use serf::wire::message::Alive;

impl<C: Choices> Liar<'_, C> {
    pub(super) fn departure_request(&mut self) -> DepartureRequest {
        let buckets = [0, 1, 2, 3, 256][self.choices.below(5)];
        DepartureRequest {
            node: self.name(),
            after: self.coin().then(|| self.name()),
            salt: [self.word() as u8; 16],
            sums: (0..buckets).map(|_| self.word() as u32).collect(),
            invites_request: self.coin(),
        }
    }

    pub(super) fn departure_page(&mut self) -> DeparturePage {
        let departures = (0..self.choices.below(12)).map(|_| self.aged_departure()).collect();
        DeparturePage {
            departures,
            has_more: self.coin(),
            loss_age_ms: self.pick(&[None, Some(0), Some(u64::MAX)]),
        }
    }

    fn aged_departure(&mut self) -> AgedDeparture {
        let Alive { incarnation, node, addr, meta, versions } = self.alive();
        let member = LastKnown { addr, meta: meta.into(), versions, incarnation };
        let fate = match self.choices.below(3) {
            0 => Fate::Failed(member),
            1 => Fate::Left(member),
            _ => Fate::Pruned,
        };
        let age_ms = [0, 60_000, 86_399_999, u64::MAX][self.choices.below(4)];
        AgedDeparture { departure: Departure { node, ltime: self.time(), fate }, age_ms }
    }
}
