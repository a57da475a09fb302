//! Queries of this agent, queries of other members, and the responses to both.

use super::{
    EventContext, EventProtocol, EventReply, QueryOwner, StartedQuery, emit_event, request_broadcast,
};
use crate::membership::Effects;
use crate::messaging::event_filter::{EventFilter, any_matches};
use crate::messaging::internal_queries::INTERNAL_PREFIX;
use crate::messaging::queries::{self, IgnoredResponse, QueryError};
use crate::messaging::{QueryParams, QueryProgress};
use crate::model::{Event, QueryKey};
use crate::node::inputs::RequestId;
use crate::node::snapshot::line::{ClockKind, Line};
use crate::telemetry::{counters, metrics};
use crate::wire::message::{Query, QueryResponse, Relay, ResponseKind};
use std::time::Duration;

impl EventProtocol {
    /// Sends a query for an RPC client.
    pub(super) fn send_query(&mut self, params: QueryParams, request_id: RequestId, ctx: &mut EventContext) {
        let query = self.queries.create_query(params, ctx.members, ctx.now, ctx.rng);
        let started = query.as_ref().map_err(Clone::clone).map(|query| StartedQuery {
            key: query.key(),
            deadline: ctx.now + Duration::from_millis(query.timeout_ms),
        });
        // The client has to receive this reply before the first response, which may come from this agent itself.
        ctx.output.replies.push((request_id, EventReply::QueryStarted(started)));
        if let Ok(query) = query {
            self.broadcast_query(query, QueryOwner::Client(request_id), ctx);
        }
    }

    /// Broadcasts a query of this agent, and also handles it locally. The responses are passed to `owner`.
    pub(super) fn broadcast_query(&mut self, query: Query, owner: QueryOwner, ctx: &mut EventContext) {
        self.query_owners.insert(query.key(), owner);
        request_broadcast(query.clone(), ctx);
        self.handle_query(&query, ctx);
    }

    pub(super) fn handle_query(&mut self, query: &Query, ctx: &mut EventContext) {
        let result = self.queries.handle_query(query, ctx.members, ctx.now);
        if let Some(bad) = result.bad_filter
            && let Some(permit) = self.warning_limit.allow((), "filter", ctx.now)
        {
            let expression = bad.expression;
            let problem = bad.problem;
            log::warn!(target: "serf", "failed to compile filter regex ({expression}): {problem}{permit}");
        }
        let Some(event) = result.event else { return };
        counters::QUERIES.inc();
        metrics::QUERIES_BY_NAME.inc(&event.name.to_lossy());
        ctx.output.snapshot_lines.push(Line::Clock(ClockKind::Query, query.ltime));
        if event.name.starts_with(INTERNAL_PREFIX) {
            return self.handle_internal_query(query, ctx);
        }
        let event = Event::Query(event);
        let may_respond = any_matches(self.handlers.iter().chain(&self.streams), &event);
        self.acknowledge_query(query, may_respond, ctx);
        emit_event(event, ctx);
    }

    /// Sends an ack if the query requests one. If `may_respond` is false, also declines the query, so that its sender
    /// does not wait for a response from this agent.
    pub(super) fn acknowledge_query(&mut self, query: &Query, may_respond: bool, ctx: &mut EventContext) {
        let kind = match (query.ack, may_respond) {
            (true, true) => ResponseKind::Ack,
            (true, false) => ResponseKind::AckOnly,
            (false, true) => return,
            (false, false) => ResponseKind::Declined,
        };
        self.send_empty_response(query.key(), kind, ctx);
    }

    /// Sends a response without payload. Errors are only logged at debug level, because they are normal: the query may
    /// have ended, or its sender may have left.
    fn send_empty_response(&mut self, key: QueryKey, kind: ResponseKind, ctx: &mut EventContext) {
        if let Err(error) = self.send_response(key, kind, Vec::new(), ctx)
            && let Some(permit) = self.warning_limit.allow((), "acknowledge", ctx.now)
        {
            log::debug!(target: "serf", "Failed to acknowledge a query: {error}{permit}");
        }
    }

    pub(super) fn send_response(
        &mut self,
        key: QueryKey,
        kind: ResponseKind,
        payload: Vec<u8>,
        ctx: &mut EventContext,
    ) -> Result<(), QueryError> {
        let mut effects = Effects::default();
        let own_response = self.queries.respond(key, kind, payload, ctx.members, ctx.rng, &mut effects)?;
        self.dispatch_response(effects, own_response, ctx);
        Ok(())
    }

    /// Sends an event handler's response to a query. If several handlers respond, only the first response within the
    /// size limit is sent.
    pub(super) fn send_handler_response(&mut self, key: QueryKey, payload: Vec<u8>, ctx: &mut EventContext) {
        if let Err(error) = self.send_response(key, ResponseKind::Payload, payload, ctx)
            && error != QueryError::AlreadyResponded
            && let Some(permit) = self.warning_limit.allow((), "response", ctx.now)
        {
            log::warn!(target: "agent", "Failed to respond to a query: {error}{permit}");
        }
    }

    /// Declines a query, because all event handlers have finished without a response.
    pub(super) fn decline_query(&mut self, key: QueryKey, ctx: &mut EventContext) {
        // Do not decline if an RPC client is subscribed to queries. It may still respond, and it has no way to signal
        // that it will not.
        if !self.streams.iter().any(EventFilter::may_match_queries) {
            self.send_empty_response(key, ResponseKind::Declined, ctx);
        }
    }

    pub(super) fn handle_query_response(&mut self, response: QueryResponse, ctx: &mut EventContext) {
        let key = response.key();
        let from = response.from.clone();
        if let Some(request_id) = self.request_id_for_run(key) {
            return self.advance_run(request_id, ctx, |rollout, ctx| rollout.handle_response(response, ctx));
        }
        if self.request_id_for_survey(key).is_some() {
            return self.handle_survey_response(response, ctx);
        }
        match self.queries.handle_response(response, ctx.members) {
            Ok((key, progress)) => {
                for progress in progress {
                    self.report_progress(key, progress, ctx);
                }
            }
            Err(IgnoredResponse::NoQuery) => {
                if let Some(permit) = self.warning_limit.allow((), "response", ctx.now) {
                    let QueryKey { ltime, id } = key;
                    log::debug!(target: "serf", "reply for non-running query (LTime: {ltime}, ID: {id}) From: {from}{permit}");
                }
            }
            Err(IgnoredResponse::TooManyUnknown) => {
                if let Some(permit) = self.warning_limit.allow((), "unknown members", ctx.now) {
                    log::warn!(target: "serf", "Ignoring a query response from {from}: too many unknown members have responded{permit}");
                }
            }
        }
    }

    pub(super) fn relay_response(&mut self, relay: Relay, ctx: &mut EventContext) {
        let mut effects = Effects::default();
        let own_response = queries::relay_response(relay, ctx.members, &mut effects);
        self.dispatch_response(effects, own_response, ctx);
    }

    /// Sends the response messages in `effects`. If this agent has answered its own query, `own` contains that
    /// response, and it is handled locally.
    fn dispatch_response(&mut self, effects: Effects, own: Option<QueryResponse>, ctx: &mut EventContext) {
        ctx.output.outgoing.transmits.extend(effects.transmits);
        ctx.output.outgoing.streams.extend(effects.streams);
        if let Some(response) = own {
            self.handle_query_response(response, ctx);
        }
    }

    pub(super) fn finish_queries(&mut self, finished: Vec<QueryKey>, ctx: &mut EventContext) {
        for key in finished {
            self.report_progress(key, QueryProgress::Done, ctx);
        }
    }

    /// Returns the id of the RPC request that started the query, or `None` if no RPC client is waiting for its
    /// responses.
    pub fn request_id_for_query(&self, key: QueryKey) -> Option<RequestId> {
        match self.query_owners.get(&key) {
            Some(QueryOwner::Client(request_id)) => Some(*request_id),
            Some(QueryOwner::Keys(_) | QueryOwner::NameVote) => None,
            None => self.request_id_for_run(key).or(self.request_id_for_survey(key)),
        }
    }

    /// Passes a response, or the end of a query, to the query's owner: an RPC client, a key command or the name vote.
    fn report_progress(&mut self, key: QueryKey, progress: QueryProgress, ctx: &mut EventContext) {
        let owner = match progress {
            QueryProgress::Done => self.query_owners.remove(&key),
            QueryProgress::Ack { .. } | QueryProgress::Response { .. } => {
                self.query_owners.get(&key).copied()
            }
        };
        match owner {
            Some(QueryOwner::Client(request_id)) => {
                ctx.output.replies.push((request_id, EventReply::Progress(progress)));
            }
            Some(QueryOwner::Keys(request_id)) => self.handle_key_response(key, progress, request_id, ctx),
            Some(QueryOwner::NameVote) => self.handle_conflict_response(key, progress, ctx),
            None => {}
        }
    }
}
