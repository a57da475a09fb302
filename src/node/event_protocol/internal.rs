//! Internal queries, whose names start with `_serf_`. This file responds to them, and runs the vote on a name conflict.
//!
//! To add an internal query, extend `handle_internal_query`. If this agent also sends the query itself, add a variant
//! to `QueryOwner` and handle its responses in `report_progress`.

use super::{EventContext, EventProtocol, QueryOwner};
use crate::membership::{Row, Transmit};
use crate::messaging::QueryProgress;
use crate::messaging::internal_queries::{CONFLICT_QUERY, PING_QUERY, conflict_response};
use crate::messaging::keys::{KeyChange, LIST_KEYS_QUERY};
use crate::model::{QueryKey, Text};
use crate::wire::message::{Message, Query, ResponseKind};
use std::collections::BTreeMap;

impl EventProtocol {
    /// Responds to an internal query. Some, such as `_serf_ping`, get only an ack and no response.
    pub(super) fn handle_internal_query(&mut self, query: &Query, ctx: &mut EventContext) {
        let response = match &*query.name.to_lossy() {
            PING_QUERY => None,
            CONFLICT_QUERY => {
                let name: Text = query.payload.as_slice().into();
                if let Some(permit) = self.warning_limit.allow((), "conflict query", ctx.now) {
                    log::debug!(target: "serf", "Got conflict resolution query for '{name}'{permit}");
                }
                conflict_response(&name, ctx.members)
            }
            LIST_KEYS_QUERY => {
                self.acknowledge_query(query, true, ctx);
                return self.respond_with_key_list(query.key(), ctx);
            }
            name => {
                if let Some(change) = KeyChange::parse(name, &query.payload) {
                    self.acknowledge_query(query, true, ctx);
                    let is_for_all_members = !query.no_broadcast && query.filters.is_empty();
                    return self.handle_key_request(change, query.key(), is_for_all_members, ctx);
                }
                if let Some(permit) = self.warning_limit.allow((), "internal query", ctx.now) {
                    log::debug!(target: "serf", "Unhandled internal query{permit}");
                }
                None
            }
        };
        self.acknowledge_query(query, response.is_some(), ctx);
        if let Some(payload) = response
            && let Err(error) = self.send_response(query.key(), ResponseKind::Payload, payload, ctx)
        {
            log::debug!(target: "serf", "Failed to respond to an internal query: {error}");
        }
    }

    /// Starts the vote on a conflict about this agent's name, if one is due. Each voter is asked which address it has
    /// for that name.
    pub(super) fn resolve_name_conflict(&mut self, ctx: &mut EventContext) {
        let Some((voters, params)) = self.name_vote.tick(ctx.members, ctx.now) else { return };
        let mut queries = BTreeMap::new();
        for voter in voters {
            let Some(to) = ctx.members.row(&voter).map(Row::target) else { continue };
            match self.queries.create_direct_query(&voter, params.clone(), ctx.members, ctx.now, ctx.rng) {
                Ok(query) => {
                    self.query_owners.insert(query.key(), QueryOwner::NameVote);
                    queries.insert(query.key(), voter);
                    let query = Transmit::new(to, vec![Message::from(query)]);
                    ctx.output.outgoing.transmits.push(query);
                }
                Err(error) => {
                    log::error!(target: "serf", "Failed to start name resolution query: {error}");
                }
            }
        }
        self.name_vote.record_queries(queries, ctx.members, ctx.now);
    }

    /// Handles the progress of a query in the vote on a name conflict: either a voter's response or the query's end.
    pub(super) fn handle_conflict_response(
        &mut self,
        key: QueryKey,
        progress: QueryProgress,
        ctx: &mut EventContext,
    ) {
        match progress {
            QueryProgress::Ack { .. } => {}
            QueryProgress::Response { from, payload } => self.name_vote.handle_response(key, &from, &payload),
            QueryProgress::Done => {
                let name_lost = self.name_vote.handle_query_end(key, ctx.members, ctx.now);
                ctx.output.name_lost = name_lost.or(ctx.output.name_lost.take());
            }
        }
    }
}
