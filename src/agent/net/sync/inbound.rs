//! Accepts inbound streams, and selects the stream to close if there are too many.
//!
//! If hundreds of members connect at the same time, the later connections wait in the kernel until earlier streams have
//! finished. Closing active streams instead would reject members that have just connected. Only streams whose peer is
//! idle or too slow are closed, so that idle connections cannot prevent others from connecting.

use super::{LISTENER, StreamState, SyncActor};
use crate::agent::net::stream::Stream;
use crate::model::{Moment, canonical_addr};
use crate::node::stream_protocol::{StreamFailure, StreamId};
use crate::telemetry::counters;
use mio::net::TcpListener;
use mio::{Interest, Token};
use std::time::Duration;

/// Maximum number of inbound streams (memberlist's `maxPushPullRequests`).
const MAX_INBOUND: usize = 128;
/// Time that a peer gets to send its first byte while all inbound slots are in use. After that, its stream may be
/// closed to make room. The time is short, because a real member sends its request right after connecting.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(50);
/// Time that a peer gets to complete its first message while all inbound slots are in use. After that, its stream may
/// be closed to make room. At this rate, a queue of a thousand stalled connections clears in about four seconds, so
/// real members that wait behind them do not time out.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which an established exchange may be idle while all inbound slots are in use. After that, its stream may be
/// closed to make room. The time is long enough for a peer that is merely slow because its host is busy.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which any inbound stream may be closed if other connections are waiting. A sync normally takes much less.
const MAX_INBOUND_DURATION: Duration = Duration::from_secs(4);

impl SyncActor {
    /// Returns the time at which the next connection can be accepted. If all inbound streams are in use, this is the
    /// time at which one of them may be closed.
    pub(super) fn next_accept_deadline(&self) -> Moment {
        if !self.is_inbound_limit_reached() {
            return self.acceptor.deadline;
        }
        self.next_stream_to_evict().map_or(Moment::NEVER, |(at, _)| self.acceptor.deadline.max(at))
    }

    /// Replaces the listener, after the agent has changed its address.
    pub(super) fn replace_listener(&mut self, mut listener: TcpListener) {
        if let Err(e) = self.poll.registry().register(&mut listener, LISTENER, Interest::READABLE) {
            return log::error!(target: "memberlist", "Cannot accept streams at the new address: {e}");
        }
        self.listener = listener;
    }

    /// Accepts waiting connections until none is left or a limit is reached.
    pub(super) fn accept_connections(&mut self) {
        while self.shared.now() >= self.next_accept_deadline()
            && let Some((socket, peer)) = self.acceptor.accept(self.shared.now(), || self.listener.accept())
        {
            let peer = canonical_addr(peer);
            counters::STREAMS_ACCEPTED.inc();
            if let Some(permit) = self.warning_permit(peer, "connection") {
                log::debug!(target: "memberlist", "Stream connection from {peer}{permit}");
            }
            self.evict_stream_if_full();
            let now = self.shared.now();
            let times = (now, now + self.tcp_timeout());
            let stream = Stream::from_accepted(socket, peer, times, self.options.clone());
            // Read immediately. If the connection was waiting in the listen queue, its request has probably arrived.
            if let Some(token) = self.register_stream(stream, StreamState::AwaitingRequest) {
                self.handle_ready_stream(token);
            }
        }
    }

    fn is_inbound_limit_reached(&self) -> bool {
        self.streams.values().filter(|(_, state)| state.is_inbound()).count() >= MAX_INBOUND
    }

    /// Closes one idle or slow inbound stream if all slots are in use, to make room for a new connection. Picks the
    /// stream whose timeout expired first.
    fn evict_stream_if_full(&mut self) {
        if self.is_inbound_limit_reached()
            && let Some((_, token)) = self.next_stream_to_evict()
        {
            counters::STREAMS_REFUSED.inc();
            self.abort_stream(token, &StreamFailure::Broken("it was idle, and others wait".into()));
        }
    }

    /// Returns the inbound stream that may be closed first, and the time from which it may be closed. Streams that are
    /// waiting for this agent's reply are not considered.
    fn next_stream_to_evict(&self) -> Option<(Moment, Token)> {
        let closable_from = |(&token, (stream, state)): (&Token, &(Stream, StreamState))| {
            let timeout = match state {
                StreamState::PreparingReply | StreamState::Outbound(_) => return None,
                StreamState::DeltaSync if self.stream_protocol.is_processing(StreamId(token.0)) => {
                    return None;
                }
                StreamState::AwaitingRequest if !stream.has_received_data() => SILENCE_TIMEOUT,
                StreamState::AwaitingRequest => FIRST_MESSAGE_TIMEOUT,
                StreamState::DeltaSync | StreamState::SendingReply => IDLE_TIMEOUT,
            };
            Some(((stream.idle_since() + timeout).min(stream.since + MAX_INBOUND_DURATION), token))
        };
        self.streams.iter().filter_map(closable_from).min()
    }
}
