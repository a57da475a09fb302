//! A simulated member: all state machines of `node/`, connected without threads. The agent runs them in separate
//! threads that exchange inputs through channels. Here each input is passed on directly, until only the results that
//! leave the member remain in the [`Outbox`].

// `tests/fuzz` includes this file by its path, so the module needs an explicit path as well.
#[path = "node_effects.rs"]
mod effects;

use fastrand::Rng;
use serf::membership::{Config, Effects, Members, SelfDescription, Target};
use serf::messaging::dissemination::ReceivedPacket;
use serf::messaging::events::user_events::UserEvents;
use serf::messaging::keys::KeyChange;
use serf::messaging::name_vote::NameLost;
use serf::messaging::{Gossip, Piggyback, QueryParams};
use serf::model::{
    ClockReading, ClusterAttachment, Event, EventProgress, MemberEvent, Moment, NodeName, QueryKey, Status,
    Tags, TagsError,
};
use serf::node::choose_former_members;
use serf::node::datagram_protocol::DatagramProtocol;
use serf::node::event_protocol::{EventReply, EventSettings};
use serf::node::inputs::RequestId;
use serf::node::inputs::{EventInput, EventRequest};
use serf::node::snapshot::{Line, SnapshotBuffer, SnapshotState};
use serf::node::stream_protocol::{
    DeltaSessionId, JoinError, JoinId, JoinOrigin, StreamFailure, StreamId, StreamPurpose,
};
use serf::node::{EventProtocol, GracefulLeave, Rejoin, StreamProtocol, Table};
use serf::runs::JobQuery;
use serf::wire::delta::DeltaMessage;
use serf::wire::message::EventHistory;
use serf::wire::stream::StreamMessage;
use serf::wire::{MessageSelection, for_each_encoded_message};
use std::net::SocketAddr;
use std::time::Duration;

/// A datagram to send.
#[derive(Debug)]
pub(crate) struct OutgoingDatagram {
    pub to: SocketAddr,
    pub bytes: Vec<u8>,
    /// Sequence number of the probe that this datagram belongs to, if any.
    pub probe: Option<u32>,
}

/// Everything that a member sends or reports during one step, in order within each field.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub datagrams: Vec<OutgoingDatagram>,
    /// Streams to open: the target, the first message and the purpose.
    pub connects: Vec<(Target, StreamMessage, StreamPurpose)>,
    /// Replies on inbound streams. The stream is closed after the reply.
    pub replies: Vec<(StreamId, StreamMessage)>,
    /// Messages of delta syncs, each with a flag that is set if it is the last one of the session.
    pub delta_messages: Vec<(DeltaSessionId, DeltaMessage, bool)>,
    /// Delta syncs to end by closing their streams.
    pub ended_sessions: Vec<DeltaSessionId>,
    /// Inbound streams to close without a reply.
    pub closes: Vec<StreamId>,
    /// Member events before coalescing.
    pub member_events: Vec<MemberEvent>,
    /// Members that have got a secondhand row, with the status in that row.
    pub secondhand_members: Vec<(NodeName, Status)>,
    /// Events for event handlers and monitors, after coalescing.
    pub delivered: Vec<Event>,
    /// Queries of `serf run` for the scripts.
    pub job_queries: Vec<JobQuery>,
    /// New content of the file with the history for `serf jobs`.
    pub history_file: Option<Vec<u8>>,
    /// Whether the scripts have to read the election results again.
    pub elections_changed: bool,
    /// Replies to RPC clients.
    pub client_replies: Vec<(RequestId, EventReply)>,
    pub joins: Vec<(JoinId, Result<usize, JoinError>)>,
    /// Seeds to resolve. The addresses are passed to [`Node::handle_seed_resolved`].
    pub lookups: Vec<String>,
    /// Changes to apply to the keyring. The results are passed to the event protocol.
    pub key_changes: Vec<(KeyChange, QueryKey)>,
    /// Lines to append to the snapshot file.
    pub snapshot: Vec<u8>,
    /// Source addresses of the received datagrams. The member may send responses to them.
    pub request_addrs: Vec<SocketAddr>,
    /// Number of datagrams that could not be decoded.
    pub undecodable: u64,
    /// Number of broadcasts that were queued.
    pub queued: u64,
    /// Set if this member lost a name conflict and has to stop.
    pub name_lost: Option<NameLost>,
}

/// Settings of a simulated member.
#[derive(Clone, Debug)]
pub(crate) struct NodeSettings {
    /// Settings of the membership rules.
    pub rules: Config,
    /// Settings of the event protocol. The Lamport clocks are restored from `snapshot`.
    pub events: EventSettings,
    /// Maximum time for which a graceful leave waits for each of its broadcasts.
    pub broadcast_timeout: Duration,
    /// Snapshot of an earlier run. The new process rejoins the members in it.
    pub snapshot: Option<SnapshotState>,
}

#[derive(Debug)]
pub(crate) struct Node {
    /// Membership table with its outboxes.
    pub table: Table,
    user_events: UserEvents,
    /// State machine for probes and tree broadcast.
    pub datagram_protocol: DatagramProtocol,
    pub gossip: Gossip,
    pub event_protocol: EventProtocol,
    pub(crate) stream_protocol: StreamProtocol,
    leave: Option<GracefulLeave>,
    rejoin: Option<(JoinId, Rejoin)>,
    snapshot_buffer: SnapshotBuffer,
    /// Broadcasts to piggyback on the next probe datagram.
    piggyback: Option<Piggyback>,
    broadcast_timeout: Duration,
    rngs: Rngs,
}

/// Random number generators, one for each state machine, as in the threads of the agent.
#[derive(Debug)]
struct Rngs {
    datagrams: Rng,
    gossip: Rng,
    streams: Rng,
    events: Rng,
}

impl Node {
    /// Starts a member. It restores the list of its snapshot, and tries to rejoin its members.
    pub(crate) fn new(
        settings: NodeSettings,
        me: SelfDescription,
        now: Moment,
        mut rng: Rng,
        out: &mut Outbox,
    ) -> Result<Node, TagsError> {
        let known = settings.snapshot.unwrap_or_else(|| SnapshotState::new(false));
        let previous: Vec<(NodeName, SocketAddr)> =
            known.alive_members().map(|(name, addr)| (name.clone(), addr)).collect();
        let name = me.name.clone();
        let addr = me.addr;
        let mut effects = Effects::default();
        let mut members = Members::new(settings.rules, me, now, &mut effects)?;
        members.restore_lamport_clock(known.clocks().member, now);
        let user_events = settings.events.user_events.clone();
        members.restore(known.previous_members(), user_events.cluster_attachment(), now, &mut effects);
        let datagram_protocol = DatagramProtocol::new(&members, user_events.clone(), now, &mut rng);
        let mut stream_protocol = StreamProtocol::new(&members, user_events.clone(), now, &mut rng);
        stream_protocol.keyring = settings.events.keyring.clone();
        let previous = choose_former_members(previous, &members, settings.events.keyring.as_ref());
        let event_settings = EventSettings {
            restored_clocks: known.clocks(),
            unhandled_departures: known.unhandled_departures(),
            ..settings.events
        };
        let rejoin = Rejoin::begin(previous, (&name, addr), &mut rng);
        let mut node = Node {
            table: Table::new(members),
            user_events,
            datagram_protocol,
            gossip: Gossip::default(),
            event_protocol: EventProtocol::new(event_settings, now),
            stream_protocol,
            leave: None,
            rejoin: None,
            snapshot_buffer: SnapshotBuffer::new(known),
            piggyback: None,
            broadcast_timeout: settings.broadcast_timeout,
            rngs: Rngs { datagrams: rng.fork(), gossip: rng.fork(), streams: rng.fork(), events: rng.fork() },
        };
        let outgoing = node.table.queue_effects(effects, None);
        node.execute_outgoing(outgoing, now, out);
        if let Some(rejoin) = rejoin {
            node.stream_protocol.former_addrs = rejoin.former_addrs();
            node.start_rejoin(rejoin, now, out);
        }
        Ok(node)
    }

    pub(crate) fn members(&self) -> &Members {
        &self.table.members
    }

    pub(crate) fn cluster_attachment(&self) -> ClusterAttachment {
        self.user_events.cluster_attachment()
    }

    /// Returns whether this member is leaving or has left.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leave.is_some()
    }

    /// Returns whether this member has left, so that its process can exit.
    pub(crate) fn has_left(&self) -> bool {
        self.leave.as_ref().is_some_and(GracefulLeave::is_complete)
    }

    // ---- timers ------------------------------------------------------------------------

    /// Returns the time at which [`Node::tick`] has to be called next.
    pub(crate) fn deadline(&mut self, now: Moment) -> Moment {
        let leave = self.leave.as_ref().map_or(Moment::NEVER, GracefulLeave::deadline);
        [
            self.datagram_protocol.schedule_tick(&self.table.members, now),
            self.gossip.next_deadline(),
            self.stream_protocol.next_deadline(),
            self.event_protocol.next_deadline(),
            self.snapshot_buffer.next_deadline(),
            leave,
        ]
        .into_iter()
        .min()
        .unwrap_or(Moment::NEVER)
    }

    /// Runs all timers that have expired.
    pub(crate) fn tick(&mut self, now: Moment, out: &mut Outbox) {
        self.process_batch(Vec::new(), Vec::new(), now, out);
        self.run_gossip(now, out);
        let mut effects = Vec::new();
        self.stream_protocol.tick(&self.table.members, now, &mut self.rngs.streams, &mut effects);
        self.execute_stream_effects(effects, now, out);
        self.run_event_protocol(now, out, EventProtocol::tick);
        if let Some(leave) = &mut self.leave {
            let outgoing = leave.advance(&mut self.table, now);
            self.execute_outgoing(outgoing, now, out);
        }
        if self.has_left() {
            self.stop_event_delivery(now, out);
        }
        let time = self.table.members.lamport_time();
        self.snapshot_buffer.update_clock(time, now);
        out.snapshot.extend(self.snapshot_buffer.take_lines(now));
    }

    /// Sends one round of gossip from the broadcast queue.
    fn run_gossip(&mut self, now: Moment, out: &mut Outbox) {
        self.process_outboxes(now, out);
        for datagram in self.gossip.tick(&self.table.members, now, &mut self.rngs.gossip) {
            out.datagrams.push(OutgoingDatagram { to: datagram.to.addr, bytes: datagram.bytes, probe: None });
        }
        if self.piggyback.is_none() {
            self.piggyback = self.gossip.select_piggyback_broadcasts(&self.table.members);
        }
        for broadcast_id in self.gossip.queue.take_finished() {
            self.finish_broadcast(broadcast_id, now);
        }
    }

    // ---- datagrams and streams ---------------------------------------------------------

    /// Handles all received datagrams together, before any timer runs. Otherwise a probe could time out although the
    /// ack has already been received.
    pub(crate) fn datagrams(&mut self, arrived: Vec<(SocketAddr, Vec<u8>)>, now: Moment, out: &mut Outbox) {
        let mut packets = Vec::new();
        for (from, bytes) in arrived {
            let mut content = ReceivedPacket::default();
            let disseminator = &self.datagram_protocol.disseminator;
            let read = for_each_encoded_message(&bytes, None, MessageSelection::Whole, |part| {
                disseminator.decode_into_packet(part, &mut content)
            });
            packets.push((from, content));
            out.undecodable += u64::from(read.is_err());
            out.request_addrs.push(from);
        }
        self.process_batch(packets, Vec::new(), now, out);
    }

    /// Handles a message on an inbound stream.
    pub(crate) fn handle_stream_request(
        &mut self,
        stream: StreamId,
        peer: SocketAddr,
        message: StreamMessage,
        now: Moment,
        out: &mut Outbox,
    ) {
        self.run_stream_protocol(now, out, |protocol, ctx| {
            protocol.handle_request(stream, peer, message, ctx)
        });
    }

    /// Handles the reply on an outbound stream.
    pub(crate) fn handle_stream_reply(
        &mut self,
        purpose: StreamPurpose,
        peer: SocketAddr,
        message: StreamMessage,
        now: Moment,
        out: &mut Outbox,
    ) {
        self.run_stream_protocol(now, out, |protocol, ctx| {
            protocol.handle_response(purpose, peer, message, ctx)
        });
    }

    /// Handles the failure of an outbound stream.
    pub(crate) fn handle_stream_failure(
        &mut self,
        purpose: StreamPurpose,
        peer: SocketAddr,
        why: &StreamFailure,
        now: Moment,
        out: &mut Outbox,
    ) {
        self.run_stream_protocol(now, out, |protocol, ctx| {
            protocol.handle_stream_failure(purpose, peer, why, ctx)
        });
    }

    // ---- commands ----------------------------------------------------------------------

    /// Joins a cluster through the given addresses. A member that has left becomes active again.
    pub(crate) fn join(
        &mut self,
        addrs: Vec<SocketAddr>,
        replay: bool,
        now: Moment,
        out: &mut Outbox,
    ) -> JoinId {
        if self.has_left() {
            self.leave = None;
            let outgoing = self.table.apply_change(|members, effects| members.set_alive(now, effects));
            self.execute_outgoing(outgoing, now, out);
        }
        let id = self.stream_protocol.next_join_id();
        self.run_stream_protocol(now, out, |protocol, ctx| {
            protocol.join(id, addrs, Vec::new(), replay, JoinOrigin::Agent, ctx)
        });
        id
    }

    /// Handles the addresses to which a seed resolved.
    pub(crate) fn handle_seed_resolved(
        &mut self,
        seed: &str,
        addrs: Vec<SocketAddr>,
        now: Moment,
        out: &mut Outbox,
    ) {
        let mut effects = Vec::new();
        let members = &self.table.members;
        let rng = &mut self.rngs.streams;
        self.stream_protocol.handle_seed_lookup(seed, addrs, members, rng, &mut effects);
        self.execute_stream_effects(effects, now, out);
    }

    /// Passes an input to the event protocol.
    pub(crate) fn handle_event_input(&mut self, input: EventInput, now: Moment, out: &mut Outbox) {
        self.run_event_protocol(now, out, |protocol, ctx| protocol.handle_input(input, ctx));
    }

    /// Sends a user event.
    pub(crate) fn send_user_event(
        &mut self,
        name: &str,
        payload: &[u8],
        coalesce: bool,
        request_id: RequestId,
        now: Moment,
        out: &mut Outbox,
    ) {
        let request = EventRequest::SendUserEvent { name: name.into(), payload: payload.into(), coalesce };
        self.handle_event_input(EventInput::Request(request_id, request), now, out);
    }

    pub(crate) fn start_query(
        &mut self,
        params: QueryParams,
        request_id: RequestId,
        now: Moment,
        out: &mut Outbox,
    ) {
        let request = EventRequest::StartQuery(Box::new(params));
        self.handle_event_input(EventInput::Request(request_id, request), now, out);
    }

    /// Returns the Lamport clocks and recent user events, as they are sent to other members.
    pub(crate) fn event_history(&self, now: Moment) -> EventHistory {
        self.user_events.history(self.event_protocol.lamport_times().1, now)
    }

    /// Returns the readings of the clocks of the cluster.
    pub(crate) fn cluster_clocks(&self, now: Moment) -> Vec<ClockReading> {
        self.event_history(now).cluster.map(|view| view.clocks).unwrap_or_default()
    }

    /// Starts a graceful leave. [`Node::tick`] completes it.
    pub(crate) fn leave(&mut self, now: Moment, out: &mut Outbox) {
        if self.leave.is_some() {
            return;
        }
        // A leaving member must not rejoin the members of its snapshot.
        self.rejoin = None;
        let (leave, outgoing) = GracefulLeave::begin(self.broadcast_timeout, &mut self.table, now);
        self.leave = Some(leave);
        self.execute_outgoing(outgoing, now, out);
        self.write_snapshot(&Line::Leave, now);
        out.snapshot.extend(self.snapshot_buffer.take_lines(now));
    }

    /// Delivers the events that wait to be coalesced, as an agent does before it exits.
    pub(crate) fn stop_event_delivery(&mut self, now: Moment, out: &mut Outbox) {
        self.run_event_protocol(now, out, EventProtocol::flush_events);
    }

    /// Records the progress of a user event in the queues of the handlers. Returns the lines for the snapshot file.
    pub(crate) fn record_progress(&mut self, progress: EventProgress, now: Moment) -> Vec<u8> {
        self.snapshot_buffer.record_progress(progress, now);
        self.snapshot_buffer.take_lines(now)
    }

    /// Returns the last lines for the snapshot file.
    pub(crate) fn record_stop(&mut self, now: Moment) -> Vec<u8> {
        self.snapshot_buffer.record_stop();
        self.snapshot_buffer.take_lines(now)
    }

    /// Sends the last alive message of a process that ends without leaving.
    pub(crate) fn announce_shutdown(&mut self, now: Moment, out: &mut Outbox) {
        let rng = &mut self.rngs.gossip;
        let outgoing =
            self.table.apply_change(|members, effects| members.announce_shutdown(now, rng, effects));
        self.execute_outgoing(outgoing, now, out);
    }

    /// Announces that the leave which follows is temporary.
    pub(crate) fn announce_return(&mut self, now: Moment, out: &mut Outbox) {
        let rng = &mut self.rngs.gossip;
        let outgoing = self.table.apply_change(|members, effects| members.announce_return(now, rng, effects));
        self.execute_outgoing(outgoing, now, out);
    }

    /// Marks a failed member as left, or removes it if `prune` is set.
    pub(crate) fn force_leave(&mut self, name: &NodeName, prune: bool, now: Moment, out: &mut Outbox) {
        let outgoing =
            self.table.apply_change(|members, effects| members.force_leave(name, prune, now, effects));
        self.execute_outgoing(outgoing, now, out);
    }

    /// Changes the tags of this member.
    pub(crate) fn set_tags(&mut self, tags: Tags, now: Moment, out: &mut Outbox) -> Result<(), TagsError> {
        let mut effects = Effects::default();
        self.table.members.set_tags(tags, now, &mut effects)?;
        let outgoing = self.table.queue_effects(effects, None);
        self.execute_outgoing(outgoing, now, out);
        Ok(())
    }
}
