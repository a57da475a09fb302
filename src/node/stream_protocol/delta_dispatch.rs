//! Delta syncs in progress. Each delta sync has its own TCP stream.

use super::delta_session::{DeltaSession, ROWS_PER_STEP, SessionAction};
use super::effects::{
    DeltaSessionId, MAX_SESSION_BYTES, StreamContext, StreamEffect, StreamFailure, StreamId, StreamPurpose,
};
use super::{PendingSync, StreamProtocol};
use crate::membership::Members;
use crate::messaging::events::event_rule::SyncReason;
use crate::node::inputs::{EventInput, HistorySource};
use crate::telemetry::counters;
use crate::wire::delta::{Compare, DeltaMessage, Hello};
use fastrand::Rng;
use std::net::SocketAddr;

/// Maximum number of delta syncs that are processed in one call.
const MAX_SESSIONS_PER_STEP: usize = 16;

impl StreamProtocol {
    /// Handles the first message of a delta sync that another member has started.
    pub(super) fn handle_sync_hello(&mut self, stream: StreamId, hello: Hello, ctx: &mut StreamContext) {
        ctx.table.members.witness_time(hello.ltime, ctx.now);
        let clocks = hello.event_clocks();
        self.handle_peer_clocks(Some(&hello.node), &clocks, SyncReason::Other, ctx);
        ctx.output.event_inputs.extend(EventInput::from_remote_history(clocks, HistorySource::Request));
        ctx.effects
            .push(StreamEffect::StartSync(PendingSync::RespondToHello { stream, hello: Box::new(hello) }));
    }

    pub(super) fn handle_sync_message(
        &mut self,
        session_id: DeltaSessionId,
        peer: SocketAddr,
        message: DeltaMessage,
        ctx: &mut StreamContext,
    ) {
        if let (DeltaSessionId::Outbound(_), DeltaMessage::Compare(Compare { hello, .. })) =
            (session_id, &message)
        {
            self.handle_peer_clocks(Some(&hello.node), &hello.event_clocks(), SyncReason::Other, ctx);
            self.compare_departures(&hello.node, ctx);
        }
        let action = match self.sessions.get_mut(&session_id) {
            Some(session) => session.handle_message(message, ctx),
            None => SessionAction::Unexpected,
        };
        if action == SessionAction::Unexpected {
            self.abort_session(session_id, peer, ctx);
        } else if let Some(ended) = self.send_next_message(session_id, action, ctx.effects)
            && let Some(remote_name) = ended.remote_name
        {
            self.push_pull_schedule.record_result(&mut ctx.table.members, &remote_name, true, ctx.now);
        }
        self.enforce_memory_limit(ctx.effects);
    }

    /// Returns whether new incoming delta syncs should wait, because those in progress already use more than half of
    /// their memory limit.
    pub fn is_overloaded(&self) -> bool {
        self.inbound_bytes() > MAX_SESSION_BYTES / 2
    }

    /// Returns the memory used by delta syncs that other members have started, in bytes. Delta syncs that this agent
    /// has started are not counted, because there are only a few at a time.
    fn inbound_bytes(&self) -> usize {
        self.inbound_sessions().map(|(_, bytes)| bytes).sum()
    }

    fn inbound_sessions(&self) -> impl Iterator<Item = (DeltaSessionId, usize)> {
        self.sessions.iter().filter_map(|(id, session)| match id {
            DeltaSessionId::Inbound(_) => Some((*id, session.buffered_bytes())),
            DeltaSessionId::Outbound(_) => None,
        })
    }

    fn enforce_memory_limit(&mut self, effects: &mut Vec<StreamEffect>) {
        while self.inbound_bytes() > MAX_SESSION_BYTES
            && let Some((id, _)) = self.inbound_sessions().max_by_key(|(_, bytes)| *bytes)
        {
            counters::STREAMS_OVER_BUDGET.inc();
            self.sessions.remove(&id);
            effects.push(StreamEffect::EndSession(id));
        }
    }

    /// Ends a delta sync in which the other member has sent an invalid or unexpected message.
    fn abort_session(&mut self, session_id: DeltaSessionId, peer: SocketAddr, ctx: &mut StreamContext) {
        ctx.effects.push(StreamEffect::EndSession(session_id));
        match session_id {
            DeltaSessionId::Outbound(id) => {
                let purpose = StreamPurpose::DeltaSync(id);
                self.handle_stream_failure(purpose, peer, &StreamFailure::Unexpected, ctx);
            }
            DeltaSessionId::Inbound(stream) => {
                self.handle_stream_closed(stream);
                if let Some(permit) = self.allow_warning(peer, "dialogue", ctx.now) {
                    log::debug!(
                        target: "memberlist",
                        "{peer} has sent an unexpected message in a delta sync{permit}"
                    );
                }
            }
        }
    }

    /// Sends the next message of a delta sync, or closes its stream. Returns the session if it has ended.
    fn send_next_message(
        &mut self,
        session_id: DeltaSessionId,
        action: SessionAction,
        effects: &mut Vec<StreamEffect>,
    ) -> Option<DeltaSession> {
        let (message, last) = match action {
            SessionAction::Processing => return None,
            SessionAction::Send(message) => (Some(message), false),
            SessionAction::Finished(message) => (message, true),
            SessionAction::Unexpected => (None, true),
        };
        effects.push(match message {
            Some(message) => StreamEffect::SendDelta { session_id, message, last },
            None => StreamEffect::EndSession(session_id),
        });
        if last { self.sessions.remove(&session_id) } else { None }
    }

    /// Returns whether [`StreamProtocol::process_sessions`] has to be called.
    pub fn has_work(&self) -> bool {
        self.sessions.values().any(DeltaSession::has_work)
    }

    /// Returns whether the last message on this stream is still being processed.
    pub fn is_processing(&self, stream: StreamId) -> bool {
        self.sessions.get(&DeltaSessionId::Inbound(stream)).is_some_and(DeltaSession::has_work)
    }

    /// Advances the delta syncs in progress by one step. This can be slow, but needs only a read lock on the table.
    pub fn process_sessions(&mut self, members: &Members, rng: &mut Rng, effects: &mut Vec<StreamEffect>) {
        // Small tables take little time, so several delta syncs are processed at once.
        for _ in 0..(ROWS_PER_STEP / members.len().max(1)).clamp(1, MAX_SESSIONS_PER_STEP) {
            let next = self.sessions.iter_mut().find(|(_, session)| session.has_work());
            let Some((id, session)) = next else { return };
            let id = *id;
            let action = session.process_next_rows(members, rng);
            self.send_next_message(id, action, effects);
            self.enforce_memory_limit(effects);
        }
    }

    /// Discards the delta sync, if any, on an incoming stream that has been closed.
    pub fn handle_stream_closed(&mut self, stream: StreamId) {
        self.sessions.remove(&DeltaSessionId::Inbound(stream));
    }
}
