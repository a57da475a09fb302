//! Requests for the departures that this agent has not witnessed (`wire/departures.rs`, `membership/departures.rs`).

use super::StreamProtocol;
use super::departure_schedule::{PlannedRequest, has_departures};
use super::effects::{StreamContext, StreamEffect, StreamId};
use super::table_changes::{change_table, merge_in_chunks};
use crate::membership::Row;
use crate::model::NodeName;
use crate::wire::delta::MAX_BUCKETS;
use crate::wire::departures::{AgedDeparture, DeparturePage, DepartureRequest};
use crate::wire::stream::StreamMessage;
use std::time::Duration;

/// Maximum number of pages in a row. They suffice for the maximum number of departures with the longest names and tags.
const MAX_PAGES: u32 = 256;

impl StreamProtocol {
    /// Plans a request if one is due. It goes to `peer`, with which this agent has just synced, if that member supports
    /// it.
    pub(super) fn plan_departure_request(&mut self, peer: Option<&NodeName>, ctx: &mut StreamContext) {
        let members = &mut ctx.table.members;
        if !self.departures.take_turn(ctx.now, members.config().push_pull_interval) {
            return;
        }
        let is_other = |row: &&Row| row.name != *members.local_name();
        let row = peer.and_then(|name| members.row(name)).filter(is_other).filter(|row| has_departures(row));
        let Some(row) = row.or_else(|| members.random_rows(1, ctx.rng, has_departures).pop()) else {
            return members.record_departures_received();
        };
        let peer = row.name.clone();
        self.departures.plan(PlannedRequest { peer, after: None, pages: 0, invites_request: true });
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
        if comparison.may_lack_departures && request.invites_request {
            self.departures.accept_invitation(request.node, ctx.now);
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
        let loss_age = page.loss_age_ms.map(Duration::from_millis);
        change_table(ctx, |members, _, effects| members.inherit_loss(loss_age, now, effects));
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
                self.departures.plan(PlannedRequest { peer, after, pages, invites_request: false });
            }
            None => ctx.table.members.record_departures_received(),
        }
    }
}
