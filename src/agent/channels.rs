//! All channels between the threads of a member, with the messages that they carry.
//!
//! Each receiver has one message type, and a limit for the number or the size of waiting messages:
//!
//! * `serf-probe`, [`ToProbe`]: 256 messages, 512 KiB. If the channel is full, results of TCP pings are dropped, so
//!   that the pings time out. Broadcasts go to the outbox of the table instead.
//! * `serf-gossip`, [`QueuedBroadcasts`]: 256 messages, 512 KiB. Further broadcasts are dropped and counted.
//! * `serf-sync`, [`ToSync`]: 256 messages. If the channel is full, syncs are skipped, and joins fail with an error.
//! * `serf-events`, [`ToEvents`]: 8192 messages, 1.5 MiB. If the channel is full, received events and queries are
//!   dropped and counted, and requests fail with an error. A later push/pull delivers the dropped events. The
//!   responses of handlers are always accepted.
//! * `serf-snapshot`, `SnapshotSender`: 64 KiB. Above the limit, the waiting lines are dropped and counted, and the
//!   thread rewrites the whole file.
//! * `serf-lifecycle`, [`ToLifecycle`]: 256 messages. If the channel is full, key changes fail with an error. Requests
//!   of the owner, and messages that are sent only once, are always accepted.
//!
//! `serf-gossip` passes broadcasts to `serf-probe`, which piggybacks them on probe messages. The channel for these
//! broadcasts has a single slot, which `serf-gossip` refills when it is empty.
//!
//! Only two threads wait for room in a channel, both with a timeout: `serf-lifecycle` when it replaces the sockets
//! ([`Mailbox::send_timeout`]), and `serf-resolve`. Requests to stop a thread do not use these channels, see
//! `system/thread.rs`.

use super::hooks::Requester;
use crate::channel::{Mailbox, ParkedReceiver, Receiver, Sender, bounded, bounded_with_byte_limit};
use crate::membership::{SeedOrigin, StreamRequest};
use crate::messaging::keys::KeyChange;
use crate::messaging::{NotifyId, Piggyback};
use crate::model::{Footprint, QueryKey};
use crate::node::inputs::{DatagramInput, EventInput, EventRequest};
use crate::node::stream_protocol::{JoinError, JoinOrigin, JoinTarget, StreamId};
use crate::telemetry::counters;
use crate::wire::EncodedMessage;
use mio::Waker;
use mio::net::{TcpListener, UdpSocket};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum delay until `serf-events` handles events that are not urgent. With this delay, the thread wakes up only a
/// few times per second, even if hundreds of members join at once.
pub(crate) const EVENT_FETCH_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum total size of messages that are queued for `serf-probe`, in bytes.
pub(crate) const MAX_PROBE_QUEUE_BYTES: usize = 512 * 1024;
/// Maximum total size of messages that are queued for `serf-gossip`, in bytes.
pub(crate) const MAX_GOSSIP_QUEUE_BYTES: usize = 512 * 1024;
/// Maximum total size of messages that are queued for `serf-events`, in bytes. This is enough for the decoded event
/// history of another member.
pub(crate) const MAX_EVENTS_QUEUE_BYTES: usize = 1536 * 1024;

/// Messages to `serf-probe`.
#[derive(Debug)]
pub(crate) enum ToProbe {
    Input(DatagramInput),
    /// Replaces the UDP socket after the agent's address has changed.
    ReplaceSocket(UdpSocket),
}

impl ToProbe {
    fn memory_size(&self) -> usize {
        match self {
            ToProbe::Input(input) => input.memory_size(),
            ToProbe::ReplaceSocket(_) => 0,
        }
    }
}

/// Message to `serf-gossip`: broadcasts to queue. If a broadcast has a `NotifyId`, `serf-gossip` reports the id after
/// the last retransmission.
pub(crate) type QueuedBroadcasts = Vec<(EncodedMessage, Option<NotifyId>)>;

fn broadcasts_memory_size(broadcasts: &QueuedBroadcasts) -> usize {
    broadcasts.iter().map(|(message, _)| message.memory_size()).sum()
}

/// Result of a join: the number of addresses that responded, or an error if none did.
pub(crate) type JoinResult = Result<usize, JoinError>;

/// Callback that receives the result of a join. It runs on `serf-sync` and must not block.
pub(crate) type JoinReply = Box<dyn FnOnce(JoinResult) + Send>;

/// Request to join a cluster. The callback is always called, even if the request is dropped because the agent stops.
pub(crate) struct JoinRequest {
    /// Addresses or host names to join, not parsed or resolved yet.
    pub(crate) addrs: Vec<String>,
    /// Whether to deliver user events from before the join.
    pub(crate) replay: bool,
    pub(crate) origin: JoinOrigin,
    reply: Option<JoinReply>,
}

impl JoinRequest {
    pub(crate) fn report_result(mut self, result: JoinResult) {
        if let Some(reply) = self.reply.take() {
            reply(result);
        }
    }
}

impl Drop for JoinRequest {
    fn drop(&mut self) {
        if let Some(reply) = self.reply.take() {
            reply(Err(JoinError::Cancelled));
        }
    }
}

/// Messages to `serf-sync`.
pub(crate) enum ToSync {
    Join(JoinRequest),
    /// Join request whose host names have been resolved, with the resulting addresses and the lookup errors.
    JoinAddressesResolved(JoinRequest, Vec<JoinTarget>, Vec<String>),
    /// Adds seeds: addresses or host names that the agent contacts periodically to find missing members.
    AddSeeds(Vec<String>, SeedOrigin),
    /// Removes seeds that a reload has deleted from the settings.
    RemoveSeeds(Vec<String>),
    /// Addresses of a seed, after its host name has been looked up. The list is empty if the lookup failed.
    SeedResolved(String, Vec<JoinTarget>),
    /// Opens a TCP stream to another member, for example for a push/pull or a TCP ping.
    OpenStream(StreamRequest),
    /// A member that runs HashiCorp's Serf has joined the cluster.
    HashicorpMemberJoined,
    /// Reports whether the query response that arrived on this stream was accepted. A response is rejected if the
    /// client that sent the query has no buffer space for it.
    QueryResponseHandled(StreamId, bool),
    /// Replaces the TCP listener after the agent's address has changed.
    ReplaceListener(TcpListener),
}

/// Messages to `serf-events`.
pub(crate) enum ToEvents {
    Input(EventInput),
    Request(EventRequest, Box<dyn Requester>),
    /// Response to a received query, with its payload.
    Respond(QueryKey, Vec<u8>, Box<dyn Requester>),
}

impl From<EventInput> for ToEvents {
    fn from(input: EventInput) -> ToEvents {
        ToEvents::Input(input)
    }
}

impl ToEvents {
    fn memory_size(&self) -> usize {
        match self {
            ToEvents::Input(input) => input.memory_size(),
            ToEvents::Request(request, _) => request.memory_size(),
            ToEvents::Respond(_, payload, _) => payload.len(),
        }
    }
}

/// Messages to `serf-lifecycle`.
pub(crate) enum ToLifecycle {
    StartRetryJoin,
    /// Another member has pinged the agent for the first time since the agent began to advertise this address.
    Reached(SocketAddr),
    SetRetryJoin(Vec<String>),
    /// An attempt of `retry_join` with these addresses has ended.
    RetryJoinFinished(Vec<String>, JoinResult),
    /// An attempt to join a member from the snapshot has ended.
    RejoinFinished(JoinResult),
    Leave {
        broadcast_timeout: Duration,
    },
    /// The retransmissions of the broadcast with this id have ended.
    BroadcastFinished(NotifyId),
    /// Changes the keyring and writes its file.
    ChangeKey {
        change: KeyChange,
        /// Query that requested the change. [`EventInput::KeyChangeFinished`] reports the result.
        query: QueryKey,
    },
}

/// Senders to the other threads.
pub(crate) struct Channels {
    pub(crate) probe: Mailbox<ToProbe>,
    pub(crate) gossip: Mailbox<QueuedBroadcasts>,
    pub(crate) sync: Mailbox<ToSync>,
    pub(crate) events: Mailbox<ToEvents>,
    pub(crate) lifecycle: Mailbox<ToLifecycle>,
}

/// Receivers of the channels, one for each thread.
pub(crate) struct ChannelEnds {
    pub(crate) probe: Receiver<ToProbe>,
    pub(crate) gossip: ParkedReceiver<QueuedBroadcasts>,
    pub(crate) sync: Receiver<ToSync>,
    pub(crate) events: ParkedReceiver<ToEvents>,
    pub(crate) lifecycle: Receiver<ToLifecycle>,
    /// Sender for broadcasts to piggyback, used by `serf-gossip`.
    pub(crate) piggyback_sender: Sender<Piggyback>,
    /// Receiver for broadcasts to piggyback, used by `serf-probe`.
    pub(crate) piggyback_receiver: Receiver<Piggyback>,
}

/// Wakers of the three threads that wait in a mio poll.
pub(crate) struct Wakers {
    pub(crate) probe: Waker,
    pub(crate) sync: Waker,
    pub(crate) lifecycle: Waker,
}

pub(crate) fn create_channels(wakers: Wakers) -> (Channels, ChannelEnds) {
    let probe = bounded_with_byte_limit(256, MAX_PROBE_QUEUE_BYTES, ToProbe::memory_size);
    let gossip = bounded_with_byte_limit(256, MAX_GOSSIP_QUEUE_BYTES, broadcasts_memory_size);
    let events = bounded_with_byte_limit(8192, MAX_EVENTS_QUEUE_BYTES, ToEvents::memory_size);
    let (probe, probe_end) = Mailbox::with_poll_waker(probe, wakers.probe);
    let (gossip, gossip_end) = Mailbox::with_parking(gossip);
    let (sync, sync_end) = Mailbox::with_poll_waker(bounded(256), wakers.sync);
    let (events, events_end) = Mailbox::with_parking(events);
    let (lifecycle, lifecycle_end) = Mailbox::with_poll_waker(bounded(256), wakers.lifecycle);
    let (piggyback_in, piggyback_out) = bounded(1);
    let channels = Channels { probe, gossip, sync, events, lifecycle };
    let ends = ChannelEnds {
        probe: probe_end,
        gossip: gossip_end,
        sync: sync_end,
        events: events_end,
        lifecycle: lifecycle_end,
        piggyback_sender: piggyback_in,
        piggyback_receiver: piggyback_out,
    };
    (channels, ends)
}

impl Channels {
    pub(crate) fn report_broadcast_finished(&self, notify_id: NotifyId) {
        // If the channel is full, the notification is lost. The graceful leave that is waiting for this broadcast then
        // continues after its timeout.
        let _ = self.lifecycle.send(ToLifecycle::BroadcastFinished(notify_id));
    }

    /// Passes seeds from the configuration or the snapshot to `serf-sync`. If the channel is full, the seeds are
    /// dropped and counted.
    pub(crate) fn add_seeds(&self, addrs: Vec<String>, origin: SeedOrigin) {
        let count = addrs.len();
        if self.sync.send(ToSync::AddSeeds(addrs, origin)).is_err() {
            counters::SEEDS_DROPPED.add(count);
        }
    }

    /// Asks `serf-sync` to join through `addrs`. `reply` is called once with the result. If the channel is full, the
    /// join fails.
    pub(crate) fn send_join(&self, addrs: Vec<String>, replay: bool, origin: JoinOrigin, reply: JoinReply) {
        let request = JoinRequest { addrs, replay, origin, reply: Some(reply) };
        if let Err(ToSync::Join(request)) = self.sync.send(ToSync::Join(request)) {
            request.report_result(Err(JoinError::TooMany));
        }
    }
}
