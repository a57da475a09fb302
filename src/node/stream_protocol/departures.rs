//! Requests for the departures that this agent has not witnessed (`wire/departures.rs`, `membership/departures.rs`).
//!
//! A running member witnesses departures itself, so the requests matter mainly after a join. They accompany the syncs:
//! the first two, and then fewer and fewer. An idle cluster therefore has hardly any additional traffic, even if its
//! members disagree permanently, for example because their timeouts differ.

use super::StreamProtocol;
use super::effects::{StreamContext, StreamEffect, StreamId, StreamPurpose};
use super::table_changes::{change_table, merge_in_chunks};
use crate::membership::{Members, Row};
use crate::model::{Moment, NodeName};
use crate::wire::Dialect;
use crate::wire::delta::{MAX_BUCKETS, Salt};
use crate::wire::departures::{AgedDeparture, DeparturePage, DepartureRequest};
use crate::wire::stream::StreamMessage;
use fastrand::Rng;
use std::time::Duration;

/// Minimum time between the first two requests, and between two requests that other members have invited.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Factor by which the interval grows with each request that brings nothing new.
const BACKOFF_FACTOR: u32 = 8;
/// Maximum interval between two requests, in push/pull intervals.
const MAX_SYNCS_PER_REQUEST: u32 = 32;
/// Maximum number of pages in a row. They suffice for the maximum number of departures with the longest names and tags.
const MAX_PAGES: u32 = 256;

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
struct PlannedRequest {
    peer: NodeName,
    after: Option<NodeName>,
    /// Number of pages that the member has already sent.
    pages: u32,
    invites_request: bool,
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
fn has_departures(row: &Row) -> bool {
    row.is_alive() && row.target().dialect == Dialect::Native
}

impl StreamProtocol {
    /// Plans a request if one is due. It goes to `peer`, with which this agent has just synced, if that member supports
    /// it.
    pub(super) fn plan_departure_request(&mut self, peer: Option<&NodeName>, ctx: &mut StreamContext) {
        let schedule = &mut self.departures;
        if ctx.now < schedule.due || schedule.planned.is_some() {
            return;
        }
        let members = &mut ctx.table.members;
        let sync_interval = members.config().push_pull_interval;
        schedule.due = ctx.now + schedule.interval;
        schedule.interval =
            (schedule.interval * BACKOFF_FACTOR).clamp(sync_interval, sync_interval * MAX_SYNCS_PER_REQUEST);
        let is_other = |row: &&Row| row.name != *members.local_name();
        let row = peer.and_then(|name| members.row(name)).filter(is_other).filter(|row| has_departures(row));
        let Some(row) = row.or_else(|| members.random_rows(1, ctx.rng, has_departures).pop()) else {
            return members.record_departures_received();
        };
        let peer = row.name.clone();
        schedule.planned = Some(PlannedRequest { peer, after: None, pages: 0, invites_request: true });
    }

    pub(super) fn handle_departure_request(
        &mut self,
        stream: StreamId,
        request: DepartureRequest,
        ctx: &mut StreamContext,
    ) {
        let is_valid = request.sums.len().is_power_of_two() && request.sums.len() <= MAX_BUCKETS;
        // A request can overtake the response to the join of a moved host, which still lists its previous cluster.
        if !is_valid || !self.has_synced {
            return ctx.effects.push(StreamEffect::Close(stream));
        }
        let comparison = ctx.table.members.compare_departures(&request, ctx.now);
        ctx.effects.push(StreamEffect::Response(stream, StreamMessage::DeparturePage(comparison.page)));
        // The other member may be the only one whose snapshot has a departure.
        let schedule = &mut self.departures;
        if comparison.may_lack_departures && request.invites_request && ctx.now >= schedule.next_invitation {
            schedule.next_invitation = ctx.now + MIN_INTERVAL;
            let planned =
                PlannedRequest { peer: request.node, after: None, pages: 0, invites_request: false };
            schedule.planned.get_or_insert(planned);
        }
    }

    /// Merges a page of `peer`, which has sent `earlier_pages` before it.
    pub(super) fn handle_departure_page(
        &mut self,
        peer: NodeName,
        earlier_pages: u32,
        page: DeparturePage,
        ctx: &mut StreamContext,
    ) {
        let now = ctx.now;
        let mut has_learned = false;
        merge_in_chunks(&page.departures, ctx, |departures, ctx| {
            change_table(ctx, |members, _, effects| {
                for AgedDeparture { departure, age_ms } in departures {
                    let age = Duration::from_millis(*age_ms);
                    has_learned |= members.merge_departure(departure.clone(), age, now, effects);
                }
            });
        });
        if has_learned {
            // Further members may lack the same departures. The next request invites one of them to ask this agent.
            self.departures.restart();
            self.push_pull_schedule.schedule_after_join(now, ctx.rng);
        }
        let pages = earlier_pages + 1;
        match page.departures.last().filter(|_| page.has_more && pages < MAX_PAGES) {
            Some(last) => {
                let after = Some(last.departure.node.clone());
                self.departures.planned = Some(PlannedRequest { peer, after, pages, invites_request: false });
            }
            None => ctx.table.members.record_departures_received(),
        }
    }
}
