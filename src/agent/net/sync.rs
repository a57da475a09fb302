//! The thread `serf-sync`, which owns all TCP streams of gossip. `node/stream_protocol` decides which messages are sent
//! on them. All streams are non-blocking and have deadlines, so that a slow peer does not delay others.

mod inbound;
mod joins;
pub(crate) mod memory_limits;

use super::rejected_packets;
use super::stream::{Stream, StreamOptions};
use crate::agent::channels::{JoinRequest, ToSync};
use crate::agent::shared_state::SharedState;
use crate::channel::Receiver;
use crate::membership::{Members, Target};
use crate::model::Moment;
use crate::node::inputs::EventInput;
use crate::node::output::StreamOutput;
use crate::node::stream_protocol::{
    DeltaSessionId, JoinId, PendingSync, StreamContext, StreamEffect, StreamFailure, StreamId,
    StreamProtocol, StreamPurpose, response_ack,
};
use crate::system::acceptor::Acceptor;
use crate::system::sockets::check_is_reachable_from;
use crate::system::thread::{Actor, StopFlag, wait_for_events};
use crate::telemetry::{LogPermit, RateLimit, counters, metrics};
use crate::wire::delta::DeltaMessage;
use crate::wire::message::QueryResponse;
use crate::wire::stream::StreamMessage;
use fastrand::Rng;
use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Token};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Token of the listener in the thread's poll.
pub(crate) const LISTENER: Token = Token(0);
/// Token of the waker in the thread's poll.
pub(crate) const WAKER: Token = Token(1);
const FIRST_STREAM: usize = 2;

/// Maximum number of outbound streams. An attacker could gossip fake members to tie up all streams with connections
/// that hang. Half of the streams are therefore reserved for joins and for members that have answered a ping.
pub(crate) const MAX_OUTBOUND: usize = 128;
/// Maximum number of outbound streams per host. Joins are exempt from this limit.
const MAX_OUTBOUND_PER_HOST: usize = 32;
/// Maximum time to wait for the next message of a delta sync.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Current task of a stream.
#[derive(Debug, PartialEq, Eq)]
enum StreamState {
    /// Inbound stream that has not received a complete request yet.
    AwaitingRequest,
    /// Inbound stream whose reply is being prepared.
    PreparingReply,
    /// Inbound stream with a delta sync in progress.
    DeltaSync,
    /// Stream that is closed as soon as the remaining data has been sent.
    SendingReply,
    /// Outbound stream, with its purpose.
    Outbound(StreamPurpose),
}

impl StreamState {
    fn is_inbound(&self) -> bool {
        !matches!(self, StreamState::Outbound(_))
    }
}

pub(crate) struct SyncActor {
    stream_protocol: StreamProtocol,
    poll: Poll,
    listener: TcpListener,
    shared: Arc<SharedState>,
    messages: Receiver<ToSync>,
    rng: Rng,
    streams: BTreeMap<Token, (Stream, StreamState)>,
    next_token: usize,
    /// Running joins whose results have to be reported.
    joins: BTreeMap<JoinId, JoinRequest>,
    acceptor: Acceptor,
    /// Syncs that have not started yet. A sync waits here until there is enough memory for its data.
    pending_syncs: VecDeque<PendingSync>,
    warning_limit: RateLimit<IpAddr>,
    options: StreamOptions,
}

/// Parts from which a [`SyncActor`] is created.
pub(crate) struct SyncParts {
    /// Poll in which the listener and the waker are registered.
    pub poll: Poll,
    pub listener: TcpListener,
    pub shared: Arc<SharedState>,
    pub messages: Receiver<ToSync>,
    pub options: StreamOptions,
    /// Addresses of the members in the snapshot.
    pub former_addrs: BTreeSet<SocketAddr>,
    pub rng: Rng,
}

impl Actor for SyncActor {
    const NAME: &'static str = "serf-sync";

    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut events = Events::with_capacity(128);
        loop {
            let timeout = if self.stream_protocol.has_work() || self.next_startable_sync().is_some() {
                Some(Duration::ZERO)
            } else {
                self.shared.clock.time_until(self.next_deadline())
            };
            if !wait_for_events(Self::NAME, &mut self.poll, &mut events, timeout) {
                return;
            }
            while let Ok(message) = self.messages.try_recv() {
                self.handle_message(message);
            }
            if stop.is_raised() {
                return;
            }
            for event in &events {
                match event.token() {
                    LISTENER => self.acceptor.wake(),
                    WAKER => {}
                    token => self.handle_ready_stream(token),
                }
            }
            self.accept_connections();
            // Each running delta sync processes only a limited number of members per iteration, so that neither the
            // membership table nor this thread is blocked for long.
            self.run_protocol_read_only(StreamProtocol::process_sessions);
            self.close_expired_streams();
            self.enforce_buffer_limits();
            let now = self.shared.now();
            self.run_protocol_read_only(|protocol, members, rng, effects| {
                protocol.tick(members, now, rng, effects)
            });
            self.start_pending_syncs();
        }
    }
}

impl SyncActor {
    pub(crate) fn new(mut parts: SyncParts) -> Self {
        let now = parts.shared.now();
        let user_events = parts.shared.user_events.clone();
        let mut protocol =
            StreamProtocol::new(&parts.shared.table.read().members, user_events, now, &mut parts.rng);
        protocol.keyring = parts.options.envelope.keyring.clone();
        protocol.former_addrs = parts.former_addrs;
        SyncActor {
            stream_protocol: protocol,
            poll: parts.poll,
            listener: parts.listener,
            shared: parts.shared,
            messages: parts.messages,
            rng: parts.rng,
            streams: BTreeMap::new(),
            next_token: FIRST_STREAM,
            joins: BTreeMap::new(),
            acceptor: Acceptor::new("memberlist", "a stream"),
            pending_syncs: VecDeque::new(),
            warning_limit: rejected_packets::new_warning_limit(),
            options: parts.options,
        }
    }

    fn next_deadline(&self) -> Moment {
        self.stream_protocol.next_deadline().min(self.next_stream_deadline()).min(self.next_accept_deadline())
    }

    fn handle_message(&mut self, message: ToSync) {
        match message {
            ToSync::Join(request) => self.handle_join_request(request),
            ToSync::JoinAddressesResolved(request, addrs, errors) => self.start_join(request, addrs, errors),
            ToSync::AddSeeds(seeds, origin) => {
                self.stream_protocol.seeds.add(seeds, origin);
                self.publish_seeds();
            }
            ToSync::RemoveSeeds(seeds) => {
                self.stream_protocol.seeds.remove(&seeds);
                self.publish_seeds();
            }
            ToSync::SeedResolved(seed, addrs) => self.handle_seed_resolved(&seed, addrs),
            ToSync::OpenStream(request) => self
                .run_protocol_read_only(|protocol, _, _, effects| protocol.start_request(request, effects)),
            ToSync::QueryResponseHandled(stream, true) => self.send_reply(Token(stream.0), response_ack()),
            ToSync::QueryResponseHandled(stream, false) => self.close_stream(Token(stream.0)),
            ToSync::ReplaceListener(listener) => self.replace_listener(listener),
            ToSync::HashicorpMemberJoined => {
                let now = self.shared.now();
                self.run_protocol_read_only(|protocol, members, rng, _| {
                    protocol.push_pull_schedule.schedule_hashicorp_syncs(members, now, rng)
                });
            }
        }
    }

    /// Runs a step of the protocol that can change the membership table. The resulting effects are executed after the
    /// table has been unlocked.
    #[deny(unused_variables)]
    fn run_protocol(&mut self, input: impl FnOnce(&mut StreamProtocol, &mut StreamContext)) {
        let mut output = StreamOutput::default();
        let mut effects = Vec::new();
        {
            let mut table = self.shared.table.write_yielding();
            let now = self.shared.now();
            let rng = &mut self.rng;
            let output = &mut output;
            let effects = &mut effects;
            let mut context = StreamContext { table: &mut table, now, rng, output, effects };
            input(&mut self.stream_protocol, &mut context);
        }
        let StreamOutput { datagram_inputs, event_inputs, outgoing } = output;
        self.shared.send_datagram_inputs(datagram_inputs);
        self.shared.send_event_inputs(event_inputs);
        self.shared.finish_table_change(outgoing);
        self.execute_effects(effects);
    }

    /// Runs a step of the protocol that only reads the membership table.
    fn run_protocol_read_only(
        &mut self,
        input: impl FnOnce(&mut StreamProtocol, &Members, &mut Rng, &mut Vec<StreamEffect>),
    ) {
        let mut effects = Vec::new();
        input(&mut self.stream_protocol, &self.shared.table.read().members, &mut self.rng, &mut effects);
        self.execute_effects(effects);
    }

    fn execute_effects(&mut self, effects: Vec<StreamEffect>) {
        for effect in effects {
            match effect {
                StreamEffect::StartSync(sync) => self.queue_sync(sync),
                StreamEffect::Connect { to, message, purpose } => self.open_stream(to, message, purpose),
                StreamEffect::SendDelta { session_id, message, last } => {
                    self.send_delta_message(session_id, message, last)
                }
                StreamEffect::EndSession(session_id) => {
                    if let Some(token) = self.session_token(session_id) {
                        self.close_stream(token);
                    }
                }
                StreamEffect::Response(stream, message) => self.send_reply(Token(stream.0), message),
                StreamEffect::Close(stream) => self.close_stream(Token(stream.0)),
                StreamEffect::DeliverQueryResponse(stream, response) => {
                    self.handle_query_response(stream, response)
                }
                StreamEffect::Joined(id, result) => {
                    if let Some(request) = self.joins.remove(&id) {
                        request.report_result(result);
                    }
                }
                StreamEffect::LookUp(seed) => self.look_up_seed(seed),
            }
        }
    }

    /// Queues a sync. [`SyncActor::start_pending_syncs`] starts it.
    fn queue_sync(&mut self, sync: PendingSync) {
        if let Some(stream) = sync.inbound_stream()
            && let Some((_, state)) = self.streams.get_mut(&Token(stream.0))
        {
            *state = StreamState::PreparingReply;
        }
        self.pending_syncs.push_back(sync);
    }

    fn start_sync(&mut self, sync: PendingSync) {
        if let Some(stream) = sync.inbound_stream() {
            match (self.streams.get_mut(&Token(stream.0)), &sync) {
                (Some((_, state)), PendingSync::RespondToHello { .. }) => *state = StreamState::DeltaSync,
                (Some(_), _) => {}
                // The stream was closed in the meantime.
                (None, _) => return,
            }
        }
        let history = self.shared.user_events.history(self.shared.gauges.query_time(), self.shared.now());
        self.run_protocol_read_only(|protocol, members, rng, effects| {
            protocol.start_sync(sync, history, members, rng, effects)
        });
    }

    /// Processes a request that has been received on an inbound stream.
    fn handle_request(&mut self, token: Token, message: StreamMessage) {
        let Some((stream, _)) = self.streams.get(&token) else { return };
        let id = StreamId(token.0);
        let peer = stream.peer;
        self.run_protocol(|protocol, ctx| protocol.handle_request(id, peer, message, ctx));
    }

    /// Passes a query response to `serf-events`. If the channel is full, the stream is closed, and the responder tries
    /// again.
    fn handle_query_response(&mut self, stream: StreamId, response: QueryResponse) {
        let token = Token(stream.0);
        if self.shared.channels.events.send(EventInput::ReceivedOnStream(stream, response).into()).is_err() {
            self.close_stream(token);
        } else if let Some((_, state)) = self.streams.get_mut(&token) {
            *state = StreamState::PreparingReply;
        }
    }

    /// Returns the token of the stream that carries a delta sync.
    fn session_token(&self, session_id: DeltaSessionId) -> Option<Token> {
        match session_id {
            DeltaSessionId::Inbound(stream) => Some(Token(stream.0)),
            DeltaSessionId::Outbound(id) => self.streams.iter().find_map(|(token, (_, state))| {
                (*state == StreamState::Outbound(StreamPurpose::DeltaSync(id))).then_some(*token)
            }),
        }
    }

    fn send_delta_message(&mut self, session_id: DeltaSessionId, message: DeltaMessage, last: bool) {
        let Some(token) = self.session_token(session_id) else { return };
        let now = self.shared.now();
        let Some((stream, _)) = self.streams.get_mut(&token) else { return };
        stream.extend_deadline(now + MESSAGE_TIMEOUT);
        if last {
            return self.send_reply(token, StreamMessage::Delta(message));
        }
        // Only send here, and leave reading the peer's next message to the main loop. Handling that message here would
        // recurse into this function, and a long, fast exchange could overflow the stack.
        let queued = stream.queue_reply(StreamMessage::Delta(message), now);
        if let Err(e) = queued.and_then(|()| stream.flush(now)) {
            self.abort_stream(token, &e.into());
        }
    }

    /// Sends a reply. The stream is closed afterwards.
    fn send_reply(&mut self, token: Token, message: StreamMessage) {
        let now = self.shared.now();
        let Some((stream, state)) = self.streams.get_mut(&token) else { return };
        *state = StreamState::SendingReply;
        match stream.queue_reply(message, now) {
            Ok(()) => self.handle_ready_stream(token),
            Err(e) => self.abort_stream(token, &e.into()),
        }
    }

    fn open_stream(&mut self, to: Target, message: StreamMessage, purpose: StreamPurpose) {
        let addr = to.addr;
        let state = StreamState::Outbound(purpose);
        if !self.can_open_stream(addr, &state) {
            let why = StreamFailure::Broken("too many outbound streams at once".into());
            return self.report_stream_failure(state, addr, &why);
        }
        // An agent that advertises a loopback address is meant to be isolated from other hosts. Its seeds or its
        // snapshot may still list such hosts. Refuse to connect to them, because a sync would import their events.
        let own = self.shared.table.read().members.local_row().addr;
        if let Err(why) = check_is_reachable_from(own, addr) {
            return self.report_stream_failure(state, addr, &StreamFailure::Broken(why.to_string().into()));
        }
        counters::STREAMS_OPENED.inc();
        let now = self.shared.now();
        match Stream::connect(to, (now, now + self.tcp_timeout()), self.options.clone(), message) {
            Ok(stream) => {
                if let Some(token) = self.register_stream(stream, state)
                    && let Some((stream, _)) = self.streams.get_mut(&token)
                {
                    stream.try_send_now(now);
                }
            }
            Err(e) => self.report_stream_failure(state, addr, &e.into()),
        }
    }

    /// Returns whether another stream to this address may be opened.
    fn can_open_stream(&self, addr: SocketAddr, state: &StreamState) -> bool {
        let mut all = 0;
        let mut same_host = 0;
        for (stream, _) in self.streams.values().filter(|(_, state)| !state.is_inbound()) {
            all += 1;
            if stream.peer.ip() == addr.ip() {
                same_host += 1;
            }
        }
        if all < MAX_OUTBOUND_PER_HOST || matches!(state, StreamState::Outbound(StreamPurpose::Join(_))) {
            return all < MAX_OUTBOUND;
        }
        let has_responded =
            || self.shared.table.read().members.rows_at(addr).any(|row| row.probes.has_responded());
        same_host < MAX_OUTBOUND_PER_HOST && (all < MAX_OUTBOUND / 2 || all < MAX_OUTBOUND && has_responded())
    }

    /// Processes the reply on an outbound stream, and closes the stream unless it belongs to a delta sync.
    fn handle_reply(&mut self, token: Token, message: StreamMessage) {
        if let Some((stream, StreamState::Outbound(StreamPurpose::DeltaSync(id)))) = self.streams.get(&token)
            && let StreamMessage::Delta(_) = message
        {
            let purpose = StreamPurpose::DeltaSync(*id);
            let peer = stream.peer;
            return self.run_protocol(|protocol, ctx| protocol.handle_response(purpose, peer, message, ctx));
        }
        let Some((stream, state)) = self.remove_stream(token) else { return };
        let StreamState::Outbound(purpose) = state else { return };
        if let StreamMessage::PushPull(_) = message {
            let left = stream.deadline.since(self.shared.now());
            metrics::PUSH_PULL_TIME.record_time(self.tcp_timeout().saturating_sub(left));
        }
        self.run_protocol(|protocol, ctx| protocol.handle_response(purpose, stream.peer, message, ctx));
    }

    /// Logs or reports the failure of a stream.
    fn report_stream_failure(&mut self, state: StreamState, peer: SocketAddr, why: &StreamFailure) {
        if let StreamState::Outbound(purpose) = state {
            return self
                .run_protocol(|protocol, ctx| protocol.handle_stream_failure(purpose, peer, why, ctx));
        }
        counters::STREAMS_FAILED.inc();
        if let Some(permit) = self.warning_permit(peer, "receive") {
            log::debug!(target: "memberlist", "Failed to receive a stream from {peer}: {why}{permit}");
        }
    }

    /// Closes a stream that has failed, and reports the failure.
    fn abort_stream(&mut self, token: Token, why: &StreamFailure) {
        if let Some((stream, state)) = self.remove_stream(token) {
            self.report_stream_failure(state, stream.peer, &stream.classify(why));
        }
    }

    /// Applies the log rate limit: returns a permit if a warning of this kind about this peer may be logged now.
    fn warning_permit(&mut self, peer: SocketAddr, kind: &'static str) -> Option<LogPermit> {
        self.warning_limit.allow(peer.ip(), kind, self.shared.now())
    }

    fn tcp_timeout(&self) -> Duration {
        self.shared.table.read().members.config().tcp_timeout
    }

    /// Registers a stream with the poll. Returns its token, or `None` if this fails.
    fn register_stream(&mut self, mut stream: Stream, state: StreamState) -> Option<Token> {
        let token = Token(self.next_token);
        self.next_token += 1;
        let interest = Interest::READABLE | Interest::WRITABLE;
        if let Err(e) = self.poll.registry().register(&mut stream.socket, token, interest) {
            self.report_stream_failure(state, stream.peer, &e.into());
            return None;
        }
        self.streams.insert(token, (stream, state));
        Some(token)
    }

    fn handle_ready_stream(&mut self, token: Token) {
        self.send_and_receive(token);
        self.enforce_buffer_limits();
    }

    fn send_and_receive(&mut self, token: Token) {
        let now = self.shared.now();
        let Some((stream, state)) = self.streams.get_mut(&token) else { return };
        match state {
            StreamState::PreparingReply => {}
            StreamState::SendingReply => {
                if stream.flush(now).is_err() || stream.is_flushed() {
                    self.close_stream(token);
                }
            }
            StreamState::AwaitingRequest | StreamState::DeltaSync | StreamState::Outbound(_) => {
                match stream.send_and_receive(now) {
                    Ok(None) => {}
                    Ok(Some(message)) if state.is_inbound() => self.handle_request(token, message),
                    Ok(Some(message)) => self.handle_reply(token, message),
                    Err(why) => self.handle_broken_stream(token, &why),
                }
            }
        }
    }

    /// Handles an error on a stream: counts invalid data and reports it to the other side.
    fn handle_broken_stream(&mut self, token: Token, why: &StreamFailure) {
        let now = self.shared.now();
        if let (StreamFailure::Unreadable(e), Some((stream, state))) = (why, self.streams.get_mut(&token)) {
            rejected_packets::count_rejected(e);
            if state.is_inbound() {
                // Send the reason to the other side, so that the error appears in its log as well. The usual cause is a
                // different encryption key or label.
                if let Some(permit) =
                    self.warning_limit.allow(stream.peer.ip(), rejected_packets::cause_name(e), now)
                {
                    let peer = stream.peer;
                    let hint = e.operator_hint();
                    log::warn!(target: "memberlist", "Ignoring a stream from {peer}: {e}{hint}{permit}");
                }
                stream.send_error(e, now);
            }
        }
        self.abort_stream(token, why);
    }

    fn remove_stream(&mut self, token: Token) -> Option<(Stream, StreamState)> {
        let (mut stream, state) = self.streams.remove(&token)?;
        // An inbound stream may have started a delta sync, or be queued for a sync. `state` does not always show this,
        // so do the cleanup for every inbound stream.
        if state.is_inbound() {
            self.stream_protocol.handle_stream_closed(StreamId(token.0));
            self.pending_syncs.retain(|sync| sync.inbound_stream() != Some(StreamId(token.0)));
        }
        // Deregistering fails only for a socket that is not registered.
        let _ = self.poll.registry().deregister(&mut stream.socket);
        stream.shut_down();
        Some((stream, state))
    }

    fn close_stream(&mut self, token: Token) {
        drop(self.remove_stream(token));
    }

    fn close_expired_streams(&mut self) {
        let now = self.shared.now();
        let due: Vec<Token> =
            self.streams.iter().filter(|(_, (s, _))| s.deadline <= now).map(|(t, _)| *t).collect();
        for token in due {
            self.abort_stream(token, &StreamFailure::Broken("timed out".into()));
        }
        self.close_stalled_stream();
    }
}
