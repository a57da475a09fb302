//! The thread `serf-events`, which owns the event protocol (`node/event_protocol`) and executes its effects in order.
//!
//! Architecture invariant: the thread waits for no other thread. If a consumer of events is too slow, only the events
//! for this consumer are dropped.

use super::channels::{EVENT_FETCH_INTERVAL, ToEvents, ToLifecycle, ToSync};
use super::hooks::{EndReason, OnEnd, OnEvent, OnHistory, OnJobQuery, OnMemberChanges, Requester};
use super::shared_state::SharedState;
use crate::channel::ParkedReceiver;
use crate::model::{Event, Moment};
use crate::node::EventProtocol;
use crate::node::event_protocol::EventContext;
use crate::node::inputs::{EventInput, RequestId};
use crate::node::output::EventOutput;
use crate::node::snapshot::Line;
use crate::system::thread::{Actor, StopFlag};
use crate::telemetry::wall_clock;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Maximum number of messages that are handled in a row before deadlines are checked.
const MAX_BATCH_MESSAGES: usize = 256;

pub(crate) struct EventActor {
    pub event_protocol: EventProtocol,
    pub shared: Arc<SharedState>,
    /// Inputs from other threads.
    pub messages: ParkedReceiver<ToEvents>,
    pub on_event: OnEvent,
    pub on_member_changes: OnMemberChanges,
    pub on_job_query: OnJobQuery,
    pub on_history: OnHistory,
    pub on_end: OnEnd,
    /// Callers that wait for replies, by the id of their request.
    pub requesters: BTreeMap<RequestId, Box<dyn Requester>>,
    pub last_request: RequestId,
    /// Time at which the thread wakes up to fetch events that are not urgent.
    pub next_event_fetch: Moment,
    /// Counts how often user events were delivered during the current batch of messages. The first delivery wakes the
    /// snapshot thread at once. Later deliveries share a single wake-up at the end of the batch.
    pub user_events_in_batch: usize,
    pub rng: Rng,
}

impl Actor for EventActor {
    const NAME: &'static str = "serf-events";

    /// Handles messages until the thread is stopped, then handles the remaining messages and delivers all events that
    /// are being coalesced.
    fn run(mut self: Box<Self>, stop: &StopFlag) {
        self.publish_query_clock();
        loop {
            let deadline = self.event_protocol.next_deadline().min(self.next_event_fetch);
            self.messages.wait(deadline, |at| self.shared.clock.time_until(at));
            self.next_event_fetch = Moment::NEVER;
            let stopping = stop.is_raised();
            let batch = if stopping { self.messages.len() } else { MAX_BATCH_MESSAGES };
            for _ in 0..batch {
                let Some(message) = self.messages.next() else { break };
                // Pending member events are handled first, because they happened before this message arrived.
                self.fetch_member_events();
                self.handle_message(message);
            }
            self.fetch_member_events();
            if stopping {
                return self.run_protocol(EventProtocol::flush_events);
            }
            self.run_protocol(EventProtocol::tick);
            self.publish_query_clock();
            self.shared.gauges.is_name_contested.store(self.event_protocol.is_name_contested(), Relaxed);
            if std::mem::take(&mut self.user_events_in_batch) > 1
                && let Some(snapshot) = self.shared.snapshot.get()
            {
                snapshot.wake();
            }
        }
    }
}

impl EventActor {
    /// Publishes the Lamport clock for queries to the other threads. `serf info` displays it, and `serf-probe` uses it
    /// to recognize queries that are too old to forward.
    fn publish_query_clock(&self) {
        self.shared.gauges.set_query_time(self.event_protocol.lamport_times().1);
    }

    fn handle_message(&mut self, message: ToEvents) {
        let input = match message {
            ToEvents::Input(input) => input,
            ToEvents::Request(request, requester) => {
                EventInput::Request(self.add_requester(requester), request)
            }
            ToEvents::Respond(query, payload, requester) => {
                EventInput::Respond { query, payload, request_id: self.add_requester(requester) }
            }
        };
        self.handle_input(input);
    }

    fn add_requester(&mut self, requester: Box<dyn Requester>) -> RequestId {
        self.last_request.0 += 1;
        self.requesters.insert(self.last_request, requester);
        self.last_request
    }

    fn handle_input(&mut self, input: EventInput) {
        if let EventInput::ReceivedOnStream(stream, response) = &input {
            let client = self.event_protocol.request_id_for_query(response.key());
            let requester = client.and_then(|request_id| self.requesters.get(&request_id));
            let has_room = requester.is_none_or(|requester| requester.has_room(response.payload.len()));
            // Ask `serf-sync` to acknowledge or reject the query response. If this message is lost, the responder gets
            // no ack and retransmits. That is harmless, because duplicate responses are dropped.
            let _ = self.shared.channels.sync.send(ToSync::QueryResponseHandled(*stream, has_room));
            if !has_room {
                return;
            }
        }
        if matches!(input, EventInput::UserEvent(..)) && !self.shared.user_events.has_receivers() {
            self.schedule_event_fetch();
        }
        self.event_protocol.compile_filters(&input);
        self.run_protocol(|protocol, ctx| protocol.handle_input(input, ctx));
    }

    /// Handles the member events that other threads have queued in the shared membership table.
    fn fetch_member_events(&mut self) {
        {
            let table = self.shared.table.read();
            if table.events.is_empty() && table.relisted.is_empty() && table.claimant.is_none() {
                return;
            }
        }
        let mut table = self.shared.table.write();
        let events = Vec::from(std::mem::take(&mut table.events));
        let relisted = std::mem::take(&mut table.relisted);
        let claimant = table.claimant.take();
        drop(table);
        (self.on_member_changes)(&events);
        self.schedule_event_fetch();
        let has_snapshot = self.shared.snapshot.get().is_some();
        self.run_protocol(|protocol, ctx| {
            protocol.handle_member_events(events, claimant, ctx);
            if has_snapshot {
                protocol.handle_relisted_members(relisted, ctx);
            }
        });
    }

    /// Sets a timer to check for new events within [`EVENT_FETCH_INTERVAL`]. While the timer is set, other threads can
    /// queue non-urgent events without waking this thread.
    fn schedule_event_fetch(&mut self) {
        self.next_event_fetch = self.next_event_fetch.min(self.shared.now() + EVENT_FETCH_INTERVAL);
    }

    /// Runs a step of the event protocol while the table is locked for reading, and delivers the output after the lock
    /// is released.
    fn run_protocol(&mut self, step: impl FnOnce(&mut EventProtocol, &mut EventContext)) {
        let mut output = EventOutput::default();
        {
            let table = self.shared.table.read();
            let now = self.shared.now();
            let date = wall_clock::unix_time();
            let members = &table.members;
            let rng = &mut self.rng;
            step(
                &mut self.event_protocol,
                &mut EventContext { members, now, date, rng, output: &mut output },
            );
        }
        self.execute_output(output);
    }

    #[deny(unused_variables)]
    fn execute_output(&mut self, output: EventOutput) {
        let EventOutput {
            snapshot_lines,
            history_file,
            datagram_inputs,
            hashicorp_joined,
            outgoing,
            replies,
            events,
            job_queries,
            key_changes,
            name_lost,
        } = output;
        if let Some(snapshot) = self.shared.snapshot.get() {
            snapshot_lines.iter().for_each(|line| snapshot.record_line(line));
            // A delivered user event must reach the snapshot quickly. If the agent crashed first, it would deliver the
            // event again after the restart. So wake the snapshot thread for the first event of a batch. The other
            // events share one wake-up at the end of the batch.
            let is_user_event = |event: &Event| matches!(event, Event::User(_));
            let is_handled = |line: &Line| matches!(line, Line::Handled(_));
            if events.iter().any(is_user_event) && snapshot_lines.iter().any(is_handled) {
                if self.user_events_in_batch == 0 {
                    snapshot.wake();
                }
                self.user_events_in_batch += 1;
            }
        }
        history_file.into_iter().for_each(&self.on_history);
        self.shared.send_datagram_inputs(datagram_inputs);
        if hashicorp_joined {
            // A member that runs HashiCorp's Serf has joined. Such members may have missed broadcasts, so schedule
            // extra push/pulls with them. If the channel is full, they catch up with the next periodic push/pull.
            let _ = self.shared.channels.sync.send(ToSync::HashicorpMemberJoined);
        }
        self.shared.send_outgoing(outgoing);
        for (request_id, reply) in replies {
            let finished = if reply.is_last() { self.requesters.remove(&request_id) } else { None };
            if let Some(requester) = finished.as_ref().or(self.requesters.get(&request_id)) {
                requester.reply(reply);
            }
        }
        events.into_iter().for_each(|event| (self.on_event)(&Arc::new(event)));
        job_queries.into_iter().for_each(&self.on_job_query);
        for (change, query) in key_changes {
            let step = change.step;
            if self.shared.channels.lifecycle.send(ToLifecycle::ChangeKey { change, query }).is_err() {
                let result = Err("the agent has too much to do; try again".into());
                self.handle_input(EventInput::KeyChangeFinished { query, step, result });
            }
        }
        if let Some(how) = name_lost {
            (self.on_end)(EndReason::NameLost(how));
        }
    }
}
