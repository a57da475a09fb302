//! Handles streams that this agent has opened and that have failed: what is tried instead, and what is logged.

use super::StreamProtocol;
use super::effects::{DeltaSessionId, DepartureFetch, StreamContext, StreamFailure, StreamPurpose};
use crate::membership::{Members, ProbeRecord, TcpPingResult};
use crate::model::NodeName;
use crate::node::inputs::DatagramInput;
use crate::telemetry::counters;
use std::net::SocketAddr;

impl StreamProtocol {
    /// Handles the failure of a stream that this agent has opened.
    pub fn handle_stream_failure(
        &mut self,
        purpose: StreamPurpose,
        peer: SocketAddr,
        error: &StreamFailure,
        ctx: &mut StreamContext,
    ) {
        counters::STREAMS_FAILED.inc();
        if matches!(error, StreamFailure::ConnectionRefused) {
            ctx.table.members.record_refusal(peer);
        }
        let now = ctx.now;
        match purpose {
            StreamPurpose::DeltaSync(id) => {
                let session = self.sessions.remove(&DeltaSessionId::Outbound(id));
                if let Some(node) = session.and_then(|session| session.remote_name) {
                    self.handle_push_pull_failure(&node, peer, error, ctx);
                }
            }
            StreamPurpose::Join(id) => {
                log::debug!(target: "memberlist", "Failed to join {peer}: {error}");
                self.handle_address_failed(id, peer, format!("Failed to join {peer}: {error}"), ctx);
            }
            StreamPurpose::PushPull(node) => self.handle_push_pull_failure(&node, peer, error, ctx),
            StreamPurpose::JoinAddress(display_name) if error.is_rejection() => {
                if let Some(permit) = self.allow_warning(peer, "reach", now) {
                    log::warn!(target: "serf", "Cannot reconnect to {display_name} ({peer}): {error}{permit}");
                }
            }
            // These errors mean that a process with a different name is running at the address. A native agent responds
            // with an error that contains its name, and a HashiCorp agent closes the stream.
            StreamPurpose::Reconnect { node, has_left: false, .. }
                if error.is_rejection() || matches!(error, StreamFailure::Closed) =>
            {
                if let Some(permit) = self.allow_warning(peer, "reconnect", now) {
                    log::warn!(
                        target: "serf",
                        "Not reconnecting to {node}: what is at {peer} now does not respond to that name: {error}{permit}"
                    );
                }
            }
            StreamPurpose::Reconnect { node, has_left: true, .. } => {
                // After a timeout or a network error, the member may be only temporarily unreachable, so this agent
                // will contact it again. After any other failure, this agent does not contact the member again.
                if !matches!(error, StreamFailure::NotConnected(_) | StreamFailure::Broken(_)) {
                    ctx.table.members.update_probe_record(&node, |probes| *probes = ProbeRecord::default());
                }
            }
            StreamPurpose::Reconnect { node, .. } => {
                log::debug!(target: "serf", "{node} ({peer}) is unreachable: {error}");
            }
            // Log only at debug level, because the member may have stopped, or may never have existed.
            StreamPurpose::VerifyState { node, .. } => {
                log::debug!(target: "memberlist", "{node} ({peer}) does not respond: {error}")
            }
            // Log only at debug level, because failed members and seeds are often unreachable.
            StreamPurpose::JoinAddress(display_name) => {
                log::debug!(target: "serf", "{display_name} ({peer}) is unreachable: {error}")
            }
            StreamPurpose::Departures(DepartureFetch { peer: node, .. }) => {
                log::debug!(target: "serf", "{node} ({peer}) has not sent its failed and left members: {error}");
                self.is_departure_request_due = true;
            }
            StreamPurpose::Ping(seq_no) => {
                if let Some(permit) = self.allow_warning(peer, "ping", now) {
                    log::debug!(target: "memberlist", "Failed fallback TCP ping of {peer}: {error}{permit}");
                }
                let is_refused = matches!(error, StreamFailure::ConnectionRefused);
                let result = if is_refused { TcpPingResult::Refused } else { TcpPingResult::Failed };
                ctx.output.datagram_inputs.push(DatagramInput::TcpPingResult(seq_no, result));
            }
            StreamPurpose::QueryResponse(id) => {
                log::debug!(target: "serf", "{peer} has not accepted a query response yet: {error}");
                self.large_responses.schedule_retry(id, now);
                if matches!(error, StreamFailure::ConnectionRefused | StreamFailure::NotConnected(_)) {
                    ctx.output.outgoing.transmits.extend(self.large_responses.due_fallback_datagram(id, now));
                }
            }
        }
    }

    fn handle_push_pull_failure(
        &mut self,
        node: &NodeName,
        peer: SocketAddr,
        error: &StreamFailure,
        ctx: &mut StreamContext,
    ) {
        if let Some(request) = ctx.table.members.fallback_push_pull_request(node, ctx.rng) {
            self.start_request(request, ctx.effects);
        }
        self.push_pull_schedule.record_result(&mut ctx.table.members, node, false, ctx.now);
        if let Some(permit) = self.allow_warning(peer, "sync", ctx.now) {
            let hint = push_pull_failure_hint(node, &ctx.table.members);
            log::error!(target: "memberlist", "Push/Pull with {node} ({peer}) failed: {error}{hint}{permit}");
        }
    }
}

/// Returns a hint for the operator if syncs with a member fail repeatedly. A single failure is normal, for example if
/// the process has just ended.
fn push_pull_failure_hint(node: &NodeName, members: &Members) -> &'static str {
    match members.row(node) {
        Some(row) if row.is_alive() && row.probes.lacks_tcp() => ". It responds over UDP: is TCP blocked?",
        _ => "",
    }
}
