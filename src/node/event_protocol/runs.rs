//! Sends and receives the messages of `serf run`, both as the caller and as a target. `messaging/runs.rs` describes the
//! protocol.

use super::{EventContext, EventProtocol, EventReply};
use crate::membership::{StreamRequest, Target, Transmit};
use crate::messaging::event_filter::any_matches;
use crate::messaging::runs::{OUTPUT_GRACE, RUN_QUERY, Rollout, RolloutOutput, RunParams, RunProgress};
use crate::model::{Event, JobKind, JobOutcome, JobResult, Moment, QueryKey};
use crate::node::inputs::RequestId;
use crate::telemetry::counters;
use crate::wire::message::{Message, Query, QueryFilter, QueryResponse, ResponseKind, Source};

/// Maximum number of concurrent `serf run` commands that this agent executes.
const MAX_RUNS: usize = 64;
/// Maximum total number of target members across all `serf run` commands that this agent is executing.
const MAX_TARGETS: usize = 100_000;

impl EventProtocol {
    pub(super) fn start_run(&mut self, params: RunParams, request_id: RequestId, ctx: &mut EventContext) {
        let targets =
            self.rollouts.values().map(|rollout| rollout.unfinished_targets().count()).sum::<usize>();
        let rollout = if self.rollouts.len() < MAX_RUNS && targets + params.targets.len() <= MAX_TARGETS {
            Rollout::new(params, ctx.rng.u32(..), self.queries.limits().query, ctx.members)
        } else {
            Err(format!("too many runs at a time (limit is {MAX_RUNS}, with {MAX_TARGETS} targets)"))
        };
        let targets = rollout
            .as_ref()
            .map(|rollout| rollout.unfinished_targets().cloned().collect())
            .map_err(Clone::clone);
        ctx.output.replies.push((request_id, EventReply::Run(RunProgress::Started(targets))));
        self.rollouts.extend(rollout.map(|rollout| (request_id, rollout)));
    }

    pub(super) fn tick_runs(&mut self, ctx: &mut EventContext) {
        for request_id in self.rollouts.keys().copied().collect::<Vec<_>>() {
            let (mut output, ltime) = (RolloutOutput::default(), self.queries.lamport_time());
            let Some(rollout) = self.rollouts.get_mut(&request_id) else { continue };
            rollout.tick(ltime, ctx.members, ctx.now, &mut output);
            self.apply_rollout_output(request_id, output, ctx);
        }
    }

    /// Returns the id of the RPC request whose `serf run` sent this query.
    pub(super) fn request_id_for_run(&self, key: QueryKey) -> Option<RequestId> {
        self.rollouts.iter().find(|(_, rollout)| rollout.owns_query(key)).map(|(request_id, _)| *request_id)
    }

    pub(super) fn handle_run_response(
        &mut self,
        request_id: RequestId,
        response: QueryResponse,
        ctx: &mut EventContext,
    ) {
        let Some(rollout) = self.rollouts.get_mut(&request_id) else { return };
        let mut output = RolloutOutput::default();
        rollout.handle_response(response, ctx.members, ctx.now, &mut output);
        self.apply_rollout_output(request_id, output, ctx);
    }

    fn apply_rollout_output(
        &mut self,
        request_id: RequestId,
        mut output: RolloutOutput,
        ctx: &mut EventContext,
    ) {
        if self.rollouts.get(&request_id).is_some_and(Rollout::is_done) {
            self.rollouts.remove(&request_id);
            output.progress.push(RunProgress::Done);
        }
        ctx.output
            .replies
            .extend(output.progress.into_iter().map(|report| (request_id, EventReply::Run(report))));
        for (to, query) in output.queries {
            // `_serf_run` must not advance the query clock. It is not broadcast, so this agent's clock would get ahead
            // of the other members' clocks. A new member that joins through this agent takes this agent's clock as the
            // minimum for queries, and would then drop the other members' queries as outdated.
            if query.name != RUN_QUERY {
                self.queries.witness_clock(query.ltime.next(), ctx.now);
            }
            if to == *ctx.members.local_name() {
                self.handle_job_request(&query, ctx);
            } else if let Some(row) = ctx.members.row(&to) {
                ctx.output.outgoing.transmits.push(Transmit::new(row.target(), vec![Message::from(query)]));
            }
        }
    }

    /// Handles the query `_serf_run`. It bypasses the usual checks for outdated and duplicate queries, because its
    /// ticket already ensures that a job runs at most once.
    pub(super) fn handle_job_request(&mut self, query: &Query, ctx: &mut EventContext) {
        if ctx.members.member_versions(&query.source).is_none() {
            return counters::REFUSED_UNKNOWN_SENDER.inc();
        }
        if query.filters != [QueryFilter::Nodes(vec![ctx.members.local_name().clone()])] {
            return;
        }
        let Some((state, event)) = self.jobs.handle_request(query, ctx.now, ctx.rng) else { return };
        if let Some(event) = event {
            let is_check = event.job == Some(JobKind::Check);
            let event = Event::Query(event);
            if !is_check && !any_matches(&self.handlers, &event) {
                return self.finish_job(query.key(), JobResult::NoHandler.with_message(""), ctx);
            }
            ctx.output.events.push(event);
        }
        self.send_job_state(query.key(), &query.source, state.encode(), None, ctx);
    }

    pub(super) fn finish_job(&mut self, key: QueryKey, outcome: JobOutcome, ctx: &mut EventContext) {
        if let Some(report) = self.jobs.finish_job(key, outcome) {
            self.send_job_state(key, &report.caller, report.payload, report.stream_deadline, ctx);
        }
    }

    /// Sends a job's state to the agent that requested the job: over TCP if `stream_deadline` is set, otherwise by UDP.
    fn send_job_state(
        &mut self,
        QueryKey { ltime, id }: QueryKey,
        caller: &Source,
        payload: Vec<u8>,
        stream_deadline: Option<Moment>,
        ctx: &mut EventContext,
    ) {
        let (from, kind) = (ctx.members.local_name().clone(), ResponseKind::Payload);
        let response = QueryResponse { ltime, id, from, kind, payload, is_relayed: false };
        if caller.node == *ctx.members.local_name() {
            return self.handle_query_response(response, ctx);
        }
        let Some(versions) = ctx.members.member_versions(caller) else { return };
        let (to, outgoing) = (Target::for_member(caller.addr, &versions), &mut ctx.output.outgoing);
        match stream_deadline.map(|deadline| deadline + OUTPUT_GRACE) {
            Some(deadline) => outgoing.streams.push(StreamRequest::QueryResponse { to, response, deadline }),
            None => outgoing.transmits.push(Transmit::new(to, vec![Message::from(response)])),
        }
    }
}
