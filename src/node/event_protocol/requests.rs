//! User events, queries and key commands of RPC clients.
//!
//! Each user event or query gets its Lamport time when this agent sends it. If this process was stalled for a long
//! time, its Lamport clocks may be outdated, and other members would ignore the message. In this case, requests wait
//! until another member has responded with its clocks.

use super::{EventContext, EventProtocol, EventReply};
use crate::membership::Members;
use crate::model::Moment;
use crate::node::inputs::{EventRequest, RequestId};
use std::time::Duration;

/// Maximum time that an RPC request waits for another member's Lamport clocks after this process has stalled. Without
/// this limit, the request would wait forever if all the members that were asked have failed.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of RPC requests that wait for up-to-date Lamport clocks. Beyond it, all are sent immediately.
const MAX_PENDING_REQUESTS: usize = 64;

impl EventProtocol {
    /// Returns whether this process has just recovered from a stall, so that RPC requests may have to wait until its
    /// Lamport clocks are up to date.
    pub fn may_delay_requests(members: &Members, now: Moment) -> bool {
        members.last_stall_end().is_some_and(|at| now < at + CLOCK_TIMEOUT)
    }

    /// Executes a request of an RPC client, or queues it until this agent's Lamport clocks are up to date.
    pub(super) fn submit_request(
        &mut self,
        request_id: RequestId,
        request: EventRequest,
        ctx: &mut EventContext,
    ) {
        let pending = &mut self.pending;
        pending.requests.push((request_id, request));
        let stall_end = ctx.members.last_stall_end().filter(|at| *at > pending.clocks_received_at);
        let has_room = pending.requests.len() <= MAX_PENDING_REQUESTS;
        pending.until = stall_end.filter(|_| has_room).map_or(Moment::ZERO, |at| at + CLOCK_TIMEOUT);
        self.send_pending_requests(ctx);
    }

    /// Sends the waiting requests, because another member has responded with its Lamport clocks.
    pub(super) fn handle_clocks_received(&mut self, ctx: &mut EventContext) {
        self.pending.clocks_received_at = ctx.now;
        self.pending.until = Moment::ZERO;
        self.send_pending_requests(ctx);
    }

    /// Sends the queued RPC requests in order, unless this agent is still waiting for another member's Lamport clocks.
    pub(super) fn send_pending_requests(&mut self, ctx: &mut EventContext) {
        if ctx.now < self.pending.until {
            return;
        }
        for (request_id, request) in std::mem::take(&mut self.pending.requests) {
            match request {
                EventRequest::SendUserEvent { name, payload, coalesce } => {
                    let result = self.send_user_event(name, payload, coalesce, ctx);
                    ctx.output.replies.push((request_id, EventReply::EventSent(result)));
                }
                EventRequest::StartQuery(params) => self.send_query(*params, request_id, ctx),
                EventRequest::StartRun(params) => self.start_run(*params, request_id, ctx),
                EventRequest::StartSurvey(params) => self.start_survey(*params, request_id, ctx),
                EventRequest::StartKeyQuery(command) => self.send_key_query(&command, request_id, ctx),
            }
        }
    }
}
