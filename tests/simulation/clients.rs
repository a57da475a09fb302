//! The environment of a simulated process: its event handlers, its RPC clients and its keyring.

use crate::delivery_checks::{DeliveredEvent, SentEvent};
use crate::process::{Pid, QueryBehaviour};
use crate::world::{Via, World};
use serf::messaging::QueryParams;
use serf::messaging::event_filter::EventFilter;
use serf::messaging::keys::KeyChange;
use serf::messaging::keys::command::KeyCommand;
use serf::model::{Event, Problem, QueryKey, UserEvent};
use serf::node::event_protocol::EventReply;
use serf::node::inputs::RequestId;
use serf::node::inputs::{EventInput, EventRequest};
use serf::tasks::{EventScript, ScriptInput};
use std::sync::Arc;

impl World {
    // ---- requests --------------------------------------------------------------------------

    /// Sends a user event.
    pub(crate) fn send_user_event(&mut self, pid: Pid, name: &str, payload: &[u8], coalesce: bool) {
        let request_id = self.processes[pid].next_request_id();
        if let Some(node) = &self.processes[pid].node {
            let (ltime, _) = node.event_protocol.lamport_times();
            let sent = SentEvent { name: name.into(), payload: payload.to_vec(), ltimes: ltime..ltime };
            self.sent_events.insert((pid, request_id), sent);
        }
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

    /// Sends a key command to all members. The report is added to the `key_reports` of the process, or to its
    /// `rotation_reports` under the returned id.
    pub(crate) fn start_key_query(&mut self, pid: Pid, command: &KeyCommand) -> RequestId {
        let request_id = self.processes[pid].next_request_id();
        self.processes[pid].listener.record_key_query();
        let input = EventInput::Request(request_id, EventRequest::StartKeyQuery(command.clone()));
        self.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
        request_id
    }

    /// Sets the reaction of the event handlers to queries.
    pub(crate) fn set_query_behaviour(&mut self, pid: Pid, behaviour: QueryBehaviour) {
        let (takes, output) = match behaviour {
            QueryBehaviour::Silent if self.processes[pid].host.is_none() => return,
            QueryBehaviour::Silent => (None, Vec::new()),
            QueryBehaviour::Responds(after) => (Some(after), self.processes[pid].name.as_bytes().to_vec()),
            QueryBehaviour::Declines(after) => (Some(after), Vec::new()),
        };
        let at = self.ensure_host(pid);
        self.reload(at, |host| {
            let filters = vec![EventFilter::Query(None)];
            host.handler = takes.map(|_| EventScript { filters, script: "respond".into() });
            host.handler_takes = takes.unwrap_or_default();
            host.handler_outcome.output = output;
        });
    }

    // ---- deliveries ------------------------------------------------------------------------

    /// Records that a client has received a user event, or that its handler has started.
    pub(crate) fn record_run(&mut self, pid: Pid, event: &UserEvent) {
        self.trace(|| format!("process {pid} runs {}, {:?}", event.payload.escape_ascii(), event.stamp));
        self.user_event_runs.iter_mut().for_each(|runs| runs.push((pid, event.clone())));
    }

    /// Delivers an event to the event handlers.
    pub(crate) fn deliver(&mut self, pid: Pid, event: Event) {
        let process = &mut self.processes[pid];
        match event {
            Event::User(_) if process.has_user_event_handler => {
                process.script_inputs.push(ScriptInput::Event(Arc::new(event)))
            }
            Event::User(event) if self.user_event_runs.is_some() => self.record_run(pid, &event),
            Event::User(event) => {
                self.record_event_receivers(pid, &event);
                self.record_delivery(pid, DeliveredEvent::Event(event, self.via));
            }
            Event::Members(events) => {
                self.tally.count("deliveries of member events");
                process.record.apply(&events);
                let verdict = process.observer.check_delivery(&events);
                if process.host.is_some_and(|at| self.hosts[at].pool.is_some()) {
                    process.script_inputs.push(ScriptInput::Event(Arc::new(Event::Members(events))));
                }
                self.assert_valid(pid, verdict);
            }
            Event::Query(query) => {
                self.record_delivery(pid, DeliveredEvent::Query(query.key));
                self.check_query_delivery(pid, query.key);
                let process = &mut self.processes[pid];
                if process.host.is_some() {
                    process.script_inputs.push(ScriptInput::Event(Arc::new(Event::Query(query))));
                }
            }
        }
    }

    /// Delivers a reply to an RPC client.
    pub(crate) fn reply_to_client(&mut self, pid: Pid, request_id: RequestId, reply: EventReply) {
        match reply {
            EventReply::EventSent(result) => {
                result.expect("events of the simulator are small");
                let sent = self.sent_events.get_mut(&(pid, request_id));
                if let Some((sent, node)) = sent.zip(self.processes[pid].node.as_ref()) {
                    (sent.ltimes.end, _) = node.event_protocol.lamport_times();
                }
            }
            EventReply::QueryStarted(started) => {
                let started = started.expect("queries of the simulator are few and small");
                self.record_sent_query(started.key, started.deadline);
                let delivered = self.processes[pid].listener.record_query_started(request_id, started);
                self.record_delivery(pid, delivered);
            }
            EventReply::SurveyStarted(plan) => drop(plan.expect("surveys of the simulator are few")),
            EventReply::Progress(progress) => {
                if let Some(responses) = self.processes[pid].surveys.get_mut(&request_id) {
                    return responses.push(progress);
                }
                let delivered = self.processes[pid].listener.progress_of(request_id, progress);
                self.record_delivery(pid, delivered);
            }
            EventReply::Run(progress) => self.processes[pid].run_progress.push((request_id, progress)),
            EventReply::Responded(_) => {}
            EventReply::Keys(report) => {
                self.tally.count("commands about keys");
                self.processes[pid]
                    .listener
                    .record_key_report(*report.expect("the simulator's keys are base64"));
            }
            EventReply::Rotation(report) => {
                self.processes[pid].listener.record_rotation_report(request_id, report);
            }
        }
    }

    pub(crate) fn change_key(&mut self, pid: Pid, change: &KeyChange, query: QueryKey) {
        let shared = self.processes[pid].keyring.clone().expect("only agents with keys change them");
        let mut ring = (*shared.load()).clone();
        let result = if self.is_unreadable_key_command(pid, query, &ring) {
            Err(Problem::new("the command could not have been decrypted"))
        } else {
            change.apply(&mut ring).map_err(Problem::new)
        };
        if result.is_ok() {
            shared.replace(ring);
        }
        self.check_keyring(pid);
        self.tally.count("changes of keyrings");
        let input = EventInput::KeyChangeFinished { query, step: change.step, result };
        self.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
    }
}
