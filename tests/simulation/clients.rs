//! The environment of a simulated process: its event handlers, its RPC clients and its keyring.

use crate::delivery_checks::DeliveredEvent;
use crate::process::{Pid, QueryBehaviour};
use crate::world::{Via, World};
use serf::messaging::QueryParams;
use serf::messaging::event_filter::EventFilter;
use serf::messaging::keys::{KeyChange, KeyCommand};
use serf::model::{Event, QueryKey};
use serf::node::event_protocol::EventReply;
use serf::node::inputs::RequestId;
use serf::node::inputs::{EventInput, EventRequest};

impl World {
    // ---- requests --------------------------------------------------------------------------

    /// Sends a user event.
    pub(crate) fn send_user_event(&mut self, pid: Pid, name: &str, payload: &[u8], coalesce: bool) {
        let request_id = self.processes[pid].next_request_id();
        self.via = Via::Local;
        self.with_node(pid, |node, now, out| {
            node.send_user_event(name, payload, coalesce, request_id, now, out)
        });
        self.via = Via::Gossip;
    }

    /// Sends several user events at the same time.
    pub(crate) fn send_user_events(
        &mut self,
        pid: Pid,
        name: &str,
        payloads: impl Iterator<Item = impl AsRef<[u8]>>,
    ) {
        let request_id = self.processes[pid].next_request_id();
        self.via = Via::Local;
        self.with_node(pid, |node, now, out| {
            payloads.for_each(|payload| {
                node.send_user_event(name, payload.as_ref(), false, request_id, now, out)
            });
        });
        self.via = Via::Gossip;
    }

    /// Starts a query.
    pub(crate) fn start_query(&mut self, pid: Pid, params: QueryParams) {
        let request_id = self.processes[pid].next_request_id();
        self.processes[pid].listener.record_query(request_id, params.request_ack);
        self.with_node(pid, |node, now, out| node.start_query(params, request_id, now, out));
    }

    /// Sends a key command to all members. The report is added to the `key_reports` of the process.
    pub(crate) fn start_key_query(&mut self, pid: Pid, command: &KeyCommand) {
        let request_id = self.processes[pid].next_request_id();
        self.processes[pid].listener.record_key_query();
        let input = EventInput::Request(request_id, EventRequest::StartKeyQuery(command.clone()));
        self.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
    }

    /// Sets the reaction of the event handlers to queries.
    pub(crate) fn set_query_behaviour(&mut self, pid: Pid, behaviour: QueryBehaviour) {
        self.processes[pid].query_behaviour = behaviour;
        let filters = match behaviour {
            QueryBehaviour::Silent => Vec::new(),
            QueryBehaviour::Responds(_) | QueryBehaviour::Declines(_) => vec![EventFilter::Query(None)],
        };
        self.with_node(pid, |node, _, _| node.event_protocol.set_handler_filters(filters));
    }

    /// Sends the responses of the event handlers that have finished.
    pub(crate) fn finish_queries(&mut self, pid: Pid) {
        let (now, process) = (self.now, &mut self.processes[pid]);
        let due: Vec<QueryKey> =
            process.running_queries.extract_if(.., |(at, _)| *at <= now).map(|(_, key)| key).collect();
        let response = match process.query_behaviour {
            QueryBehaviour::Responds(_) => Some(process.name.to_string().into_bytes()),
            QueryBehaviour::Declines(_) | QueryBehaviour::Silent => None,
        };
        for key in due {
            let input = EventInput::HandlerResponse { query: key, response: response.clone() };
            self.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
        }
    }

    // ---- deliveries ------------------------------------------------------------------------

    /// Delivers an event to the event handlers.
    pub(crate) fn deliver(&mut self, pid: Pid, event: Event) {
        let process = &mut self.processes[pid];
        match event {
            Event::User(event) => self.record_delivery(pid, DeliveredEvent::Event(event, self.via)),
            Event::Members(events) => {
                self.tally.count("deliveries of member events");
                process.record.apply(&events);
                let verdict = process.observer.check_delivery(&events);
                self.assert_valid(pid, verdict);
            }
            Event::Query(job) if job.job.is_some() => process.jobs.push(job),
            Event::Query(query) => {
                self.record_delivery(pid, DeliveredEvent::Query(query.key));
                self.check_query_delivery(pid, query.key);
                let process = &mut self.processes[pid];
                if let QueryBehaviour::Responds(after) | QueryBehaviour::Declines(after) =
                    process.query_behaviour
                {
                    process.running_queries.push((self.now + after, query.key));
                }
            }
        }
    }

    /// Delivers a reply to an RPC client.
    pub(crate) fn reply_to_client(&mut self, pid: Pid, request_id: RequestId, reply: EventReply) {
        match reply {
            EventReply::EventSent(result) => result.expect("events of the simulator are small"),
            EventReply::QueryStarted(started) => {
                let started = started.expect("queries of the simulator are few and small");
                self.record_sent_query(started.key, started.deadline);
                let delivered = self.processes[pid].listener.record_query_started(request_id, started);
                self.record_delivery(pid, delivered);
            }
            EventReply::Progress(progress) => {
                let delivered = self.processes[pid].listener.progress_of(request_id, progress);
                self.record_delivery(pid, delivered);
            }
            EventReply::Run(progress) => self.processes[pid].run_progress.push(progress),
            EventReply::Responded(_) => {}
            EventReply::Keys(report) => {
                self.tally.count("commands about keys");
                self.processes[pid]
                    .listener
                    .record_key_report(*report.expect("the simulator's keys are base64"));
            }
        }
    }

    pub(crate) fn change_key(&mut self, pid: Pid, change: &KeyChange, query: QueryKey) {
        let shared = self.processes[pid].keyring.clone().expect("only agents with keys change them");
        let mut ring = (*shared.load()).clone();
        let result = change.apply(&mut ring);
        if result.is_ok() {
            shared.replace(ring);
        }
        self.check_keyring(pid);
        self.tally.count("changes of keyrings");
        let result = result.map_err(|error| error.to_string());
        let input = EventInput::KeyChangeFinished { query, step: change.step, result };
        self.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
    }
}
