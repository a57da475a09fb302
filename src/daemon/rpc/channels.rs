//! Channel for messages to the thread `serf-rpc`.
//!
//! | message | if the channel is full |
//! | --- | --- |
//! | replies, changes of settings, the end of a query, the progress of runs | queued anyway; each client waits for only one reply at a time |
//! | large responses to queries | queued anyway, and counted apart, so that they displace nothing; other members send them only while there is room |
//! | events, and other progress of queries | dropped and counted |
//! | log lines for monitors | dropped and counted as soon as the channel is half full, so that they do not displace events |

use crate::channel::{Receiver, Sender, bounded_with_byte_limit};
use crate::daemon::stats::ReportedSettings;
use crate::messaging::QueryProgress;
use crate::model::{Event, Footprint, Lock};
use crate::rpc::server::{CallId, RpcReply};
use crate::runs::RunProgress;
use crate::telemetry::{LogLine, counters};
use mio::Waker;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Maximum number of queued messages. A query to 10,000 members produces 20,000 acks and responses, but they arrive
/// gradually, so the queue does not have to hold them all.
const CAPACITY: usize = 2048;
/// Maximum total size of queued messages, in bytes. Large query responses have a second budget of this size, which only
/// the responses of local handlers can exceed.
pub(crate) const MAX_QUEUED_BYTES: usize = 1 << 20;
/// Maximum total size of the large query responses that one client has not read yet, in bytes. If the client has no
/// unread responses, a single response may exceed this limit.
const MAX_LARGE_RESPONSE_BYTES: usize = 1 << 20;

/// Sends messages to the thread `serf-rpc`. Cheap to clone. Sending never blocks.
#[derive(Clone, Debug)]
pub(crate) struct RpcSender {
    queue: Sender<RpcMessage>,
    waker: Arc<Waker>,
    shared: Arc<ChannelState>,
}

#[derive(Debug, Default)]
struct ChannelState {
    /// Whether the RPC thread is already awake and will check the channel before it sleeps again. While the flag is
    /// set, senders skip the wake-up, which saves a system call per message.
    woken: AtomicBool,
    /// Whether any client has an event stream.
    wants_events: AtomicBool,
    /// Number of messages dropped because of a full channel, since the thread last read this counter.
    unreported_drops: AtomicUsize,
    /// Total number of records that were not delivered to a client.
    dropped: AtomicUsize,
    /// Total size of the large query responses that each client has not read yet, in bytes. The key is the number of
    /// the connection.
    large_response_bytes: Lock<BTreeMap<u64, usize>>,
    /// Total size of the large query responses in the queue, in bytes.
    queued_response_bytes: AtomicUsize,
}

/// Receiving side of the channel.
#[derive(Debug)]
pub(super) struct RpcReceiver {
    queue: Receiver<RpcMessage>,
    shared: Arc<ChannelState>,
}

pub(super) fn channel(waker: Arc<Waker>) -> (RpcSender, RpcReceiver) {
    let counted_size = |message: &RpcMessage| message.memory_size() - message.large_response_size();
    let (sender, receiver) = bounded_with_byte_limit(CAPACITY, MAX_QUEUED_BYTES, counted_size);
    let shared = Arc::new(ChannelState::default());
    (RpcSender { queue: sender, waker, shared: Arc::clone(&shared) }, RpcReceiver { queue: receiver, shared })
}

impl RpcSender {
    /// Returns whether another query response of `size` bytes may be sent to a client. This requires that the client
    /// does not have too many unread responses, and that the channel has room.
    pub(crate) fn has_room_for_response(&self, client: u64, size: usize) -> bool {
        let buffered = self.shared.large_response_bytes.lock().get(&client).copied().unwrap_or_default();
        let queued = self.shared.queued_response_bytes.load(Ordering::Relaxed);
        (buffered == 0 || buffered + size <= MAX_LARGE_RESPONSE_BYTES)
            && (queued == 0 || queued + size <= MAX_QUEUED_BYTES)
            && self.queue.has_room(size)
    }

    /// Records that a client has read `bytes` bytes of its large query responses. If the client has disconnected, pass
    /// `usize::MAX` to release all bytes.
    pub(super) fn release_response_bytes(&self, client: u64, bytes: usize) {
        let mut large = self.shared.large_response_bytes.lock();
        if let Some(buffered) = large.get_mut(&client) {
            *buffered = buffered.saturating_sub(bytes);
            if *buffered == 0 {
                large.remove(&client);
            }
        }
    }

    /// Queues a message and wakes the thread. Events are ignored if no client has an event stream. Returns whether
    /// there was enough space. Dropped messages are counted but not logged, because the caller may be the logger.
    pub(crate) fn send(&self, message: RpcMessage) -> bool {
        if matches!(message, RpcMessage::Event(_)) && !self.shared.wants_events.load(Ordering::SeqCst) {
            return true;
        }
        let large = match &message {
            RpcMessage::QueryProgress { call_id, progress } => {
                Some((call_id.connection, progress.large_response_size())).filter(|(_, size)| *size > 0)
            }
            RpcMessage::RunProgress { call_id, progress } => {
                Some((call_id.connection, progress.output_size())).filter(|(_, size)| *size > 0)
            }
            _ => None,
        };
        if let Some((client, size)) = large {
            *self.shared.large_response_bytes.lock().entry(client).or_default() += size;
        }
        let queued = match message {
            // Replies, runs, settings and the end of a query are never dropped, because a client would wait forever or
            // the old settings would stay.
            RpcMessage::QueryProgress { progress: QueryProgress::Done, .. }
            | RpcMessage::Reply { .. }
            | RpcMessage::RunProgress { .. }
            | RpcMessage::Access { .. }
            | RpcMessage::Settings(_) => {
                self.queue.force_send(message);
                true
            }
            // A large response is never dropped, because it would not be sent again. A local handler responds only
            // once, and another member has already received an ack.
            RpcMessage::QueryProgress { .. } if large.is_some() => {
                self.shared.queued_response_bytes.fetch_add(message.large_response_size(), Ordering::Relaxed);
                self.queue.force_send(message);
                true
            }
            RpcMessage::Event(_) | RpcMessage::QueryProgress { .. } => self.queue.try_send(message).is_ok(),
            RpcMessage::Log(_) => !self.queue.is_half_full() && self.queue.try_send(message).is_ok(),
        };
        if !queued {
            self.shared.unreported_drops.fetch_add(1, Ordering::Relaxed);
            self.count_dropped(1);
        }
        if !self.shared.woken.swap(true, Ordering::SeqCst) && self.waker.wake().is_err() {
            // The wake-up failed. Clear the flag, so that the next message tries again.
            self.shared.woken.store(false, Ordering::SeqCst);
        }
        queued
    }

    /// Wakes the RPC thread without sending a message, for example to stop it.
    pub(super) fn wake(&self) {
        // Waking fails only if the poll is closed. In this case the thread has already ended.
        let _ = self.waker.wake();
    }

    pub(crate) fn reply(&self, call_id: CallId, reply: RpcReply) {
        self.send(RpcMessage::Reply { call_id, reply });
    }

    /// Returns the number of records that were not delivered to a client. An event or log line that did not fit into
    /// the channel counts once, regardless of the number of clients. The counter `rpc_records_dropped` has the same
    /// value.
    #[cfg(test)]
    pub(crate) fn dropped_records(&self) -> u64 {
        self.shared.dropped.load(Ordering::Relaxed) as u64
    }

    /// Adds to the count of records that could not be delivered to a client.
    pub(super) fn count_dropped(&self, records: u64) {
        if records > 0 {
            let records = usize::try_from(records).unwrap_or(usize::MAX);
            self.shared.dropped.fetch_add(records, Ordering::Relaxed);
            counters::RPC_RECORDS_DROPPED.add(records);
        }
    }

    /// Sets whether events are queued. They are ignored while no client has an event stream.
    pub(super) fn set_wants_events(&self, wants_events: bool) {
        self.shared.wants_events.store(wants_events, Ordering::SeqCst);
    }
}

impl RpcReceiver {
    /// Marks the RPC thread as awake, so that senders do not make a system call to wake it.
    pub(super) fn set_wake_flag(&self) {
        self.shared.woken.store(true, Ordering::SeqCst);
    }

    /// Clears the wake flag, so that the next message wakes the thread. Messages that were sent while the flag was set
    /// have triggered no wake-up. The thread must therefore check the channel once more before it sleeps.
    pub(super) fn reset_wake_flag(&self) {
        self.shared.woken.store(false, Ordering::SeqCst);
    }

    pub(super) fn next(&self) -> Option<RpcMessage> {
        let message = self.queue.try_recv().ok()?;
        self.shared.queued_response_bytes.fetch_sub(message.large_response_size(), Ordering::Relaxed);
        Some(message)
    }

    pub(super) fn queue_len(&self) -> usize {
        self.queue.len()
    }

    /// Returns the number of messages dropped because of a full channel since the last call.
    pub(super) fn take_unreported_drops(&self) -> u64 {
        self.shared.unreported_drops.swap(0, Ordering::Relaxed) as u64
    }
}

/// Message from another thread of the agent to `serf-rpc`.
#[derive(Clone, Debug)]
pub(crate) enum RpcMessage {
    /// Reply to a request that could not be completed immediately.
    ///
    /// For a query, the first `QueryProgress` message may arrive before this one. Progress implies that the query has
    /// started, so the RPC thread then sends the client a success reply without waiting for this message.
    Reply { call_id: CallId, reply: RpcReply },
    /// Event for the event streams.
    Event(Arc<Event>),
    /// Progress of a query that the client has started. `Done` is never dropped, and arrives after all earlier messages
    /// of the query.
    QueryProgress { call_id: CallId, progress: QueryProgress },
    /// Progress of a `serf run` job that the client has started. The first such message also serves as the RPC reply.
    RunProgress { call_id: CallId, progress: RunProgress },
    /// Log line for the clients that monitor the log.
    Log(Arc<LogLine>),
    /// New values of `rpc_auth` (empty if unset) and `rpc_users`. A reload may remove one of these settings and add the
    /// other. With two separate messages, RPC would be unprotected in between.
    Access { auth_key: String, users: Option<Vec<String>> },
    /// Settings for the reply to `stats`.
    Settings(Box<ReportedSettings>),
}

impl RpcMessage {
    /// Returns the size of the payload if this is a large response to a query, and otherwise 0.
    fn large_response_size(&self) -> usize {
        match self {
            RpcMessage::QueryProgress { progress, .. } => progress.large_response_size(),
            _ => 0,
        }
    }

    /// Returns the approximate memory that the message uses, in bytes. The contents of replies and settings are not
    /// counted, because only a limited number of these messages can be queued.
    pub(super) fn memory_size(&self) -> usize {
        size_of::<RpcMessage>()
            + match self {
                RpcMessage::Event(event) => event.memory_size(),
                RpcMessage::QueryProgress { progress, .. } => match progress {
                    QueryProgress::Ack { from } => from.memory_size(),
                    QueryProgress::Response { from, payload } => from.memory_size() + payload.len(),
                    QueryProgress::Done => 0,
                },
                RpcMessage::RunProgress { progress, .. } => progress.output_size(),
                RpcMessage::Log(line) => line.text.len(),
                RpcMessage::Reply { .. } | RpcMessage::Access { .. } | RpcMessage::Settings(_) => 0,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::NodeName;
    use mio::Poll;

    fn test_channel() -> (Poll, RpcSender, RpcReceiver) {
        let poll = Poll::new().unwrap();
        let waker = Waker::new(poll.registry(), mio::Token(0)).unwrap();
        let (sender, receiver) = channel(Arc::new(waker));
        (poll, sender, receiver)
    }

    fn ack(seq: u64) -> RpcMessage {
        let progress = QueryProgress::Ack { from: NodeName::new("a").unwrap() };
        RpcMessage::QueryProgress { call_id: CallId { connection: 1, seq }, progress }
    }

    fn done(seq: u64) -> RpcMessage {
        RpcMessage::QueryProgress { call_id: CallId { connection: 1, seq }, progress: QueryProgress::Done }
    }

    fn is_done(message: &RpcMessage, wanted: u64) -> bool {
        matches!(message, RpcMessage::QueryProgress { call_id, progress: QueryProgress::Done } if call_id.seq == wanted)
    }

    #[test]
    fn end_of_query_is_delivered_last_even_if_channel_is_full() {
        let (_poll, sender, receiver) = test_channel();
        for _ in 0..CAPACITY {
            assert!(sender.send(ack(1)));
        }
        assert!(!sender.send(ack(1)), "the channel is full");
        assert!(sender.send(done(1)) && sender.send(done(2)));
        assert_eq!((sender.dropped_records(), receiver.take_unreported_drops()), (1, 1));
        receiver.reset_wake_flag();
        assert!(!sender.send(ack(3)), "the channel is still full");
        let mut all: Vec<_> = std::iter::from_fn(|| receiver.next()).collect();
        assert!(is_done(&all.pop().unwrap(), 2) && is_done(&all.pop().unwrap(), 1));
        assert_eq!(all.len(), CAPACITY);
        assert_eq!(sender.dropped_records(), 2);
    }

    #[test]
    fn large_responses_are_always_queued_and_displace_nothing() {
        let (_poll, sender, receiver) = test_channel();
        for name in ["remote", "local"] {
            let from = NodeName::new(name).unwrap();
            let progress = QueryProgress::Response { from, payload: vec![0; MAX_QUEUED_BYTES] };
            assert!(
                sender
                    .send(RpcMessage::QueryProgress { call_id: CallId { connection: 1, seq: 1 }, progress })
            );
            assert!(!sender.has_room_for_response(2, 4096), "other members have to wait");
        }
        assert!(sender.send(ack(1)));
        assert_eq!(std::iter::from_fn(|| receiver.next()).count(), 3);
        assert!(sender.has_room_for_response(2, MAX_QUEUED_BYTES));
    }

    #[test]
    fn floods_do_not_displace_more_important_messages() {
        let (_poll, sender, receiver) = test_channel();
        let line = crate::telemetry::LogLine::bare(0, log::Level::Info, &"x".repeat(4096));
        let line = Arc::new(line);
        while sender.send(RpcMessage::Log(Arc::clone(&line))) {}
        let lines = receiver.queue_len();
        assert!(sender.send(ack(1)), "half of the channel is reserved for events");
        while sender.send(ack(1)) {}
        assert!(
            sender.send(RpcMessage::Access { auth_key: "k".into(), users: None }),
            "settings are always accepted"
        );
        let all: Vec<_> = std::iter::from_fn(|| receiver.next()).collect();
        assert!(lines > 100 && matches!(all.last(), Some(RpcMessage::Access { .. })));
    }

    #[test]
    fn events_without_event_streams_are_neither_queued_nor_counted() {
        use crate::model::{Event, LamportTime, UserEvent};
        let (_poll, sender, receiver) = test_channel();
        let event = UserEvent {
            ltime: LamportTime(1),
            name: "x".into(),
            payload: Vec::new(),
            coalesce: false,
            stamp: None,
        };
        let event = Arc::new(Event::User(event));
        for _ in 0..2 * CAPACITY {
            assert!(sender.send(RpcMessage::Event(Arc::clone(&event))));
        }
        assert!(receiver.next().is_none() && sender.dropped_records() == 0);
        sender.set_wants_events(true);
        assert!(sender.send(RpcMessage::Event(event)));
        assert!(receiver.next().is_some());
    }
}
