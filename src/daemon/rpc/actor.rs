//! Start and main loop of the thread `serf-rpc`, which accepts clients, processes messages from other threads, and
//! serves the clients.

use super::channels::{RpcMessage, RpcReceiver, RpcSender, channel};
use super::session::Session;
use super::socket::{Listener, SessionSocket};
use super::users::Users;
use crate::config::RpcAddress;
use crate::daemon::stats::ReportedSettings;
use crate::messaging::event_filter::EventFilter;
use crate::model::compact::CollectSet;
use crate::model::{JobId, Moment, Problem};
use crate::rpc::server::{AgentRequest, CallId, Connection, ConnectionPhase, Request, RpcReply};
use crate::runs::RunProgress;
use crate::system::acceptor::Acceptor;
use crate::system::clock::Clock;
use crate::system::sockets::bind_with_retry;
use crate::system::thread::{Actor, Service, StopFlag, Thread, wait_for_events};
use crate::telemetry::{LogLine, RateLimit, counters};
use log::{Level, LevelFilter};
use mio::{Events, Interest, Poll, Waker};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

const LISTENER: mio::Token = mio::Token(0);
const WAKER: mio::Token = mio::Token(1);
/// Maximum number of clients that are served at the same time.
pub(super) const MAX_CLIENTS: usize = 128;
/// Maximum number of unauthenticated or read-only clients, in addition to `MAX_CLIENTS`. At this limit, each new
/// connection evicts one of these clients, so that they cannot lock out authorized ones.
const MAX_UNAUTHENTICATED_CLIENTS: usize = 32;
/// Maximum total memory for the incomplete requests and unsent data of all clients, in bytes. Above this limit, the
/// client that uses the most memory is disconnected. Unauthenticated and read-only clients are disconnected first.
pub(crate) const MAX_BUFFERED_BYTES: usize = 3584 * 1024;
/// Maximum number of excess clients (beyond [`MAX_CLIENTS`]) that stay connected just long enough to receive an error
/// message. Any further clients are disconnected without a message.
const MAX_REFUSED_CLIENTS: usize = 16;
/// Maximum time for sending the last replies when the thread is stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of messages from other threads that are processed in a row, before clients are served.
const MESSAGE_BATCH: usize = 256;
/// Maximum number of bytes per read from a socket.
const CHUNK: usize = 16 * 1024;

/// Interval at which the thread checks whether a starting agent is ready to serve clients.
const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Number of the first client. Clients are numbered consecutively, and the number is also the client's mio token.
const FIRST_CLIENT: u64 = 2;

/// Executes the requests of RPC clients. None of the methods may block.
pub(crate) trait RequestExecutor: Send {
    /// Returns whether the agent has started far enough to give complete replies, such as a full member list. The RPC
    /// thread starts accepting connections once this has returned true.
    fn is_ready(&self) -> bool {
        true
    }

    /// Executes a request. Returns the reply, or `None` if the request takes longer. In this case an
    /// [`RpcMessage::Reply`] with the same `call_id` follows.
    ///
    /// After a query, any number of [`RpcMessage::QueryProgress`] messages follow as well. The last one is `Done`.
    fn handle_request(&mut self, request: AgentRequest, call_id: CallId) -> Option<RpcReply>;

    /// Cancels a `serf run` job because its client has requested the cancellation or has disconnected.
    fn cancel_run(&mut self, id: JobId);

    /// Sets the event filters of all clients that stream events. The agent uses them to decide whether any client might
    /// respond to an incoming query. It also delays user events to process them in batches, unless a client or an event
    /// handler subscribes to them.
    fn set_stream_filters(&mut self, filters: Vec<EventFilter>);

    /// Sets the most verbose level of the log lines that are sent as [`RpcMessage::Log`], or `Off` if no client
    /// monitors the log. Called before [`RequestExecutor::recent_log_lines`].
    fn set_monitor_level(&mut self, up_to: LevelFilter);

    /// Updates the settings that are reported in replies to the `stats` command.
    fn report_settings(&mut self, settings: ReportedSettings);

    /// Returns the most recent log lines, oldest first, for a client that starts to monitor the log. Some lines may
    /// also arrive as [`RpcMessage::Log`]. Such duplicates are recognised by their line numbers and sent only once.
    fn recent_log_lines(&self) -> Vec<Arc<LogLine>>;
}

/// RPC server that has bound its listener, but has not started its thread yet. Startup has two steps because the thread
/// needs a request executor, and the executor in turn needs this server's `RpcSender` for its replies.
#[derive(Debug)]
pub(crate) struct RpcServer {
    poll: Poll,
    pub(super) listener: Listener,
    auth_key: String,
    /// Users and groups that may send commands, or `None` if the agent does not check users.
    pub(crate) users: Option<Vec<String>>,
    sender: RpcSender,
    receiver: RpcReceiver,
}

impl RpcServer {
    /// Binds the listener. `auth_key` is the value of `rpc_auth`, or empty if clients need no auth key. Clients that
    /// connect before [`RpcServer::spawn`] wait in the listen backlog.
    pub(crate) fn bind(address: &RpcAddress, auth_key: String) -> Result<RpcServer, Problem> {
        let to_message = |error| format!("cannot listen for RPC on {address}: {error}");
        let mut listener = bind_with_retry(|| Listener::bind(address)).map_err(to_message)?;
        let addr = listener.address(address).map_err(to_message)?;
        let poll = Poll::new().map_err(format_start_error)?;
        listener.register(poll.registry(), LISTENER).map_err(format_start_error)?;
        let waker = Waker::new(poll.registry(), WAKER).map_err(format_start_error)?;
        let (sender, receiver) = channel(Arc::new(waker));
        if let RpcAddress::Tcp(ip) = &addr
            && auth_key.is_empty()
            && !ip.ip().to_canonical().is_loopback()
        {
            log::warn!(
                target: "agent.ipc",
                "RPC listens on {addr}, beyond loopback, without rpc_auth: anyone who reaches it controls this agent, \
                 or with rpc_users, reads the members"
            );
        }
        Ok(RpcServer { poll, listener, auth_key, users: None, sender, receiver })
    }

    /// Returns the sender for replies, events and log lines.
    pub(crate) fn sender(&self) -> RpcSender {
        self.sender.clone()
    }

    /// Starts the RPC thread. `clock` must be the same clock that query deadlines are based on. When the thread is
    /// stopped, it closes the listener, sends the queued replies and closes all connections.
    pub(crate) fn spawn(
        self,
        executor: Box<dyn RequestExecutor>,
        clock: Clock,
    ) -> Result<Service<RpcSender>, Problem> {
        let RpcServer { poll, listener, auth_key, users, sender, receiver } = self;
        let mut actor = RpcActor {
            poll,
            listener: Some(listener),
            sender: sender.clone(),
            receiver,
            auth_key: auth_key.into(),
            users: Users::default(),
            clients: BTreeMap::new(),
            runs: BTreeMap::new(),
            next_client: FIRST_CLIENT,
            acceptor: Acceptor::new("agent.ipc", "client"),
            executor,
            monitor_level: LevelFilter::Off,
            stream_filters: BTreeSet::new(),
            ended_streams: 0,
            unreported_drops: 0,
            warning_limit: RateLimit::new(3, Duration::from_secs(60)),
            clock,
        };
        actor.users.allowed = users;
        let waker = sender.clone();
        let thread = Thread::spawn(move || actor, move || waker.wake()).map_err(format_start_error)?;
        Ok(Service { sender, thread })
    }
}

fn format_start_error(error: io::Error) -> String {
    format!("cannot start the RPC thread: {error}")
}

struct RpcActor {
    poll: Poll,
    /// RPC listener, or `None` while the thread is stopping.
    listener: Option<Listener>,
    sender: RpcSender,
    receiver: RpcReceiver,
    auth_key: Arc<str>,
    users: Users,
    clients: BTreeMap<u64, Session>,
    next_client: u64,
    /// Active `serf run` jobs, keyed by the RPC call that started them.
    runs: BTreeMap<CallId, JobId>,
    acceptor: Acceptor,
    executor: Box<dyn RequestExecutor>,
    /// Most verbose log level that any client monitors. The logger sends lines up to this level to this thread.
    monitor_level: LevelFilter,
    /// Filters of the event streams of all clients.
    stream_filters: BTreeSet<EventFilter>,
    /// Total number of streams that the agent has ended because the client was not reading them.
    ended_streams: u64,
    /// Number of dropped messages that have not been reported in the log yet.
    unreported_drops: u64,
    warning_limit: RateLimit<()>,
    clock: Clock,
}

impl Actor for RpcActor {
    const NAME: &'static str = "serf-rpc";
    /// Maximum time to wait for the thread to end. It exceeds `STOP_TIMEOUT`, so that the last replies can be sent.
    const END_TIMEOUT: Duration = STOP_TIMEOUT.saturating_mul(2);

    /// Serves clients until the thread is stopped. Then sends the queued replies and closes all connections.
    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut events =
            Events::with_capacity(MAX_CLIENTS + MAX_UNAUTHENTICATED_CLIENTS + MAX_REFUSED_CLIENTS);
        let mut chunk = vec![0; CHUNK];
        let mut busy = false;
        let mut is_ready = self.executor.is_ready();
        loop {
            if !busy {
                self.receiver.reset_wake_flag();
                busy = self.receiver.queue_len() > 0;
            }
            let idle_timeout = if is_ready { self.poll_timeout() } else { Some(READINESS_POLL_INTERVAL) };
            let timeout = if busy { Some(Duration::ZERO) } else { idle_timeout };
            if !self.poll_sockets(&mut events, timeout) {
                return;
            }
            self.receiver.set_wake_flag();
            if stop.is_raised() {
                self.process_messages(self.receiver.queue_len());
                return self.shut_down(&mut events, &mut chunk);
            }
            let more = self.process_messages(MESSAGE_BATCH);
            is_ready = is_ready || self.executor.is_ready();
            if is_ready {
                self.accept_clients();
            }
            let serving = self.serve_clients(&mut chunk);
            self.cancel_unwanted_runs();
            busy = serving || more;
        }
    }
}

impl RpcActor {
    /// Waits for sockets, the waker or the timeout, and records which sockets are ready.
    fn poll_sockets(&mut self, events: &mut Events, timeout: Option<Duration>) -> bool {
        if !wait_for_events(Self::NAME, &mut self.poll, events, timeout) {
            return false;
        }
        for event in events.iter() {
            match event.token() {
                LISTENER => self.acceptor.wake(),
                WAKER => {}
                mio::Token(id) => {
                    if let Some(client) = self.clients.get_mut(&(id as u64)) {
                        client.update_readiness(event);
                    }
                }
            }
        }
        true
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let deadlines = self.clients.values().map(|client| client.connection.deadline());
        self.clock.time_until(deadlines.fold(self.acceptor.deadline, Moment::min))
    }

    /// Processes up to `limit` messages from other threads. Returns whether there may be more.
    fn process_messages(&mut self, limit: usize) -> bool {
        let now = self.clock.now();
        self.warn_about_drops(now);
        for _ in 0..limit {
            let Some(message) = self.receiver.next() else { return false };
            self.handle_message(message, now);
        }
        true
    }

    fn handle_message(&mut self, message: RpcMessage, now: Moment) {
        match message {
            RpcMessage::Reply { call_id, reply } => {
                // The reply is dropped if the client has disconnected.
                if let Some(client) = self.clients.get_mut(&call_id.connection) {
                    client.connection.reply(call_id, &reply);
                    if client.connection.is_revoked && client.connection.awaiting_reply.is_none() {
                        client.connection.close(now);
                    }
                }
            }
            RpcMessage::Event(event) => {
                self.send_to_streams(now, |connection| connection.deliver_event(&event, now));
            }
            RpcMessage::QueryProgress { call_id, progress } => {
                match self.clients.get_mut(&call_id.connection) {
                    Some(client) => {
                        client.flush_if_large(now);
                        client.connection.deliver_query_progress(call_id.seq, &progress, now);
                        // Update the counter of dropped records now, before anything more is sent. A client that
                        // notices a missing record and then reads the metrics must find the drop already counted.
                        self.sender.count_dropped(std::mem::take(&mut client.connection.dropped_records));
                    }
                    None => {
                        self.sender
                            .release_response_bytes(call_id.connection, progress.large_response_size());
                        self.sender.count_dropped(1);
                    }
                }
            }
            RpcMessage::RunProgress { call_id, progress } => {
                match &progress {
                    RunProgress::Started(Ok((id, _))) => self.runs.extend([(call_id, *id)]),
                    RunProgress::Done(_) => self.runs.retain(|known, _| *known != call_id),
                    _ => {}
                }
                match self.clients.get_mut(&call_id.connection) {
                    Some(client) => {
                        client.flush_if_large(now);
                        client.connection.deliver_run_progress(call_id, progress);
                    }
                    None => self.sender.release_response_bytes(call_id.connection, progress.output_size()),
                }
            }
            RpcMessage::Log(line) => {
                self.send_to_streams(now, |connection| connection.deliver_log_line(&line))
            }
            RpcMessage::Access { auth_key, users } => {
                self.auth_key = auth_key.into();
                self.users.allowed = users;
                for client in self.clients.values_mut() {
                    if !client.connection.set_access(self.users.identify(&*client.socket), &self.auth_key) {
                        log::warn!(target: "agent.ipc", "Closing client {}: rpc_users no longer allows it", client.peer);
                        client.connection.revoke();
                    }
                }
            }
            RpcMessage::Settings(settings) => self.executor.report_settings(*settings),
        }
    }

    /// Calls `deliver` on each client's connection to queue an event or a log line, then enforces the memory limit.
    fn send_to_streams(&mut self, now: Moment, mut deliver: impl FnMut(&mut Connection)) {
        for client in self.clients.values_mut() {
            client.flush_if_large(now);
            deliver(&mut client.connection);
            self.sender.count_dropped(std::mem::take(&mut client.connection.dropped_records));
        }
        self.enforce_memory_limit(now);
    }

    fn cancel_unwanted_runs(&mut self) {
        self.runs.retain(|call, id| {
            let client = self.clients.get(&call.connection);
            let is_wanted = client.is_some_and(|client| client.connection.wants_run(call.seq));
            if !is_wanted {
                self.executor.cancel_run(*id);
            }
            is_wanted
        });
    }

    /// Logs the number of dropped messages, at a limited rate.
    fn warn_about_drops(&mut self, now: Moment) {
        self.unreported_drops += self.receiver.take_unreported_drops();
        if self.unreported_drops > 0
            && let Some(permit) = self.warning_limit.allow((), "refused", now)
        {
            let unreported_drops = std::mem::take(&mut self.unreported_drops);
            log::warn!(
                target: "agent.ipc", "Dropped {unreported_drops} events and log lines: too many at once{permit}"
            );
        }
    }

    fn accept_clients(&mut self) {
        let now = self.clock.now();
        while let Some(listener) = &self.listener
            && let Some((socket, peer)) = self.acceptor.accept(now, || listener.accept())
        {
            self.add_client(socket, peer, now);
        }
    }

    fn add_client(&mut self, mut socket: Box<dyn SessionSocket>, peer: String, now: Moment) {
        let mut connection = Connection::new(self.next_client, Arc::clone(&self.auth_key), now);
        connection.set_access(self.users.identify(&*socket), &self.auth_key);
        if !connection.may_command() {
            self.close_unauthenticated_client();
        }
        if self.clients.len() >= MAX_CLIENTS + MAX_UNAUTHENTICATED_CLIENTS + MAX_REFUSED_CLIENTS {
            return;
        }
        let is_served = |c: &&Session| c.connection.is_open_and_accepted() && c.connection.may_command();
        let served = self.clients.values().filter(is_served).count();
        let id = self.next_client;
        let Ok(token) = usize::try_from(id) else { return };
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.next_client += 1;
        if let Err(e) = socket.register(self.poll.registry(), mio::Token(token), interest) {
            log::error!(target: "agent.ipc", "Failed to accept client: {peer}: {e}");
            return;
        }
        if served >= MAX_CLIENTS {
            counters::RPC_REFUSED.inc();
            log::warn!(target: "agent.ipc", "Refused client: {peer}: {MAX_CLIENTS} are connected");
            connection.reject_with_error(format!("Too many clients (limit is {MAX_CLIENTS})"));
        } else {
            counters::RPC_ACCEPTED.inc();
            log::info!(target: "agent.ipc", "Accepted client: {peer}");
        }
        self.clients.insert(id, Session::new(socket, peer, connection));
    }

    /// Disconnects one unauthenticated or read-only client if there are already `MAX_UNAUTHENTICATED_CLIENTS` of them.
    /// Clients that have not sent a handshake go first, and older clients before newer ones.
    fn close_unauthenticated_client(&mut self) {
        let unauthenticated = || self.clients.iter().filter(|(_, c)| !c.connection.may_command());
        if unauthenticated().count() < MAX_UNAUTHENTICATED_CLIENTS {
            return;
        }
        let silent = unauthenticated().find(|(_, c)| !c.connection.handshaken);
        let Some(id) = silent.or_else(|| unauthenticated().next()).map(|(id, _)| *id) else { return };
        if let Some(client) = self.clients.remove(&id) {
            counters::RPC_REFUSED.inc();
            log::debug!(target: "agent.ipc", "Dropped client: {}: too many clients may not command", client.peer);
        }
    }

    /// Closes clients until the buffers of all clients together are within the limit.
    fn enforce_memory_limit(&mut self, now: Moment) {
        let buffered = |client: &Session| client.connection.buffered_bytes();
        while self.clients.values().map(buffered).sum::<usize>() > MAX_BUFFERED_BYTES
            && let Some(largest) = self.clients.values_mut().max_by_key(|client| {
                (!client.connection.may_command() && buffered(client) > 0, buffered(client))
            })
        {
            counters::RPC_EVICTED.inc();
            if let Some(permit) = self.warning_limit.allow((), "memory", now) {
                log::warn!(
                    target: "agent.ipc",
                    "Closing client {}: too much is held for all clients, and {} bytes of it for this one{permit}",
                    largest.peer, buffered(largest)
                );
            }
            largest.connection.abort();
        }
    }

    /// Executes the requests of each client, then sends the replies and records. The work per client is limited, so
    /// that no client starves the others. Returns whether any client can continue immediately.
    fn serve_clients(&mut self, chunk: &mut [u8]) -> bool {
        let now = self.clock.now();
        let mut busy = self.execute_requests(now, chunk);
        if busy {
            // Process the channel again. Other threads often complete a request such as `event` almost immediately, and
            // its reply can then be sent without another round of the loop.
            self.process_messages(MESSAGE_BATCH);
        }
        // Update the subscriptions before sending the replies, so that a stream has really started or ended by the time
        // its client is told so.
        self.update_subscriptions();
        for (id, client) in &mut self.clients {
            busy |= client.write(now);
            if client.failed {
                client.connection.abort();
            }
            let read = client.connection.take_sent_response_bytes();
            if read > 0 {
                self.sender.release_response_bytes(*id, read);
            }
            let ended = std::mem::take(&mut client.connection.ended_streams);
            if ended > 0 {
                self.ended_streams += u64::from(ended);
                log::warn!(
                    target: "agent.ipc",
                    "Dropping records to {}: it does not read; ended {ended} of its streams ({} in total)",
                    client.peer, self.ended_streams
                );
            }
            if let Some(warning) = client.connection.warning.take() {
                log::error!(
                    target: "agent.ipc", "Failed to evaluate request of {}: {warning}", client.peer
                );
            }
        }
        self.enforce_memory_limit(now);
        let before = self.clients.len();
        self.clients.retain(|id, client| {
            let is_open = client.connection.phase != ConnectionPhase::Closed;
            if !is_open {
                self.sender.release_response_bytes(*id, usize::MAX);
            }
            is_open
        });
        if self.clients.len() < before {
            self.update_subscriptions();
        }
        busy
    }

    /// Reads and executes requests. Returns whether there were any.
    fn execute_requests(&mut self, now: Moment, chunk: &mut [u8]) -> bool {
        let mut busy = false;
        for client in self.clients.values_mut() {
            busy |= client.read(chunk);
            while let Some((call_id, request)) = client.connection.next_request(now) {
                busy = true;
                counters::RPC_COMMANDS.inc();
                if let Some((_, command)) =
                    client.connection.awaiting_reply.filter(|(_, it)| !it.is_for_readers())
                    && let Some(user) = client.connection.describe_user()
                {
                    log::info!(target: "agent.ipc", "Command '{}' from {user} at {}", command.protocol_name(), client.peer);
                }
                match request {
                    Request::Agent(mut request) => {
                        if let AgentRequest::Run(run) = &mut request
                            && run.params.user.is_none()
                        {
                            run.params.user = self.users.find_name(&*client.socket);
                        }
                        if let Some(reply) = self.executor.handle_request(request, call_id) {
                            client.connection.reply(call_id, &reply);
                        }
                    }
                    Request::Monitor(level) => {
                        // Subscribe to new log lines before reading the recent lines, so that no line is missed.
                        if level > self.monitor_level {
                            self.monitor_level = level.to_level_filter();
                            self.executor.set_monitor_level(self.monitor_level);
                        }
                        client.connection.start_monitor(call_id, level, &self.executor.recent_log_lines());
                    }
                }
            }
            client.connection.handle_deadlines(now);
        }
        busy
    }

    /// Updates the agent's event filters and monitor log level if the subscriptions of the clients have changed.
    fn update_subscriptions(&mut self) {
        let connections = || self.clients.values().map(|client| &client.connection);
        let level = connections().filter_map(Connection::monitor_level).max();
        let level = level.as_ref().map_or(LevelFilter::Off, Level::to_level_filter);
        if level != self.monitor_level {
            self.monitor_level = level;
            self.executor.set_monitor_level(level);
        }
        let filters = connections().flat_map(Connection::stream_filters).collect_set();
        if !filters.iter().copied().eq(&self.stream_filters) {
            self.stream_filters = filters.into_iter().cloned().collect_set();
            self.sender.set_wants_events(!self.stream_filters.is_empty());
            self.executor.set_stream_filters(self.stream_filters.iter().cloned().collect());
        }
    }

    /// Closes the listener, sends the queued data, and closes the connections.
    fn shut_down(mut self, events: &mut Events, chunk: &mut [u8]) {
        let deadline = self.clock.now() + STOP_TIMEOUT;
        // Close the listener first. A client that receives the reply to `leave` may immediately start a new agent,
        // which needs the same address.
        self.listener = None;
        for client in self.clients.values_mut() {
            client.connection.close(deadline);
        }
        loop {
            let now = self.clock.now();
            self.clients.retain(|_, client| {
                client.write(now);
                let done = client.connection.unsent_output().is_empty() || client.failed;
                if done {
                    // Closing a socket with unread input would reset the connection, and the client could lose its last
                    // reply.
                    client.discard_input(chunk);
                }
                !done
            });
            if self.clients.is_empty()
                || now >= deadline
                || !self.poll_sockets(events, Some(deadline.since(now)))
            {
                break;
            }
        }
    }
}
