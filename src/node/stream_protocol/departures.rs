//! Requests for the departures that this agent has not witnessed (`wire/departures.rs`, `membership/departures.rs`).
//!
//! A request follows the first sync, and each join or reconnect. It also accompanies each delta sync for as long as the
//! agent lists a failed or left member, because an agent cannot tell whether it has missed a prune.

use super::StreamProtocol;
use super::effects::{StreamContext, StreamEffect, StreamId, StreamPurpose};
use super::table_changes::{change_table, merge_in_chunks};
use crate::membership::{Completeness, Row};
use crate::model::NodeName;
use crate::wire::Dialect;
use crate::wire::delta::{MAX_BUCKETS, Salt};
use crate::wire::departures::{AgedDeparture, DeparturePage, DepartureRequest};
use crate::wire::stream::StreamMessage;
use std::time::Duration;

/// Maximum number of pages in a row. They suffice for the maximum number of departures with the longest names and tags.
const MAX_PAGES: u32 = 256;
/// Minimum time between two requests that other members have invited.
const INVITATION_INTERVAL: Duration = Duration::from_millis(500);

/// Reason for a request.
enum RequestCause {
    /// This agent has begun the comparison. The other member may then ask in turn.
    Sync,
    Invitation,
    /// The member has sent this number of full pages, of which the last one ended with this name.
    FullPage(u32, NodeName),
}

impl StreamProtocol {
    /// Sends a request if one is due. It goes to `peer`, with which this agent is syncing, if that member supports it.
    pub(super) fn request_due_departures(&mut self, peer: Option<&NodeName>, ctx: &mut StreamContext) {
        if !std::mem::take(&mut self.is_departure_request_due) {
            return;
        }
        let members = &mut ctx.table.members;
        let is_other = |row: &&Row| row.name != *members.local_name();
        let row = peer.and_then(|name| members.row(name)).filter(is_other).filter(|row| has_departures(row));
        match row.or_else(|| members.random_rows(1, ctx.rng, has_departures).pop()) {
            Some(row) => send_request(row.name.clone(), RequestCause::Sync, ctx),
            None => members.record_departures_received(),
        }
    }

    /// Accompanies a delta sync with a request, if the list of `peer` could change that of this agent.
    pub(super) fn compare_departures(&mut self, peer: &NodeName, ctx: &mut StreamContext) {
        let members = &ctx.table.members;
        let lists_departures = members.num_active() < members.len();
        // Only a change of the key needs a complete list.
        let needs_copy = self.keyring.is_some() && members.completeness(ctx.now) != Completeness::Complete;
        // Release 1.3.0 forgets old prunes, so its checksums would differ each time.
        self.is_departure_request_due |=
            (lists_departures || needs_copy) && supports_complete_lists(peer, ctx);
        self.request_due_departures(Some(peer), ctx);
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
        if comparison.may_lack_departures && request.invites_request && ctx.now >= self.next_invitation {
            self.next_invitation = ctx.now + INVITATION_INTERVAL;
            send_request(request.node, RequestCause::Invitation, ctx);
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
            self.is_departure_request_due = true;
            self.push_pull_schedule.schedule_after_join(now, ctx.rng);
        }
        let pages = earlier_pages + 1;
        if let Some(last) = page.departures.last().filter(|_| page.has_more && pages < MAX_PAGES) {
            return send_request(peer, RequestCause::FullPage(pages, last.departure.node.clone()), ctx);
        }
        ctx.table.members.record_departures_received();
        if page.loss_age_ms.is_none() && supports_complete_lists(&peer, ctx) {
            change_table(ctx, |members, _, effects| {
                members.set_completeness(Completeness::Complete, effects)
            });
        }
    }
}

fn send_request(peer: NodeName, cause: RequestCause, ctx: &mut StreamContext) {
    let members = &ctx.table.members;
    let Some(row) = members.row(&peer).filter(|row| has_departures(row)) else { return };
    let invites_request = matches!(cause, RequestCause::Sync);
    let (pages, after) = match cause {
        RequestCause::Sync | RequestCause::Invitation => (0, None),
        RequestCause::FullPage(pages, last) => (pages, Some(last)),
    };
    let mut salt = Salt::default();
    ctx.rng.fill(&mut salt);
    let sums = members.departure_sums(after.as_ref(), &salt);
    let request = DepartureRequest { node: members.local_name().clone(), after, salt, sums, invites_request };
    ctx.effects.push(StreamEffect::Connect {
        to: row.target(),
        message: StreamMessage::DepartureRequest(request),
        purpose: StreamPurpose::Departures { peer, pages },
    });
}

/// Returns whether a member can be asked for departures.
fn has_departures(row: &Row) -> bool {
    row.is_alive() && row.target().dialect == Dialect::Native
}

fn supports_complete_lists(peer: &NodeName, ctx: &StreamContext) -> bool {
    ctx.table.members.row(peer).is_some_and(|row| row.versions.supports_complete_lists())
}
