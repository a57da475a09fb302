//! Decides when this agent requests departures from another member.
//!
//! A running member witnesses departures itself, so the requests matter mainly after a join. They accompany the syncs:
//! the first two, and then fewer and fewer. An idle cluster therefore has hardly any additional traffic, even if its
//! members disagree permanently, for example because their timeouts differ.

use super::effects::{StreamEffect, StreamPurpose};
use crate::membership::{Members, Row};
use crate::model::{Moment, NodeName};
use crate::wire::Dialect;
use crate::wire::delta::Salt;
use crate::wire::departures::DepartureRequest;
use crate::wire::stream::StreamMessage;
use fastrand::Rng;
use std::time::Duration;

/// Minimum time between the first two requests, and between two requests that other members have invited.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Factor by which the interval grows with each request that brings nothing new.
const BACKOFF_FACTOR: u32 = 8;
/// Maximum interval between two requests, in push/pull intervals.
const MAX_SYNCS_PER_REQUEST: u32 = 32;

/// Schedule of the requests for departures.
#[derive(Debug)]
pub(super) struct DepartureSchedule {
    /// Time from which a sync is accompanied by a request.
    due: Moment,
    interval: Duration,
    /// Time from which the next invitation of another member is accepted.
    next_invitation: Moment,
    /// Request that the next tick sends.
    planned: Option<PlannedRequest>,
}

#[derive(Debug)]
pub(super) struct PlannedRequest {
    pub(super) peer: NodeName,
    pub(super) after: Option<NodeName>,
    /// Number of pages that the member has already sent.
    pub(super) pages: u32,
    pub(super) invites_request: bool,
}

impl DepartureSchedule {
    pub(super) fn new() -> Self {
        DepartureSchedule {
            due: Moment::ZERO,
            interval: MIN_INTERVAL,
            next_invitation: Moment::ZERO,
            planned: None,
        }
    }

    /// Makes the next two syncs send requests.
    pub(super) fn restart(&mut self) {
        self.due = Moment::ZERO;
        self.interval = MIN_INTERVAL;
    }

    /// Makes the next sync repeat a request that has failed.
    pub(super) fn retry(&mut self) {
        self.due = Moment::ZERO;
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if self.planned.is_some() { Moment::ZERO } else { Moment::NEVER }
    }

    /// Returns whether a sync has to be accompanied by a request, and if so, postpones the next one.
    pub(super) fn take_turn(&mut self, now: Moment, sync_interval: Duration) -> bool {
        if now < self.due || self.planned.is_some() {
            return false;
        }
        self.due = now + self.interval;
        self.interval =
            (self.interval * BACKOFF_FACTOR).clamp(sync_interval, sync_interval * MAX_SYNCS_PER_REQUEST);
        true
    }

    pub(super) fn plan(&mut self, request: PlannedRequest) {
        self.planned = Some(request);
    }

    /// Plans a request to a member that has invited it, unless this agent has just accepted another invitation.
    pub(super) fn accept_invitation(&mut self, peer: NodeName, now: Moment) {
        if now >= self.next_invitation {
            self.next_invitation = now + MIN_INTERVAL;
            self.planned.get_or_insert(PlannedRequest {
                peer,
                after: None,
                pages: 0,
                invites_request: false,
            });
        }
    }

    /// Sends the planned request.
    pub(super) fn tick(&mut self, members: &Members, rng: &mut Rng, effects: &mut Vec<StreamEffect>) {
        let Some(PlannedRequest { peer, after, pages, invites_request }) = self.planned.take() else {
            return;
        };
        let Some(row) = members.row(&peer).filter(|row| has_departures(row)) else { return self.retry() };
        let mut salt = Salt::default();
        rng.fill(&mut salt);
        let sums = members.departure_sums(after.as_ref(), &salt);
        let request =
            DepartureRequest { node: members.local_name().clone(), after, salt, sums, invites_request };
        effects.push(StreamEffect::Connect {
            to: row.target(),
            message: StreamMessage::DepartureRequest(request),
            purpose: StreamPurpose::Departures { peer, pages },
        });
    }
}

/// Returns whether a member can be asked for departures.
pub(super) fn has_departures(row: &Row) -> bool {
    row.is_alive() && row.target().dialect == Dialect::Native
}
