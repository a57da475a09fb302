//! Sends and receives the messages of `serf run`, both as the caller and as a target. `runs.rs` describes the
//! protocol.

use super::{EventContext, EventProtocol, EventReply};
use crate::membership::{LargeResponse, StreamRequest, Substitute, Target, Transmit};
use crate::model::{JobId, NodeName, QueryKey, problem};
use crate::node::inputs::RequestId;
use crate::runs::payload::RunMessage;
use crate::runs::{
    JobQuery, JobReport, JobResponse, RUN_QUERY, Rollout, RolloutOutput, RunContext, RunParams, RunProgress,
};
use crate::telemetry::counters;
use crate::wire::message::{Message, Query, QueryFilter, QueryResponse, ResponseKind};
use std::time::Duration;

/// Time for which a job's result is retried over TCP before a truncated version is sent over UDP. The truncated version
/// has only the end of the job's output. The delay allows for a firewall that rejects connections briefly while it
/// reloads its rules.
const SUBSTITUTE_DELAY: Duration = Duration::from_secs(3);

/// Timeout of the query that carries a drain notice, in milliseconds. Nobody waits for a response to it.
const DRAIN_NOTICE_TIMEOUT_MS: u64 = 1000;

/// Maximum number of concurrent `serf run` commands that this agent executes.
const MAX_RUNS: usize = 64;
/// Maximum total number of target members across all `serf run` commands that this agent is executing.
const MAX_TARGETS: usize = 100_000;

impl EventProtocol {
    pub(super) fn start_run(&mut self, params: RunParams, request_id: RequestId, ctx: &mut EventContext) {
        let targets =
            self.runs.rollouts.values().map(|rollout| rollout.unfinished_targets().count()).sum::<usize>();
        let rollout = if self.runs.rollouts.len() < MAX_RUNS && targets + params.targets.len() <= MAX_TARGETS
        {
            Rollout::new(params.clone(), ctx.rng.u32(..), self.queries.limits().query, ctx.members)
        } else {
            Err(problem!("too many runs at a time (limit is {MAX_RUNS}, with {MAX_TARGETS} targets)"))
        };
        if let Ok(rollout) = &rollout {
            let caller = ctx.members.local_name().into();
            self.runs.history.begin_run(rollout.id(), params, caller, ctx.date, ctx.now);
        }
        let targets = rollout
            .as_ref()
            .map(|rollout| (rollout.id(), rollout.unfinished_targets().cloned().collect()))
            .map_err(Clone::clone);
        ctx.output.replies.push((request_id, EventReply::Run(RunProgress::Started(targets))));
        self.runs.rollouts.extend(rollout.map(|rollout| (request_id, rollout)));
    }

    pub(super) fn cancel_run(&mut self, id: JobId, ctx: &mut EventContext) {
        if let Some((request_id, _)) = self.runs.rollouts.iter().find(|(_, rollout)| rollout.id() == id) {
            self.advance_run(*request_id, ctx, Rollout::cancel);
        }
    }

    pub(super) fn tick_runs(&mut self, ctx: &mut EventContext) {
        for request_id in self.runs.rollouts.keys().copied().collect::<Vec<_>>() {
            self.advance_run(request_id, ctx, Rollout::tick);
        }
    }

    /// Returns the id of the RPC request whose `serf run` sent this query.
    pub(super) fn request_id_for_run(&self, key: QueryKey) -> Option<RequestId> {
        self.runs
            .rollouts
            .iter()
            .find(|(_, rollout)| rollout.owns_query(key))
            .map(|(request_id, _)| *request_id)
    }

    /// Calls `step` on the `serf run` that belongs to `request_id`, then sends the resulting queries and progress
    /// reports. Does nothing if the run has ended.
    pub(super) fn advance_run(
        &mut self,
        request_id: RequestId,
        ctx: &mut EventContext,
        step: impl FnOnce(&mut Rollout, &mut RunContext),
    ) {
        let Some(rollout) = self.runs.rollouts.get_mut(&request_id) else { return };
        let mut output = RolloutOutput::default();
        let ltime = self.queries.lamport_time();
        step(rollout, &mut RunContext { members: ctx.members, now: ctx.now, ltime, out: &mut output });
        for progress in &output.progress {
            self.runs.history.record_progress(rollout.id(), progress, ctx.now);
        }
        if rollout.is_done() {
            self.runs.rollouts.remove(&request_id);
        }
        ctx.output
            .replies
            .extend(output.progress.into_iter().map(|report| (request_id, EventReply::Run(report))));
        for (to, query) in output.queries {
            // Do not advance the query clock for `_serf_run`. That query is not broadcast, so this agent's clock would
            // run ahead of all others. A member that joins through this agent rejects all queries older than this
            // agent's clock, so it would drop the other members' new queries.
            if query.name != RUN_QUERY {
                self.queries.witness_clock(query.ltime.next(), ctx.now);
            }
            self.send_to_target(&to, query, ctx);
        }
    }

    fn send_to_target(&mut self, to: &NodeName, query: Query, ctx: &mut EventContext) {
        if to == ctx.members.local_name() {
            self.relay_job_query(query, ctx);
        } else if let Some(row) = ctx.members.row(to) {
            ctx.output.outgoing.transmits.push(Transmit::new(row.target(), vec![Message::from(query)]));
        }
    }

    /// Tells a drained member that the event handlers have not finished with its drain. HashiCorp's agent gets no
    /// notice, because it would advance its query clock and log an unknown query.
    fn send_drain_notice(&mut self, to: &NodeName, ctx: &mut EventContext) {
        if !ctx.members.row(to).is_some_and(|row| row.is_active() && row.versions.has_extensions()) {
            return;
        }
        let query = Query {
            ltime: self.queries.lamport_time(),
            id: ctx.rng.u32(..),
            source: ctx.members.local_source(),
            filters: vec![QueryFilter::Nodes(vec![to.clone()])],
            ack: false,
            no_broadcast: true,
            relay_factor: 0,
            timeout_ms: DRAIN_NOTICE_TIMEOUT_MS,
            name: RUN_QUERY.into(),
            payload: RunMessage::DrainNotice.encode(),
        };
        self.send_to_target(to, query, ctx);
    }

    /// Passes the query `_serf_run` to the scripts. The query bypasses the usual checks for outdated and duplicate
    /// queries, because the run protocol has its own replay protection (a ticket issued by the target), which ensures
    /// that a job runs at most once.
    pub(super) fn relay_job_query(&mut self, query: Query, ctx: &mut EventContext) {
        if !Self::is_direct_query_of_member(&query, ctx) {
            return;
        }
        if self.runs.has_scripts {
            ctx.output.job_queries.push(JobQuery { query, received: ctx.now });
        } else if let Some(response) = JobResponse::without_scripts(&query, ctx.now) {
            self.send_job_response(response, ctx);
        }
    }

    /// Returns whether a query comes from a member, and is meant for this member alone.
    pub(super) fn is_direct_query_of_member(query: &Query, ctx: &EventContext) -> bool {
        if ctx.members.member_versions(&query.source).is_none() {
            counters::REFUSED_UNKNOWN_SENDER.inc();
            return false;
        }
        query.filters == [QueryFilter::Nodes(vec![ctx.members.local_name().clone()])]
    }

    pub(super) fn handle_job_report(&mut self, report: JobReport, ctx: &mut EventContext) {
        match report {
            JobReport::Host(host) => {
                self.runs.has_scripts = true;
                self.runs.history.set_host(host);
            }
            JobReport::Response(response) => self.send_job_response(response, ctx),
            JobReport::Note(note) => {
                self.runs.history.record_job(note, ctx.members.local_name(), ctx.date, ctx.now)
            }
            JobReport::UnhandledDrains(members) => {
                members.iter().for_each(|member| self.send_drain_notice(member, ctx))
            }
        }
    }

    pub(super) fn send_job_response(&mut self, response: JobResponse, ctx: &mut EventContext) {
        let JobResponse { key: QueryKey { ltime, id }, to, payload, stream_deadline, substitute } = response;
        let from = ctx.members.local_name().clone();
        let kind = ResponseKind::Payload;
        let response = QueryResponse { ltime, id, from, kind, payload, is_relayed: false };
        if to.node == *ctx.members.local_name() {
            self.handle_query_response(response, ctx);
        } else if let Some(versions) = ctx.members.member_versions(&to) {
            let to = Target::for_member(to.addr, &versions);
            let outgoing = &mut ctx.output.outgoing;
            match stream_deadline {
                Some(deadline) => {
                    let not_before = ctx.now + SUBSTITUTE_DELAY;
                    let substitute = substitute.map(|payload| Substitute { payload, not_before });
                    let large = LargeResponse { to, response, substitute, deadline };
                    outgoing.streams.push(StreamRequest::QueryResponse(large));
                }
                None => outgoing.transmits.push(Transmit::new(to, vec![Message::from(response)])),
            }
        }
    }
}
