//! State machine for user events and queries. It detects duplicates, coalesces events, and delivers all events in
//! order. It also handles key commands and name conflicts.
//!
//! This file handles user events. The other files handle member events, requests of RPC clients, queries, internal
//! queries, keys, `serf run` and `serf jobs`.

mod admission;
mod internal;
mod key_responses;
mod keys;
mod member_events;
mod queries;
mod requests;
mod runs;
mod skipped;
mod surveys;
#[cfg(test)]
mod tests;

use crate::membership::Members;
use crate::messaging::coalesce::{Coalesced, MemberCoalescer, UserCoalescer};
use crate::messaging::event_filter::{EventFilter, any_matches};
use crate::messaging::events::event_rule::{Arrival, SkipReason};
use crate::messaging::events::user_events::{EventTooLarge, SyncedEvent, UserEvents};
use crate::messaging::keys::KeyOrder;
use crate::messaging::name_vote::NameVote;
use crate::messaging::queries::{Queries, QueryLimits};
use crate::messaging::reused_addresses::WaitingJoins;
use crate::model::{Ceilings, Event, LamportTime, Moment, QueryKey, Text, UserEvent};
use crate::node::inputs::{DatagramInput, EventInput, EventRequest, HistorySource, RequestId};
use crate::node::output::EventOutput;
pub use crate::node::output::{EventReply, StartedQuery};
use crate::node::snapshot::{Clocks, DepartureEvent, Line};
use crate::runs::{History, JOBS_QUERY, RUN_QUERY, Rollout, Survey};
use crate::telemetry::{RateLimit, counters, metrics};
use crate::wire::message::{EventHistory, Message, Query, ResponseKind};
use crate::wire::payload::keys::KeyStorage;
use crate::wire::seal::SharedKeyring;
use fastrand::Rng;
use key_responses::KeyResponses;
use skipped::SkippedEvents;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Configuration of [`EventProtocol`].
#[derive(Clone, Debug)]
pub struct EventSettings {
    /// Store of the recent user events, which is shared with other threads.
    pub user_events: UserEvents,
    /// Maximum sizes of queries and responses.
    pub query_limits: QueryLimits,
    /// Whether the other members are asked to vote if another process claims the name of this agent.
    pub resolve_names: bool,
    /// Keyring for responses to the query that lists the keys. `None` if encryption is disabled.
    pub keyring: Option<SharedKeyring>,
    /// Place where changes of the keyring are stored.
    pub key_storage: KeyStorage,
    /// Lamport clocks from the snapshot of the previous process.
    pub restored_clocks: Clocks,
    /// Departures for which the previous process has not started all event handlers.
    pub unhandled_departures: Vec<DepartureEvent>,
    /// Maximum plausible Lamport times. Messages with higher Lamport times are ignored.
    pub ceilings: Ceilings,
}

/// Context of a call: membership table, current time, random number generator, and the output of the call.
#[derive(Debug)]
pub struct EventContext<'a> {
    pub members: &'a Members,
    pub now: Moment,
    /// Current Unix time of the system clock. It is used only for the timestamps that `serf jobs` shows.
    pub date: Duration,
    pub rng: &'a mut Rng,
    pub output: &'a mut EventOutput,
}

/// Origin of a query that this agent has sent. Determines who receives the responses.
#[derive(Clone, Copy, Debug)]
enum QueryOwner {
    Client(RequestId),
    /// Key command of an RPC client.
    Keys(RequestId),
    /// Vote on the name of this agent.
    NameVote,
}

/// Request to the members for `serf jobs` or `serf version -all`, with the id of the RPC request that started it.
#[derive(Debug)]
struct ClientSurvey {
    request_id: RequestId,
    survey: Survey,
}

/// State of `serf run` and `serf jobs`.
#[derive(Debug, Default)]
struct Runs {
    /// `serf run` commands in progress that clients of this agent have started.
    rollouts: BTreeMap<RequestId, Rollout>,
    /// Whether the member has scripts, which own its jobs.
    has_scripts: bool,
    history: History,
    surveys: Vec<ClientSurvey>,
}

impl Runs {
    fn next_deadline(&self) -> Moment {
        let rollouts = self.rollouts.values().map(Rollout::next_deadline);
        let surveys = self.surveys.iter().map(|it| it.survey.next_deadline());
        rollouts.chain(surveys).fold(self.history.next_deadline(), Moment::min)
    }
}

/// Requests that wait until this agent has received the current Lamport clocks from another member.
#[derive(Debug, Default)]
struct PendingRequests {
    requests: Vec<(RequestId, EventRequest)>,
    /// Deadline after which the queued requests are sent, even if no member has reported its Lamport clocks.
    until: Moment,
    /// Time at which another member last responded with its Lamport clocks.
    clocks_received_at: Moment,
}

impl PendingRequests {
    fn next_deadline(&self) -> Moment {
        if self.requests.is_empty() { Moment::NEVER } else { self.until }
    }
}

/// State that determines which queries of other members are handled; see `admission`.
#[derive(Debug, Default)]
struct QueryAdmission {
    /// Minimum Lamport time of admitted queries. `None` before the first sync.
    min_time: Option<LamportTime>,
    /// Queries that wait for the first sync, each with the time of its arrival.
    early: Vec<(Moment, Query)>,
}

/// Component that marks a user event or a departure as handled in the snapshot, if it matches an event handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EventRecorder {
    /// `EventProtocol` marks the event as handled when it delivers the event.
    Protocol,
    /// The script executor reports when the handlers have started, and the snapshot keeps the event until then.
    Scripts,
}

/// State of user events and queries.
#[derive(Debug)]
pub struct EventProtocol {
    /// Departures from the snapshot. They are delivered with this agent's own join, which is its first member event.
    restored_departures: Vec<DepartureEvent>,
    waiting_joins: WaitingJoins,
    member_coalescer: MemberCoalescer,
    user_coalescer: UserCoalescer,
    events: UserEvents,
    skipped: SkippedEvents,
    recorder: EventRecorder,
    queries: Queries,
    admission: QueryAdmission,
    pending: PendingRequests,
    /// Origin of each open query of this agent.
    query_owners: BTreeMap<QueryKey, QueryOwner>,
    /// Responses received so far for the open queries about keys.
    key_responses: BTreeMap<QueryKey, KeyResponses>,
    key_order: KeyOrder,
    key_storage: KeyStorage,
    runs: Runs,
    /// State of the vote on the name of this agent.
    name_vote: NameVote,
    keyring: Option<SharedKeyring>,
    handlers: Vec<EventFilter>,
    /// Filters of all RPC streams.
    streams: Vec<EventFilter>,
    /// Rate limit for log messages that other members can cause, by kind of message.
    warning_limit: RateLimit<()>,
}

impl EventProtocol {
    pub fn new(settings: EventSettings, now: Moment) -> Self {
        let events = settings.user_events;
        events.witness_clock(settings.restored_clocks.event.next(), now);
        let mut queries = Queries::new(settings.query_limits, settings.ceilings);
        queries.resume_from(settings.restored_clocks.query, now);
        EventProtocol {
            restored_departures: settings.unhandled_departures,
            waiting_joins: WaitingJoins::default(),
            member_coalescer: MemberCoalescer::default(),
            user_coalescer: UserCoalescer::default(),
            events,
            skipped: SkippedEvents::default(),
            recorder: EventRecorder::Protocol,
            queries,
            admission: QueryAdmission::default(),
            pending: PendingRequests::default(),
            query_owners: BTreeMap::new(),
            key_responses: BTreeMap::new(),
            key_order: KeyOrder::default(),
            key_storage: settings.key_storage,
            runs: Runs::default(),
            name_vote: NameVote::new(settings.resolve_names),
            keyring: settings.keyring,
            handlers: Vec::new(),
            streams: Vec::new(),
            warning_limit: RateLimit::new(5, Duration::from_secs(60)),
        }
    }

    /// Replaces the filters of the event handlers. `filters` contains the filters of all handlers.
    pub fn set_handler_filters(&mut self, filters: Vec<EventFilter>) {
        self.handlers = filters;
        self.update_event_receivers();
    }

    /// Makes the script executor responsible for marking user events and departures as handled in the snapshot, if they
    /// match an event handler. By default, an event is marked as soon as it is delivered. If the agent then restarted
    /// before the handler ran, the event would be lost.
    pub fn let_scripts_record_events(&mut self) {
        self.recorder = EventRecorder::Scripts;
    }

    /// Records whether any event handler or RPC stream receives user events. Call this function when the filters
    /// change.
    fn update_event_receivers(&self) {
        let mut filters = self.handlers.iter().chain(&self.streams);
        self.events.set_has_receivers(filters.any(EventFilter::may_match_user_events));
    }

    /// Returns the Lamport clocks of user events and of queries.
    pub fn lamport_times(&self) -> (LamportTime, LamportTime) {
        (self.events.lamport_time(), self.queries.lamport_time())
    }

    /// Returns the number of queries of this agent that are still waiting for responses.
    #[cfg(any(test, feature = "internals"))]
    pub fn num_outbound_queries(&self) -> usize {
        self.queries.num_outbound()
    }

    // ---- time --------------------------------------------------------------------------

    /// Returns when [`EventProtocol::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        let coalesced = self.member_coalescer.next_deadline().min(self.user_coalescer.next_deadline());
        let coalesced = coalesced.min(self.waiting_joins.next_deadline());
        let waiting = self.events.next_deadline().min(self.pending.next_deadline());
        let waiting = waiting.min(self.skipped.next_deadline()).min(self.runs.next_deadline());
        coalesced.min(waiting).min(self.queries.next_deadline()).min(self.name_vote.next_deadline())
    }

    /// Returns whether another process claims the name of this agent, and the members have yet to vote on it.
    pub fn is_name_contested(&self) -> bool {
        self.name_vote.is_pending()
    }

    /// Delivers the coalesced events that are due, sends waiting requests, and ends queries that have timed out.
    pub fn tick(&mut self, ctx: &mut EventContext) {
        self.release_waiting_joins(ctx.now, ctx);
        for events in self.member_coalescer.tick(ctx.now) {
            self.emit_member_events(events, ctx);
        }
        for event in self.user_coalescer.tick(ctx.now) {
            self.emit_user_event(event, ctx);
        }
        self.skipped.tick(ctx.now);
        self.record_cluster(ctx);
        self.events.tick(ctx.now);
        self.send_pending_requests(ctx);
        let finished = self.queries.tick(ctx.now);
        self.finish_queries(finished, ctx);
        self.resolve_name_conflict(ctx);
        self.tick_runs(ctx);
        self.tick_surveys(ctx);
        if ctx.now >= self.runs.history.next_deadline() {
            self.store_history(ctx);
        }
    }

    /// Delivers all events that wait to be coalesced, because the agent is about to stop.
    pub fn flush_events(&mut self, ctx: &mut EventContext) {
        self.release_waiting_joins(Moment::NEVER, ctx);
        for events in self.member_coalescer.flush() {
            self.emit_member_events(events, ctx);
        }
        for event in self.user_coalescer.flush() {
            self.emit_user_event(event, ctx);
        }
        self.skipped.flush();
        self.store_history(ctx);
        self.record_cluster(ctx);
    }

    // ---- inputs ------------------------------------------------------------------------

    /// Compiles the filters of the query in this input, if it contains one. Call this function before the membership
    /// table is locked for [`EventProtocol::handle_input`], because the compilation can take milliseconds.
    pub fn compile_filters(&mut self, input: &EventInput) {
        match input {
            EventInput::Query(query) => {
                self.queries.compile_filters(query.filters.clone());
            }
            EventInput::Request(_, EventRequest::StartQuery(params)) => {
                self.queries.compile_filters(params.filters());
            }
            _ => {}
        }
    }

    /// Handles an input from another state machine, an RPC client or the agent.
    pub fn handle_input(&mut self, input: EventInput, ctx: &mut EventContext) {
        match input {
            EventInput::UserEvent(event, Ok(())) => self.deliver_user_event(Arc::unwrap_or_clone(event), ctx),
            EventInput::UserEvent(event, Err(reason)) => self.skipped.add(&event, reason, ctx.now),
            EventInput::Query(query) if query.name == RUN_QUERY => self.relay_job_query(query, ctx),
            EventInput::Query(query) if query.name == JOBS_QUERY => self.handle_history_request(&query, ctx),
            EventInput::Query(query) => self.admit_query(query, ctx),
            EventInput::QueryResponse(response) | EventInput::ReceivedOnStream(_, response) => {
                self.handle_query_response(response, ctx);
            }
            EventInput::Relay(relay) => self.relay_response(relay, ctx),
            EventInput::RemoteEventHistory { theirs, source } => {
                self.merge_event_history(theirs, source, ctx);
            }
            EventInput::Request(request_id, request) => self.submit_request(request_id, request, ctx),
            EventInput::Respond { query, payload, request_id } => {
                let result = self.send_response(query, ResponseKind::Payload, payload, ctx);
                ctx.output.replies.push((request_id, EventReply::Responded(result)));
            }
            EventInput::HandlerResponse { query, response: Some(payload) } => {
                self.send_handler_response(query, payload, ctx);
            }
            EventInput::HandlerResponse { query, response: None } => self.decline_query(query, ctx),
            EventInput::JobReport(report) => self.handle_job_report(*report, ctx),
            EventInput::StoredHistory(stored) => {
                let keys = self.keyring.as_ref().map(|keyring| keyring.load().fingerprints());
                self.runs.history.restore(*stored, &keys.unwrap_or_default());
            }
            EventInput::HistoryUnwritten(is_unwritten) => self.runs.history.is_unwritten = is_unwritten,
            EventInput::CancelRun(id) => self.cancel_run(id, ctx),
            EventInput::KeyChangeFinished { query, step, result } => {
                self.handle_key_change_result(query, step, result, ctx);
            }
            EventInput::SetHandlerFilters(filters) => self.set_handler_filters(filters),
            EventInput::SetStreamFilters(filters) => {
                self.streams = filters;
                self.update_event_receivers();
            }
        }
    }

    /// Delivers a new event, or adds it to the events that wait to be coalesced.
    fn deliver_user_event(&mut self, event: UserEvent, ctx: &mut EventContext) {
        counters::USER_EVENTS.inc();
        metrics::USER_EVENTS_BY_NAME.inc(&event.name.to_lossy());
        let Coalesced { due, replaced } = self.user_coalescer.coalesce(event, ctx.now);
        // Coalescing has dropped these events in favour of newer ones. Mark them as handled, so that they are not
        // delivered when a sync brings them back after a restart.
        replaced.iter().for_each(|event| self.record_handled(event, ctx));
        for event in due {
            self.emit_user_event(event, ctx);
        }
    }

    fn emit_user_event(&self, event: UserEvent, ctx: &mut EventContext) {
        let event = Event::User(event);
        let is_left_to_scripts =
            self.recorder == EventRecorder::Scripts && any_matches(&self.handlers, &event);
        if let Event::User(event) = &event
            && !is_left_to_scripts
        {
            self.record_handled(event, ctx);
        }
        emit_event(event, ctx);
    }

    fn record_handled(&self, event: &UserEvent, ctx: &mut EventContext) {
        // If a handler or RPC stream receives user events, record each event individually. Otherwise save space, and
        // mark all events up to this Lamport time as handled. An older event that arrives after a restart is then
        // skipped, which is harmless because nothing receives events.
        let line = if self.events.has_receivers() {
            Line::Handled(event.key())
        } else {
            Line::HandledBefore(event.ltime.next())
        };
        ctx.output.snapshot_lines.push(line);
    }

    /// Passes the clocks of the cluster to the snapshot if they have changed.
    fn record_cluster(&self, ctx: &mut EventContext) {
        ctx.output.snapshot_lines.extend(self.events.take_cluster_record(ctx.now).map(Line::Cluster));
    }

    fn send_user_event(
        &mut self,
        name: Text,
        payload: Vec<u8>,
        coalesce: bool,
        ctx: &mut EventContext,
    ) -> Result<(), EventTooLarge> {
        let event = self.events.create_event(name, payload, coalesce, ctx.now)?;
        self.deliver_user_event(event.clone(), ctx);
        // Do not broadcast while this agent is alone. The broadcast would stay queued and reach the next member that
        // joins, possibly before that member has the cluster clock to interpret the event's timestamp. That member gets
        // both the event and the clock through a sync instead.
        if ctx.members.num_active() > 1 {
            request_broadcast(event, ctx);
        }
        Ok(())
    }

    // ---- push/pull and delta sync ------------------------------------------------------

    /// Adopts the Lamport clocks of another member, and delivers those of its user events that are new to this agent.
    fn merge_event_history(&mut self, theirs: EventHistory, source: HistorySource, ctx: &mut EventContext) {
        self.events.witness_clock(theirs.event_ltime, ctx.now);
        self.queries.witness_clock(theirs.query_ltime, ctx.now);
        if source == HistorySource::Ping {
            return;
        }
        self.record_cluster(ctx);
        self.exclude_earlier_queries(theirs.query_ltime, source == HistorySource::Join, ctx);
        if source != HistorySource::Request {
            self.handle_clocks_received(ctx);
        }
        // Deliver the events in the order of their Lamport times, even if the other member has sent them in another
        // order.
        let mut events = theirs.events;
        events.sort_by_key(|event| event.ltime);
        let mut new_events = Vec::new();
        for event in events {
            match self.events.store_synced(&event, ctx.now) {
                SyncedEvent::New(event) => {
                    match self.events.check_deliverable(&event, Arrival::Sync, ctx.now) {
                        Ok(()) => {
                            new_events.push(Message::from(UserEvent::clone(&event)));
                            self.deliver_user_event(Arc::unwrap_or_clone(event), ctx);
                        }
                        Err(reason) => self.skipped.add(&event, reason, ctx.now),
                    }
                }
                SyncedEvent::TooOld => self.skipped.add(&event, SkipReason::TooOld, ctx.now),
                SyncedEvent::Ignored => {}
            }
        }
        // Do not broadcast the merged events, because most members already have them. The disseminator only announces
        // their ids to this agent's neighbours.
        if !new_events.is_empty() {
            ctx.output.datagram_inputs.push(DatagramInput::MergedEvents(new_events));
        }
    }
}

/// Requests a broadcast to all members.
fn request_broadcast(message: impl Into<Message>, ctx: &mut EventContext) {
    ctx.output.datagram_inputs.push(DatagramInput::Broadcast(message.into()));
}

/// Logs and counts an event, and adds it to the output for event handlers and RPC streams.
fn emit_event(event: Event, ctx: &mut EventContext) {
    match &event {
        Event::Members(events) => log::info!(target: "agent", "Received event: {}", events.kind),
        Event::User(event) => log::info!(target: "agent", "Received event: user-event: {}", event.name),
        Event::Query(query) => log::info!(target: "agent", "Received event: query: {}", query.name),
    }
    match &event {
        Event::Query(_) => counters::QUERIES_DELIVERED.inc(),
        Event::Members(_) | Event::User(_) => counters::EVENTS_DELIVERED.inc(),
    }
    ctx.output.events.push(event);
}
