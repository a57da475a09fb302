//! Memory limits for the buffers of all TCP streams. Decides which streams have to wait, and which are closed, when a
//! limit is exceeded.
//!
//! A full state and the event history can each be several megabytes. Therefore a full state is encoded only when there
//! is enough free memory.
//!
//! The stream to close is not simply the largest one. The full state of a large cluster is large but transfers quickly,
//! whereas an attacker may open many small streams that never finish. Each stream therefore has a cost: its buffered
//! bytes multiplied by the time they have been buffered. The costs are summed per peer address, and the most expensive
//! address loses its most expensive stream.

use super::{StreamState, SyncActor};
use crate::agent::net::stream::{OVER_BUDGET, Stream};
use crate::model::Moment;
use crate::node::stream_protocol::{PendingSync, StreamFailure};
use crate::telemetry::counters;
use mio::Token;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Maximum memory for incomplete received messages on all streams together, in bytes. This is enough for the largest
/// possible message and some small ones. If the limit is exceeded, a stream is closed.
pub(crate) const MAX_UNREAD_BYTES: usize = 8704 * 1024;
/// Maximum total size of the send buffers of all streams, in bytes. If it is exceeded, a stream is closed. A push/pull
/// is postponed until its state fits within this limit.
pub(crate) const MAX_UNSENT_BYTES: usize = 6656 * 1024;
/// Time without progress after which a sending stream may be closed, if syncs are waiting for memory.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

impl SyncActor {
    /// Returns the time at which the next stream expires or is considered stalled.
    pub(super) fn next_stream_deadline(&self) -> Moment {
        let blocked = self.has_blocked_syncs();
        let due = |(stream, _): &(Stream, StreamState)| {
            if blocked { stream.deadline.min(stall_deadline(stream)) } else { stream.deadline }
        };
        self.streams.values().map(due).min().unwrap_or(Moment::NEVER)
    }

    /// Starts the queued syncs for which there is enough memory. To bound the work, one call starts at most as many
    /// syncs as were queued when it began.
    pub(super) fn start_pending_syncs(&mut self) {
        for _ in 0..self.pending_syncs.len() {
            let Some(sync) = self.next_startable_sync().and_then(|at| self.pending_syncs.remove(at)) else {
                return;
            };
            self.start_sync(sync);
        }
    }

    /// Picks the next waiting sync that fits into memory, and returns its index. Outbound syncs go first. Among inbound
    /// syncs, the peer with the fewest open connections goes first, so that one peer with many stalled connections
    /// cannot delay the others.
    pub(super) fn next_startable_sync(&self) -> Option<usize> {
        if self.pending_syncs.is_empty() {
            return None;
        }
        let buffered: usize = self.streams.values().map(|(stream, _)| stream.send_buffer_usage().0).sum();
        let full_state_size = self.shared.table.read().members.push_pull_size();
        // If all send buffers are empty, allow the push/pull even if its state exceeds the limit. Otherwise it could
        // never start.
        let full_state_fits = buffered == 0
            || full_state_size
                <= MAX_UNSENT_BYTES.saturating_sub(buffered + self.shared.user_events.memory_size());
        let fits = |sync: &PendingSync| match sync {
            PendingSync::RespondToHello { .. } => !self.stream_protocol.is_overloaded(),
            sync => full_state_fits || !sync.needs_full_state(),
        };
        let streams_of_peer = |sync: &PendingSync| {
            let (stream, _) = self.streams.get(&Token(sync.inbound_stream()?.0))?;
            Some(self.streams.values().filter(|(other, _)| other.peer.ip() == stream.peer.ip()).count())
        };
        let fitting = self.pending_syncs.iter().enumerate().filter(|(_, sync)| fits(sync));
        fitting.min_by_key(|(_, sync)| streams_of_peer(sync)).map(|(at, _)| at)
    }

    /// Returns whether syncs are waiting for free memory.
    fn has_blocked_syncs(&self) -> bool {
        !self.pending_syncs.is_empty() && self.next_startable_sync().is_none()
    }

    /// Closes streams until the buffers of all streams are within their limits.
    pub(super) fn enforce_buffer_limits(&mut self) {
        self.enforce_buffer_limit(MAX_UNREAD_BYTES, Stream::receive_buffer_usage);
        self.enforce_buffer_limit(MAX_UNSENT_BYTES, Stream::send_buffer_usage);
    }

    fn enforce_buffer_limit(&mut self, max_bytes: usize, buffered: impl Fn(&Stream) -> (usize, Moment)) {
        let now = self.shared.now();
        loop {
            let streams = self.streams.iter().map(|(token, (stream, _))| {
                let (bytes, since) = buffered(stream);
                StreamMemory { token: *token, peer: stream.peer.ip(), bytes, since }
            });
            let Some(token) = pick_stream_to_close(streams, max_bytes, now) else { return };
            self.close_to_free_memory(token, &OVER_BUDGET);
        }
    }

    /// Closes a stream to free memory for others, and logs this.
    fn close_to_free_memory(&mut self, token: Token, why: &StreamFailure) {
        counters::STREAMS_OVER_BUDGET.inc();
        if let Some((stream, _)) = self.streams.get(&token)
            && let peer = stream.peer
            && let Some(permit) = self.warning_permit(peer, "budget")
        {
            log::warn!(target: "memberlist", "Closing a stream with {peer}: {why}{permit}");
        }
        self.abort_stream(token, why);
    }

    /// Closes one stream whose peer has stopped reading, if syncs are waiting for memory.
    pub(super) fn close_stalled_stream(&mut self) {
        let now = self.shared.now();
        if self.has_blocked_syncs()
            && let Some((&token, _)) = self.streams.iter().find(|(_, (s, _))| stall_deadline(s) <= now)
        {
            let why = StreamFailure::Broken("it does not read, and others wait".into());
            self.close_to_free_memory(token, &why);
        }
    }
}

/// Returns the time from which a stream counts as stalled, or [`Moment::NEVER`] if it has nothing to send.
fn stall_deadline(stream: &Stream) -> Moment {
    let (bytes, sent_at) = stream.send_buffer_usage();
    if bytes > 0 { sent_at + STALL_TIMEOUT } else { Moment::NEVER }
}

#[derive(Clone, Copy, Debug)]
struct StreamMemory {
    token: Token,
    peer: IpAddr,
    bytes: usize,
    /// Start of the buffer's waiting time. For a receive buffer, this is when the first bytes of the message arrived.
    /// For a send buffer, it is when data was last sent.
    since: Moment,
}

impl StreamMemory {
    /// Returns the number of buffered bytes, multiplied by the time they have been buffered.
    fn byte_milliseconds(&self, now: Moment) -> u128 {
        self.bytes as u128 * (1 + now.since(self.since).as_millis())
    }
}

/// Returns the stream to close if all streams together use more than `max_bytes`.
fn pick_stream_to_close(
    streams: impl Iterator<Item = StreamMemory> + Clone,
    max_bytes: usize,
    now: Moment,
) -> Option<Token> {
    if streams.clone().map(|stream| stream.bytes).sum::<usize>() <= max_bytes {
        return None;
    }
    let mut cost_by_peer: BTreeMap<IpAddr, u128> = BTreeMap::new();
    for stream in streams.clone() {
        *cost_by_peer.entry(stream.peer).or_default() += stream.byte_milliseconds(now);
    }
    let (peer, _) = cost_by_peer.into_iter().max_by_key(|(_, cost)| *cost)?;
    let peer_streams = streams.filter(|stream| stream.peer == peer);
    peer_streams.max_by_key(|stream| stream.byte_milliseconds(now)).map(|stream| stream.token)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn stream(token: usize, peer: u8, bytes: usize, since_ms: u64) -> StreamMemory {
        let since = Moment::from_start(Duration::from_millis(since_ms));
        StreamMemory { token: Token(token), peer: [10, 0, 0, peer].into(), bytes, since }
    }

    #[test]
    fn flood_of_small_streams_is_closed_before_fast_large_stream() {
        let now = Moment::from_start(Duration::from_secs(10));
        let mut all = vec![stream(0, 1, 7 << 20, 9_900)];
        all.extend((1..=100).map(|i| stream(i, 2, 20_000, 5_000 + i as u64)));
        let mut closed = Vec::new();
        while let Some(token) = pick_stream_to_close(all.iter().copied(), 8 << 20, now) {
            all.retain(|stream| stream.token != token);
            closed.push(token.0);
        }
        assert!(!closed.contains(&0) && closed[0] == 1, "the oldest of the flood first: {closed:?}");
        assert_eq!(pick_stream_to_close(all.iter().copied(), 8 << 20, now), None);
    }

    #[test]
    fn single_stream_above_limit_is_closed() {
        assert_eq!(pick_stream_to_close([stream(3, 1, 10, 0)].into_iter(), 9, Moment::ZERO), Some(Token(3)));
        assert_eq!(pick_stream_to_close([].into_iter(), 0, Moment::ZERO), None);
    }
}
